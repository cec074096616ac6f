//! A stack with a database, a stored image and uploads, and a bucket that outlives its hosts.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use swarmlet_aws_fake::FakeAws;
use swarmlet_integration_tests::{
    CLIENT, Host, Image, Namespace, Output, Pid, busy, swarmlet_binary, wait_until,
};

use crate::cluster::{Cluster, LATER, json_lines, text};
use crate::images::derive_image;
use crate::manual::example::{self, Step};

pub(super) const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// The rows with negative numbers, which every backup has. The image creates the table, so an empty database answers too.
pub(super) const FIRST_ROWS: u32 = 5000;
pub(super) const COUNT: &str = "SELECT count(*) FROM orders WHERE id < 0";

/// Stands for the official images. With this name, no engine asks Docker Hub.
pub(super) const IMAGE: &str = "127.0.0.1:9/official";

/// Stands for the newest set.
const SET_OF_MANUAL: &str = "20261226T031500Z";

pub(super) struct Database {
    pub(super) name: &'static str,
    /// Keys of its service.
    keys: &'static str,
    /// Arguments of `env`. A statement follows.
    client: &'static str,
}

pub(super) const POSTGRES: Database = Database {
    name: "postgres",
    keys: "ports: ['5432:5432'], volumes: ['data:/var/lib/postgresql/data'], stop_signal: SIGINT, environment: \
        {<<: *table, POSTGRES_USER: app, POSTGRES_DB: shop, POSTGRES_PASSWORD_FILE: /run/secrets/password}",
    client: "PGPASSWORD=sesame psql -h 10.99.0.1 -p 5432 -U app -d shop -XqAtc",
};

pub(super) const MARIADB: Database = Database {
    name: "mariadb",
    keys: "ports: ['3306:3306'], volumes: ['data:/var/lib/mysql'], environment: {<<: *table, MARIADB_USER: app, \
        MARIADB_PASSWORD: other, MARIADB_DATABASE: shop, MARIADB_ROOT_PASSWORD_FILE: /run/secrets/password}, \
        healthcheck: {test: 'mariadb --defaults-extra-file=/var/lib/mysql/.my-healthcheck.cnf -e status', \
        interval: 1s, start_period: 60s}",
    client: "mariadb --no-defaults -h 10.99.0.1 -u app -pother shop -Ne",
};

const STACK: &str = "
name: shop
x-table: &table {FIRST_SQL: CREATE TABLE orders (id int PRIMARY KEY)}
services:
  db: {image: 'IMAGE', command: [/image/start-NAME], secrets: [password], KEYS}
  web: {image: stored-web, stop_signal: SIGKILL, volumes: ['uploads:/uploads']}
volumes:
  data: {x-backup: MARK}
  uploads: {x-backup: true}
secrets:
  password: {file: ./password}
";

const FORGET_IMAGE: &str =
    "docker images | awk '/stored-|swarmlet/ { print $3 }' | sort -u | xargs -r docker rmi --force";

pub(super) struct Shop {
    pub(super) aws: FakeAws,
    instances: Vec<String>,
    /// Further variables for each line.
    pub(super) variables: String,
    pub(super) cluster: Cluster,
    /// What `swarmlet` means in a typed line.
    pub(super) program: PathBuf,
    pub(super) database: &'static Database,
    /// The working directory on all hosts.
    pub(super) directory: PathBuf,
}

impl Shop {
    /// Hosts without a cluster, with [`IMAGE`].
    pub(super) fn new(database: &'static Database) -> Result<Self> {
        let cluster = Cluster::with_image(&Image::databases()?)?;
        let scripts = format!("{ROOT}/integration-tests/tests/clusters/recovery/image");
        for host in cluster.hosts.iter() {
            let changes = ["ENV PGDATA=/var/lib/postgresql/data"];
            derive_image(host, ("databases", IMAGE), (&scripts, "/image"), &changes)?;
        }
        Self::on(cluster, database)
    }

