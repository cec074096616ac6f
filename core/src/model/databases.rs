//! Recognises the mounts that hold the data of a known database. Its files must not be copied or replaced while it runs.

use std::collections::BTreeMap;

use super::backup_mark::{BackupMethod, Dump};
use super::container::ContainerSpec;
use super::mount::Mount;
use super::service::ServiceSpec;
use super::{ImageReference, path_below};

/// A database server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Database {
    /// As messages name it.
    pub name: &'static str,
    /// The built-in dump.
    pair: Option<&'static str>,
    /// Directories that hold its data in any image.
    directories: &'static [&'static str],
    /// The variable that chooses another directory.
    variable: Option<&'static str>,
    /// The last part of the names of images that keep it in `/data`.
    images: &'static [&'static str],
}

const fn database(
    name: &'static str,
    directories: &'static [&'static str],
    images: &'static [&'static str],
) -> Database {
    Database {
        name,
        pair: None,
        directories,
        variable: None,
        images,
    }
}

const UNNAMED: Database = database("a database", &[], &[]);
const MYSQL: Database = database("MySQL", &["/bitnami/mysql"], &[]);

#[rustfmt::skip]
const KNOWN: [Database; 13] = [
    Database {
        pair: Some(Dump::POSTGRES),
        variable: Some("PGDATA"),
        ..database("PostgreSQL", &["/var/lib/postgresql", "/var/lib/pgsql", "/bitnami/postgresql", "/home/postgres/pgdata"], &[])
    },
    Database { pair: Some("mariadb"), ..database("MariaDB", &["/var/lib/mysql", "/bitnami/mariadb"], &[]) },
    MYSQL,
    database("MongoDB", &["/var/lib/mongodb", "/bitnami/mongodb"], &["mongo", "mongodb-community-server", "percona-server-mongodb"]),
    database("Redis", &["/var/lib/redis", "/bitnami/redis"], &["redis", "redis-stack", "redis-stack-server", "keydb"]),
    database("Valkey", &["/var/lib/valkey", "/bitnami/valkey"], &["valkey"]),
    Database { variable: Some("ETCD_DATA_DIR"), ..database("etcd", &["/var/lib/etcd", "/etcd-data", "/bitnami/etcd"], &["etcd"]) },
    database("Elasticsearch or OpenSearch", &["/usr/share/elasticsearch/data", "/usr/share/opensearch/data"], &[]),
    database("ClickHouse", &["/var/lib/clickhouse"], &[]),
    database("Cassandra", &["/var/lib/cassandra"], &[]),
    database("InfluxDB", &["/var/lib/influxdb", "/var/lib/influxdb2"], &[]),
    database("SQL Server", &["/var/opt/mssql/data"], &[]),
    database("Neo4j", &[], &["neo4j"]),
];

impl Database {
    /// The value of `x-backup` or `--dump` that saves it, if swarmlet has one.
    #[must_use]
    pub fn pair(self) -> Option<&'static str> {
        self.pair
    }

    /// The built-in dump and load of the database with this [name](Self::name).
    pub(crate) fn pair_of(name: &str) -> Option<&'static str> {
        KNOWN.iter().find(|known| known.name == name)?.pair
    }

    /// Why a volume cannot be marked `live`.
    #[must_use]
    pub fn refusal(self, volume: &str) -> String {
        let advice = match self.pair {
            Some(pair) => format!("write `x-backup: {pair}`, or give the label the value {pair}"),
            None => "write `x-backup: {dump: COMMAND, load: COMMAND}`, or give the label the value dump:COMMAND".to_owned(),
        };
        format!(
            "volume {volume} has the data of {}, which a live backup would copy inconsistently: to make a dump, {advice}",
            self.name
        )
    }
}

/// A directory in which a container may keep a database.
pub(super) struct DataDirectory<'a> {
    pub(super) database: Database,
    pub(super) path: &'a str,
    /// Whether a variable names it.
    pub(super) is_chosen: bool,
    /// The innermost mount at or above it.
    mount: Option<&'a Mount>,
}

impl DataDirectory<'_> {
    pub(super) fn uses(&self, mount: &Mount) -> bool {
        let is_export = |below: &str| ["backup", "dump"].iter().any(|word| below.contains(word));
        // A mount of `/var/lib` says nothing about the program.
        let is_vague = || {
            path_below(&mount.target, "/var/lib").is_some()
                || path_below(&mount.target, "/usr/share").is_some()
                || mount.target.trim_end_matches('/') == "/home"
        };
        (self.mount == Some(mount) && !is_vague())
            || path_below(self.path, &mount.target).is_some_and(|below| !is_export(below))
    }
}

