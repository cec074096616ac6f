//! Finds the changes by hand that a deployment of a stack would undo.
//!
//! The running service and the file alone do not tell: they also differ if the user has changed the file. The service
//! therefore stores its [`Origins`]:
//!
//! - `service update` and `service scale` note each part that they change, with a digest of its deployed value. A
//!   deployment undoes the change if it brings that value back. If it brings another one, the user has changed the file.
//! - Version 0.1 kept no notes. But it read almost no `x-FLAG` keys, so such a setting was made by hand, unless a
//!   deployment has noted that the file gave it.
//!
//! A file without these keys leads to empty origins. Deploying it after an upgrade therefore changes nothing.

use std::collections::BTreeSet;
use std::fmt;

use super::autoscale::keep_autoscaling;
use super::parts::{Content, Part, parts};
use crate::model::{NAMESPACE_LABEL, Origins, ServiceSpec};

/// The keys with `x-` that version 0.1 read.
const FIRST_KEYS: [&str; 2] = ["x-docker-socket", "ports[].x-tls"];

/// A change by hand that a deployment undoes. `Display` gives the warning.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Undone {
    service: String,
    /// The flag without dashes, and the entry if it sets a list: `env DEBUG`.
    part: String,
    /// `None` if the file has no place for it: a job with triggers has no `deploy`.
    key: Option<String>,
    /// `None` if the part was removed by hand.
    value: Option<Content>,
    direction: Direction,
}

/// Where the specifications of a deployment come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// From the user's files.
    Forward,
    /// From an earlier deployment.
    Back,
}

/// The origins of a specification in normal form that a Compose file describes.
#[must_use]
pub fn origins_of_file(spec: &ServiceSpec) -> Origins {
    let parts = parts(spec).into_iter();
    let later = parts.filter(|(_, part)| has_later_key(part));
    Origins {
        from_file: later.map(|(name, _)| name).collect(),
        ..Origins::default()
    }
}

/// Notes in `after` what a user has changed by hand, if the service belongs to a stack. Both are in normal form.
pub fn note_changes_by_hand(before: &ServiceSpec, after: &mut ServiceSpec) {
    if !before.labels.contains_key(NAMESPACE_LABEL) {
        return;
    }
    let (old, new) = (parts(before), parts(after));
    let origins = &mut after.origins;
    for name in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
        let (old, new) = (old.get(name), new.get(name));
        if old == new {
            continue;
        }
        let deployed = origins.by_hand.get(name).copied().unwrap_or_else(|| {
            digest(old.filter(|part| !is_presumed_by_hand(origins, name, part)))
        });
        if deployed == digest(new) {
            origins.by_hand.remove(name);
        } else {
            origins.by_hand.insert(name.clone(), deployed);
        }
    }
}

/// The changes by hand that are lost if the specification of a file replaces the running one.
#[must_use]
pub fn undone(running: &ServiceSpec, file: &ServiceSpec) -> Vec<Undone> {
    undone_by(Direction::Forward, running, file)
}

/// As [`undone`]. The user has not chosen the values of a rollback, so it undoes a change with any other value.
#[must_use]
pub fn undone_by(direction: Direction, running: &ServiceSpec, file: &ServiceSpec) -> Vec<Undone> {
    let mut file = file.clone();
    keep_autoscaling(running, &mut file);
    let (old, new, origins) = (parts(running), parts(&file), &running.origins);
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let undone = names.into_iter().filter_map(|name| {
        let (old, new) = (old.get(name), new.get(name));
        let is_undone = match origins.by_hand.get(name) {
            Some(deployed) => {
                old != new && (direction == Direction::Back || *deployed == digest(new))
            }
            None => new.is_none() && is_presumed_by_hand(origins, name, old?),
        };
        let key = Some(old.or(new)?.key.clone());
        let key = key.filter(|key| !(file.is_triggered() && key.starts_with("deploy.")));
        is_undone.then(|| Undone {
            service: running.name.clone(),
            part: name.clone(),
            key,
            value: old.map(|part| part.value.clone()),
            direction,
        })
    });
    undone.collect()
}

fn is_presumed_by_hand(origins: &Origins, name: &str, part: &Part) -> bool {
    has_later_key(part) && !origins.from_file.iter().any(|known| known == name)
}

fn has_later_key(Part { key, .. }: &Part) -> bool {
    key.trim_start_matches("ports[].").starts_with("x-") && !FIRST_KEYS.contains(&key.as_str())
}

/// Zero for an absent part, and otherwise 16 bits of FNV-1a. That is enough to decide about a warning, and too little
/// to find a password that the user has removed.
fn digest(part: Option<&Part>) -> u64 {
    let Some(Content::Shown(text) | Content::Hidden(text)) = part.map(|part| &part.value) else {
        return 0;
    };
    let hash = text.bytes().fold(0x811c_9dc5_u32, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    });
    1 + u64::from((hash >> 16) ^ (hash & 0xffff))
}

impl Undone {
    pub(crate) fn is_of_port(&self) -> bool {
        self.key
            .as_ref()
            .is_some_and(|key| key.starts_with("ports"))
    }
}

impl fmt::Display for Undone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            service,
            part,
            key,
            value,
            direction,
        } = self;
        write!(f, "this deployment undoes ")?;
        if *direction == Direction::Back {
            match value {
                Some(Content::Shown(value)) => write!(f, "--{part}={value}, which was set")?,
                _ => write!(f, "the change of --{part}, which was made")?,
            }
            return write!(
                f,
                " by hand for service {service}: to keep it, repeat that command after the rollback"
            );
        }
        let Some(key) = key else {
            return write!(
                f,
                "the change of --{part}, which was made by hand for job {service}: to keep it, repeat that command"
            );
        };
        match value {
            Some(Content::Shown(value)) => write!(
                f,
                "--{part}={value}, which was set by hand for service {service}: to keep it, write {key}: {value} in the file"
            ),
            Some(Content::Hidden(_)) => write!(
                f,
                "--{part}, which was set by hand for service {service}: to keep it, write it under {key} in the file"
            ),
            None => write!(
                f,
                "the removal of --{part} from service {service}, which was made by hand: to keep it, change {key} in the file"
            ),
        }
    }
}
