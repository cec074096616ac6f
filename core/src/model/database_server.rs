//! Finds the containers that run the server of a known database, and their data directories.
//!
//! A container is a server if it can write to such a directory, unless its program is a known tool. A program that says
//! nothing about itself is only *presumed* to be one. `core/src/data/second_servers/mod.rs` has the rules for servers.

use super::backup_mark::BackupMethod;
use super::container::{ContainerSpec, TaskSpec};
use super::database_program::{Program, ProgramKind};
use super::databases::DataDirectory;
use super::mount::Mount;
use super::path_below;
use super::service::ServiceSpec;

/// The name of a database that swarmlet knows only by a primary check or a custom dump.
const UNNAMED: &str = "a database";

/// Below the home of a database, these directories and version numbers lead to its data. Servers may share the others,
/// such as an archive or certificates.
const DATA_NAMES: [&str; 5] = ["data", "pgdata", "main", "docker", "db"];

/// A container that runs a database on one of its mounts.
#[derive(Debug, Clone)]
pub(crate) struct DatabaseServer<'a> {
    /// As messages name it.
    pub(crate) database: &'static str,
    pub(crate) container: &'a ContainerSpec,
    pub(crate) mount: &'a Mount,
    /// The data directory, from the top of the mount. It may have placeholders.
    pub(crate) directory: &'a str,
    /// Otherwise it is presumed.
    pub(crate) is_certain: bool,
    program: Program<'a>,
}

impl DatabaseServer<'_> {
    /// Whether it is a store whose data has neither a schema to migrate nor accounts.
    pub(crate) fn is_cache(&self) -> bool {
        matches!(self.database, "Redis" | "Valkey")
    }

    /// Whether the two would be two servers if they had one directory. A presumed server is one only next to its copy.
    pub(crate) fn rivals(&self, other: &Self) -> bool {
        let [own, theirs] = [self, other].map(|server| match server.database {
            "MariaDB" => "MySQL",
            "Valkey" => "Redis",
            name => name,
        });
        (own == theirs || [own, theirs].contains(&UNNAMED))
            && ((self.is_certain && other.is_certain) || self.program.is_copy_of(&other.program))
    }
}

impl ContainerSpec {
    /// The data directory that an option or a variable such as `PGDATA` names.
    pub(crate) fn chosen_data_directory(&self) -> Option<&str> {
        chosen(&Program::of(self), &self.data_directories()).map(|(_, path)| path)
    }

    /// Whether its command starts the server of a database that it mounts, whatever its health check says.
    pub(crate) fn starts_database(&self) -> bool {
        let container = Self {
            health: None,
            ..self.clone()
        };
        let program = Program::of(&container);
        program.kind(false) == ProgramKind::Server && !directories(&container, &program).is_empty()
    }
}

impl ServiceSpec {
    /// The servers in the tasks of this specification.
    pub(crate) fn database_servers(&self) -> Vec<DatabaseServer<'_>> {
        self.database_servers_in(&self.task)
    }

    /// The servers in a task of this service, which may have another version.
    pub(crate) fn database_servers_in<'a>(&self, task: &'a TaskSpec) -> Vec<DatabaseServer<'a>> {
        let mut servers = Vec::new();
        for container in task
            .containers
            .iter()
            .filter(|it| it.mounts.iter().any(Mount::is_written))
        {
            let program = Program::of(container);
            let mut found = directories(container, &program);
            let declared = self.declared_databases();
            if found.is_empty() && container.sidecar.is_none() {
                found.extend(declared.iter().filter_map(|&(source, database)| {
                    let mount = container
                        .mounts
                        .iter()
                        .find(|mount| mount.source == source)?;
                    Some((database, mount, ""))
                }));
            }
            for (database, mount, directory) in found {
                let is_marked = declared.iter().any(|(source, _)| *source == mount.source);
                let kind = program.kind(is_marked && container.sidecar.is_none());
                // A job is meant to end, and a server is not.
                let counts = kind == ProgramKind::Server
                    || (kind == ProgramKind::Unknown && !self.mode.is_job());
                if counts && mount.is_written() {
                    servers.push(DatabaseServer {
                        database,
                        container,
                        mount,
                        directory,
                        is_certain: kind == ProgramKind::Server,
                        program: program.clone(),
                    });
                }
            }
        }
        servers
    }

    /// A database whose old task must stop before the new one starts, with its mount. Replicas may share the files of a
    /// custom dump, as with `SQLite`, so these count only if they have one writer.
    pub(crate) fn exclusive_database(&self) -> Option<(&'static str, &Mount)> {
        let server = self.database_servers().into_iter().next();
        server
            .map(|server| (server.database, server.mount))
            .or_else(|| {
                let dumps = self
                    .backup_marks()
                    .filter(|(_, method)| matches!(method, BackupMethod::Dump(_)));
                let dumps = std::collections::BTreeMap::from_iter(dumps);
                let mount = self
                    .exclusive_mounts()
                    .find(|mount| dumps.contains_key(mount.source.as_str()))?;
                Some((UNNAMED, mount))
            })
    }

    /// The sources that have a built-in dump, or belong to a service with a primary, each with its database.
    fn declared_databases(&self) -> Vec<(&str, &'static str)> {
        let members = self
            .has_primary()
            .then(|| self.slot_sources())
            .into_iter()
            .flatten();
        let dumped = self
            .dumped_databases()
            .map(|(source, database)| (source, database.name));
        dumped
            .chain(members.map(|source| (source, UNNAMED)))
            .collect()
    }
}

/// The database and the directory that an option or a variable names.
fn chosen<'a>(
    program: &Program<'a>,
    known: &[DataDirectory<'a>],
) -> Option<(&'static str, &'a str)> {
    let by_variable = known.iter().find(|directory| directory.is_chosen);
    program
        .chosen_directory()
        .or(by_variable.map(|it| (it.database.name, it.path)))
}

/// The data directories of a container: the database, the mount, and the path in that mount.
fn directories<'a>(
    container: &'a ContainerSpec,
    program: &Program<'a>,
) -> Vec<(&'static str, &'a Mount, &'a str)> {
    let known = container.data_directories();
    let chosen = chosen(program, &known);
    let mounts = container.mounts.iter();
    let within = |database, path: &'a str| {
        let (mount, rest) = container.innermost_mount(path)?;
        Some((database, mount, rest))
    };
    let usual = |directory: &DataDirectory<'a>| {
        let is_data = |name: &str| {
            name.is_empty()
                || DATA_NAMES.contains(&name)
                || name.starts_with(|it: char| it.is_ascii_digit())
        };
        let below = mounts.clone().filter(|mount| {
            path_below(directory.path, &mount.target)
                .is_some_and(|path| path.split('/').all(is_data))
        });
        let database = directory.database.name;
        let below = below
            .max_by_key(|mount| mount.target.len())
            .map(|mount| (database, mount, ""));
        below.or_else(|| {
            within(database, directory.path).filter(|(_, mount, _)| directory.uses(mount))
        })
    };
    let others = known
        .iter()
        .filter(|it| chosen.is_none_or(|(database, _)| database != it.database.name));
    let chosen = chosen.and_then(|(database, path)| within(database, path));
    chosen.into_iter().chain(others.filter_map(usual)).collect()
}
