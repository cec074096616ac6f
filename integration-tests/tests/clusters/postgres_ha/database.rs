//! The stack `shop`, which includes the example's own files.

use std::{
    fs,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Host, Image, busy, swarmlet_binary, wait_until};

use crate::cluster::{Cluster, json_lines, read, text};

pub(super) const CRATE: &str = env!("CARGO_MANIFEST_DIR");

/// Covers a failover, the minute after which a member replaces its data, and the rest of an update.
pub(crate) const RECOVERY_LIMIT: Duration = Duration::from_secs(240);

/// The release of the example's base image.
pub(crate) const DEBIAN: u8 = 13;

pub(crate) struct Database {
    pub(crate) cluster: Cluster,
}

/// A running task of `shop_db`.
#[derive(Clone, Debug)]
pub(crate) struct Member<'a> {
    pub(crate) task: String,
    /// `db1`, `db2` or `db3`.
    pub(crate) name: String,
    pub(crate) role: String,
    pub(crate) host: &'a Host,
}

impl Database {
    /// Deploys the stack on a cluster with three managers. With more than three hosts, the members are on the second,
    /// third and fourth, so that the first one can always take commands.
    pub(crate) fn start(hosts: u8) -> Result<Self> {
        let database = Self::without_stack(hosts)?;
        let set_spare_hosts = |availability: &str| {
            let mut spare = (1..=hosts).filter(|number| hosts > 3 && !(2..=4).contains(number));
            spare.try_for_each(|number| {
                let line = format!("swarmlet node update --availability {availability}");
                database.type_in(&format!("{line} host{number}")).map(drop)
            })
        };
        set_spare_hosts("pause")?;
        // A panic keeps the logs.
        let deploy = "swarmlet stack deploy --resolve-image never";
        database.type_in(deploy).unwrap();
        set_spare_hosts("active")?;
        database.wait_until_healthy().unwrap();
        Ok(database)
    }

    /// The cluster with the image and the project's files.
    pub(crate) fn without_stack(hosts: u8) -> Result<Self> {
        busy();
        let cluster = Cluster::with_disks(hosts)?;
        let database = Self { cluster };
        database.write_project()?;
        build_images(
            &database.cluster,
            &database.project().join("postgres-ha/image"),
        )?;
        database.cluster.make_swarm(3)?;
        Ok(database)
    }

    /// The directory with the stack's Compose file.
    pub(crate) fn project(&self) -> PathBuf {
        self.cluster.hosts.directory().join("shop")
    }

    pub(crate) fn journals(&self) -> PathBuf {
        self.cluster.hosts.directory().join("journals")
    }

    /// Runs shell commands in the project's directory on the first host. Returns their standard output.
    pub(crate) fn type_in(&self, lines: &str) -> Result<String> {
        let script = format!(
            "cd '{}'; swarmlet() {{ '{}' \"$@\"; }}\n{lines}",
            self.project().display(),
            swarmlet_binary()?.display()
        );
        let output = self.cluster.hosts[0].run_within(RECOVERY_LIMIT, "sh", &["-ec", &script])?;
        Ok(output.success()?.trim().to_owned())
    }

    /// Runs statements as the superuser in the primary's database `app`.
    pub(crate) fn query(&self, statements: &str) -> Result<String> {
        self.primary()?.exec(&["psql", "app", "-Atc", statements])
    }

