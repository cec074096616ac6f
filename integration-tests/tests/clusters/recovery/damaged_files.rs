//! Damages each state file of the database's node in turn, and types the commands that swarmlet then prints.

use std::fs;

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::wait_until;

use super::shop::{FIRST_ROWS, IMAGE, POSTGRES, Shop};
use crate::cluster::{LATER, json_lines, text};

/// Where the advice for a manager turns to the other case.
const ONLY_MANAGER: &str = "If this is the only manager";

struct Trial {
    shop: Shop,
    /// The host of the database.
    home: usize,
    /// Each round writes one row and one secret before its damage.
    rounds: usize,
}

#[test]
fn the_advice_for_each_damaged_file_keeps_rows_secrets_and_one_writer() -> Result<()> {
    let mut trial = Trial::start(2)?;
    let list = "cd $SWARMLET_DATA_DIR; find node.json certificates raft agent -maxdepth 1 -type f ! -name '*.new'";
    let files = trial.at_home(list)?;
    ensure!(files.lines().count() >= 9, "{files}");
    let mut damages = Vec::from_iter(
        files
            .lines()
            .map(|file| format!("truncate --size 9 {file}")),
    );
    // A young cluster has no snapshot.
    damages.push("echo damaged >raft/snapshot".to_owned());
    damages.extend(
        ["node.json", "certificates/node.pem", "raft/log"].map(|file| format!("rm {file}")),
    );
    let mut recoveries = 0;
    for damage in damages {
        if let Some(advice) = trial.damage(&damage)? {
            trial.follow(advice.split_once(ONLY_MANAGER).context("no manager")?.0)?;
            recoveries += 1;
        }
        trial.check()?;
    }
    ensure!(recoveries == 8, "{recoveries} recoveries");

    trial.shop.ok("swarmlet node demote host3")?;
    let raft = trial.shop.host(2).data_directory().join("raft");
    wait_until(LATER, "a worker", || Ok((!raft.exists()).then_some(())))?;
    for file in ["node.json", "certificates/node.pem"] {
        let advice = trial.damage(&format!("truncate --size 9 {file}"))?;
        trial.follow(&advice.context("no advice")?)?;
        trial.check()?;
    }
    trial.lose_the_directory()
}

#[test]
fn the_only_manager_returns_to_its_backup_and_keeps_its_newer_rows() -> Result<()> {
    let mut trial = Trial::start(0)?;
    trial.shop.ok("swarmlet cluster update --backup-to $PWD/BACKUP; swarmlet cluster backups run; swarmlet cluster backup-key >KEY")?;
    let advice = trial
        .damage("truncate --size 9 raft/log")?
        .context("no advice")?;
    let (_, advice) = advice.split_once(ONLY_MANAGER).context("no manager")?;
    trial.follow(&advice.replace("BACKUP`", "$PWD/BACKUP --yes`"))?;
    // The advice has named this loss.
    trial.shop.ok("echo 1 | swarmlet secret create round-1 -")?;
    trial.check()
}

impl Trial {
    /// All hosts up to `home` are managers.
    fn start(home: usize) -> Result<Self> {
        let shop = Shop::new(&POSTGRES)?;
        shop.ok("swarmlet init --advertise-addr 10.0.0.1")?;
        (1..=home).try_for_each(|number| shop.join(number))?;
        shop.deploy("postgres", shop.host(home).name())?;
        Ok(Self {
            shop,
            home,
            rounds: 0,
        })
    }

    fn at_home(&self, line: &str) -> Result<String> {
        self.shop.type_in(self.home, line)?.success()
    }

    /// Returns the advice, or `None` if the daemon repairs the damage.
    fn damage(&mut self, command: &str) -> Result<Option<String>> {
        self.rounds += 1;
        let (shop, round, host) = (&self.shop, self.rounds, self.shop.host(self.home));
        shop.sql(&format!("INSERT INTO orders VALUES ({round})"))?;
        shop.ok(&format!(
            "echo {round} | swarmlet secret create round-{round} -"
        ))?;
        shop.cluster.kill_daemon(host)?;
        self.at_home(&format!(
            "cd $SWARMLET_DATA_DIR; flock daemon.lock {command}"
        ))?;
        let log = format!("damaged-{}-{round}", self.home);
        shop.spawn(self.home, &log, "swarmlet daemon")?;
        let error = wait_until(LATER, "a node or an error", || {
            if let Some((_, error)) = fs::read_to_string(host.log(&log))?.split_once("Error: ") {
                return Ok(error.contains("join-token").then(|| Some(error.to_owned())));
            }
            let info = host.swarmlet(&["info", "--format=json"])?;
            Ok(info.stdout.contains("\"active\"").then_some(None))
        })?;
        let Some(error) = error else { return Ok(None) };
        eprintln!("Error: {error}");
        let findings = json_lines(&host.swarmlet(&["doctor", "--format=json"])?.stdout)?;
        let first_line = error.lines().next().unwrap_or_default();
        let finding = findings
            .iter()
            .find(|finding| text(finding, "Found").contains(first_line));
        Ok(Some(text(
            finding.with_context(|| format!("{findings:?}"))?,
            "Remedy",
        )))
    }

