//! Backs up the volumes without a mark, and names the data that has no safe method.
//!
//! | the data | default |
//! |---|---|
//! | PostgreSQL or MariaDB | the built-in dump |
//! | plain files | `live` |
//! | plain files, but the last copy has met a database file, or a file that was being rewritten | `live`, and unprotected |
//! | another known database, or one whose dump would lack other files of its volume | unprotected |
//! | a volume of each node, or a host path that ties its task | unprotected |
//!
//! # Invariants
//!
//! - No default stops a task.
//! - Nothing is stored about the method, so a volume that loses its mark has the default at once.
//! - Only services [with default backups](Service::has_default_backups) count, so an upgrade alone changes nothing.
//! - Unprotected data causes no retry, and holds up no retention: its set is complete in every other respect.

use std::collections::{BTreeMap, BTreeSet};

use super::marks::{self, is_skipped};
use super::{is_named, scheduling};
use crate::model::{
    BackupMethod, ContainerSpec, Database, Dump, LastBackup, Mount, MountKind, NAMESPACE_LABEL,
    Node, Placeholder, Service, ServiceMode, Volume, path_below, printable,
};
use crate::rules::members::{MemberVolumes, backup_name};
use crate::state::State;

const OPT_OUT: &str = "if it needs no backup, use the value `false`";

/// Data that scheduled backups lack, or may not restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unprotected {
    /// The name of the volume's backups, the source of a mount, or a host path.
    pub name: String,
    /// A service that has the data.
    pub service: String,
    /// A sentence that names the data and the reason.
    pub text: String,
    /// The line to add.
    pub remedy: String,
}

/// One mount of a volume.
#[derive(Clone, Copy)]
struct User<'a> {
    service: &'a Service,
    container: &'a ContainerSpec,
    mount: &'a Mount,
}

/// Why a volume has no safe method. The text continues "because".
struct Hazard<'a>(User<'a>, String);

/// The default method of each volume that has one. `in_use` are the volumes of live tasks.
pub(super) fn methods(state: &State, in_use: &BTreeSet<String>) -> BTreeMap<String, BackupMethod> {
    let method = |(volume, users): (&Volume, Vec<User<'_>>)| {
        let method = choose(state, volume, &users).ok()?;
        (in_use.contains(&volume.name) || is_worth_copy(state, volume, &users))
            .then(|| (volume.name.clone(), method))
    };
    unmarked(state).filter_map(method).collect()
}

/// The unprotected data, by name. It does not matter whether the cluster has a destination.
#[must_use]
pub fn unprotected(state: &State) -> Vec<Unprotected> {
    let (mut found, in_use) = (Vec::new(), super::in_use(state));
    for (volume, users) in unmarked(state) {
        let hazard = match choose(state, volume, &users) {
            Ok(_) if is_never_mounted(volume, &users, &in_use) => {
                let reason = "it has driver options, so only a running task has its files";
                found.extend(
                    users
                        .first()
                        .map(|user| user.without_method(&volume.name, reason)),
                );
                continue;
            }
            Ok(BackupMethod::Live) => torn_copy(volume.last_backup.as_ref(), &users),
            Ok(_) => partial_dump(&users),
            Err(hazard) => Some(hazard),
        };
        found.extend(hazard.map(|Hazard(user, reason)| {
            let advice = marks::safe_step(&user.service.spec, user.container, user.mount);
            let name = backup_name(state, &volume.name);
            let text = format!("volume {name} has no safe backup, because {reason}");
            user.unprotected(name, text, format!("{advice}; {OPT_OUT}"))
        }));
    }
    let services = scheduling(state).filter(|service| service.has_default_backups);
    for user in services.flat_map(users_in) {
        let mut skipped = user.service.spec.skipped_sources();
        if user.mount.is_written() && !skipped.any(|source| source == user.mount.source) {
            found.extend(of_each_node(user).or_else(|| tied_path(user)));
        }
    }
    found.sort_by(|one, other| one.name.cmp(&other.name));
    found.dedup_by(|one, other| one.text == other.text);
    found
}

/// Continues the error of a default dump that has never worked. The image may only look like an official one.
#[must_use]
pub fn default_advice(state: &State, name: &str) -> Option<String> {
    let (volume, users) = unmarked(state).find(|(volume, _)| volume.name == name)?;
    let is_dump = matches!(choose(state, volume, &users), Ok(BackupMethod::Dump(_)));
    let user = users
        .iter()
        .find(|user| user.container.database_in(user.mount).is_some())?;
    let step = marks::safe_step(&user.service.spec, user.container, user.mount);
    (is_dump && volume.last_backup.is_none())
        .then(|| format!("; if the default dump does not suit this image, {step}; {OPT_OUT}"))
}

