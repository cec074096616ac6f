//! A reader of the manual, with a computer and three machines that it reaches with SSH.
//!
//! | in the manual | in the test |
//! |---|---|
//! | 10.0.0.1 to 10.0.0.3 | the addresses of the hosts |
//! | images from Docker Hub | `whoami` for web servers, and Debian's Redis |
//! | Let's Encrypt, and DNS records for `shop.example.com` | Pebble, and settings of `curl` |
//! | the computer's Docker, for builds | the engine of the first host |
//! | `make` | [`MAKE`] |
//! | `poweroff` | the host's cable is pulled, and its processes are killed |

use std::{fs, os::unix::fs::PermissionsExt, process::Stdio};

use anyhow::{Context, Result, bail, ensure};
use swarmlet_integration_tests::{Host, Output, wait_until};

use super::{
    ROOT,
    example::{Command, Step},
};
use crate::{
    cluster::{Cluster, LATER, SOON},
    https::{Authority, start_authority},
    laptop::{self, computer, computer::Computer},
    package::machine::Machine,
};

const NETWORK_OF_MANUAL: &str = "10.0.0.";
const NETWORK_OF_HOSTS: &str = "10.99.0.";

/// Images of the examples that answer HTTP on port 80.
const WEB_SERVERS: [&str; 4] = [
    "nginx",
    "nginx:1.27",
    "nginx:1.28",
    "dockersamples/examplevotingapp_vote",
];

/// Does what the Makefile does, with the binary under test instead of a new build. The demo uses plain processes,
/// because the computer has no engine.
const MAKE: &str = r#"#!/bin/sh -e
grep -q "^$1:" "$MAKEFILE" || { echo "the Makefile has no target $1" >&2; exit 2; }
case $1 in
build) install -D swarmlet target/platform/release/swarmlet ;;
demo) ./swarmlet demo --exit --runtime process ;;
test) echo "this test is a part of the tests" ;;
*) echo "the test of the manual cannot make $1" >&2; exit 2 ;;
esac
"#;

pub(super) struct Reader<'a> {
    cluster: &'a Cluster,
    computer: Computer<'a>,
    machines: Vec<Machine<'a>>,
    authority: Authority,
    /// The working directory, below the home directory.
    folder: &'static str,
}

impl<'a> Reader<'a> {
    pub(super) fn new(cluster: &'a Cluster) -> Result<Self> {
        cluster.hosts.iter().try_for_each(provide_images)?;
        let computer = Computer::new(cluster.hosts.client())?;
        let machines = laptop::ready_machines(cluster, &computer)?;
        machines.iter().try_for_each(Machine::share_volumes)?;

        let authority = start_authority(cluster, computer.directory())?;
        let (root, host) = (&authority.root, cluster.hosts[1].address());
        let curl = format!("cacert = {root}\nresolve = shop.example.com:443:{host}\nnoproxy = *\n");
        computer.write(".curlrc", &curl)?;
        computer.write("make", MAKE)?;
        let executable = fs::Permissions::from_mode(0o755);
        fs::set_permissions(computer.directory().join("make"), executable)?;

        let reader = Self {
            cluster,
            computer,
            machines,
            authority,
            folder: ".",
        };
        for host in cluster.hosts.iter() {
            let line = format!("ssh ubuntu@{} true", host.address());
            wait_until(SOON, "an SSH server", || {
                reader.type_in(&line)?.success().map(Some)
            })?;
        }
        Ok(reader)
    }

    /// Each command must succeed, and print what the page shows. Those in the background end with the last step.
    pub(super) fn follow(&self, steps: &[Step]) -> Result<()> {
        let has_command = steps.iter().any(|step| matches!(step, Step::Type(_)));
        ensure!(has_command, "the page does not begin with an example");
        let mut background = Vec::new();
        let result = steps.iter().try_for_each(|step| match step {
            Step::Write { name, text } => self
                .computer
                .write(&format!("{}/{name}", self.folder), &for_hosts(text)),
            Step::Type(command) => match command.line.strip_suffix(" &") {
                Some(line) => {
                    let words = self.shell(&format!("exec {}", for_hosts(line)));
                    let mut command = self
                        .computer
                        .command(&words.each_ref().map(|word| &**word))?;
                    background.push(command.stdout(Stdio::null()).spawn()?);
                    Ok(())
                }
                None => self.check(command),
            },
        });
        background.iter_mut().try_for_each(computer::interrupt)?;
        result
    }

