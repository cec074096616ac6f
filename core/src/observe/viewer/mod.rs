//! What a viewer reads of errors, reasons and labels. `proto/src/viewer` applies it to answers.
//!
//! An error may quote any part of a specification, also of one that no longer exists, and a program may have changed the
//! quote. A search for known passwords would miss these. A text is therefore shown only as far as it consists of
//! swarmlet's own words (`words.txt`), the names of the cluster, times, addresses and short numbers. A word that is missing
//! in the list hides too much, never too little.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::LazyLock;

use crate::model::{
    BACKUP_LABEL, BackupMethod, NAMESPACE_LABEL, Node, OneOff, TaskId, VolumeDriver,
};
use crate::state::State;
use crate::{moment, schema};

/// Replaces what a viewer must not read.
pub const HIDDEN: &str = "[hidden]";

/// Enough for a port.
const MAX_DIGITS: usize = 5;

static WORDS: LazyLock<BTreeSet<&str>> =
    LazyLock::new(|| include_str!("words.txt").split_whitespace().collect());

/// The names and identifiers that lists show to a viewer anyway.
#[derive(Debug, Default)]
pub struct Names<'a>(BTreeSet<&'a str>);

/// A manager that would not record a viewer's refusals.
#[must_use]
pub fn older_manager(state: &State) -> Option<&Node> {
    state
        .nodes()
        .find(|node| node.manager.is_some() && node.description.schema < schema::OBSERVATION)
}

/// The value of a label for a viewer; `None` if even its key is hidden.
#[must_use]
pub fn label<'a>(key: &str, value: &'a str) -> Option<&'a str> {
    match key {
        NAMESPACE_LABEL | OneOff::LABEL => Some(value),
        // A mark must stay valid, or its volume would seem to have no backups.
        _ if key.starts_with(BACKUP_LABEL) => Some(match BackupMethod::parse(value) {
            None => HIDDEN,
            Some(_) if value.starts_with("dump:") => "dump:[hidden]",
            Some(_) => value,
        }),
        _ => None,
    }
}

/// The value of a volume driver's option for a viewer; `None` if even its key is hidden. What remains says only whether
/// the volume is a network file system, which would otherwise count as a directory on its node.
#[must_use]
pub fn driver_option<'a>(key: &str, value: &'a str) -> Option<&'a str> {
    let alone = VolumeDriver {
        options: [(key.to_owned(), value.to_owned())].into(),
        ..VolumeDriver::default()
    };
    match key {
        "type" if alone.is_shared() => Some(value),
        "device" if alone.is_shared() => Some("//[hidden]"),
        "type" | "device" | "o" => Some(HIDDEN),
        _ => None,
    }
}

/// Whether a detail of an event has only names.
#[must_use]
pub fn is_plain_detail(key: &str) -> bool {
    let key = key.trim_end_matches(".old").trim_end_matches(".new");
    [
        "availability",
        "call",
        "image",
        "node",
        "object",
        "problem",
        "service",
        "state",
        "subnet",
        "updatestate",
        "user",
        "version",
    ]
    .contains(&key)
}

impl<'a> Names<'a> {
    /// The names of a cluster.
    #[must_use]
    pub fn of(state: &'a State) -> Self {
        let mut names = BTreeSet::new();
        for service in state.services() {
            names.extend(service.spec.container_names());
            names.extend(service.spec.labels.get(NAMESPACE_LABEL).map(String::as_str));
            let specs = [&service.spec]
                .into_iter()
                .chain(service.previous_spec.as_deref());
            let images = specs
                .flat_map(|spec| &spec.task.containers)
                .map(|it| it.image.as_str());
            names.extend(images.flat_map(|image| image.split('@').chain([image])));
        }
        names.extend(
            state
                .nodes()
                .flat_map(|it| [it.id.as_str(), &it.description.hostname]),
        );
        names.extend(state.tasks().flat_map(|it| [it.id.as_str(), it.id.short()]));
        names.extend(state.volumes().map(|it| it.name.as_str()));
        names.extend(state.networks().map(|it| it.spec.name.as_str()));
        names.extend(state.certificates().map(|it| it.name.as_str()));
        Self(names)
    }

    /// Hides each clause of a text from its first unknown word on.
    #[must_use]
    pub fn prose(&self, text: &str) -> String {
        let (mut shown, mut is_hiding) = (String::new(), false);
        for word in text.split_whitespace() {
            if !is_hiding {
                let bare = word
                    .trim_start_matches(['(', '`'])
                    .trim_end_matches([')', '`', ',', '.', ':', ';']);
                // The state no longer has the task, but its log is kept.
                let is_task = shown.ends_with(" task") && TaskId::parse(bare).is_ok();
                is_hiding = !(is_task || self.allows(bare));
                shown.push(' ');
                shown.push_str(if is_hiding { HIDDEN } else { word });
            }
            if is_hiding && word.ends_with([':', ';']) {
                is_hiding = false;
                shown.extend(word.chars().next_back());
            }
        }
        shown.trim_start().to_owned()
    }

    fn allows(&self, word: &str) -> bool {
        let number =
            word.trim_end_matches(|it: char| it.is_ascii_alphabetic() || "%/".contains(it));
        let units = [
            "", "%", "ms", "s", "m", "h", "KiB", "MiB", "GiB", "/tcp", "/udp",
        ];
        let is_task = |(name, rest): (&str, &str)| {
            self.0.contains(name)
                && rest
                    .split('.')
                    .all(|it| is_number(it) || self.0.contains(it))
        };
        WORDS.contains(word)
            || self.0.contains(word)
            || (number.splitn(2, ['.', '-', '/', ':']).all(is_number)
                && units.contains(&&word[number.len()..]))
            || word.split_once('.').is_some_and(is_task)
            || word.parse::<IpAddr>().is_ok()
            || word.parse::<SocketAddr>().is_ok()
            || moment::nanoseconds(&format!("{word}T00:00:00Z")).is_some()
            || (word.ends_with('Z') && moment::nanoseconds(word).is_some())
    }
}

fn is_number(text: &str) -> bool {
    (1..=MAX_DIGITS).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_texts_stay_and_quotes_are_hidden() {
        let names = Names(["web", "host2"].into());
        for own in [
            "web: crash-loop: web.1 exited 3 times in a row: task: non-zero exit (137)",
            "read `swarmlet service logs web`, then deploy a corrected version",
            "no suitable node (insufficient resources on 3 nodes); next: Wed 2026-12-30 12:38 UTC",
            "replaces task 1lwx7fufuca9m12r9jixnra6e: its node host2 is down",
            "host2 (10.0.0.2) is down: no answer within 1.5s",
            "",
        ] {
            assert_eq!(names.prose(own), own);
        }
        for (text, shown) in [
            (
                "check /up?token=hunter2: status 500",
                "check [hidden]: status 500",
            ),
            (
                "exec: \"sh -c no\": executable file not found",
                "exec: [hidden]: executable file not found",
            ),
            (
                "unhealthy: aHVudGVyMg==\nis not running",
                "unhealthy: [hidden]",
            ),
            (
                "failed: 123456; web.hunter2; 12abc; pässwört",
                "failed: [hidden]; [hidden]; [hidden]; [hidden]",
            ),
            (
                "password; secret; admin; root",
                "[hidden]; [hidden]; [hidden]; [hidden]",
            ),
        ] {
            assert_eq!(names.prose(text), shown);
        }
    }
}
