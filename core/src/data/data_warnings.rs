//! Warns about specifications that lose or damage data when a task is replaced.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::inner_volumes::InnerVolume;
use crate::model::released_texts::ONE_HOST;
use crate::model::{
    BackupMethod, ContainerSpec, NAMESPACE_LABEL, Service, ServiceMode, ServiceSpec, Task,
    Timestamp, UpdateConfig, UpdateOrder, printable,
};
use crate::state::State;

/// A client begins to wait for the verdict within this time after its change.
const WAIT_BEGINS_WITHIN: Duration = Duration::from_secs(10);

const PER_SLOT: &str = "-{{.Task.Slot}}";

/// Warns if an update or a rollback runs two tasks on data that otherwise has one writer. The mark `live` says that a
/// volume has no database. Other volumes may have an unknown one, such as `SQLite`.
#[must_use]
pub fn two_writers(spec: &ServiceSpec) -> Option<String> {
    let (what, setting) =
        overlapping_change(spec).filter(|_| spec.exclusive_database().is_none())?;
    let methods = BTreeMap::from_iter(spec.backup_marks());
    let mut mounts = spec.exclusive_mounts();
    let unknown =
        mounts.find(|mount| methods.get(mount.source.as_str()) != Some(&BackupMethod::Live))?;
    Some(format!(
        "during {what} of service {}, the old and the new task both write to {}. That is safe for separate files, such \
         as uploads.\nIf the program keeps a database there, or needs to be the only writer, remove {setting}, or mount \
         the data read-only.\n",
        spec.name,
        printable(&unknown.describe())
    ))
}

/// Says why a database stops first, if its settings ask for something else.
pub(crate) fn stops_first(spec: &ServiceSpec) -> Option<String> {
    let (what, setting) = overlapping_change(spec)?;
    let (database, mount) = spec.exclusive_database()?;
    Some(format!(
        "note: {what} of service {} stops the old task first, because two servers would destroy the files of {database} \
         in {}. You can remove {setting}.\n",
        spec.name,
        printable(&mount.describe())
    ))
}

/// The kind of change whose settings start a new task before the old one has stopped, and that setting.
fn overlapping_change(spec: &ServiceSpec) -> Option<(&'static str, String)> {
    match overlap(spec, &spec.update, "update") {
        Some(setting) => Some(("an update", setting)),
        None => Some(("a rollback", overlap(spec, &spec.rollback, "rollback")?)),
    }
}

/// The beginning of the text of [`one_host`], by which `service scale` selects it.
pub const ONE_HOST_PREFIX: &str = ONE_HOST;

/// Notes that all replicas run on the node of a local volume, unless they did so `before`.
#[must_use]
pub fn one_host(spec: &ServiceSpec, before: Option<&ServiceSpec>) -> Option<String> {
    let tie = |spec: &ServiceSpec| {
        let has_replicas = matches!(spec.mode, ServiceMode::Replicated { replicas: 2.. })
            || spec.autoscale.is_some();
        spec.shared_volumes(None)
            .into_iter()
            .next()
            .filter(|_| has_replicas)
    };
    let volume = tie(spec).filter(|_| before.and_then(tie).is_none())?;
    let is_of_path = spec.task.containers.iter().any(|container| {
        let mut mounts = container.mounts.iter();
        mounts.any(|mount| mount.source == volume && container.is_local_volume(mount))
    });
    let volume = printable(&volume);
    let setting = if !spec.labels.contains_key(NAMESPACE_LABEL) {
        format!("source={volume}{PER_SLOT}")
    } else if is_of_path {
        "remove the source from the mount".to_owned()
    } else {
        format!("add `name: \"{volume}{PER_SLOT}\"` to its entry in the top-level `volumes`")
    };
    Some(format!(
        "{ONE_HOST_PREFIX} of service {} share the local volume {volume}, so they all run on one host and stop if it \
         fails.\n\
         To spread tasks that need the same files, such as uploads, use shared storage such as NFS.\n\
         If each task needs only its own files, give it a new, empty volume: {setting}\n",
        spec.name
    ))
}