    /// Changes to a new directory, with the content of a folder of the repository if there is one.
    pub(super) fn enter(&mut self, folder: &'static str, content: Option<&str>) -> Result<()> {
        self.folder = ".";
        let line = match content {
            Some(content) => format!("cp -r '{ROOT}/{content}' {folder}"),
            None => format!("mkdir {folder}"),
        };
        self.type_in(&line)?.success()?;
        self.folder = folder;
        Ok(())
    }

    /// Types a line on the computer.
    pub(super) fn type_in(&self, line: &str) -> Result<Output> {
        let words = self.shell(line);
        self.computer.run(&words.each_ref().map(|word| &**word))
    }

    pub(super) fn remove(self) -> Result<()> {
        self.machines.into_iter().try_for_each(Machine::remove)
    }

    fn check(&self, command: &Command) -> Result<()> {
        let line = for_hosts(&command.line);
        let output = match command.host.as_str() {
            "" if line.ends_with(" sudo poweroff") => return self.power_off(&line),
            "" if line.contains("swarmlet stack deploy") => {
                let engine = self.cluster.hosts[0].engine().socket();
                self.type_in(&format!("DOCKER_HOST=unix://{} {line}", engine.display()))?
            }
            "" => self.type_in(&line)?,
            name => {
                let mut hosts = self.cluster.hosts.iter();
                let number = hosts.position(|host| host.name() == name);
                self.machines[number.with_context(|| format!("no host {name}"))?].run(&line)?
            }
        };
        let printed = format!("{}{}", output.stderr, output.stdout);
        let printed = printed.replace(NETWORK_OF_HOSTS, NETWORK_OF_MANUAL);
        eprintln!("{}$ {}\n{printed}", command.host, command.line);
        output.success()?;
        if let Some(missing) = command.missing_in(&printed) {
            bail!("`{line}` does not print `{missing}`");
        }
        if line.starts_with("swarmlet up ") {
            self.computer.done(&self.authority.choice())?;
        }
        Ok(())
    }

    /// Machines have no init that could do it. Returns when the cluster has replaced the tasks, as a reader would wait.
    fn power_off(&self, line: &str) -> Result<()> {
        let mut hosts = self.cluster.hosts.iter();
        let host = hosts.find(|host| line.contains(&format!("@{} ", host.address())));
        let host = host.with_context(|| format!("`{line}` names no host"))?;
        self.cluster.hosts.disconnect(host)?;
        host.pull_the_plug()?;
        wait_until(LATER, "the replacement of its tasks", || {
            let line = "swarmlet node ls; swarmlet service ls";
            let lists = self.type_in(line)?.success()?;
            Ok((lists.contains(" Down ") && !lists.contains(" starting")).then_some(()))
        })
    }

    /// The words that run a line in a shell whose home is the computer's directory.
    fn shell(&self, line: &str) -> [String; 3] {
        let settings = format!(
            "set -eo pipefail; export HOME=$PWD CURL_HOME=$PWD PATH=$PWD/.local/bin:$PATH MAKEFILE='{ROOT}/Makefile'; cd {}",
            self.folder
        );
        ["bash", "-c", &format!("{settings}\n{line}")].map(str::to_owned)
    }
}

fn for_hosts(text: &str) -> String {
    text.replace(NETWORK_OF_MANUAL, NETWORK_OF_HOSTS)
}

fn provide_images(host: &Host) -> Result<()> {
    for name in WEB_SERVERS {
        host.docker(&["tag", "whoami", name])?.success()?;
    }
    // A commit keeps the container's command. The official image has no protected mode either.
    let redis = [
        "create",
        "programs",
        "redis-server",
        "--protected-mode",
        "no",
    ];
    let container = host.docker(&redis)?.success()?;
    let container = container.trim();
    host.docker(&["commit", container, "redis:7"])?.success()?;
    host.docker(&["rm", container])?.success().map(drop)
}
