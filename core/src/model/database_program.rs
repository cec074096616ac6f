//! Tells a database server from other programs that mount its directory, such as a backup tool.
//!
//! Managers do not know the default command of an image, so this reads the specification's command as a shell would,
//! and the name of the image. `apply` must not use it: each release may recognise more.

use super::container::{ContainerSpec, HealthTest};

/// The programs that start a server, by the [name](super::Database::name) of their database.
#[rustfmt::skip]
const SERVERS: [(&str, &[&str]); 13] = [
    ("PostgreSQL", &["postgres", "postmaster", "pg_ctl", "pg_ctlcluster", "patroni"]),
    ("MariaDB", &["mariadbd", "mariadbd-safe"]),
    ("MySQL", &["mysqld", "mysqld_safe"]),
    ("MongoDB", &["mongod"]),
    ("Redis", &["redis-server", "redis-stack-server", "keydb-server"]),
    ("Valkey", &["valkey-server"]),
    ("etcd", &["etcd"]),
    ("Elasticsearch or OpenSearch", &["elasticsearch", "eswrapper", "opensearch"]),
    ("ClickHouse", &["clickhouse-server"]),
    ("Cassandra", &["cassandra"]),
    ("InfluxDB", &["influxd"]),
    ("SQL Server", &["sqlservr"]),
    ("Neo4j", &["neo4j"]),
];

/// With one of these arguments, a server's program starts no server.
#[rustfmt::skip]
const QUERIES: [&str; 10] = ["--version", "-V", "--help", "-C", "status", "stop", "reload", "promote", "backup", "version"];

/// The options that choose the data directory of a server.
#[rustfmt::skip]
const DIRECTORY_OPTIONS: [&str; 7] = ["-D", "--pgdata", "PGDATA", "--datadir", "--dbpath", "--dir", "--data-dir"];

/// Parts of the names of images and scripts that run a server.
#[rustfmt::skip]
const DATABASE_NAMES: [&str; 21] = [
    "postgres", "postgis", "timescale", "pgvector", "patroni", "spilo", "mysql", "mariadb", "percona", "mongo", "redis",
    "valkey", "keydb", "etcd", "elasticsearch", "opensearch", "clickhouse", "cassandra", "influxdb", "mssql", "neo4j",
];

/// Parts of the names of images and programs that work next to a server.
#[rustfmt::skip]
const TOOL_NAMES: [&str; 16] = [
    "backup", "backrest", "barman", "wal-g", "restic", "borg", "rsync", "rclone", "dump", "restore", "cron", "exporter",
    "psql", "vacuum", "-cli", "sentinel",
];

/// The programs with which a health check asks a server.
#[rustfmt::skip]
const PROBES: [&str; 7] = ["pg_isready", "psql", "mysqladmin", "mariadb-admin", "mongosh", "redis-cli", "valkey-cli"];

/// Words after which the program is still to come.
#[rustfmt::skip]
const WRAPPERS: [&str; 22] = [
    "sh", "bash", "ash", "dash", "busybox", "exec", "env", "nice", "nohup", "sudo", "tini", "dumb-init", ENTRYPOINT,
    "if", "then", "elif", "else", "while", "until", "do", "{", "!",
];

/// The same, but a user, a directory or a time comes first.
#[rustfmt::skip]
const WRAPPERS_WITH_VALUE: [&str; 8] = ["gosu", "su-exec", "su", "runuser", "chroot", "timeout", "-u", "--user"];

/// The entrypoint of the official images. It starts the server unless its first argument names another program.
const ENTRYPOINT: &str = "docker-entrypoint.sh";

/// What a container with the directory of a database runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProgramKind {
    Server,
    /// Nothing says that it is a server, or that it is not.
    Unknown,
    Tool,
}

/// The command of a container.
#[derive(Debug, Clone)]
pub(super) struct Program<'a> {
    /// The path of the image, without registry, tag and digest.
    image: &'a str,
    /// Each simple command, from its program on. Empty if the image's default program runs.
    commands: Vec<Vec<&'a str>>,
    container: &'a ContainerSpec,
}