/// The setting that starts a new task before the old one has stopped, as the user has written it.
fn overlap(spec: &ServiceSpec, config: &UpdateConfig, kind: &str) -> Option<String> {
    let is_in_stack = spec.labels.contains_key(NAMESPACE_LABEL);
    let tasks = spec.mode.replicas().map_or(1, |replicas| replicas as usize);
    match config.bounds(spec.mode, tasks) {
        Some(bounds) if bounds.max <= tasks as u64 => None,
        Some(_) => Some(format!("the percentages of the {kind}")),
        None if config.order() != UpdateOrder::StartFirst => None,
        None if is_in_stack => Some(format!("`order: start-first` from `{kind}_config`")),
        None => Some(format!("--{kind}-order start-first")),
    }
}

/// Warns about files that a new service, or a new mount, has found at the path of an image's `VOLUME`. Later tasks find the
/// files of their predecessors. `since` is when the wait for the service began.
pub(crate) fn found_files(state: &State, service: &Service, since: Timestamp) -> BTreeSet<String> {
    let changed_at = service
        .update_status
        .as_ref()
        .map_or(service.created_at, |update| update.started_at);
    let mut warnings = BTreeSet::new();
    if changed_at.after(WAIT_BEGINS_WITHIN) < since {
        return warnings;
    }
    let has_run =
        |task: &&Task| task.spec_version == service.spec_version && task.status.container.is_some();
    let mut tasks = Vec::from_iter(state.tasks_of(&service.id).filter(has_run));
    tasks.sort_by_key(|&task| (task.slot, &task.home, task.created_at));
    tasks.dedup_by_key(|task| task.place());
    for task in tasks {
        for container in &task.spec.containers {
            let paths = task
                .volume_files(container)
                .into_iter()
                .flat_map(|files| &files.found_in_mount);
            warnings.extend(paths.filter_map(|path| found_at(service, container, path)));
        }
    }
    warnings
}

