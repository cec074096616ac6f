//! The stack `site`: a web server that shows the files of its image, of its volume and its secret.

use std::{fs, path::PathBuf};

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Host, Image, wait_until};

use crate::cluster::{Cluster, LATER, json_lines, read, script};

pub(super) const DEPLOY: &str = "s stack deploy --resolve-image never -c ../site/compose.yaml";

/// The server ignores SIGTERM, so an old task stays for the whole grace period.
const COMPOSE: &str = r#"
name: site
services:
  web:
    build: .
    command: [httpd, -f, -p, "80", -h, /]
    ports: ["80:80"]
    secrets: [key]
    volumes: ["data:/data"]
    stop_grace_period: GRACE
    deploy: {update_config: {monitor: 1s}, restart_policy: {delay: 1s}}
volumes: {data: }
secrets: {key: {file: ./key}}
"#;

const DOCKERFILE: &str = "FROM busybox\nCOPY version /\n";

/// Each file repeats its label, so that a file with a missing or mixed part is told from a whole one.
const LINES: usize = 300_000;

pub(super) struct Site {
    pub(super) cluster: Cluster,
}

impl Site {
    /// Hosts with disks and the project's files, without a swarm.
    pub(super) fn new(hosts: u8, stop_grace_period: &str) -> Result<Self> {
        let cluster = Cluster::with_disks(hosts)?;
        let busybox = Image::new("busybox", "/bin/busybox".as_ref(), &[]);
        cluster.hosts.import(&busybox)?;
        let site = Self { cluster };
        fs::create_dir(site.project())?;
        for (name, text) in [
            (
                "compose.yaml",
                &*COMPOSE.replace("GRACE", stop_grace_period),
            ),
            ("Dockerfile", DOCKERFILE),
            ("key", "not a secret"),
        ] {
            fs::write(site.project().join(name), text)?;
        }
        Ok(site)
    }

    /// The directory is on no host's disk, like a developer's computer. Scripts find it as `../site`.
    pub(super) fn project(&self) -> PathBuf {
        self.cluster.hosts.directory().join("site")
    }

    /// Writes a file of the project that has this label.
    pub(super) fn write(&self, name: &str, label: &str) -> Result<()> {
        let text = format!("{label}\n").repeat(LINES);
        Ok(fs::write(self.project().join(name), text)?)
    }

    pub(super) fn deploy(&self, version: &str) -> Result<()> {
        self.write("version", version)?;
        script(&self.cluster.hosts[0], DEPLOY).map(drop)
    }

    pub(super) fn get(&self, host: &Host, port: u16, path: &str) -> Result<String> {
        let url = format!("http://{}:{port}{path}", host.address());
        let words = ["-fsS", "--noproxy", "*", "--max-time", "10", &url];
        self.cluster.hosts.client().run("curl", &words)?.success()
    }

    /// The label of a file in the running task. A damaged file fails the test at once.
    pub(super) fn label(&self, path: &str) -> Result<String> {
        let text = wait_until(LATER, path, || {
            self.get(&self.cluster.hosts[0], 80, path).map(Some)
        })?;
        label_of(&text)
    }

    /// Waits until every service runs, no update is under way, and every node answers for the site.
    pub(super) fn wait_until_running(&self) -> Result<()> {
        wait_until(2 * LATER, "services that run", || {
            let first = &self.cluster.hosts[0];
            for service in json_lines(&read(first, &["service", "ls", "--format=json"])?)? {
                ensure!(service["State"] == "running", "{service}");
            }
            let nodes = self.cluster.nodes(first)?;
            for host in self.cluster.hosts.iter() {
                if nodes
                    .get(host.name())
                    .is_some_and(|node| node["Status"] == "Ready")
                {
                    ensure!(self.get(host, 80, "/run/secrets/key")? == "not a secret");
                }
            }
            Ok(Some(()))
        })
    }
}

pub(super) fn label_of(text: &str) -> Result<String> {
    let label = text.lines().next().unwrap_or_default();
    ensure!(
        text == format!("{label}\n").repeat(LINES),
        "a damaged file of {} bytes begins with {label:.40?}",
        text.len()
    );
    Ok(label.to_owned())
}
