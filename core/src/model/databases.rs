//! Recognises the mounts that hold the data of a known database. Its files must not be copied or replaced while it runs.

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

impl ContainerSpec {
    /// The database that keeps its files in one of the container's mounts.
    #[must_use]
    pub fn database_in(&self, mount: &Mount) -> Option<Database> {
        let image = self
            .image
            .parse::<ImageReference>()
            .map(|image| image.path().to_string())
            .unwrap_or_default();
        let image = image.rsplit('/').next().unwrap_or_default();
        let has = |directory: &str| {
            let above = self
                .mounts
                .iter()
                .filter(|other| path_below(&other.target, directory).is_some());
            let is_export =
                |below: &str| ["backup", "dump"].iter().any(|word| below.contains(word));
            // A mount of `/var/lib` says nothing about the program.
            let is_vague = path_below(&mount.target, "/var/lib").is_some()
                || path_below(&mount.target, "/usr/share").is_some()
                || mount.target.trim_end_matches('/') == "/home";
            (above.max_by_key(|other| other.target.len()) == Some(mount) && !is_vague)
                || path_below(directory, &mount.target).is_some_and(|below| !is_export(below))
        };
        let found = KNOWN.into_iter().find(|database| {
            let chosen = self
                .env
                .iter()
                .filter_map(|entry| entry.strip_prefix(database.variable?)?.strip_prefix('='));
            let of_image = database.images.contains(&image).then_some("/data");
            let mut directories = chosen
                .chain(of_image)
                .chain(database.directories.iter().copied());
            directories.any(|directory| directory.starts_with('/') && has(directory))
        })?;
        let is_mysql =
            found.pair == Some("mariadb") && (image.contains("mysql") || image.contains("percona"));
        Some(if is_mysql { MYSQL } else { found })
    }
}

impl ServiceSpec {
    /// The database in the mounts with this source.
    #[must_use]
    pub fn database_in(&self, source: &str) -> Option<Database> {
        let by_path = self.task.containers.iter().find_map(|container| {
            let mut mounts = container
                .mounts
                .iter()
                .filter(|mount| mount.source == source);
            mounts.find_map(|mount| container.database_in(mount))
        });
        let by_mark = self
            .backup_marks()
            .find_map(|(marked, method)| match method {
                BackupMethod::Dump(dump) if marked == source => KNOWN
                    .into_iter()
                    .find(|database| database.pair == Some(&dump.command)),
                _ => None,
            });
        let is_member = self.has_primary() && self.slot_sources().any(|own| own == source);
        by_path.or(by_mark).or(is_member.then_some(UNNAMED))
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
