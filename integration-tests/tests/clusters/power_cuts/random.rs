//! Power cuts at random moments of a command, on one host or on all of them.
//!
//! What the command has acknowledged is there afterwards. Otherwise the state is the old or the new one, and whole. In both
//! cases every service runs again without a further command. The seed fixes the moments and the hosts, but not the timing.

use std::{
    env,
    fs::{self, File},
    process::Child,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{
    Dice, Host, Image, Registry, measured::noted, seed, swarmlet_binary, wait_until,
};

use super::site::{DEPLOY, Site, label_of};
use crate::cluster::{LATER, json_lines, read, script, text};

/// `make qualify` sets `SWARMLET_CUTS` to 17 for each of the six commands.
const DEFAULT_CUTS: usize = 2;

const RESTORE: &str = "tar -c -C ../site content | s volume restore --yes site_data -";

/// A command that changes one observable value.
trait Operation {
    /// Prepares a change. Returns the host and the script that make it, and the value afterwards.
    fn prepare(&self, site: &Site, round: usize) -> Result<(usize, String, String)>;

    fn observe(&self, site: &Site) -> Result<String>;
}

/// Three managers, or two nodes and a further host. The volume has the label `first`.
fn start(nodes: usize) -> Result<Site> {
    let site = Site::new(3, "1s")?;
    let (cluster, role) = (&site.cluster, if nodes == 3 { "manager" } else { "worker" });
    let address = cluster.hosts[0].address().to_string();
    cluster.swarmlet(&["init", "--advertise-addr", &address])?;
    for host in cluster.hosts.iter().take(nodes).skip(1) {
        cluster.join(host, role)?;
    }
    site.deploy("first")?;
    site.write("content", "first")?;
    script(&cluster.hosts[0], RESTORE)?;
    Ok(site)
}

fn check(site: &Site, operation: &dyn Operation) {
    let cuts = env::var("SWARMLET_CUTS").map_or(DEFAULT_CUTS, |cuts| cuts.parse().unwrap());
    let name = thread::current().name().unwrap_or_default().to_owned();
    let dice = Dice::new(seed().wrapping_add(name.bytes().map(u64::from).sum()));
    // A run without a cut shows how long the command takes.
    let (host, line, expected) = operation.prepare(site, 0).unwrap();
    let started = Instant::now();
    script(&site.cluster.hosts[host], &line).unwrap();
    let duration = started.elapsed();
    site.wait_until_running().unwrap();
    assert_eq!(operation.observe(site).unwrap(), expected);
    let (mut acknowledged, mut on_all_hosts) = (0, 0);
    for round in 1..=cuts {
        // A fifth of the cuts come just after the command's end.
        let moment = Duration::from_millis(50) + duration * dice.below(125) as u32 / 100;
        let hosts = Vec::from_iter(site.cluster.hosts.iter());
        let choice = dice.below(5);
        let victims = hosts.get(choice..=choice).unwrap_or(&hosts);
        let names = Vec::from_iter(victims.iter().map(|host| host.name()));
        eprintln!("cut {round}: {names:?}, {moment:.2?} into {duration:.2?}");
        let result = cut(site, operation, round, moment, victims);
        acknowledged += usize::from(result.inspect_err(|_| print_state(site)).unwrap());
        on_all_hosts += usize::from(victims.len() > 1);
    }
    noted(
        "power cuts; those of all hosts; commands that succeeded",
        &format!("{cuts}; {on_all_hosts}; {acknowledged}"),
    );
}

/// Returns whether the command has succeeded.
fn cut(
    site: &Site,
    operation: &dyn Operation,
    round: usize,
    moment: Duration,
    victims: &[&Host],
) -> Result<bool> {
    let cluster = &site.cluster;
    let (host, line, new) = operation.prepare(site, round)?;
    let old = operation.observe(site)?;
    let mut command = spawn(&cluster.hosts[host], &line)?;
    thread::sleep(moment);
    cluster.hosts.cut_power(victims)?;
    victims.iter().try_for_each(|host| cluster.power_on(host))?;
    let status = wait_until(2 * LATER, "the end of the command", || {
        Ok(command.try_wait()?)
    })?;
    let said = fs::read_to_string(cluster.hosts[host].log("command"))?;
    eprintln!("{status}: {}", said.lines().last().unwrap_or_default());
    site.wait_until_running()?;
    let found = operation.observe(site)?;
    ensure!(
        found == new || (found == old && !status.success()),
        "found {found} after a change from {old} to {new} that ended with {status}: {said}"
    );
    site.label("/version")?;
    site.label("/data/content")?;
    Ok(status.success())
}

/// Like [`script`], in the background.
fn spawn(host: &Host, line: &str) -> Result<Child> {
    let log = File::create(host.log("command"))?;
    let script = format!("exec 2>&1; cd \"$1\"; s() {{ \"$0\" \"$@\"; }}\n{line}");
    let mut shell = host.command("sh");
    shell.args(["-ec", &script]).arg(swarmlet_binary()?);
    Ok(shell
        .arg(host.namespace().directory())
        .stdout(log)
        .spawn()?)
}

fn print_state(site: &Site) {
    let lists = "set +e; s node ls; s service ls; s service ps --no-trunc $(s service ls -q); s volume ls; s doctor; true";
    let state = script(&site.cluster.hosts[0], lists);
    eprintln!("{}", state.unwrap_or_else(|error| format!("{error:#}")));
}

struct Deployment;

impl Operation for Deployment {
    fn prepare(&self, site: &Site, round: usize) -> Result<(usize, String, String)> {
        let version = format!("version-{round}");
        site.write("version", &version)?;
        Ok((0, DEPLOY.to_owned(), version))
    }

    fn observe(&self, site: &Site) -> Result<String> {
        site.label("/version")
    }
}

#[test]
fn during_a_deployment() {
    check(&start(3).unwrap(), &Deployment);
}

/// Each version has another layer, in which the server's own program ends with the version.
struct Pull(Registry);

impl Pull {
    const END: &str = "\nversion=";

    fn push(&self, site: &Site, version: &str) -> Result<String> {
        let program = site.project().join("busybox");
        let mut bytes = fs::read("/bin/busybox")?;
        bytes.extend(vec![b'.'; 8 << 20]);
        bytes.extend(format!("{}{version}", Self::END).bytes());
        fs::write(&program, bytes)?;
        let serve = "/busybox tail -n 1 /busybox >/version; exec /busybox httpd -f -h /";
        let name = format!("app:{version}");
        let image = Image::new("app", &program, &["sh", "-c", serve]);
        self.0.push_compressed(&name, &image, 1)?;
        Ok(self.0.reference(&name))
    }
}

impl Operation for Pull {
    fn prepare(&self, site: &Site, round: usize) -> Result<(usize, String, String)> {
        let image = self.push(site, &round.to_string())?;
        let line = format!("s service update --image {image} app");
        Ok((0, line, format!("{}{round}", Self::END.trim())))
    }

    fn observe(&self, site: &Site) -> Result<String> {
        wait_until(LATER, "one version in all tasks", || {
            let mut answers = Vec::new();
            for _ in 0..6 {
                answers.push(site.get(&site.cluster.hosts[0], 81, "/version")?);
            }
            answers.dedup();
            ensure!(answers.len() == 1, "{answers:?}");
            Ok(answers.pop())
        })
    }
}

#[test]
fn during_a_pull() {
    let site = start(3).unwrap();
    let pull = Pull(site.cluster.hosts.registry(5000).unwrap());
    let flags = "--name=app --replicas=3 --publish=81:80 --update-parallelism=0 --update-monitor=1s --restart-delay=1s";
    let image = pull.push(&site, "first").unwrap();
    let create = format!("s service create {flags} {image}");
    script(&site.cluster.hosts[0], &create).unwrap();
    check(&site, &pull);
}

/// The third host joins as a worker and as a manager in turn.
struct Join;

impl Operation for Join {
    fn prepare(&self, site: &Site, round: usize) -> Result<(usize, String, String)> {
        let (cluster, role) = (&site.cluster, ["worker", "manager"][round % 2]);
        let (first, host) = (&cluster.hosts[0], &cluster.hosts[2]);
        let ids = "$(s node ls --quiet --filter name=host3)";
        for (host, line) in [
            (
                first,
                format!("for id in {ids}; do s node demote $id; done"),
            ),
            (
                first,
                "! s node ls | grep -E 'host3.*(Leader|eachable)'".to_owned(),
            ),
            (
                host,
                "s leave --force || ! test -e data/node.json".to_owned(),
            ),
            (
                first,
                format!("for id in {ids}; do s node rm --force $id; done"),
            ),
        ] {
            wait_until(LATER, &line, || script(host, &line).map(Some))?;
        }
        // As under systemd, a daemon waits on a host that is no node.
        if host.daemon().is_err() {
            cluster.start_daemon(host)?;
        }
        wait_until(LATER, "a daemon", || script(host, "s info").map(Some))?;
        let line = format!(
            "s join --token {} {}",
            cluster.token(role)?,
            first.address()
        );
        Ok((2, line, role.to_owned()))
    }

    /// The role of the host once it serves, by its own account and by that of the managers.
    fn observe(&self, site: &Site) -> Result<String> {
        let (cluster, host) = (&site.cluster, &site.cluster.hosts[2]);
        wait_until(LATER, "a host that is a node or none", || {
            script(host, "s info")?;
            if !host.data_directory().join("node.json").exists() {
                return Ok(Some("no node".to_owned()));
            }
            site.get(host, 80, "/run/secrets/key")?;
            let nodes = json_lines(&read(&cluster.hosts[0], &["node", "ls", "--format=json"])?)?;
            let mut own = nodes.iter().filter(|node| node["Hostname"] == "host3");
            let node = own
                .find(|node| node["Status"] == "Ready")
                .context("not ready")?;
            let role = match text(node, "ManagerStatus").as_str() {
                "" => "worker",
                "Reachable" | "Leader" => "manager",
                other => anyhow::bail!("the manager is {other}"),
            };
            Ok(Some(role.to_owned()))
        })
    }
}

#[test]
fn during_a_join() {
    check(&start(2).unwrap(), &Join);
}

/// Each backup replaces the last one, in a file on the first host's disk.
struct Backup;

impl Operation for Backup {
    fn prepare(&self, site: &Site, round: usize) -> Result<(usize, String, String)> {
        let (label, first) = (format!("content-{round}"), &site.cluster.hosts[0]);
        site.write("content", &label)?;
        // An operation that the last cut has interrupted may still hold the volume.
        wait_until(2 * LATER, "a restore", || script(first, RESTORE).map(Some))?;
        let line = "s volume backup --yes site_data disk/site.backup";
        Ok((0, line.to_owned(), label))
    }

    fn observe(&self, site: &Site) -> Result<String> {
        let export = "s volume export --quiet site_data disk/site.backup >export.tar; tar -xOf export.tar --wildcards '*content'";
        label_of(&script(&site.cluster.hosts[0], export)?)
    }
}

#[test]
fn during_a_backup() {
    check(&start(3).unwrap(), &Backup);
}

struct Restore;

impl Operation for Restore {
    fn prepare(&self, site: &Site, round: usize) -> Result<(usize, String, String)> {
        let label = format!("content-{round}");
        site.write("content", &label)?;
        volume_node(site)?;
        Ok((0, RESTORE.to_owned(), label))
    }

    fn observe(&self, site: &Site) -> Result<String> {
        volume_node(site)?;
        site.label("/data/content")
    }
}

#[test]
fn during_a_restore() {
    check(&start(3).unwrap(), &Restore);
}

struct Move;

impl Operation for Move {
    fn prepare(&self, site: &Site, round: usize) -> Result<(usize, String, String)> {
        let present = volume_node(site)?;
        let hosts = site.cluster.hosts.iter().map(Host::name);
        let target = Vec::from_iter(hosts.filter(|name| *name != present))[round % 2];
        let line = format!("s volume move --yes site_data {target}");
        Ok((0, line, target.to_owned()))
    }

    fn observe(&self, site: &Site) -> Result<String> {
        let node = volume_node(site)?;
        ensure!(site.label("/data/content")? == "first");
        Ok(node)
    }
}

#[test]
fn during_a_move() {
    check(&start(3).unwrap(), &Move);
}

/// Waits until the volume is in use without an operation, and returns its node.
fn volume_node(site: &Site) -> Result<String> {
    wait_until(2 * LATER, "a volume in use", || {
        let words = ["volume", "ls", "--format=json", "--filter=name=site_data"];
        let volumes = json_lines(&read(&site.cluster.hosts[0], &words)?)?;
        let volume = volumes.iter().find(|volume| volume["Name"] == "site_data");
        let volume = volume.context("the volume is not listed")?;
        ensure!(volume["State"] == "in use", "{volume}");
        Ok(Some(text(volume, "Hostname")))
    })
}
