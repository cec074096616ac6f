//! Commands on volumes refuse what would lose data, and say what they leave behind. The steps share one cluster.

use std::fs;

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Host, Output, swarmlet_binary, wait_until};

use crate::cluster::{Cluster, LATER, SOON};

/// The task ignores its stop signal, so that each stop takes a while. Its dump always fails.
const STACK: &str = "
services:
  db:
    image: whoami
    volumes: ['data:/data']
    stop_signal: SIGWINCH
    stop_grace_period: 8s
    deploy: {placement: {constraints: [node.role==worker]}}
volumes:
  data: {x-backup: {dump: 'false'}}
";

struct Shop<'a> {
    cluster: &'a Cluster,
    home: &'a Host,
    other: &'a Host,
}

#[test]
fn commands_on_volumes_say_what_they_leave_behind() -> Result<()> {
    let cluster = Cluster::start(1)?;
    let compose = file(&cluster, "guards.yaml");
    fs::write(&compose, STACK)?;
    cluster.swarmlet(&["stack", "deploy", "-c", &compose, "-p", "shop"])?;
    let listed = cluster.swarmlet(&["stack", "ps", "-p", "shop"])?;
    let (mut home, mut other) = (&cluster.hosts[1], &cluster.hosts[2]);
    if !listed.contains(home.name()) {
        (home, other) = (other, home);
    }
    let shop = Shop {
        cluster: &cluster,
        home,
        other,
    };
    shop.a_mistyped_name_is_asked_about()?;
    shop.a_backup_is_shown_and_interrupted()?;
    shop.a_failed_volume_leaves_the_backup_of_the_cluster()?;
    shop.a_drained_node_is_named()?;
    shop.a_host_that_answers_keeps_its_volume()?;
    shop.an_old_copy_is_named_and_its_prune_is_seen()
}

impl Shop<'_> {
    fn a_mistyped_name_is_asked_about(&self) -> Result<()> {
        let backup = file(self.cluster, "guards.backup");
        self.says(&format!("volume backup shop_data {backup}"), 0, "Backed up")?;
        let line = format!("volume restore shop_date {backup}");
        self.says(&line, 1, "No service uses a volume named shop_date")?;
        let copies = self.says("volume ls --copies", 0, "shop_data")?;
        ensure!(!copies.stdout.contains("shop_date"), "{copies:?}");
        Ok(())
    }

    fn a_backup_is_shown_and_interrupted(&self) -> Result<()> {
        let (program, backup) = (swarmlet_binary()?, file(self.cluster, "never.backup"));
        let script = format!(
            "{0} volume backup shop_data {backup} & client=$!
             for _ in $(seq 200); do {0} volume ls | grep 'backing up' && break; sleep 0.1; done
             kill -INT $client; wait $client",
            program.display()
        );
        let output = self.cluster.hosts[0].run("sh", &["-c", &script])?;
        let is_shown = output.stdout.contains("backing up");
        ensure!(output.code == Some(130) && is_shown, "{output:?}");
        self.runs()
    }

    fn a_failed_volume_leaves_the_backup_of_the_cluster(&self) -> Result<()> {
        let sets = file(self.cluster, "guards-sets");
        fs::create_dir_all(&sets)?;
        self.says(&format!("cluster update --backup-to {sets}"), 0, "")?;
        let wanted = r#""State":"incomplete","Cluster":true"#;
        self.comes_to("cluster backups ls --format json", wanted)?;
        self.says(&format!("cluster restore --yes {sets}"), 0, "")?;
        self.says("cluster update --backup-to none", 0, "")?;
        Ok(fs::remove_dir_all(sets)?)
    }

    fn a_drained_node_is_named(&self) -> Result<()> {
        let (home, other) = (self.home.name(), self.other.name());
        self.says(&format!("node update --availability drain {home}"), 0, "")?;
        let line = format!("volume move --max-stop 1s shop_data {other}");
        self.says(&line, 1, "stay stopped")?;
        self.cluster
            .wait_for_task("shop_db", "Pending", "which is drained")?;
        let backup = file(self.cluster, "guards.backup");
        let line = format!("volume restore --yes shop_data {backup}");
        // The restore is refused until the task has stopped.
        wait_until(LATER, "a restore", || {
            self.says(&line, 0, "stay stopped").map(Some)
        })?;
        self.says(&format!("node update --availability active {home}"), 0, "")?;
        self.runs()
    }

    fn a_host_that_answers_keeps_its_volume(&self) -> Result<()> {
        let other = self.other.name();
        self.other
            .docker(&["volume", "create", "shop_data"])?
            .success()?;
        self.cluster.kill_daemon(self.home)?;
        self.comes_to("volume ls", "node down")?;
        self.says("volume rm shop_data", 1, "still reachable")?;
        self.says(
            &format!("volume use shop_data {other}"),
            1,
            "still reachable",
        )?;
        self.cluster.start_daemon(self.home)?;
        self.cluster.all_ready()?;
        self.runs()
    }

    fn an_old_copy_is_named_and_its_prune_is_seen(&self) -> Result<()> {
        let choose = |host: &Host| format!("volume use shop_data {}", host.name());
        self.says("service scale shop_db=0", 0, "")?;
        self.says(&choose(self.other), 0, "tasks last used volume shop_data")?;
        self.other
            .docker(&["volume", "prune", "--force"])?
            .success()?;
        // The node's next list without an event would come later.
        wait_until(SOON, "the prune", || {
            self.says("volume ls", 0, "missing").map(Some)
        })?;
        self.says(&choose(self.home), 0, "")?;
        self.says("service scale shop_db=1", 0, "")?;
        let left = self.home.swarmlet(&["leave"])?;
        let is_named = left
            .stderr
            .contains("volume shop_data is only on this host");
        ensure!(left.code == Some(0) && is_named, "{left:?}");
        Ok(())
    }

    fn says(&self, line: &str, code: i32, expected: &str) -> Result<Output> {
        let output = self.cluster.hosts[0].swarmlet(&Vec::from_iter(line.split(' ')))?;
        let is_said = output.stdout.contains(expected) || output.stderr.contains(expected);
        ensure!(
            output.code == Some(code) && is_said,
            "expected {code} and {expected:?} of `{line}`: {output:?}"
        );
        Ok(output)
    }

    fn comes_to(&self, line: &str, expected: &str) -> Result<()> {
        wait_until(LATER, expected, || {
            self.says(line, 0, expected).map(|_| Some(()))
        })
    }

    /// Waits until no operation is left, and only a task that is to continue runs.
    fn runs(&self) -> Result<()> {
        self.comes_to("volume ls", "in use")?;
        wait_until(LATER, "the task", || {
            let filter = "service ps --filter desired-state=running shop_db";
            let listed = self.says(filter, 0, "")?.stdout;
            let rows: Vec<&str> = listed.lines().skip(1).collect();
            let runs = matches!(rows[..], [only] if only.matches("Running").count() == 2);
            ensure!(runs, "{listed}");
            Ok(Some(()))
        })
    }
}

fn file(cluster: &Cluster, name: &str) -> String {
    let directory = cluster.hosts[0].namespace().directory();
    directory.join(name).display().to_string()
}
