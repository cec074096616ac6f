//! Lists, creates and removes named volumes, and keeps a task from starting without its data.
//!
//! The engine gives volumes no identifier, and its `CreatedAt` is none: it is the time of the last change of a
//! directory, before Docker 23 of the one with the data. The identity of a volume is therefore:
//!
//! 1. A random label, if swarmlet has created the volume. Labels cannot be added later.
//! 2. Otherwise the inode and the birth time of the directory that contains `_data`. The engine creates and removes it
//!    with the volume, and neither a reboot nor a new `_data` changes it. A copy of the engine's files to another disk
//!    does: the volume then counts as replaced until a user chooses it.
//! 3. Otherwise empty: the daemon cannot see that directory, or its file system has no birth times.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::PoisonError;

use bollard::models::{
    ContainerSummary, ContainerSummaryStateEnum as Phase, Volume, VolumeCreateRequest,
};
use bollard::query_parameters::{
    EventsOptionsBuilder, ListContainersOptionsBuilder, ListVolumesOptions,
    RemoveContainerOptionsBuilder, RemoveVolumeOptions,
};
use futures_util::stream::{self, BoxStream, StreamExt};
use ring::rand::{SecureRandom, SystemRandom};
use rustix::fs::{AtFlags, CWD, StatxFlags};
use swarmlet_core::model::{MountKind, ReportedVolume, Task, VolumeDriver};

use super::{Answer, CALL_DEADLINE, DockerRuntime, drill, label, slot_data, slot_moves};
use crate::runtime::placeholder::expand_mount;
use crate::runtime::volume::{HostVolume, HostVolumes, check_own_files, read_stamp};
use crate::runtime::{RuntimeError, Scope};

/// The label with the identity.
const IDENTITY: &str = "swarmlet.volume.id";

impl DockerRuntime {
    pub(super) async fn list_named(&self) -> Result<HostVolumes, RuntimeError> {
        let client = self.client(CALL_DEADLINE)?;
        let call = client.list_volumes(None::<ListVolumesOptions>);
        let answer = self.call(CALL_DEADLINE, call).await?.value()?;
        self.sync_list().await?;
        let mut found = answer.volumes.unwrap_or_default();
        found.retain(|volume| !is_anonymous(&volume.name));
        found.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(HostVolumes {
            volumes: off_thread(move || {
                found
                    .into_iter()
                    .map(describe)
                    .filter(drill::is_usable)
                    .collect()
            })
            .await?,
            is_partial: answer.warnings.is_some_and(|all| !all.is_empty()),
        })
    }