impl User<'_> {
    fn unprotected(self, name: String, text: String, remedy: String) -> Unprotected {
        Unprotected {
            name,
            service: self.service.spec.name.clone(),
            text,
            remedy,
        }
    }

    /// For a volume that no mark can protect.
    fn without_method(self, name: &str, reason: &str) -> Unprotected {
        let (name, spec) = (printable(name).to_string(), &self.service.spec);
        let text = format!(
            "volume {name} of service {} has no backup, because {reason}",
            spec.name
        );
        let step = marks::line(spec, self.container, self.mount, "false", "");
        let remedy = format!(
            "keep the data in a plain volume of a service that is not global; if it needs no backup, {step}"
        );
        self.unprotected(name, text, remedy)
    }

    /// Whether its files are worth a backup. Those of a read-only relative path are in the cluster's state, and a read-only
    /// device belongs to someone else.
    fn has_data(self) -> bool {
        let driver = &self.mount.options.volume.driver;
        let is_in_memory = driver
            .options
            .get("type")
            .is_some_and(|kind| kind == "tmpfs");
        let is_own = driver.is_plain() && !self.container.is_local_volume(self.mount);
        !is_in_memory && (self.mount.is_written() || is_own)
    }

    /// Whether PostgreSQL keeps its write-ahead log here. The dump of its data directory covers that.
    fn has_wal(self) -> bool {
        let mut variables = self.container.env.iter().rev();
        let path = variables.find_map(|entry| entry.strip_prefix("POSTGRES_INITDB_WALDIR="));
        let mut servers = self.service.spec.database_servers().into_iter();
        path.is_some_and(|path| path_below(&self.mount.target, path).is_some())
            && servers.all(|server| server.mount.source != self.mount.source)
    }
}

fn users_in(service: &Service) -> impl Iterator<Item = User<'_>> {
    let counts = !service.removing && service.spec.one_off.is_none();
    let containers = service.spec.task.containers.iter().filter(move |_| counts);
    containers.flat_map(move |container| {
        container.mounts.iter().map(move |mount| User {
            service,
            container,
            mount,
        })
    })
}

/// The recorded volumes to which the default applies, each with its mounts.
fn unmarked(state: &State) -> impl Iterator<Item = (&Volume, Vec<User<'_>>)> {
    let mut all = BTreeMap::<&str, (&Volume, Vec<User<'_>>)>::new();
    for user in scheduling(state).flat_map(users_in) {
        let (service, source) = (user.service, &user.mount.source);
        if service.spec.mode.is_global() || !user.mount.can_be_marked() {
            continue;
        }
        let volumes = if user.mount.is_per_slot() {
            let volumes = state.volumes();
            Vec::from_iter(volumes.filter(|volume| is_named(service, source, &volume.name)))
        } else {
            Vec::from_iter(state.volume(&service.volume_of_slot(source, 1)))
        };
        for volume in volumes {
            let (_, users) = all.entry(&volume.name).or_insert((volume, Vec::new()));
            users.push(user);
        }
    }
    all.into_values().filter(move |(volume, users)| {
        let any = |test: fn(User<'_>) -> bool| users.iter().copied().any(test);
        any(|user| user.service.has_default_backups)
            && any(|user| user.has_data())
            && !any(|user| user.service.spec.marks(&user.mount.source))
            && !any(|user| user.has_wal())
            && !volume.is_per_node
            && !is_skipped(state, &volume.name)
    })
}

/// Whether a set includes a volume that no task uses. Otherwise every set would fail, for data that is not changing.
fn is_worth_copy(state: &State, volume: &Volume, users: &[User<'_>]) -> bool {
    let is_needed = |user: &User<'_>| user.service.needs_volume(&volume.name);
    // The engine mounts a volume with options only for a container.
    let is_plain = |user: &User<'_>| user.mount.options.volume.driver.is_plain();
    let is_at_hand = state.node(&volume.node).is_some_and(Node::is_ready)
        && state.reported_volume(&volume.node, &volume.name).is_some();
    volume.identity.is_some()
        && users.iter().all(is_plain)
        && (is_at_hand || users.iter().any(is_needed))
}

/// Whether sets never find the files of a volume with options: only jobs use it, or it has had no backup while it ran.
fn is_never_mounted(volume: &Volume, users: &[User<'_>], in_use: &BTreeSet<String>) -> bool {
    let is_of_jobs = users.iter().all(|user| user.service.spec.mode.is_job());
    let is_idle = !in_use.contains(&volume.name) && volume.identity.is_some();
    users
        .iter()
        .any(|user| !user.mount.options.volume.driver.is_plain())
        && (is_of_jobs || (is_idle && volume.last_backup.is_none()))
}

fn partial_dump<'a>(users: &[User<'a>]) -> Option<Hazard<'a>> {
    let user = users.iter().find(|user| {
        marks::hides_root(user.container) && user.container.database_in(user.mount).is_some()
    })?;
    let reason = "its dump has only one user's databases, as the root password is random or hashed";
    Some(Hazard(*user, reason.to_owned()))
}

fn choose<'a>(
    state: &State,
    volume: &Volume,
    users: &[User<'a>],
) -> Result<BackupMethod, Hazard<'a>> {
    let dumped = users.iter().find_map(|&user| {
        let mut servers = user.service.spec.database_servers().into_iter();
        let server = servers.find(|server| std::ptr::eq(server.mount, user.mount))?;
        Some((user, server.database, server.directory))
    });
    let known = || {
        users.iter().find_map(|&user| {
            let database = user.service.spec.database_in(&user.mount.source)?;
            Some((user, database.name))
        })
    };
    let has_data_of = |user, database| Hazard(user, format!("it has the data of {database}"));
    let Some((user, database, directory)) = dumped else {
        return known().map_or(Ok(BackupMethod::Live), |(user, database)| {
            Err(has_data_of(user, database))
        });
    };
    let is_lone_source =
        MemberVolumes::of(state, &volume.name).is_none_or(|members| members.has_default_dump());
    let pair = Database::pair_of(database)
        .filter(|pair| is_lone_source && marks::can_log_in(user.container, pair));
    let Some(pair) = pair else {
        return Err(has_data_of(user, database));
    };
    // A job that prepares the volume, as with `chown`, keeps no files there.
    let writes_too = |other: &User<'_>| {
        !std::ptr::eq(other.container, user.container)
            && other.mount.is_written()
            && !other.service.spec.mode.is_job()
    };
    if !user.mount.options.volume.subpath.is_empty()
        || (!directory.is_empty() && users.iter().any(writes_too))
    {
        let reason = format!("a dump of {database} would lack its other files");
        return Err(Hazard(user, reason));
    }
    Ok(BackupMethod::Dump(Dump::new(pair, None)))
}

