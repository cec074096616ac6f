//! Tells users how to mark a volume for backups, and which of their labels mark nothing.

use std::collections::BTreeMap;

use super::is_named;
use crate::model::{
    BACKUP_LABEL, BackupMethod, ContainerSpec, Dump, ImageReference, LOAD_LABEL, LocalKind, Mount,
    MountKind, NAMESPACE_LABEL, NO_BACKUP_LABEL, Service, ServiceSpec, path_below,
};
use crate::state::State;

/// The official image of PostgreSQL and those that only add extensions to it. That of `TimescaleDB` is not among them: its
/// dumps need further steps around the load.
const POSTGRES_IMAGES: [&str; 4] = [
    "library/postgres",
    "postgis/postgis",
    "pgvector/pgvector",
    "ankane/pgvector",
];

/// Whether a service says that a volume needs no backup, or a preview has created it.
#[must_use]
pub fn is_skipped(state: &State, name: &str) -> bool {
    state.is_volume_of_preview(name)
        || super::scheduling(state).any(|service| {
            let mut sources = service.spec.skipped_sources();
            sources.any(|source| is_named(service, source, name))
        })
}

/// The dump with which one of the services marks a volume.
#[must_use]
pub fn dump_mark(services: &[Service], name: &str) -> Option<Dump> {
    match mark_of(services, name)? {
        BackupMethod::Dump(dump) => Some(dump),
        BackupMethod::Live | BackupMethod::Files => None,
    }
}

/// The mark of a volume that takes precedence.
#[must_use]
pub fn mark_of(services: &[Service], name: &str) -> Option<BackupMethod> {
    let marks = services
        .iter()
        .filter(|service| !service.removing)
        .flat_map(|service| {
            let marks = service.spec.backup_marks();
            marks.filter(move |(source, _)| is_named(service, source, name))
        });
    marks.map(|(_, method)| method).max()
}

/// How to mark these volumes; empty if no service mounts them.
#[must_use]
pub fn mark_advice(state: &State, names: &[&str]) -> String {
    let mut steps = BTreeMap::<String, Vec<&str>>::new();
    for name in names {
        let mut users = Vec::new();
        for service in state
            .services()
            .filter(|service| service.spec.one_off.is_none())
        {
            for container in &service.spec.task.containers {
                let mounts = container.mounts.iter();
                let mounts = mounts.filter(|mount| {
                    mount.kind == MountKind::Volume && is_named(service, &mount.source, name)
                });
                users.extend(mounts.map(|mount| (&service.spec, container, mount)));
            }
        }
        let best = users.into_iter().max_by_key(|(spec, container, mount)| {
            let is_whole = mount.options.volume.subpath.is_empty();
            (
                spec.can_mark(&mount.source),
                !mount.read_only,
                pair(container, mount).is_some(),
                is_whole,
            )
        });
        if let Some((spec, container, mount)) = best {
            steps
                .entry(step(spec, container, mount))
                .or_default()
                .push(name);
        }
    }
    let steps = steps
        .iter()
        .map(|(step, names)| format!("for {}, {step}", names.join(", ")));
    let steps = Vec::from_iter(steps).join("; ");
    if steps.is_empty() {
        return steps;
    }
    format!("{steps}; if a volume needs no backup, use the value `false`")
}

fn step(spec: &ServiceSpec, container: &ContainerSpec, mount: &Mount) -> String {
    let (source, files) = (&mount.source, files_value(spec));
    let (value, note) = match pair(container, mount) {
        _ if !spec.can_mark(source) => (
            "false",
            ", because scheduled backups do not support this mount",
        ),
        Some(pair) => (pair, ""),
        None if spec.has_primary() && mount.is_per_slot() => {
            ("postgres", " (other databases need a dump command)")
        }
        None if container.database_in(mount).is_some() => (files, ""),
        None => (files, " (for uploads, the value `live` stops no task)"),
    };
    line(spec, container, mount, value, note)
}

/// How to mark a volume for which neither a built-in dump nor `live` is safe.
pub(super) fn safe_step(spec: &ServiceSpec, container: &ContainerSpec, mount: &Mount) -> String {
    if spec.has_primary() && mount.is_per_slot() {
        return step(spec, container, mount);
    }
    let note = " (its services then stop briefly for each backup; a dump command avoids that)";
    line(spec, container, mount, files_value(spec), note)
}

