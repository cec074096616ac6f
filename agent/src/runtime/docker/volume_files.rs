//! Watches the places to which containers [can write](super::writable), for the reports in [`VolumeFiles`].
//!
//! No event announces a file, and a watch for each directory would exhaust the kernel's limit. So each list of containers
//! searches again where nothing has changed yet. A container that has ended gets one last search.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bollard::models::ContainerInspectResponse;
use swarmlet_core::model::VolumeFiles;

use super::inspect::Requests;
use super::label;
use super::writable::Writer;

/// A list waits one second for an inspection, and a file server may hang.
const SEARCH_TIMEOUT: Duration = Duration::from_millis(300);

/// The pause after a search, as a multiple of its duration. A large tree then costs 0.5 % of a processor.
const PAUSE_FACTOR: u32 = 200;

/// The watched containers by their identifiers. Clones share them.
#[derive(Debug, Clone, Default)]
pub(super) struct VolumeSearches {
    watches: Arc<Mutex<BTreeMap<String, Watch>>>,
    running: Requests,
}

#[derive(Debug)]
struct Watch {
    writer: Arc<Writer>,
    changed: BTreeSet<String>,
    above_empty_mount: Vec<String>,
    /// `None` after the last search.
    next_at: Option<Instant>,
}

impl VolumeSearches {
    /// Takes a new inspection of a container. `None` if there is nothing to report.
    pub(super) async fn files(
        &self,
        id: &str,
        found: &ContainerInspectResponse,
    ) -> Option<VolumeFiles> {
        if let Some(writer) = Writer::of(found).map(Arc::new) {
            let mut watches = self.lock();
            let watch = watches.entry(id.to_owned()).or_insert_with(|| Watch {
                writer: writer.clone(),
                changed: BTreeSet::new(),
                above_empty_mount: Vec::new(),
                next_at: Some(Instant::now()),
            });
            if watch.writer.active_at != writer.active_at {
                watch.next_at = Some(Instant::now());
            }
            watch.writer = writer;
        }
        let labels = found.config.iter().flat_map(|config| &config.labels);
        let paths = labels.filter_map(|labels| labels.get(label::FOUND_FILES));
        let files = VolumeFiles {
            found_in_mount: paths
                .flat_map(|paths| paths.lines())
                .map(str::to_owned)
                .collect(),
            ..VolumeFiles::default()
        };
        self.refresh(id, Some(files)).await
    }

    /// Brings an earlier report up to date. If the disk is slow, the last result counts.
    pub(super) async fn refresh(
        &self,
        id: &str,
        files: Option<VolumeFiles>,
    ) -> Option<VolumeFiles> {
        let is_due = |watch: &Watch| watch.next_at.is_some_and(|at| at <= Instant::now());
        let is_due = self.lock().get(id).is_some_and(is_due);
        if let Some(request) = is_due.then(|| self.running.begin(id)).flatten() {
            let (searches, id) = (self.clone(), id.to_owned());
            let search = tokio::task::spawn_blocking(move || {
                searches.search(&id);
                drop(request);
            });
            // A late search stores its result for the next list.
            let _ = tokio::time::timeout(SEARCH_TIMEOUT, search).await;
        }
        let mut files = files.unwrap_or_default();
        if let Some(watch) = self.lock().get(id) {
            files.changed = watch.changed.iter().cloned().collect();
            files.above_empty_mount.clone_from(&watch.above_empty_mount);
        }
        (files != VolumeFiles::default()).then_some(files)
    }

    fn search(&self, id: &str) {
        let known = self
            .lock()
            .get(id)
            .map(|watch| (watch.writer.clone(), watch.changed.clone()));
        let Some((writer, changed)) = known else {
            return;
        };
        let (began, mut above_empty_mount) = (Instant::now(), Vec::new());
        for place in &writer.places {
            if !changed.contains(&place.path) {
                if !writer.has_changed(place) {
                    continue;
                }
                self.note_change(id, &place.path);
            }
            if writer.is_running && place.has_empty_mount() && writer.has_written(place) {
                above_empty_mount.push(place.path.clone());
            }
        }
        if let Some(watch) = self.lock().get_mut(id) {
            watch.above_empty_mount = above_empty_mount;
            // The container may have started or ended during the search.
            if watch.writer.active_at == writer.active_at {
                let pause = began.elapsed() * PAUSE_FACTOR;
                watch.next_at = writer.is_running.then(|| Instant::now() + pause);
            }
        }
    }