    pub(super) fn data_root(&self) -> Option<PathBuf> {
        let root = self.data_root.lock();
        root.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Makes the last list survive a power cut. The engine finds its volumes by their directories, and syncs none of them.
    /// A removal counts as done once a list lacks the volume, so this also covers one that has outlasted its call or the daemon.
    async fn sync_list(&self) -> Result<(), RuntimeError> {
        if self.data_root().is_none() {
            self.describe_engine().await?;
        }
        let Some(root) = self.data_root().filter(|_| self.is_local()) else {
            return Ok(());
        };
        // A daemon that cannot see the engine's files cannot sync them either.
        let sync = move || File::open(root.join("volumes")).map_or(Ok(()), |it| it.sync_all());
        match off_thread(sync).await? {
            // Some file systems cannot sync a directory.
            Err(error) if error.kind() != ErrorKind::InvalidInput => Err(RuntimeError::Refused(
                format!("cannot write the list of volumes to the disk: {error}"),
            )),
            _ => Ok(()),
        }
    }

    pub(super) async fn inspect_named(
        &self,
        name: &str,
    ) -> Result<Option<HostVolume>, RuntimeError> {
        let client = self.client(CALL_DEADLINE)?;
        match self
            .call(CALL_DEADLINE, client.inspect_volume(checked(name)?))
            .await?
        {
            Answer::Value(found) => {
                off_thread(move || drill::usable(describe(found)).map(Some)).await?
            }
            Answer::Error(404, _) => Ok(None),
            Answer::Error(_, message) => Err(RuntimeError::Refused(message)),
        }
    }

    pub(super) async fn create_named(
        &self,
        name: &str,
        labels: &BTreeMap<String, String>,
    ) -> Result<HostVolume, RuntimeError> {
        let identity = fresh_identity()?;
        let volume = self
            .create_if_missing(checked(name)?, labels, &identity)
            .await?;
        if volume.reported.identity != identity {
            return Err(RuntimeError::Rejected(format!(
                "volume {name} already exists"
            )));
        }
        Ok(volume)
    }

    /// The engine returns an existing volume unchanged.
    pub(super) async fn create_if_missing(
        &self,
        name: &str,
        labels: &BTreeMap<String, String>,
        identity: &str,
    ) -> Result<HostVolume, RuntimeError> {
        let mut labels: HashMap<String, String> = labels.clone().into_iter().collect();
        labels.insert(IDENTITY.to_owned(), identity.to_owned());
        let request = VolumeCreateRequest {
            name: Some(name.to_owned()),
            labels: Some(labels),
            ..VolumeCreateRequest::default()
        };
        let client = self.client(CALL_DEADLINE)?;
        match self
            .call(CALL_DEADLINE, client.create_volume(request))
            .await?
        {
            Answer::Value(found) => off_thread(move || drill::usable(describe(found))).await?,
            Answer::Error(400, message) => Err(RuntimeError::Rejected(message)),
            Answer::Error(_, message) => Err(RuntimeError::Refused(message)),
        }
    }

    pub(super) async fn remove_named(
        &self,
        name: &str,
        identity: &str,
    ) -> Result<(), RuntimeError> {
        let found = self.inspect_named(name).await?;
        let Some(volume) = found.filter(|volume| volume.reported.identity == identity) else {
            return Ok(());
        };
        if let Some(directory) = volume.directory {
            let checked = off_thread(move || check_own_files(&directory)).await?;
            checked.map_err(|error| RuntimeError::Refused(error.to_string()))?;
        }
        self.release(name).await?;
        self.remove_unused(name).await
    }

    /// The engine refuses while any container has the volume.
    pub(super) async fn remove_unused(&self, name: &str) -> Result<(), RuntimeError> {
        let client = self.client(CALL_DEADLINE)?;
        let call = client.remove_volume(name, None::<RemoveVolumeOptions>);
        match self.call(CALL_DEADLINE, call).await? {
            Answer::Value(()) | Answer::Error(404, _) => Ok(()),
            Answer::Error(_, message) => Err(RuntimeError::Refused(message)),
        }
    }

    /// The containers in any state that pass a filter of the engine.
    pub(super) async fn containers_with(
        &self,
        filter: &str,
        value: &str,
    ) -> Result<Vec<ContainerSummary>, RuntimeError> {
        let filters = HashMap::from([(filter, vec![value])]);
        let options = ListContainersOptionsBuilder::new()
            .all(true)
            .filters(&filters)
            .build();
        let client = self.client(CALL_DEADLINE)?;
        let call = client.list_containers(Some(options));
        self.call(CALL_DEADLINE, call).await?.value()
    }

    /// Removes the containers of ended tasks that have a volume, unless any other container has it.
    async fn release(&self, name: &str) -> Result<(), RuntimeError> {
        let users = self.containers_with("volume", name).await?;
        let client = self.client(CALL_DEADLINE)?;
        for user in &users {
            let is_task = user
                .labels
                .as_ref()
                .is_some_and(|all| all.contains_key(label::TASK));
            if !is_task || !matches!(user.state, Some(Phase::EXITED | Phase::DEAD)) {
                let container = user.names.iter().flatten().next();
                let container = container.map_or("", |it| it.trim_start_matches('/'));
                return Err(RuntimeError::Refused(format!(
                    "container {container} uses it"
                )));
            }
        }
        for id in users.into_iter().filter_map(|user| user.id) {
            // Without force, a container that was started in the meantime stays, and so does the volume.
            let has_data = self.carry_over_from(&id).await?;
            self.leave_before_removal(&id).await?;
            let options = RemoveContainerOptionsBuilder::new().v(!has_data).build();
            self.call(CALL_DEADLINE, client.remove_container(&id, Some(options)))
                .await?;
        }
        Ok(())
    }

    pub(super) fn named_events(&self) -> BoxStream<'static, ()> {
        let Ok(client) = self.client(CALL_DEADLINE) else {
            return stream::empty().boxed();
        };
        let filters = HashMap::from([
            ("type", vec!["volume"]),
            // Some engines tell of a prune only as a whole, without an event for each volume.
            ("event", vec!["create", "destroy", "prune"]),
        ]);
        let events = client.events(Some(EventsOptionsBuilder::new().filters(&filters).build()));
        let events = events.take_while(|event| std::future::ready(event.is_ok()));
        events.map(|_| ()).boxed()
    }