fn files_value(spec: &ServiceSpec) -> &'static str {
    if spec.labels.contains_key(NAMESPACE_LABEL) {
        "true"
    } else {
        "files"
    }
}

/// How to give a mount this mark. The note follows it.
pub(super) fn line(
    spec: &ServiceSpec,
    container: &ContainerSpec,
    mount: &Mount,
    value: &str,
    note: &str,
) -> String {
    let (source, target) = (&mount.source, &mount.target);
    if !spec.labels.contains_key(NAMESPACE_LABEL) {
        let name = &spec.name;
        let quote = if source.contains('{') { "'" } else { "" };
        return format!(
            "run `swarmlet service update --label-add {quote}{BACKUP_LABEL}{source}={value}{quote} {name}`{note}"
        );
    }
    let service = container
        .sidecar
        .as_ref()
        .map_or(&spec.name, |sidecar| &sidecar.name);
    if container.is_local_volume(mount) {
        let is_file = container
            .local_path(target)
            .is_some_and(|path| path.kind == LocalKind::Kept);
        let access = match (mount.read_only, is_file) {
            (true, _) => "read_only: true, ",
            (false, true) => "read_only: false, ",
            (false, false) => "",
        };
        format!(
            "write the mount in service {service} as `{{type: bind, source: PATH, target: {target}, \
             {access}x-backup: {value}}}` with its current path{note}"
        )
    } else if source.ends_with(".{{.Task.Slot}}") || spec.mode.is_global() {
        // It may be anonymous, and then has no entry at the top.
        format!(
            "add `x-backup: {value}` to the long form of the mount of {target} in service {service}{note}"
        )
    } else {
        format!(
            "add `x-backup: {value}` to the entry under `volumes` at the top of the Compose file{note}"
        )
    }
}

/// The named pair that dumps all data of a mount.
fn pair(container: &ContainerSpec, mount: &Mount) -> Option<&'static str> {
    let image: ImageReference = container.image.parse().ok()?;
    // A mirror puts folders before the name, or leaves `library` out.
    let path = format!("/library/{}", image.path());
    let is_image = |name: &&str| path.ends_with(&format!("/{name}"));
    let (pair, data) = if POSTGRES_IMAGES.iter().any(is_image) {
        let data = variable(container, "PGDATA");
        ("postgres", data.unwrap_or("/var/lib/postgresql/data"))
    } else if is_image(&"library/mariadb") && can_log_in(container, "mariadb") {
        ("mariadb", "/var/lib/mysql")
    } else {
        return None;
    };
    let above = container
        .mounts
        .iter()
        .filter(|other| path_below(&other.target, data).is_some());
    let has_data = above.max_by_key(|other| other.target.len()) == Some(mount);
    (has_data && mount.options.volume.subpath.is_empty()).then_some(pair)
}

/// Whether a named pair finds a password in the variables of a container. Bitnami's images have other ones.
pub(super) fn can_log_in(container: &ContainerSpec, pair: &str) -> bool {
    if pair == Dump::POSTGRES {
        return !has_any(container, &["POSTGRESQL_PASSWORD"])
            || has_any(container, &["POSTGRES_PASSWORD", "PGPASSWORD"]);
    }
    !hides_root(container) || has_any(container, &["MARIADB_USER", "MYSQL_USER"])
}

/// Whether the password of MariaDB's root is unknown.
pub(super) fn hides_root(container: &ContainerSpec) -> bool {
    let names = [
        "MARIADB_RANDOM_ROOT_PASSWORD",
        "MYSQL_RANDOM_ROOT_PASSWORD",
        "MARIADB_ROOT_PASSWORD_HASH",
    ];
    has_any(container, &names)
}

fn has_any(container: &ContainerSpec, names: &[&str]) -> bool {
    names.iter().any(|name| {
        let in_file = || variable(container, &format!("{name}_FILE"));
        variable(container, name).or_else(in_file).is_some()
    })
}

fn variable<'a>(container: &'a ContainerSpec, name: &str) -> Option<&'a str> {
    let entries = container.env.iter();
    let mut values = entries.filter_map(|entry| entry.strip_prefix(name)?.strip_prefix('='));
    values.next_back().filter(|value| !value.is_empty())
}

/// All warnings about the marks of a service.
#[must_use]
pub fn mark_warnings(spec: &ServiceSpec) -> Vec<String> {
    let unchecked = unchecked_dumps(spec).map(|text| format!("{text}: {UNCHECKED_REMEDY}"));
    misplaced_marks(spec).into_iter().chain(unchecked).collect()
}