    pub(super) fn note_change(&self, id: &str, path: &str) {
        if let Some(watch) = self.lock().get_mut(id) {
            watch.changed.insert(path.to_owned());
        }
    }

    /// The watched containers that `wanted` selects, as they were last inspected. They may no longer exist.
    pub(super) fn writers(&self, wanted: impl Fn(&Writer) -> bool) -> Vec<Arc<Writer>> {
        let watches = self.lock();
        let writers = watches.values().map(|watch| &watch.writer);
        writers.filter(|writer| wanted(writer)).cloned().collect()
    }

    pub(super) fn forget(&self, id: &str) {
        self.lock().remove(id);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Watch>> {
        self.watches.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use serde_json::{Value, json};
    use swarmlet_proto::clock;

    use super::*;

    /// The times of files advance with the kernel's tick.
    fn tick() {
        std::thread::sleep(Duration::from_millis(15));
    }

    /// A container that starts now.
    fn started(mounts: &Value) -> ContainerInspectResponse {
        tick();
        let now = clock::now().to_string();
        tick();
        serde_json::from_value(json!({
            "Id": "c", "Created": now, "State": {"Running": true, "StartedAt": now},
            "Config": {"Labels": {label::TASK: "t1"}}, "Mounts": mounts,
        }))
        .unwrap()
    }

    fn anonymous(source: &Path, target: &str) -> Value {
        json!({"Name": "a".repeat(64), "Source": source, "Destination": target, "RW": true})
    }

    async fn report(found: &ContainerInspectResponse) -> VolumeFiles {
        let searches = VolumeSearches::default();
        searches.files("c", found).await;
        searches.search("c");
        searches.refresh("c", None).await.unwrap_or_default()
    }

    #[tokio::test]
    async fn only_new_files_above_an_empty_mount_are_reported() {
        let [outer, inner] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        fs::write(outer.path().join("readme"), "").unwrap();
        let found = started(&json!([
            anonymous(outer.path(), "/pg"),
            {"Name": "data", "Source": inner.path(), "Destination": "/pg/data", "RW": true},
            {"Source": "/nowhere", "Destination": "/pg/config", "RW": false},
        ]));
        fs::create_dir(inner.path().join("lost+found")).unwrap();
        fs::write(outer.path().join("config"), "").unwrap();
        assert_eq!(report(&found).await, VolumeFiles::default());
        fs::create_dir(outer.path().join("18")).unwrap();
        assert_eq!(report(&found).await.above_empty_mount, [""; 0]);
        fs::write(outer.path().join("18/rows"), "1").unwrap();
        assert_eq!(report(&found).await.above_empty_mount, ["/pg"]);
        fs::write(inner.path().join("rows"), "1").unwrap();
        assert_eq!(report(&found).await.above_empty_mount, [""; 0]);
    }

    #[tokio::test]
    async fn any_change_counts_in_a_volume_and_only_a_file_in_a_host_path() {
        type Change = fn(&Path) -> std::io::Result<()>;
        let cases: [(Change, &[&str]); 5] = [
            (|top| fs::read(top.join("a/file")).map(drop), &[]),
            (
                |top| fs::write(top.join("a/file"), "2"),
                &["/host", "/volume"],
            ),
            (
                |top| fs::rename(top.join("a/file"), top.join("b")),
                &["/host", "/volume"],
            ),
            (|top| fs::remove_file(top.join("a/file")), &["/volume"]),
            (|top| fs::create_dir(top.join("b")), &["/volume"]),
        ];
        for (change, expected) in cases {
            let top = tempfile::tempdir().unwrap();
            fs::create_dir(top.path().join("a")).unwrap();
            fs::write(top.path().join("a/file"), "1").unwrap();
            let found = started(&json!([
                anonymous(top.path(), "/volume"),
                {"Type": "bind", "Source": top.path(), "Destination": "/host", "RW": true},
                {"Type": "bind", "Source": top.path(), "Destination": "/read", "RW": false},
                {"Type": "volume", "Name": "data", "Source": top.path(), "Destination": "/named", "RW": true},
            ]));
            change(top.path()).unwrap();
            assert_eq!(report(&found).await.changed, expected);
        }
    }
}