impl<'a> Program<'a> {
    pub(super) fn of(container: &'a ContainerSpec) -> Self {
        let (image, _) = container.repository_and_tag();
        let is_registry = |(host, _): &(&str, &str)| host.contains(['.', ':']);
        let image = image
            .split_once('/')
            .filter(is_registry)
            .map_or(image, |(_, path)| path);
        let mut given = words(container).skip_while(|word| file_name(word) == ENTRYPOINT);
        let is_default = given.next().is_none_or(|first| {
            (first.starts_with('-') && !QUERIES.contains(&first)) || first.ends_with(".conf")
        });
        let commands = if is_default {
            Vec::new()
        } else {
            commands(container)
        };
        let asks_default = !is_default && commands.is_empty();
        Self {
            image,
            // The flag stands for the program that only prints something.
            commands: if asks_default {
                vec![vec!["--help"]]
            } else {
                commands
            },
            container,
        }
    }

    /// `is_marked` says that the user has given its directory the dump of a database.
    pub(super) fn kind(&self, is_marked: bool) -> ProgramKind {
        let has_sign = is_marked || self.has_probe();
        if self.commands.is_empty() {
            return match (names_database(self.image), names_tool(self.image)) {
                (false, true) => ProgramKind::Tool,
                (true, false) => ProgramKind::Server,
                _ if has_sign => ProgramKind::Server,
                _ => ProgramKind::Unknown,
            };
        }
        let programs = || self.commands.iter().map(|command| command[0]);
        let is_script = |program: &str| {
            (program.contains('/') || program.ends_with(".sh")) && !names_tool(program)
        };
        let is_starter = |program: &str| {
            let name = file_name(program);
            names_database(name)
                && !names_tool(name)
                && ["start", "run", "entrypoint"]
                    .iter()
                    .any(|word| name.contains(word))
        };
        if self.database().is_some() || programs().any(is_starter) {
            ProgramKind::Server
        } else if programs().any(is_script) {
            if has_sign {
                ProgramKind::Server
            } else {
                ProgramKind::Unknown
            }
        } else if programs().any(names_tool) || names_tool(self.image) {
            ProgramKind::Tool
        } else {
            ProgramKind::Unknown
        }
    }

    /// Whether both run the same programs from any version of the same image.
    pub(super) fn is_copy_of(&self, other: &Self) -> bool {
        let [own, theirs] = [self, other].map(|it| it.commands.iter().map(|command| command[0]));
        file_name(self.image) == file_name(other.image) && own.eq(theirs)
    }

    /// The database whose server the command names, and the data directory that it gives it.
    pub(super) fn chosen_directory(&self) -> Option<(&'static str, &'a str)> {
        let database = self.database()?;
        let words = words(self.container)
            .flat_map(|text| text.split(|it| is_blank(it) || it == '=' || it == ';'));
        let words = Vec::from_iter(words.filter(|word| !word.is_empty()));
        let mut pairs = words.windows(2);
        let pair =
            pairs.rfind(|pair| DIRECTORY_OPTIONS.contains(&pair[0]) && pair[1].starts_with('/'))?;
        Some((database, pair[1]))
    }

    /// The database whose server the command names, or the image if the command has only options.
    fn database(&self) -> Option<&'static str> {
        let named = |program: &str| {
            let mut servers = SERVERS.into_iter();
            servers.find_map(|(database, programs)| {
                programs.contains(&file_name(program)).then_some(database)
            })
        };
        if self.commands.is_empty() {
            return named(self.image);
        }
        let mut starts = self
            .commands
            .iter()
            .filter(|command| !command.iter().any(|word| QUERIES.contains(word)));
        starts.find_map(|command| named(command[0]))
    }

    fn has_probe(&self) -> bool {
        let asks = |text: &String| PROBES.iter().any(|probe| text.contains(probe));
        match self.container.health.as_ref().map(|check| &check.test) {
            Some(HealthTest::Shell(text)) => asks(text),
            Some(HealthTest::Exec(words)) => words.iter().any(asks),
            _ => false,
        }
    }
}

fn words(container: &ContainerSpec) -> impl Iterator<Item = &str> {
    let words = container.entrypoint.iter().chain(&container.args);
    words.map(String::as_str).filter(|word| !word.is_empty())
}