    /// Creates the task's new volumes with an identity. The engine would create them, too, but without one.
    pub(super) async fn provide_volumes(
        &self,
        scope: &Scope,
        task: &Task,
    ) -> Result<(), RuntimeError> {
        self.check_volumes(task).await?;
        let mounts = task.spec.containers.iter().flat_map(|it| &it.mounts);
        for mount in mounts.filter(|mount| mount.kind == MountKind::Volume) {
            let mount = expand_mount(mount, scope, task)?;
            let is_new = !mount.source.is_empty()
                && mount.options.volume.driver.is_plain()
                && !task.volume_identities.contains_key(&mount.source);
            if is_new && self.inspect_named(&mount.source).await?.is_none() {
                let labels = &mount.options.volume.labels;
                self.create_if_missing(&mount.source, labels, &fresh_identity()?)
                    .await?;
            }
        }
        Ok(())
    }

    /// Refuses a task whose data is gone. The managers may not know that yet, or may be unreachable.
    pub(super) async fn check_volumes(&self, task: &Task) -> Result<(), RuntimeError> {
        for (name, identity) in &task.volume_identities {
            let what = match self.inspect_named(name).await? {
                Some(found) if found.reported.is(identity) => continue,
                Some(_) => "was replaced by another volume of that name",
                None => "no longer exists",
            };
            return Err(RuntimeError::Rejected(format!(
                "volume {name} {what} on this node, and the task does not start without its data: see `swarmlet \
                 volume inspect {name}`"
            )));
        }
        Ok(())
    }
}

/// Whether the engine has chosen the name.
pub(super) fn is_anonymous(name: &str) -> bool {
    name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// A name becomes part of a URL.
fn checked(name: &str) -> Result<&str, RuntimeError> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_.-".contains(c);
    if name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(is_allowed) {
        return Ok(name);
    }
    Err(RuntimeError::Rejected(format!(
        "invalid volume name {name:?}: expected letters, digits, and after the first character also _ . -"
    )))
}

pub(super) fn fresh_identity() -> Result<String, RuntimeError> {
    let mut bytes = [0; 16];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| RuntimeError::Refused("the system has no random numbers".to_owned()))?;
    Ok(drill::identity(u128::from_le_bytes(bytes)))
}

/// A disk that hangs must not stop the agent.
pub(super) async fn off_thread<T: Send + 'static>(
    look: impl FnOnce() -> T + Send + 'static,
) -> Result<T, RuntimeError> {
    match tokio::time::timeout(CALL_DEADLINE, tokio::task::spawn_blocking(look)).await {
        Ok(Ok(found)) => Ok(found),
        Ok(Err(_)) | Err(_) => Err(RuntimeError::Unavailable(
            "the disk with Docker's volumes does not respond".to_owned(),
        )),
    }
}

fn describe(volume: Volume) -> HostVolume {
    let driver = VolumeDriver {
        name: volume.driver,
        options: volume.options.into_iter().collect(),
    };
    let mut labels: BTreeMap<String, String> = volume.labels.into_iter().collect();
    let labelled = labels.remove(IDENTITY);
    let stack = labels.remove(slot_data::LEFT_BY);
    let data = Some(PathBuf::from(&volume.mountpoint)).filter(|_| driver.is_plain());
    let identity = data
        .as_ref()
        .and_then(|data| labelled.or_else(|| birth(data.parent()?)));
    HostVolume {
        reported: ReportedVolume {
            name: volume.name,
            identity: identity.unwrap_or_default(),
            driver: driver.fingerprint(),
            is_shared: driver.is_shared(),
            stamp: data.as_deref().and_then(read_stamp),
            left: data
                .as_deref()
                .zip(stack)
                .and_then(|(data, stack)| slot_moves::left_copy(data, stack)),
        },
        // `_data` itself is missing for a moment while a restore replaces it.
        directory: data.filter(|data| data.parent().is_some_and(Path::is_dir)),
        mount_point: volume.mountpoint.into(),
        labels,
    }
}

