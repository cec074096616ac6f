//! The volumes `NAME-before-TIME`, in which restores keep the data that they replace.
//!
//! A node has one such copy from the restores of a volume's files: each replaces the one before. A copy from the restore of
//! a dump stays until a user deletes it, because it may be all that is left of a database of another major version.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::backup_sets::{parse_time, time_name};
use crate::model::{ReportedVolume, Timestamp};
use crate::state::State;

/// The label of a copy that a restore of files has made. Its value is the name of the restored volume.
pub const LABEL: &str = "swarmlet.volume.replaced-files-of";

/// A name for a new copy. It differs from that of a restore in the same second.
#[must_use]
pub fn new_name(state: &State, volume: &str, now: Timestamp) -> String {
    let taken = state
        .operations()
        .filter_map(|operation| time_of(operation.kept_as.as_ref()?, volume));
    let free = taken.map(|time| time.after(Duration::from_secs(1)));
    format!(
        "{volume}-before-{}",
        time_name(free.fold(now, Timestamp::max))
    )
}

/// Whether a volume has the name of a copy, and the cluster has never used it, as it does after `volume use`.
#[must_use]
pub fn is_unused_copy(copy: &ReportedVolume, volume: &str) -> bool {
    time_of(&copy.name, volume).is_some() && copy.stamp.is_none()
}

/// Whether the next restore of the files of `volume` deletes a volume with these labels.
#[must_use]
pub fn is_superseded(
    copy: &ReportedVolume,
    labels: &BTreeMap<String, String>,
    volume: &str,
) -> bool {
    is_unused_copy(copy, volume) && labels.get(LABEL).is_some_and(|of| of == volume)
}

fn time_of(copy: &str, volume: &str) -> Option<Timestamp> {
    parse_time(copy.strip_prefix(volume)?.strip_prefix("-before-")?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::VolumeStamp;

    #[test]
    fn only_an_unused_copy_from_a_restore_of_files_is_superseded() {
        const COPY: &str = "data-before-20270109T080000Z";
        let stamp = VolumeStamp {
            since: Timestamp(1),
            identity: "i".to_owned(),
            hostname: "host1".to_owned(),
            data: None,
        };
        for (name, label, stamp, expected) in [
            (COPY, Some("data"), None, true),
            (COPY, None, None, false),
            (COPY, Some("other"), None, false),
            (COPY, Some("data"), Some(stamp), false),
            ("data", Some("data"), None, false),
            ("data-before-upgrade", Some("data"), None, false),
        ] {
            let copy = ReportedVolume {
                name: name.to_owned(),
                identity: "i".to_owned(),
                driver: 0,
                is_shared: false,
                stamp,
                left: None,
            };
            let labels = BTreeMap::from_iter(label.map(|of| (LABEL.to_owned(), of.to_owned())));
            assert_eq!(
                is_superseded(&copy, &labels, "data"),
                expected,
                "{copy:?} {label:?}"
            );
        }
    }
}