pub(crate) const UNCHECKED_REMEDY: &str = "add the option -e, as in `redis-cli -e save`";

/// A sentence for each mark whose commands succeed although Redis has refused them.
pub(crate) fn unchecked_dumps(spec: &ServiceSpec) -> impl Iterator<Item = String> {
    spec.backup_marks().filter_map(move |(volume, method)| {
        let BackupMethod::Dump(dump) = method else {
            return None;
        };
        let (command, effect) = if ignores_redis_errors(&dump.command) {
            ("dump", "a backup may contain old data")
        } else if dump.load.as_deref().is_some_and(ignores_redis_errors) {
            ("load", "a restore may lose the loaded data")
        } else {
            return None;
        };
        Some(format!(
            "the {command} command of volume {volume} in service {} ignores errors of Redis, so {effect}",
            spec.name
        ))
    })
}

/// Without `-e`, the client exits with 0 after an error reply. A pipe into `grep` checks the reply, too.
fn ignores_redis_errors(script: &str) -> bool {
    let script = script.to_ascii_lowercase();
    script
        .split([';', '\n'])
        .flat_map(|line| line.split("&&"))
        .any(|command| {
            let words = command.split([' ', '\t', '\'', '"', '>', '|', '(', ')', '/']);
            let call = Vec::from_iter(
                words.skip_while(|word| !["redis-cli", "valkey-cli"].contains(word)),
            );
            let has = |wanted: [&str; 2]| call.iter().any(|word| wanted.contains(word));
            has(["save", "bgsave"]) && !has(["-e", "grep"])
        })
}