fn torn_copy<'a>(backup: Option<&LastBackup>, users: &[User<'a>]) -> Option<Hazard<'a>> {
    let user = users.iter().max_by_key(|user| user.mount.is_written())?;
    let reason = match (&backup?.database_files, &backup?.rewritten_files) {
        (Some(files), _) => format!("its live copy has database files ({files})"),
        (None, Some(files)) => format!("files were rewritten during its live copy ({files})"),
        (None, None) => return None,
    };
    Some(Hazard(*user, reason))
}

/// A local volume that each node has separately. That of a single task does not outlast it anyway.
fn of_each_node(user: User<'_>) -> Option<Unprotected> {
    let User { service, mount, .. } = user;
    let is_of_task =
        |placeholder| matches!(placeholder, Placeholder::TaskId | Placeholder::TaskName);
    let is_local = mount.kind == MountKind::Volume && !mount.options.volume.driver.is_shared();
    if !is_local
        || !user.has_data()
        || service.spec.can_mark(&mount.source)
        || mount.contains(is_of_task)
    {
        return None;
    }
    Some(user.without_method(&mount.source, "each node has its own"))
}

fn tied_path(user: User<'_>) -> Option<Unprotected> {
    let User { service, mount, .. } = user;
    let ServiceMode::Replicated { replicas } = service.spec.mode else {
        return None;
    };
    let is_exclusive = mount.is_per_slot() || (replicas <= 1 && service.spec.autoscale.is_none());
    let record = service.host_paths.iter().find(|record| {
        let mut paths =
            (1..=replicas.max(1)).map(|slot| service.volume_of_slot(&mount.source, slot));
        record.released.is_none() && paths.any(|path| record.overlaps(&path))
    });
    let record = record.filter(|_| is_exclusive && mount.kind == MountKind::Bind)?;
    let (spec, path) = (&service.spec, printable(&record.path).to_string());
    let text = format!(
        "the files of service {} in {path} on {} have no backup, because they are not in a volume",
        spec.name, record.hostname
    );
    let step = if spec.labels.contains_key(NAMESPACE_LABEL) {
        format!(
            "add `x-backup: false` to the long form of the mount of {}",
            mount.target
        )
    } else {
        marks::line(spec, user.container, mount, "false", "")
    };
    let remedy = format!(
        "copy the files into a named volume, and mount that; if they need no backup, {step}"
    );
    Some(user.unprotected(path, text, remedy))
}

#[cfg(test)]
#[path = "defaults_tests.rs"]
pub(super) mod tests;
