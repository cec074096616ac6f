//! Finds the data that a container writes to its image's `VOLUME` while a mount below that path stays empty.
//! [`swarmlet_core::anonymous_data`] says what follows from that.
//!
//! No event announces a file. So each list inspects such a container again, until all those mounts have files.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bollard::models::{ContainerInspectResponse, MountPoint};
use swarmlet_core::model::{Timestamp, VolumeFiles, path_below};

use super::inspect::Requests;
use super::label;
use super::volumes::is_anonymous;

/// A list waits one second for an inspection, and a file server may hang.
const SEARCH_TIMEOUT: Duration = Duration::from_millis(300);

/// Bounds a search that repeats every few seconds. A larger volume counts as written.
const MAX_ENTRIES: usize = 2000;

/// The last results. Clones share them.
#[derive(Debug, Clone, Default)]
pub(super) struct VolumeSearches {
    /// By container, unless all its mounts have files.
    written: Arc<Mutex<BTreeMap<String, Vec<String>>>>,
    running: Requests,
}

/// An anonymous volume of the image with writable mounts below it.
struct OuterVolume {
    path: String,
    directory: PathBuf,
    /// The directories of these mounts on the host.
    inner: Vec<PathBuf>,
    /// What the engine has created in the volume for all mounts below it.
    mount_points: Vec<PathBuf>,
}

impl VolumeSearches {
    /// `None` if there is nothing to report. If the disk is slow, the last result counts.
    pub(super) async fn files(
        &self,
        id: &str,
        found: &ContainerInspectResponse,
    ) -> Option<VolumeFiles> {
        let volumes = outer_volumes(found);
        let state = found
            .state
            .as_ref()
            .filter(|state| state.running == Some(true));
        if volumes.is_empty() || state.is_none() {
            self.forget(id);
        } else if let Some(request) = self.running.begin(id) {
            self.lock().entry(id.to_owned()).or_default();
            let created = found.created.clone().unwrap_or_default();
            let started = state
                .and_then(|state| state.started_at.clone())
                .unwrap_or_default();
            let (searches, id) = (self.clone(), id.to_owned());
            let search = tokio::task::spawn_blocking(move || {
                match search(volumes, &created, &started) {
                    Some(paths) => drop(searches.lock().insert(id, paths)),
                    None => searches.forget(&id),
                }
                drop(request);
            });
            // A late search stores its result for the next inspection.
            let _ = tokio::time::timeout(SEARCH_TIMEOUT, search).await;
        }
        let labels = found
            .config
            .as_ref()
            .and_then(|config| config.labels.as_ref());
        let paths = labels.and_then(|labels| labels.get(label::FOUND_FILES));
        let files = VolumeFiles {
            above_empty_mount: self.lock().get(id).cloned().unwrap_or_default(),
            found_in_mount: paths
                .into_iter()
                .flat_map(|paths| paths.lines())
                .map(str::to_owned)
                .collect(),
            changed: Vec::new(),
        };
        (files != VolumeFiles::default()).then_some(files)
    }

    /// Whether the result for a container may change.
    pub(super) fn is_open(&self, id: &str) -> bool {
        self.lock().contains_key(id)
    }