    pub(crate) fn members(&self) -> Result<Vec<Member<'_>>> {
        let hosts = &self.cluster.hosts;
        let words = ["service", "ps", "--no-trunc", "--format=json", "shop_db"];
        let tasks = json_lines(&read(&hosts[0], &words)?)?;
        let members = tasks.iter().filter_map(|task| {
            Some(Member {
                task: text(task, "ID"),
                name: format!("db{}", text(task, "Name").rsplit_once('.')?.1),
                role: text(task, "Role"),
                host: hosts.iter().find(|host| task["Node"] == host.name())?,
            })
        });
        Ok(members.filter(|member| !member.role.is_empty()).collect())
    }

    pub(crate) fn with_role(&self, role: &str) -> Result<Member<'_>> {
        let mut members = self.members()?.into_iter();
        let member = members.find(|member| member.role == role);
        member.with_context(|| format!("no member has the role {role}"))
    }

    pub(crate) fn primary(&self) -> Result<Member<'_>> {
        self.with_role("primary")
    }

    /// All services run, and both standbys stream from the member that swarmlet calls the primary.
    pub(crate) fn check_health(&self) -> Result<()> {
        let services = read(&self.cluster.hosts[0], &["service", "ls", "--format=json"])?;
        for service in json_lines(&services)? {
            ensure!(service["State"] == "running", "{service}");
        }
        self.check_standbys()
    }

    fn check_standbys(&self) -> Result<()> {
        let standbys = self.query(
            "SELECT sync_state FROM pg_stat_replication \
             WHERE state = 'streaming' AND application_name LIKE 'db_' ORDER BY 1",
        )?;
        ensure!(standbys == "async\nsync", "standbys: {standbys:?}");
        self.check_successor()
    }

    /// Patroni has recorded a synchronous standby, and can therefore fail over.
    pub(crate) fn check_successor(&self) -> Result<()> {
        let endpoints = "--endpoints=etcd1:2379,etcd2:2379,etcd3:2379";
        let primary = self.primary()?;
        let record = primary.exec(&["etcdctl", endpoints, "get", "/service/db/sync"])?;
        ensure!(record.contains(r#""sync_standby":"db"#), "{record}");
        Ok(())
    }

    /// Schedules backups to the directory `sets`, and waits for the first base.
    pub(crate) fn start_backups(&self) -> Result<()> {
        self.type_in(
            "swarmlet cluster update --backup-to $PWD/sets; swarmlet cluster backups run",
        )?;
        self.wait_for_base()
    }

    pub(crate) fn wait_for_base(&self) -> Result<()> {
        wait_until(RECOVERY_LIMIT, "a base", || {
            self.type_in(r#"swarmlet cluster inspect | grep -E '"HasBase": ?true'"#)
                .map(|_| Some(()))
        })
    }

    pub(crate) fn wait_until_healthy(&self) -> Result<()> {
        wait_until(RECOVERY_LIMIT, "three healthy members", || {
            self.check_health().map(Some)
        })
    }

    /// After a failed restore, the members are healthy but the service is not.
    pub(crate) fn wait_for_standbys(&self) -> Result<()> {
        wait_until(RECOVERY_LIMIT, "two standbys", || {
            ensure!(self.members()?.len() == 3, "a member is missing");
            self.check_standbys().map(Some)
        })
    }

    pub(crate) fn wait_for_successor(&self, old: &Member) -> Result<Member<'_>> {
        wait_until(RECOVERY_LIMIT, "another primary", || {
            Ok(Some(self.primary()?).filter(|primary| primary.name != old.name))
        })
    }

    /// Each host builds the image, which is faster than distributing it. `manual::tutorial` uses `build`.
    fn write_project(&self) -> Result<()> {
        fs::create_dir_all(self.project())?;
        let journals = self.journals();
        let journals = journals.display();
        self.type_in(&format!(
            r#"cp -r '{CRATE}/../docs/examples/postgres-ha' .
            for file in compose.yaml writer.py web.py; do cp '{CRATE}/tests/clusters/postgres_ha/'$file .; done
            sed -i 's/build: image/image: postgres-ha/' postgres-ha/compose.yaml
            echo "the app's p@ss" >postgres-ha/password.txt
            echo "the admin's p@ss" >postgres-ha/admin-password.txt
            mkdir -m 777 '{journals}'
            echo 'JOURNALS={journals}' >.env"#
        ))?;
        Ok(())
    }

    /// Copies what explains a failure out of the hosts. Any part may be missing after a fault.
    fn keep_logs(&self) -> Result<()> {
        let directory = report_directory()?;
        let (kept, journals) = (directory.display(), self.journals());
        for host in self.cluster.hosts.iter() {
            let script = format!(
                r#"mkdir -p '{kept}/{0}' && cd '{kept}/{0}' || exit
                cat "$SWARMLET_DATA_DIR/daemon.log" '{1}' >daemon.log
                cp '{2}' balancer.log
                for name in $(timeout 10 docker ps --all --format '{{{{.Names}}}}'); do
                    docker logs --timestamps $name >$name.log 2>&1
                done"#,
                host.name(),
                host.log("daemon").display(),
                host.journal().display(),
            );
            host.run("sh", &["-c", &script])?;
        }
        eprintln!("the logs are in {kept}");
        self.type_in(&format!(
            "set +e; cp -r '{}' '{kept}'; exec >'{kept}/cluster.log' 2>&1
            swarmlet node ls; swarmlet service ls; swarmlet stack ps --no-trunc; swarmlet volume ls; swarmlet doctor
            swarmlet events --since 24h; true",
            journals.display()
        ))?;
        Ok(())
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        if thread::panicking()
            && let Err(error) = self.keep_logs()
        {
            eprintln!("cannot keep all logs: {error:#}");
        }
    }
}

impl Member<'_> {
    pub(crate) fn container(&self) -> Result<String> {
        let filter = format!("--filter=name={}", self.task);
        let found = self.docker(&["ps", "--quiet", &filter])?;
        ensure!(!found.is_empty(), "{} has no container", self.name);
        Ok(found)
    }

    /// Uses the host's engine, and so works without swarmlet.
    pub(crate) fn exec(&self, command: &[&str]) -> Result<String> {
        self.docker(&[&["exec", &self.container()?], command].concat())
    }

    pub(crate) fn logs(&self) -> Result<String> {
        let output = self.host.docker(&["logs", &self.container()?])?;
        Ok(output.stdout + &output.stderr)
    }

    fn docker(&self, words: &[&str]) -> Result<String> {
        Ok(self.host.docker(words)?.success()?.trim().to_owned())
    }
}

