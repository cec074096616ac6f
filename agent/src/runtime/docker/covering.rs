//! Finds the anonymous volumes that cover parts of a container's mounts, and names the places for their data.
//! [`inner_volumes`](super::inner_volumes) has the design.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use bollard::models::{ContainerInspectResponse, ContainerSummary, MountPoint};
use ring::digest::{SHA256, digest};
use swarmlet_core::inner_volumes::{InnerVolume, Keeping};
use swarmlet_core::model::{Mount, MountKind, MountOptions, Timestamp, path_below};

use super::label;
use super::volumes::is_anonymous;
use crate::runtime::inner_directories::OF_TASKS;

/// An anonymous volume that the engine has put over a part of a mount.
#[derive(Debug, Clone)]
pub(super) struct Covering {
    pub(super) container: String,
    pub(super) task_name: String,
    /// The mount, with the name or path that the engine has.
    pub(super) outer: Mount,
    pub(super) path: String,
    below: String,
    pub(super) keeping: Keeping,
    /// The directory of the anonymous volume.
    pub(super) data: PathBuf,
    pub(super) last_run: LastRun,
}

/// Sorts by time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LastRun {
    /// The engine's time without the zone, so that a shorter fraction of a second sorts correctly.
    EndedAt(String),
    Running,
}

impl LastRun {
    pub(super) fn of(found: &ContainerInspectResponse) -> Self {
        let state = found.state.as_ref();
        if state.is_some_and(|state| state.running == Some(true)) {
            return Self::Running;
        }
        let at = state.and_then(|state| state.finished_at.as_deref());
        Self::EndedAt(at.unwrap_or_default().trim_end_matches('Z').to_owned())
    }
}

impl Covering {
    /// Whether its mount has this volume or path of the host. Older engines mount a subpath by its path.
    pub(super) fn is_below(&self, source: &str) -> bool {
        self.outer.source == source || self.outer.source.contains(&format!("/{source}/_data/"))
    }

    pub(super) fn own_directory(&self) -> PathBuf {
        [
            &self.outer.options.volume.subpath,
            OF_TASKS,
            &self.task_name,
        ]
        .iter()
        .collect()
    }

    pub(super) fn subpath(&self, is_own: bool) -> String {
        let top = if is_own {
            self.own_directory()
        } else {
            PathBuf::from(&self.outer.options.volume.subpath)
        };
        top.join(&self.below).display().to_string()
    }

    /// The name of the volume that keeps the data apart. It has the form of an anonymous one, so the node does not report it.
    pub(super) fn name_apart(&self) -> String {
        let key = [&self.task_name, &self.outer.source, &self.path].map(String::as_str);
        let hash = digest(&SHA256, key.join("\0").as_bytes());
        hash.as_ref().iter().fold(String::new(), |mut name, byte| {
            // Writing to a string cannot fail.
            let _ = write!(name, "{byte:02x}");
            name
        })
    }

    /// Whether it has a slot other than the first. The engine does not say whether other replicas share its mount.
    pub(super) fn is_further_replica(&self) -> bool {
        let slot = self.task_name.rsplit('.').next().unwrap_or_default();
        slot.parse::<u32>().is_ok_and(|slot| slot > 1)
    }

    /// Whether a directory has changed after the end of the container.
    pub(super) fn has_ended_before(&self, directory: &Path) -> bool {
        let LastRun::EndedAt(end) = &self.last_run else {
            return false;
        };
        let changed = directory.metadata().and_then(|found| found.modified()).ok();
        let since = changed.and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        since.is_some_and(|since| {
            Timestamp(0).after(since).to_string().trim_end_matches('Z') > end.as_str()
        })
    }

    /// Whether the container of another task has other data at the same place, or may use the files that are there.
    pub(super) fn has_rival(&self, other: &ContainerSummary, is_occupied: bool) -> bool {
        let mounts = || other.mounts.iter().flatten();
        let is_covered = |outer: &MountPoint| {
            mounts().any(|inner| below(outer, inner) == Some(self.below.as_str()))
        };
        label_of(other, label::TASK_NAME) != Some(&self.task_name)
            && mounts().any(|outer| {
                source(outer) == self.outer.source
                    && (is_occupied || (outer.rw == Some(true) && is_covered(outer)))
            })
    }
}