    /// As [`new`](Self::new), with a whole Debian and this version of PostgreSQL.
    pub(super) fn with_postgresql(version: u8, hosts: u8) -> Result<Self> {
        busy();
        let cluster = Cluster::of(hosts)?;
        let (release, packaged) = if version == 19 {
            ("experimental", 19)
        } else {
            ("13", 17)
        };
        cluster.hosts.import(&Image::packed_debian(release)?)?;
        let scripts = format!("{ROOT}/integration-tests/tests/clusters/recovery/image");
        let home = format!("/var/cache/swarmlet-tests/postgresql-{version}");
        let path = format!(
            "ENV PATH={home}/bin:/usr/lib/postgresql/{packaged}/bin:/usr/sbin:/usr/bin LANG=C.UTF-8"
        );
        let changes = ["ENV PGDATA=/var/lib/postgresql/data", &path];
        for host in cluster.hosts.iter() {
            derive_image(
                host,
                (&format!("debian-{release}"), IMAGE),
                (&scripts, "/image"),
                &changes,
            )?;
            if version != packaged {
                let copy = format!(
                    "tar -c {home} | docker run --name pattern --interactive --network none {IMAGE} tar -x -C /
                     docker commit --change 'CMD []' pattern {IMAGE}; docker rm pattern"
                );
                host.run("sh", &["-ec", &copy])?.success()?;
            }
        }
        Self::on(cluster, &POSTGRES)
    }

    fn on(cluster: Cluster, database: &'static Database) -> Result<Self> {
        let bound = cluster
            .hosts
            .client()
            .thread(|| TcpListener::bind((CLIENT, 0)));
        let aws = FakeAws::start(bound?.join().unwrap()??);
        aws.account().bucket("example-backups");
        let directory = cluster.hosts.directory().join("recovery");
        drop(fs::remove_dir_all(&directory));
        fs::create_dir(&directory)?;
        let launch = |host: &Host| aws.account().launch(host.address(), 'a');
        let instances = cluster.hosts.iter().map(launch).collect();
        Ok(Self {
            aws,
            instances,
            variables: String::new(),
            cluster,
            program: swarmlet_binary()?,
            database,
            directory,
        })
    }

    /// Three managers, prepared as the page says. The database is on the third.
    pub(super) fn open(database: &'static Database) -> Result<Self> {
        let shop = Self::new(database)?;
        shop.ok("swarmlet init --advertise-addr 10.0.0.1")?;
        shop.join(1)?;
        shop.join(2)?;
        shop.deploy(database.name, "host3")?;
        shop.follow("")?;
        shop.ok("swarmlet cluster update --backup-interval 1m --backup-keep 1")?;
        Ok(shop)
    }

    pub(super) fn join(&self, number: usize) -> Result<()> {
        self.cluster.hosts.connect(self.host(number))?;
        let line = format!(
            "swarmlet join --token {} 10.0.0.1",
            self.cluster.token("manager")?
        );
        self.type_in(number, &line)?.success()?;
        self.cluster.all_ready()
    }

    pub(super) fn deploy(&self, mark: &str, home: &str) -> Result<()> {
        let Database { name, keys, .. } = self.database;
        let stack = STACK
            .replace("IMAGE", IMAGE)
            .replace("NAME", name)
            .replace("MARK", mark)
            .replace("KEYS", keys);
        fs::write(self.directory.join("compose.yaml"), stack)?;
        self.host(0).import(&Image::new(
            "stored-web",
            Path::new("/bin/busybox"),
            &["sleep", "9999"],
        ))?;
        // Volumes that exist place the tasks, without a constraint that would outlive the host.
        self.ok(&format!(
            "swarmlet image push stored-web; echo sesame >password; mkdir files
             tar -C files -c . | swarmlet volume restore --yes --node {home} shop_data -
             touch files/photo; tar -C files -c . | swarmlet volume restore --yes --node host1 shop_uploads -
             swarmlet stack deploy --quiet; rm compose.yaml password"
        ))?;
        ensure!(self.first_rows()? == 0);
        let rows = Vec::from_iter((1..=FIRST_ROWS).map(|id| format!("(-{id})")));
        self.sql(&format!("INSERT INTO orders VALUES {}", rows.join(",")))
            .map(drop)
    }

    /// Destroys hosts, and waits until the first one has noticed.
    pub(super) fn lose(&self, numbers: &[usize]) -> Result<()> {
        numbers
            .iter()
            .try_for_each(|it| self.host(*it).pull_the_plug())?;
        for &number in numbers {
            self.cluster.hosts.disconnect(self.host(number))?;
            self.host(number).reset()?;
            self.type_in(number, FORGET_IMAGE)?.success()?;
        }
        match numbers {
            // All are lost, and empty machines take their addresses.
            [0, ..] => self
                .cluster
                .hosts
                .iter()
                .try_for_each(|it| self.cluster.hosts.connect(it)),
            [_] => self.eventually("swarmlet node ls | grep Down"),
            _ => self.eventually("swarmlet node ls 2>&1 | grep 'may be stale'"),
        }
    }