    /// Types the commands of an advice, and then those that remove something once more.
    fn follow(&self, advice: &str) -> Result<()> {
        let mut removals = Vec::new();
        // The other managers keep their majority.
        for step in advice
            .split("; ")
            .filter(|step| !step.starts_with("only if too few"))
        {
            let Some(command) = step.split('`').nth(1) else {
                continue;
            };
            let host = if step.contains("manager") {
                0
            } else {
                self.home
            };
            let printed = self.shop.type_in(host, command)?.success()?;
            if command.contains("--force") {
                removals.push((host, command));
            }
            if command.contains("join-token") {
                let join = printed
                    .lines()
                    .find(|line| line.contains("join --token"))
                    .context("no command")?;
                let joined = self.shop.type_in(self.home, join)?;
                if joined.code != Some(0) {
                    // Without the certificate, only the managers know the ID of the old node.
                    self.follow(&joined.stderr)?;
                    self.at_home(join)?;
                }
            }
        }
        for (host, command) in removals {
            ensure!(self.shop.type_in(host, command)?.code == Some(1));
        }
        Ok(())
    }

    fn check(&self) -> Result<()> {
        let shop = &self.shop;
        shop.cluster.all_ready()?;
        shop.eventually("swarmlet exec shop_db cat /run/secrets/password | grep sesame")?;
        ensure!(shop.first_rows()? == FIRST_ROWS);
        let rows = shop.sql("SELECT count(*) FROM orders WHERE id > 0")?;
        ensure!(rows.trim() == self.rounds.to_string(), "{rows} rows");
        let secrets = shop.cluster.swarmlet(&["secret", "ls"])?;
        ensure!(
            secrets.matches("round-").count() == self.rounds,
            "{secrets}"
        );

        // Ended containers count too, so that an overlap in the past shows.
        let mut runs = Vec::new();
        for host in shop.cluster.hosts.iter() {
            let list = "docker ps --all --quiet --filter volume=shop_data | xargs -r docker inspect --format \
                        '{{.State.StartedAt}} {{if .State.Running}}running{{else}}{{.State.FinishedAt}}{{end}}'";
            runs.extend(
                host.run("sh", &["-c", list])?
                    .success()?
                    .lines()
                    .map(str::to_owned),
            );
        }
        runs.sort();
        let times = Vec::from_iter(runs.iter().flat_map(|run| run.split(' ')));
        ensure!(
            times.is_sorted() && times.last() == Some(&"running"),
            "{runs:?}"
        );
        Ok(())
    }

    fn lose_the_directory(&self) -> Result<()> {
        let (shop, host) = (&self.shop, self.shop.host(self.home));
        shop.ok(&format!(
            "swarmlet service create --quiet --name scratch --constraint node.hostname==host3 --stop-signal SIGKILL \
             --mount type=volume,target=/anonymous {IMAGE} sleep 9999"
        ))?;
        let volumes = self.at_home("docker volume ls --quiet")?;
        shop.cluster.kill_daemon(host)?;
        self.at_home("rm -r $SWARMLET_DATA_DIR")?;
        let join = format!(
            "swarmlet join --token {} 10.0.0.1",
            shop.cluster.token("worker")?
        );
        shop.ok("swarmlet cluster backup state; swarmlet cluster backup-key >key")?;
        let mut said = String::new();
        for line in [
            "swarmlet doctor",
            "swarmlet init",
            "swarmlet cluster restore --yes --key-file key state",
            &join,
        ] {
            let refused = shop.type_in(self.home, line)?;
            said = refused.stdout + &refused.stderr;
            ensure!(
                refused.code == Some(1)
                    && said.contains("container shop_db.1.")
                    && said.contains("balancer (pid")
            );
        }
        self.follow(&said)?;
        ensure!(self.at_home("docker ps --quiet")?.is_empty());
        ensure!(self.at_home("docker volume ls --quiet")? == volumes);
        self.at_home(&join)?;
        self.check()
    }
}