impl ContainerSpec {
    /// The innermost mount at or above a path, and the rest of the path.
    pub(crate) fn innermost_mount<'a>(&'a self, path: &'a str) -> Option<(&'a Mount, &'a str)> {
        let mounts = self.mounts.iter();
        let above = mounts.filter_map(|mount| Some((mount, path_below(&mount.target, path)?)));
        above.max_by_key(|(mount, _)| mount.target.len())
    }

    /// The image as it is written, without its digest.
    pub(crate) fn repository_and_tag(&self) -> (&str, &str) {
        let name = self.image.split('@').next().unwrap_or_default();
        let parts = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
        parts.unwrap_or((name, "latest"))
    }

    /// The database that keeps its files in one of the container's mounts.
    #[must_use]
    pub fn database_in(&self, mount: &Mount) -> Option<Database> {
        self.database_finder()(mount)
    }

    /// As [`database_in`](Self::database_in), for many mounts: it reads the container only once.
    pub(crate) fn database_finder(&self) -> impl Fn(&Mount) -> Option<Database> {
        let directories = self.data_directories();
        move |mount| {
            directories
                .iter()
                .find(|directory| directory.uses(mount))
                .map(|directory| directory.database)
        }
    }

    pub(super) fn data_directories(&self) -> Vec<DataDirectory<'_>> {
        let image = self
            .image
            .parse::<ImageReference>()
            .map(|image| image.path().to_string())
            .unwrap_or_default();
        let image = image.rsplit('/').next().unwrap_or_default();
        let mut directories = Vec::new();
        for known in KNOWN {
            // The last value of a variable counts.
            let mut variables = self.env.iter().rev();
            let chosen =
                variables.find_map(|entry| entry.strip_prefix(known.variable?)?.strip_prefix('='));
            let of_image = known.images.contains(&image).then_some("/data");
            let paths = chosen
                .into_iter()
                .chain(of_image)
                .chain(known.directories.iter().copied());
            let is_mysql = known.pair == Some("mariadb")
                && (image.contains("mysql") || image.contains("percona"));
            directories.extend(paths.filter(|path| path.starts_with('/')).map(|path| {
                DataDirectory {
                    database: if is_mysql { MYSQL } else { known },
                    path,
                    is_chosen: chosen == Some(path),
                    mount: self.innermost_mount(path).map(|(mount, _)| mount),
                }
            }));
        }
        directories
    }
}

impl ServiceSpec {
    /// The database in the mounts with this source.
    #[must_use]
    pub fn database_in(&self, source: &str) -> Option<Database> {
        self.databases().remove(source)
    }

    /// The databases by the sources of their mounts. A path says more than a mark, and that more than a primary check.
    #[must_use]
    pub fn databases(&self) -> BTreeMap<&str, Database> {
        let mut found = BTreeMap::new();
        for container in self
            .task
            .containers
            .iter()
            .filter(|container| !container.mounts.is_empty())
        {
            let database_in = container.database_finder();
            for mount in &container.mounts {
                if let Some(database) = database_in(mount) {
                    found.entry(mount.source.as_str()).or_insert(database);
                }
            }
        }
        for (source, database) in self.dumped_databases() {
            found.entry(source).or_insert(database);
        }
        if self.has_primary() {
            for source in self.slot_sources() {
                found.entry(source).or_insert(UNNAMED);
            }
        }
        found
    }

    /// The sources whose mark is a built-in dump.
    pub(super) fn dumped_databases(&self) -> impl Iterator<Item = (&str, Database)> {
        self.backup_marks().filter_map(|(source, method)| {
            let BackupMethod::Dump(dump) = method else {
                return None;
            };
            let mut known = KNOWN.into_iter();
            Some((
                source,
                known.find(|database| database.pair == Some(&dump.command))?,
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::model::Mount;
    use crate::testing::{spec, volume};

    #[test]
    fn live_is_refused_only_for_the_data_of_a_database() {
        for (image, target, variable, advice) in [
            (
                "postgres:17",
                "/var/lib/postgresql/data",
                "A=1",
                Some("`x-backup: postgres`"),
            ),
            (
                "postgres:18",
                "/var/lib/postgresql/",
                "A=1",
                Some("`x-backup: postgres`"),
            ),
            (
                "shop-db",
                "/pg",
                "PGDATA=/pg/17",
                Some("`x-backup: postgres`"),
            ),
            (
                "mariadb",
                "/var/lib/mysql",
                "A=1",
                Some("`x-backup: mariadb`"),
            ),
            ("mysql:8", "/var/lib/mysql", "A=1", Some("dump: COMMAND")),
            ("mongo", "/data/db", "A=1", Some("MongoDB")),
            (
                "mirror.example.com/library/redis:7",
                "/data",
                "A=1",
                Some("Redis"),
            ),
            ("postgres", "/exports", "PGDATA=", None),
            ("postgres", "/var/lib/postgresql/backups", "A=1", None),
            ("app", "/data", "A=1", None),
            ("app", "/var/lib", "A=1", None),
            ("nginx", "/usr/share/nginx/html", "A=1", None),
        ] {
            let mut service = spec("db", 1);
            let container = &mut service.task.containers[0];
            (container.image, container.env) = (image.to_owned(), vec![variable.to_owned()]);
            container.mounts = vec![Mount {
                target: target.to_owned(),
                ..volume("data")
            }];
            service
                .labels
                .insert("swarmlet.backup.data".to_owned(), "live".to_owned());
            match (service.validate(), advice) {
                (Err(error), Some(advice)) => assert!(error.0.contains(advice), "{error}"),
                (result, advice) => assert!(
                    result.is_ok() && advice.is_none(),
                    "{image} {target}: {result:?}"
                ),
            }
        }
    }
}