/// A warning for each label that looks like a mark, but has no effect.
#[must_use]
pub fn misplaced_marks(spec: &ServiceSpec) -> Vec<String> {
    let is_like_mark = |name: &&String| {
        let name = name.to_ascii_lowercase().replace('_', "-");
        ["swarmlet.backup", "swarmlet.no-backup"]
            .iter()
            .any(|start| name.starts_with(start))
            || name == "x-backup"
    };
    let has_effect = |name: &&String| {
        [BACKUP_LABEL, LOAD_LABEL]
            .iter()
            .any(|start| name.starts_with(start))
            || name
                .strip_prefix(NO_BACKUP_LABEL)
                .is_some_and(|source| spec.mounts_source(source))
    };
    let mut found = Vec::from_iter(
        spec.labels
            .keys()
            .filter(|name| !has_effect(name))
            .map(|name| (name, "")),
    );
    for container in &spec.task.containers {
        found.extend(
            container
                .labels
                .keys()
                .map(|name| (name, " on a container")),
        );
        let of_volumes = container
            .mounts
            .iter()
            .flat_map(|mount| mount.options.volume.labels.keys());
        found.extend(of_volumes.map(|name| (name, " on a volume")));
    }
    let advice = if spec.labels.contains_key(NAMESPACE_LABEL) {
        "remove the label, and add x-backup to the long form of the mount"
    } else {
        "remove the label; to back up a mounted volume, pass --label swarmlet.backup.VOLUME=files to the service"
    };
    let found = found.into_iter().filter(|(name, _)| is_like_mark(name));
    found
        .map(|(name, place)| {
            format!(
                "label {name}{place} of service {} has no effect on backups: {advice}",
                spec.name
            )
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup_schedule::marked;
    use crate::testing::{World, spec, volume};

    fn database(image: &str, target: &str, env: &[&str]) -> ServiceSpec {
        let mut db = spec("db", 1);
        let container = &mut db.task.containers[0];
        container.image = image.to_owned();
        container.env = env.iter().map(|entry| (*entry).to_owned()).collect();
        container.mounts = vec![Mount {
            target: target.to_owned(),
            ..volume("data")
        }];
        db
    }

    #[test]
    fn a_pair_is_advised_only_where_it_works() {
        const PG: &str = "/var/lib/postgresql/data";
        const RANDOM: &str = "MARIADB_RANDOM_ROOT_PASSWORD=1";
        let pinned = format!("postgres:17-alpine@sha256:{}", "a".repeat(64));
        let cases: [(&str, &str, &[&str], &str); 17] = [
            (&pinned, PG, &[], "postgres"),
            ("postgres:18", "/var/lib/postgresql/", &[], "postgres"),
            (
                "public.ecr.aws/docker/library/postgres",
                PG,
                &[],
                "postgres",
            ),
            ("registry.example.com:5000/postgres:16", PG, &[], "postgres"),
            ("postgis/postgis:17-3.5", PG, &[], "postgres"),
            (
                "mirror.example.com/hub/pgvector/pgvector:pg17",
                PG,
                &[],
                "postgres",
            ),
            ("postgres", "/pg", &["PGDATA=/pg/17"], "postgres"),
            ("postgres", PG, &["PGDATA=/pg/17"], "files"),
            ("postgres", "/exports", &[], "files"),
            ("timescale/timescaledb:latest-pg17", PG, &[], "files"),
            ("supabase/postgres", PG, &[], "files"),
            ("prometheuscommunity/postgres-exporter", PG, &[], "files"),
            (
                "docker.io/library/mariadb:11",
                "/var/lib/mysql",
                &[],
                "mariadb",
            ),
            ("mariadb", "/var/lib/mysql", &[RANDOM], "files"),
            (
                "mariadb",
                "/var/lib/mysql",
                &[RANDOM, "MYSQL_USER_FILE=/u"],
                "mariadb",
            ),
            ("bitnami/mariadb", "/var/lib/mysql", &[], "files"),
            ("mysql", "/var/lib/mysql", &[], "files"),
        ];
        for (image, target, env, expected) in cases {
            let mut world = World::new(1);
            world.create(1, database(image, target, env));
            let advice = mark_advice(&world.state, &["data"]);
            let command = format!(
                "for data, run `swarmlet service update --label-add swarmlet.backup.data={expected} db`"
            );
            assert!(advice.starts_with(&command), "{image} {target}: {advice}");
        }
    }

    #[test]
    fn false_replaces_a_mark_but_no_task_and_survives_a_rollback() {
        let mut world = World::new(1);
        world.create(1, database("app", "/data", &[]));
        world.settle();
        world.run_all();
        let before = world.members();
        for (value, skips) in [("false", true), ("files", false), ("false", true)] {
            world.update(1, |spec| {
                spec.labels
                    .insert("swarmlet.backup.data".to_owned(), value.to_owned());
                spec.normalize();
                spec.validate().unwrap();
            });
            world.settle();
            assert_eq!(world.members(), before);
            assert_eq!(
                (
                    is_skipped(&world.state, "data"),
                    marked(&world.state).is_empty()
                ),
                (skips, skips)
            );
        }
        let later = &world.state.services().next().unwrap().spec;
        assert_eq!(
            later.stored_label("swarmlet.backup.data"),
            "swarmlet.no-backup.data"
        );
        let mut earlier = database("old", "/data", &[]);
        earlier.keep_marks(later);
        assert_eq!(Vec::from_iter(earlier.skipped_sources()), ["data"]);
    }

    #[test]
    fn labels_that_mark_nothing_get_a_warning() {
        let count = |of_service: &str, of_container: &str| {
            let mut db = database("app", "/data", &[]);
            db.labels.insert(of_service.to_owned(), "files".to_owned());
            db.task.containers[0]
                .labels
                .insert(of_container.to_owned(), "files".to_owned());
            misplaced_marks(&db).len()
        };
        assert_eq!(count("swarmlet.backup.data", "backup"), 0);
        assert_eq!(count("swarmlet.no-backup.data", "swarmlet.backup.data"), 1);
        assert_eq!(count("swarmlet.no-backup.date", "x-backup"), 2);
        assert_eq!(count("swarmlet.backups.data", "other"), 1);
    }

    #[test]
    fn a_redis_dump_must_fail_on_an_error_reply() {
        for (dump, warns) in [
            ("redis-cli save >&2 && cat /data/dump.rdb", true),
            (
                "sh -e -c '/bin/valkey-cli -a x SAVE'; test -e f && cat f",
                true,
            ),
            ("redis-cli -e save >&2 && cat /data/dump.rdb", false),
            ("redis-cli save | grep -q OK && cat /data/dump.rdb", false),
            ("redis-cli --rdb -", false),
        ] {
            let mut cache = spec("cache", 1);
            cache.task.containers[0].mounts = vec![volume("data")];
            let mark = BackupMethod::Dump(Dump::new(dump, None)).to_string();
            cache.labels.insert(format!("{BACKUP_LABEL}data"), mark);
            assert_eq!(mark_warnings(&cache).len(), usize::from(warns), "{dump}");
        }
    }
}