pub(super) fn coverings(found: ContainerInspectResponse) -> Vec<Covering> {
    let last_run = LastRun::of(&found);
    let host = found.host_config.unwrap_or_default();
    let requested = host.mounts.unwrap_or_default();
    let request = |point: &MountPoint| {
        let target = point.destination.as_deref();
        requested.iter().find(|mount| {
            mount
                .target
                .as_deref()
                .map(|path| path.trim_end_matches('/'))
                == target
        })
    };
    let points = found.mounts.unwrap_or_default().into_iter();
    let (of_image, others): (Vec<_>, Vec<_>) =
        points.partition(|point| is_anonymous(source(point)) && request(point).is_none());
    let mount = |kind, source: &str, target| Mount {
        kind,
        source: if is_anonymous(source) { "" } else { source }.to_owned(),
        target,
        read_only: false,
        options: MountOptions::default(),
    };
    let temporary = host.tmpfs.unwrap_or_default().into_keys();
    let mut mounts: Vec<Mount> = temporary
        .map(|target| mount(MountKind::Tmpfs, "", target))
        .collect();
    for point in &others {
        let kind = match point.typ.as_deref() {
            Some("volume") => MountKind::Volume,
            Some("bind") => MountKind::Bind,
            _ => MountKind::Tmpfs,
        };
        let mut outer = mount(
            kind,
            source(point),
            point.destination.clone().unwrap_or_default(),
        );
        outer.read_only = point.rw != Some(true);
        let subpath = request(point).and_then(|one| one.volume_options.as_ref()?.subpath.clone());
        outer.options.volume.subpath = subpath.unwrap_or_default();
        mounts.push(outer);
    }
    let labels = found
        .config
        .and_then(|config| config.labels)
        .unwrap_or_default();
    let covering = |point: &MountPoint| {
        let volume = InnerVolume::at(&mounts, point.destination.as_deref()?)?;
        Some(Covering {
            container: found.id.clone()?,
            task_name: labels.get(label::TASK_NAME)?.clone(),
            outer: volume.outer.clone(),
            path: volume.path.to_owned(),
            below: volume.below.to_owned(),
            keeping: volume.keeping,
            data: point.source.as_ref()?.into(),
            last_run: last_run.clone(),
        })
    };
    let mut all: Vec<Covering> = of_image.iter().filter_map(covering).collect();
    all.sort_by(|one, other| one.path.cmp(&other.path));
    all
}

/// Spares most containers an inspection.
pub(super) fn may_have_covering(container: &ContainerSummary) -> bool {
    let mounts = || container.mounts.iter().flatten();
    let mut anonymous = mounts().filter(|mount| is_anonymous(source(mount)));
    anonymous
        .any(|inner| mounts().any(|outer| below(outer, inner).is_some_and(|path| !path.is_empty())))
}

fn below<'a>(outer: &MountPoint, inner: &'a MountPoint) -> Option<&'a str> {
    path_below(outer.destination.as_deref()?, inner.destination.as_deref()?)
}

/// The name of a volume, or the path of the host.
fn source(mount: &MountPoint) -> &str {
    let name = mount.name.as_deref().filter(|name| !name.is_empty());
    name.or(mount.source.as_deref()).unwrap_or_default()
}

pub(super) fn label_of<'a>(container: &'a ContainerSummary, name: &str) -> Option<&'a String> {
    container.labels.as_ref()?.get(name)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn covering(task_name: &str, ended_at: &str) -> Covering {
        let found = json!({
            "Id": "5e1f",
            "State": {"Running": false, "FinishedAt": ended_at},
            "Config": {"Labels": {label::TASK_NAME: task_name}},
            "Mounts": [
                {"Type": "bind", "Source": "/home/ec2-user/db", "Destination": "/data", "RW": true},
                {"Type": "volume", "Name": "a".repeat(64), "Source": "/v/_data", "Destination": "/data/db", "RW": true},
            ],
        });
        coverings(serde_json::from_value(found).unwrap()).remove(0)
    }

    #[test]
    fn a_digit_in_the_source_is_no_slot() {
        let further = ["db.1", "db.2"].map(|name| covering(name, "").is_further_replica());
        assert_eq!(further, [false, true]);
    }

    #[test]
    fn a_directory_that_has_changed_after_the_end_is_noticed() {
        let directory = tempfile::tempdir().unwrap();
        let ends = ["2020-01-01T00:00:00.5Z", "2999-01-01T00:00:00Z"];
        let is_newer = ends.map(|end| covering("db.1", end).has_ended_before(directory.path()));
        assert_eq!(is_newer, [true, false]);
    }
}