/// The simple commands of a container, also those in a script for a shell. None is empty.
fn commands(container: &ContainerSpec) -> Vec<Vec<&str>> {
    let mut commands = vec![Vec::new()];
    for text in words(container) {
        for (index, part) in text.split([';', '&', '|', '\n', '(', ')', '`']).enumerate() {
            if index > 0 {
                commands.push(Vec::new());
            }
            if let Some(command) = commands.last_mut() {
                command.extend(part.split(is_blank).filter(|word| !word.is_empty()));
            }
        }
    }
    commands.retain_mut(|command| {
        command.drain(..program_position(command));
        !command.is_empty()
    });
    commands
}

/// The index of the program among the words of a simple command, or their number.
fn program_position(words: &[&str]) -> usize {
    let mut awaits_value = false;
    let position = words.iter().position(|&word| {
        if WRAPPERS_WITH_VALUE.contains(&file_name(word)) {
            awaits_value = true;
        } else if word == "-c" {
            awaits_value = false;
        } else if !(WRAPPERS.contains(&file_name(word))
            || word.starts_with(['-', '<', '>'])
            || word.contains('='))
        {
            return !std::mem::take(&mut awaits_value);
        }
        false
    });
    position.unwrap_or(words.len())
}

fn is_blank(character: char) -> bool {
    character.is_whitespace() || ['"', '\'', '\\'].contains(&character)
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

fn names_database(name: &str) -> bool {
    let mut words = file_name(name).split(|it: char| !it.is_ascii_alphabetic());
    DATABASE_NAMES.iter().any(|part| name.contains(part))
        || words.any(|word| ["db", "pg", "database"].contains(&word))
}

fn names_tool(name: &str) -> bool {
    TOOL_NAMES.iter().any(|part| file_name(name).contains(part))
}

#[cfg(test)]
mod tests {
    use super::ProgramKind::{Server, Tool, Unknown};
    use super::*;

    #[test]
    fn a_server_is_told_from_the_programs_beside_it() {
        let shell = |script| vec!["sh", "-ec", script];
        for (image, args, expected) in [
            ("postgres:17", vec![], Server),
            (
                "registry.test:5000/timescale/timescaledb@sha256:00",
                vec![],
                Server,
            ),
            ("mcr.microsoft.com/mssql/server", vec![], Server),
            ("shop_db", vec![], Server),
            ("redis", vec!["--appendonly", "yes"], Server),
            ("redis", vec!["/etc/redis.conf"], Server),
            ("box", vec!["postgres", "-c", "fsync=off"], Server),
            ("box", vec!["docker-entrypoint.sh", "mysqld"], Server),
            ("box", vec!["/image/start-postgres"], Server),
            (
                "box",
                shell("pgbackrest restore && exec gosu postgres /usr/bin/postgres"),
                Server,
            ),
            (
                "box",
                shell("su -s /bin/sh postgres -c 'pg_ctl start'; sleep 9"),
                Server,
            ),
            ("box", vec![], Unknown),
            ("postgres-pgbackrest", vec![], Unknown),
            ("postgres", vec!["sleep", "infinity"], Unknown),
            ("postgres", vec!["/nightly.sh"], Unknown),
            ("postgres", vec!["postgres", "--version"], Unknown),
            ("postgres", vec!["--version"], Unknown),
            ("postgres", shell("cron && /start.sh"), Unknown),
            (
                "postgres",
                shell("chown postgres /data; sudo -u postgres ls"),
                Unknown,
            ),
            ("woblerr/pgbackrest", vec![], Tool),
            ("pgbackrest", vec!["server"], Tool),
            ("postgres", vec!["/postgres-backup.sh"], Tool),
            ("postgres", vec!["psql", "-U", "postgres", "postgres"], Tool),
            (
                "postgres",
                shell("while :; do su -c 'pg_dump' postgres; sleep 9; done"),
                Tool,
            ),
        ] {
            let container = ContainerSpec {
                image: image.to_owned(),
                args: args.iter().map(|&word| word.to_owned()).collect(),
                ..ContainerSpec::default()
            };
            assert_eq!(
                Program::of(&container).kind(false),
                expected,
                "{image} {args:?}"
            );
        }
    }
}