    pub(super) fn forget(&self, id: &str) {
        self.lock().remove(id);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Vec<String>>> {
        self.written.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn outer_volumes(found: &ContainerInspectResponse) -> Vec<OuterVolume> {
    let points = || found.mounts.iter().flatten();
    let request = |point: &MountPoint| {
        let mut requested = found
            .host_config
            .iter()
            .flat_map(|host| &host.mounts)
            .flatten();
        requested.find(|mount| {
            mount
                .target
                .as_deref()
                .map(|path| path.trim_end_matches('/'))
                == point.destination.as_deref()
        })
    };
    let is_unnamed = |point: &MountPoint| point.name.as_deref().is_some_and(is_anonymous);
    let written_directory = |point: &MountPoint| {
        let root = point
            .source
            .as_ref()
            .filter(|_| point.rw == Some(true) && !is_unnamed(point))?;
        let subpath =
            request(point).and_then(|mount| mount.volume_options.as_ref()?.subpath.as_deref());
        Some(Path::new(root).join(subpath.unwrap_or_default()))
    };
    let outer = |point: &MountPoint| {
        let (path, directory) = (
            point.destination.clone()?,
            PathBuf::from(point.source.as_ref()?),
        );
        let (mut inner, mut mount_points) = (Vec::new(), Vec::new());
        for other in points() {
            if let Some(below) = path_below(&path, other.destination.as_deref()?) {
                inner.extend(written_directory(other));
                mount_points.push(directory.join(below));
            }
        }
        (!inner.is_empty()).then_some(OuterVolume {
            path,
            directory,
            inner,
            mount_points,
        })
    };
    let of_image = points().filter(|point| is_unnamed(point) && request(point).is_none());
    of_image.filter_map(outer).collect()
}

/// The sorted paths of the written volumes above an empty mount; `None` if no mount is empty.
fn search(mut volumes: Vec<OuterVolume>, created: &str, started: &str) -> Option<Vec<String>> {
    let is_empty = |directory: &PathBuf| {
        fs::read_dir(directory).is_ok_and(|entries| {
            entries
                .flatten()
                .all(|entry| entry.file_name() == "lost+found")
        })
    };
    volumes.retain(|volume| volume.inner.iter().any(is_empty));
    volumes.sort_by(|one, other| one.path.cmp(&other.path));
    let written = volumes
        .iter()
        .filter(|volume| is_written(volume, created, started));
    (!volumes.is_empty()).then(|| written.map(|volume| volume.path.clone()).collect())
}

/// The engine copies the image's files before the start, and keeps their modification times.
fn is_written(volume: &OuterVolume, created: &str, started: &str) -> bool {
    let (mut directories, mut count) = (vec![volume.directory.clone()], 0);
    while let Some(directory) = directories.pop() {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        for entry in entries.filter(|entry| !volume.mount_points.contains(&entry.path())) {
            count += 1;
            let Ok(file) = entry.metadata() else { continue };
            let is_new = || {
                is_after(file.mtime(), file.mtime_nsec(), created)
                    || is_after(file.ctime(), file.ctime_nsec(), started)
            };
            if count > MAX_ENTRIES || (file.is_file() && is_new()) {
                return true;
            }
            directories.extend(file.is_dir().then(|| entry.path()));
        }
    }
    false
}

/// Compares a time of a file with one of the engine. Without the zone, both sort as texts.
fn is_after(seconds: i64, nanoseconds: i64, engine_time: &str) -> bool {
    let millis = seconds
        .saturating_mul(1000)
        .saturating_add(nanoseconds / 1_000_000);
    let time = Timestamp(u64::try_from(millis).unwrap_or(0)).to_string();
    time.trim_end_matches('Z') > engine_time.trim_end_matches('Z')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_new_files_above_an_empty_mount_are_reported() {
        let [outer, inner] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let found: ContainerInspectResponse = serde_json::from_value(serde_json::json!({
            "Created": "2020-01-01T00:00:00Z",
            "State": {"Running": true, "StartedAt": "2999-01-01T00:00:00Z"},
            "Mounts": [
                {"Name": "a".repeat(64), "Source": outer.path(), "Destination": "/pg", "RW": true},
                {"Name": "data", "Source": inner.path(), "Destination": "/pg/data", "RW": true},
                {"Source": "/nowhere", "Destination": "/pg/config", "RW": false},
            ],
        }))
        .unwrap();
        let paths = || {
            search(
                outer_volumes(&found),
                "2020-01-01T00:00:00Z",
                "2999-01-01T00:00:00Z",
            )
        };
        fs::create_dir(inner.path().join("lost+found")).unwrap();
        fs::create_dir(outer.path().join("18")).unwrap();
        fs::write(outer.path().join("config"), "").unwrap();
        let of_image = fs::File::create(outer.path().join("readme")).unwrap();
        of_image.set_modified(std::time::UNIX_EPOCH).unwrap();
        let searches = VolumeSearches::default();
        assert_eq!(searches.files("c", &found).await, None);
        assert!(searches.is_open("c"));

        fs::write(outer.path().join("18/rows"), "1").unwrap();
        assert_eq!(paths().unwrap(), ["/pg"]);
        fs::write(inner.path().join("rows"), "1").unwrap();
        assert_eq!(paths(), None);
    }
}