/// File systems reuse inodes at once, so an inode without a birth time identifies nothing.
fn birth(directory: &Path) -> Option<String> {
    let wanted = StatxFlags::INO | StatxFlags::BTIME;
    let found = rustix::fs::statx(CWD, directory, AtFlags::empty(), wanted).ok()?;
    let (inode, born) = (found.stx_ino, found.stx_btime);
    let is_known = StatxFlags::from_bits_retain(found.stx_mask).contains(wanted);
    is_known.then(|| format!("{inode}-{}.{:09}", born.tv_sec, born.tv_nsec))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use serde_json::json;

    use super::*;
    use crate::runtime::docker::fake_engine::{self, http};
    use crate::worker::fake;

    fn answer(data: &Path, labels: &serde_json::Value) -> serde_json::Value {
        json!({"Name": "data", "Driver": "local", "Mountpoint": data, "Labels": labels, "Options": null, "Scope": "local"})
    }

    #[test]
    fn a_foreign_volume_keeps_its_identity_until_it_is_created_again() {
        let root = tempfile::tempdir().unwrap();
        let (volume, data) = (root.path().join("data"), root.path().join("data/_data"));
        let identity = || {
            let found = serde_json::from_value(answer(&data, &json!(null))).unwrap();
            describe(found).reported.identity
        };
        assert_eq!(identity(), "", "the directory is not visible");
        fs::create_dir_all(&data).unwrap();
        let first = identity();
        assert_ne!(first, "");
        fs::rename(&data, volume.join("old")).unwrap();
        fs::create_dir(&data).unwrap();
        assert_eq!(identity(), first);
        // Birth times advance with the kernel's tick.
        std::thread::sleep(Duration::from_millis(20));
        swarmlet_removal::remove_tree(&volume).unwrap();
        fs::create_dir_all(&data).unwrap();
        assert_ne!(identity(), first);
    }

    #[test]
    fn a_stamp_is_reported_and_is_not_among_the_data() {
        use swarmlet_core::model::{Timestamp, VolumeStamp};
        let root = tempfile::tempdir().unwrap();
        let data = root.path().join("_data");
        fs::create_dir(&data).unwrap();
        let reported =
            || describe(serde_json::from_value(answer(&data, &json!(null))).unwrap()).reported;
        let before = reported();
        let stamp = VolumeStamp {
            since: Timestamp(7),
            identity: "other".to_owned(),
            hostname: "host2".to_owned(),
            data: Some(Timestamp(5)),
        };
        crate::runtime::volume::write_stamp(&data, &stamp).unwrap();
        assert_eq!(reported().stamp, Some(stamp));
        assert_eq!(fs::read_dir(&data).unwrap().count(), 0);
        fs::write(root.path().join("swarmlet-stamp"), "").unwrap();
        assert_eq!(reported(), before);
    }

    #[tokio::test]
    async fn a_task_starts_only_with_the_recorded_volume() {
        let mut task = fake::task(5, |_| {});
        task.volume_identities
            .insert("data".to_owned(), "first".to_owned());
        for (label, expected) in [
            (Some("first"), None),
            (Some("second"), Some("was replaced")),
            (None, Some("no longer exists")),
        ] {
            let (runtime, _, _directory) = fake_engine::runtime(move |request| {
                assert!(request.starts_with("GET"), "{request}");
                let found = answer(Path::new("/none/_data"), &json!({IDENTITY: label}));
                match label {
                    Some(_) => http(("200 OK", &found.to_string())),
                    None => http(("404 Not Found", r#"{"message": "no such volume"}"#)),
                }
            });
            let result = runtime.provide_volumes(&fake::scope("/tasks"), &task).await;
            match (result, expected) {
                (Ok(()), None) => {}
                (Err(RuntimeError::Rejected(text)), Some(part)) if text.contains(part) => {}
                other => panic!("{other:?}"),
            }
        }
    }
}