    /// Types the commands of a section, or those before the first one.
    pub(super) fn follow(&self, anchor: &str) -> Result<()> {
        self.follow_with(anchor, |line| Some(line.to_owned()))
    }

    /// `fill_in` replaces what a reader must, and leaves out the lines for other cases.
    pub(super) fn follow_with(
        &self,
        anchor: &str,
        fill_in: impl Fn(&str) -> Option<String>,
    ) -> Result<()> {
        let page = fs::read_to_string(format!("{ROOT}/docs/guides/emergencies.md"))?;
        let steps = example::steps(match anchor {
            "" => example::before_first_section(&page),
            _ => example::start_of_section(&page, anchor).context("no such section")?,
        });
        ensure!(!steps.is_empty());
        for step in steps {
            let Step::Type(mut command) = step else {
                bail!("not a command: {step:?}")
            };
            // A reader confirms in the terminal.
            let Some(line) = fill_in(&command.line) else {
                continue;
            };
            command.line = line.replace("volume restore ", "volume restore --yes ");
            if command.line.contains(SET_OF_MANUAL) {
                let sets = json_lines(&self.ok("swarmlet cluster backups ls --format json")?)?;
                let set = text(sets.last().context("no set")?, "Location");
                command.line = command
                    .line
                    .replace(SET_OF_MANUAL, set.rsplit('/').next().unwrap());
            }
            let number = self
                .cluster
                .hosts
                .iter()
                .position(|it| it.name() == command.host);
            let printed = self
                .type_in(number.unwrap_or(0), &command.line)?
                .success()?;
            ensure!(command.missing_in(&printed).is_none(), "{command:?}");
        }
        Ok(())
    }

    pub(super) fn host(&self, number: usize) -> &Host {
        &self.cluster.hosts[number]
    }

    /// The host's role may use the bucket.
    fn script(&self, number: usize, line: &str) -> String {
        let (url, id) = (self.aws.url(), &self.instances[number]);
        format!(
            "unset ${{!AWS_*}}; export AWS_ENDPOINT_URL={url} AWS_EC2_METADATA_SERVICE_ENDPOINT={url}/{id} {}
             PATH='{}':$PATH; cd '{}'; set -eo pipefail; {}",
            self.variables,
            self.program.parent().unwrap().display(),
            self.directory.display(),
            line.replace("10.0.0.", "10.99.0.")
        )
    }

    pub(super) fn type_in(&self, number: usize, line: &str) -> Result<Output> {
        let (host, script) = (self.host(number), self.script(number, line));
        let output = host.run_within(Duration::from_secs(180), "bash", &as_unit(&script))?;
        eprint!(
            "{}$ {line}\n{}{}",
            host.name(),
            output.stderr,
            output.stdout
        );
        Ok(output)
    }

    pub(super) fn spawn(&self, number: usize, log: &str, line: &str) -> Result<Pid> {
        let script = self.script(number, &format!("exec {line}"));
        self.host(number).spawn(log, "bash", &as_unit(&script))
    }

    pub(super) fn ok(&self, line: &str) -> Result<String> {
        self.type_in(0, line)?.success()
    }

    pub(super) fn eventually(&self, line: &str) -> Result<()> {
        let script = self.script(0, line);
        wait_until(LATER, line, || {
            self.host(0)
                .run("bash", &["-c", &script])?
                .success()
                .map(Some)
        })
        .map(drop)
    }

    pub(super) fn refused(&self, line: &str, expected: &str) -> Result<String> {
        let output = self.type_in(0, line)?;
        ensure!(
            output.code == Some(1) && output.stderr.contains(expected),
            "expected {expected:?} in {output:?}"
        );
        Ok(output.stderr)
    }

    /// Asks from outside, through the published port of the first host.
    pub(super) fn sql(&self, statement: &str) -> Result<String> {
        ask(self.cluster.hosts.client(), self.database, statement)
    }

    /// Waits for an answer.
    pub(super) fn first_rows(&self) -> Result<u32> {
        wait_until(LATER, "the database", || {
            Ok(Some(self.sql(COUNT)?.trim().parse()?))
        })
    }
}

/// The last two words tell the host that the script may start a daemon, which gets only the capabilities of its unit.
fn as_unit(script: &str) -> [&str; 4] {
    ["-c", script, "swarmlet", "daemon"]
}

pub(super) fn ask(from: &Namespace, database: &Database, statement: &str) -> Result<String> {
    let words = ["10", "env"].into_iter().chain(database.client.split(' '));
    from.run("timeout", &Vec::from_iter(words.chain([statement])))?
        .success()
}