/// Builds the example's image on each host.
pub(crate) fn build_images(cluster: &Cluster, context: &Path) -> Result<()> {
    build_images_on(cluster, DEBIAN, context, "postgres-ha")
}

/// Builds the image of any release's example on each host, from the given release of Debian.
pub(super) fn build_images_on(
    cluster: &Cluster,
    debian: u8,
    context: &Path,
    tag: &str,
) -> Result<()> {
    cluster.hosts.import(&Image::debian_with_patroni(debian)?)?;
    let words = ["build", "--tag", tag, &context.to_string_lossy()];
    let build = |host: &Host| {
        tag_base_image(host, debian)?;
        host.docker(&words)?.success()?;
        host.sync()
    };
    thread::scope(|scope| {
        let hosts = cluster.hosts.iter();
        let builds: Vec<_> = hosts.map(|host| scope.spawn(move || build(host))).collect();
        builds
            .into_iter()
            .try_for_each(|build| build.join().unwrap())
    })
}

/// Lets [`Image::debian_with_patroni`] stand in for the example's base image.
pub(crate) fn tag_base_image(host: &Host, debian: u8) -> Result<()> {
    let names = [format!("debian-{debian}"), format!("debian:{debian}-slim")];
    host.docker(&["tag", &names[0], &names[1]])?
        .success()
        .map(drop)
}

/// A directory next to the test programs that outlasts the hosts. Each run of a test has another one.
pub(crate) fn report_directory() -> Result<PathBuf> {
    let thread = thread::current();
    let test = thread.name().and_then(|name| name.rsplit("::").next());
    let name = format!("{}-{}", test.unwrap_or_default(), std::process::id());
    let figures = swarmlet_integration_tests::measured::directory()?;
    let directory = figures.with_file_name("postgres-ha").join(name);
    fs::create_dir_all(&directory)?;
    Ok(directory)
}
