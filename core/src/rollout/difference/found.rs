//! Compares single values, lists and maps.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Debug, Display};

use super::{Difference, HIDDEN, values};
use crate::model::{FileReference, cut};

/// The length of a name or a value. The longest usual ones are images with a digest; a seccomp profile has kilobytes.
const MOST_BYTES: usize = 400;

/// The differences that were found so far.
#[derive(Debug, Default)]
pub(super) struct Found(Vec<Difference>);

impl Found {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn push(&mut self, field: &str, old: Option<String>, new: Option<String>) {
        let limited = |text| cut(text, MOST_BYTES);
        self.0.push(Difference {
            field: limited(field.to_owned()),
            old: old.map(limited),
            new: new.map(limited),
        });
    }

    pub(super) fn value<T: PartialEq>(
        &mut self,
        field: &str,
        old: &T,
        new: &T,
        show: impl Fn(&T) -> Option<String>,
    ) {
        if old != new {
            self.push(field, show(old), show(new));
        }
    }

    /// Compares entries with the same name.
    pub(super) fn map<T: PartialEq>(
        &mut self,
        field: &str,
        old: &BTreeMap<String, T>,
        new: &BTreeMap<String, T>,
        show: impl Fn(&str, &T) -> String,
    ) {
        for name in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
            let (field, old, new) = (format!("{field} {name}"), old.get(name), new.get(name));
            self.value(&field, &old, &new, |value| Some(show(name, (*value)?)));
        }
    }

    /// Finds the entries that were removed or added, and another order of the rest.
    pub(super) fn list<T: Debug>(
        &mut self,
        field: &str,
        old: &[T],
        new: &[T],
        show: impl Fn(&T) -> String,
    ) {
        // Entries have no order for a set, and comparing all pairs is too slow for the longest valid lists.
        let key = |entry: &T| format!("{entry:?}");
        let divide = |list: &[T], other: &[T]| {
            let other: BTreeSet<String> = other.iter().map(key).collect();
            let (kept, rest): (Vec<&T>, Vec<&T>) =
                list.iter().partition(|one| other.contains(&key(one)));
            let kept: Vec<String> = kept.into_iter().map(key).collect();
            (kept, rest.into_iter().map(&show).collect::<Vec<_>>())
        };
        let ((old_order, removed), (new_order, added)) = (divide(old, new), divide(new, old));
        if let ([old], [new]) = (removed.as_slice(), added.as_slice()) {
            self.push(field, Some(old.clone()), Some(new.clone()));
        } else {
            for entry in removed {
                self.push(field, Some(entry), None);
            }
            for entry in added {
                self.push(field, None, Some(entry));
            }
        }
        self.value(&format!("order of {field}"), &old_order, &new_order, |_| {
            None
        });
    }

    pub(super) fn texts<T: Debug + Display>(&mut self, field: &str, old: &[T], new: &[T]) {
        self.list(field, old, new, ToString::to_string);
    }

    /// Compares secrets or configs by name. One of them may be mounted at several places.
    pub(super) fn files(&mut self, kind: &str, old: &[FileReference], new: &[FileReference]) {
        let mut by_name: BTreeMap<&str, [Vec<&FileReference>; 2]> = BTreeMap::new();
        for (side, files) in [old, new].into_iter().enumerate() {
            for file in files {
                by_name.entry(&file.name).or_default()[side].push(file);
            }
        }
        for (name, [old, new]) in by_name.into_iter().filter(|(_, [old, new])| old != new) {
            let versions = [&old, &new].map(|files| files.first().map(|file| &file.id));
            let [old_places, new_places] = [&old, &new].map(|files| values::files(files));
            self.value(
                &format!("{kind} {name}"),
                &old_places,
                &new_places,
                Clone::clone,
            );
            if matches!(versions, [Some(old), Some(new)] if old != new) {
                let hidden = Some(HIDDEN.to_owned());
                self.push(&format!("content of {kind} {name}"), hidden.clone(), hidden);
            }
        }
    }
}

impl From<Found> for Vec<Difference> {
    fn from(found: Found) -> Self {
        found.0
    }
}