fn found_at(service: &Service, container: &ContainerSpec, path: &str) -> Option<String> {
    let outer = InnerVolume::at(&container.mounts, path)?.outer;
    let earlier = service
        .previous_spec
        .as_ref()
        .and_then(|spec| spec.task.counterpart(container));
    if earlier.is_some_and(|earlier| {
        earlier
            .mounts
            .iter()
            .any(|mount| mount.source == outer.source)
    }) {
        return None;
    }
    let name = container
        .sidecar
        .as_ref()
        .map_or(&service.spec.name, |sidecar| &sidecar.name);
    let path = printable(path);
    let mask = if service.spec.labels.contains_key(NAMESPACE_LABEL) {
        format!("add `- {path}` to its `volumes`")
    } else {
        format!("run `swarmlet service update --mount-add type=volume,target={path} {name}`")
    };
    Some(format!(
        "service {name} uses the files that {} already has at its image's VOLUME {path}, not the image's files: if they \
         are its data, do nothing; to mask them with an anonymous volume, as Docker does, {mask}",
        printable(&outer.describe())
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Mount, MountKind};
    use crate::testing::{World, spec, volume};

    fn in_stack(spec: &mut ServiceSpec) {
        "shop_db".clone_into(&mut spec.name);
        let (label, stack) = (NAMESPACE_LABEL.to_owned(), "shop".to_owned());
        spec.labels.insert(label, stack);
    }

    fn start_first(mount: Mount, edit: impl FnOnce(&mut ServiceSpec)) -> Option<String> {
        let mut spec = spec("db", 1);
        spec.task.containers[0].mounts = vec![mount];
        spec.update.order = Some(UpdateOrder::StartFirst);
        edit(&mut spec);
        two_writers(&spec)
    }

    #[test]
    fn replicas_that_begin_to_share_a_local_volume_get_a_note() {
        let with = |replicas, name| {
            let mut spec = spec("web", replicas);
            spec.task.containers[0].mounts = vec![volume(name)];
            spec
        };
        let note = one_host(&with(3, "uploads"), None).unwrap();
        assert!(note.starts_with(
            "note: all replicas of service web share the local volume uploads, so they all run \
            on one host"
        ));
        assert_eq!(
            one_host(&with(2, "uploads"), Some(&with(1, "uploads"))),
            Some(note)
        );
        assert_eq!(
            one_host(&with(3, "uploads"), Some(&with(2, "uploads"))),
            None
        );
        assert_eq!(one_host(&with(1, "uploads"), None), None);
        assert_eq!(one_host(&with(3, "uploads-{{.Task.Slot}}"), None), None);
    }

    fn database() -> Mount {
        Mount {
            target: "/var/lib/mysql".to_owned(),
            ..volume("data")
        }
    }

    #[test]
    fn only_a_volume_that_may_have_an_unknown_database_gets_the_warning() {
        for (mark, other, is_warned) in [
            ("live", None, false),
            ("files", None, true),
            ("dump:sqlite3 db .dump", None, false),
            ("files", Some(database()), false),
        ] {
            let warning = start_first(volume("media"), |spec| {
                spec.labels
                    .insert("swarmlet.backup.media".to_owned(), mark.to_owned());
                spec.task.containers[0].mounts.extend(other);
            });
            assert_eq!(warning.is_some(), is_warned, "{mark}: {warning:?}");
        }
    }

    #[test]
    fn a_database_stops_first_and_says_why() {
        let mut db = spec("db", 1);
        db.task.containers[0].mounts = vec![database()];
        assert_eq!(stops_first(&db), None);
        db.update.order = Some(UpdateOrder::StartFirst);
        assert_eq!(
            stops_first(&db).unwrap(),
            "note: an update of service db stops the old task first, because two servers would destroy the files of \
             MariaDB in volume data. You can remove --update-order start-first.\n"
        );
        for max_percent in [None, Some(200)] {
            let mut world = World::new(1);
            db.update.max_percent = max_percent;
            world.create(1, db.clone());
            world.settle();
            world.run_all();
            world.update(1, |spec| spec.task.force_update += 1);
            world.settle();
            let lines = world.lines();
            let started = lines.iter().filter(|line| line.contains(" running/"));
            assert_eq!((lines.len(), started.count()), (2, 1), "{lines:?}");
        }
    }

    #[test]
    fn start_first_with_a_written_volume_is_named() {
        let says = |edit: fn(&mut ServiceSpec), expected: &str| {
            let warning = start_first(volume("data"), edit).unwrap();
            assert!(warning.contains(expected), "{warning}");
        };
        says(in_stack, "`order: start-first` from `update_config`");
        says(|spec| spec.update.max_percent = Some(200), "percentages");
        says(|spec| spec.mode = ServiceMode::Global {}, "volume data");
        says(
            |spec| spec.rollback.order = spec.update.order.take(),
            "--rollback-order",
        );
    }

    #[test]
    fn data_without_a_single_writer_is_not() {
        let two = |spec: &mut ServiceSpec| spec.mode = ServiceMode::Replicated { replicas: 2 };
        assert_eq!(start_first(volume("uploads"), two), None);
        assert!(start_first(volume("data-{{.Task.Slot}}"), two).is_some());
        let stop_first = |spec: &mut ServiceSpec| spec.update.order = None;
        assert_eq!(start_first(volume("data"), stop_first), None);
        let read_only = Mount {
            read_only: true,
            ..volume("data")
        };
        let socket = Mount {
            kind: MountKind::Bind,
            ..volume("/var/run/docker.sock")
        };
        for mount in [read_only, socket, volume(""), volume("{{.Task.ID}}")] {
            assert_eq!(start_first(mount, |_| {}), None);
        }
    }

    #[test]
    fn only_a_new_service_or_mount_warns_about_files_that_it_has_found() {
        let (mut world, mut app) = (World::new(1), spec("app", 1));
        app.task.containers[0].mounts = vec![volume("src")];
        world.create(1, app.clone());
        world.settle();
        let task = world.members().remove(0);
        let mut status = Box::new(crate::testing::observed(
            &task,
            crate::model::TaskState::Running,
        ));
        let files = status
            .container
            .get_or_insert_default()
            .volume_files
            .get_or_insert_default();
        files.found_in_mount = vec!["/data/modules".to_owned()];
        world.ok(crate::command::Command::ReportTask {
            by: task.node,
            id: task.id,
            status,
        });
        let mut service = world.state.service(&task.service).unwrap().clone();
        let warning = found_files(&world.state, &service, world.now)
            .pop_first()
            .unwrap();
        assert!(
            warning.ends_with("--mount-add type=volume,target=/data/modules app`"),
            "{warning}"
        );
        let later = world.now.after(WAIT_BEGINS_WITHIN * 2);
        assert!(found_files(&world.state, &service, later).is_empty());
        for (previous, expected) in [(app, 0), (spec("app", 1), 1)] {
            service.previous_spec = Some(previous.into());
            assert_eq!(
                found_files(&world.state, &service, world.now).len(),
                expected
            );
        }
    }
}
