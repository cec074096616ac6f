//! Disks do not fill: nodes remove their own images and directories, and logs rotate. Large directories reach every node.

use std::{fs, path::Path, time::Duration};

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Host, Image, Registry, swarmlet_binary, wait_until};

use crate::cluster::{Cluster, LATER};

/// A directory goes at most four minutes after its last task has started.
const REMOVAL_LIMIT: Duration = Duration::from_secs(300);

/// Writes 3,000 numbered lines of 8 kB for each of the files `/1`, `/2` and `/3`, once it exists.
const WRITER: &str = r#"echo ready; for part in 1 2 3; do until [ -e /$part ]; do sleep 0.1; done
    awk "BEGIN { for (n = 0; n < 3000; n++) printf \"line %d %8000s\\n\", ($part - 1) * 3000 + n, \"\" }"
    done; sleep 1000"#;

#[test]
fn nodes_remove_what_they_brought_and_logs_have_a_limit() {
    let cluster = Cluster::start(1).unwrap();
    let registry = cluster.hosts.registry(5032).unwrap();
    let shell = Image::new("box", Path::new("/usr/bin/busybox"), &["sh", "-c"]);
    for version in 1..=6 {
        let name = format!("box:{version}");
        registry.push(&name, &shell, version).unwrap();
    }
    let check = Check {
        cluster: &cluster,
        worker: &cluster.hosts[1],
        registry: &registry,
    };
    let results = [
        ("large paths", check.large_paths()),
        ("images", check.leave_images()),
        ("logs", check.logs()),
        ("removal", check.removal()),
    ];
    // Later tests use the same engines.
    let remove = "docker ps -aq | xargs -r docker rm -f; docker images -q --filter reference='*/box' | xargs -r docker rmi -f";
    for host in cluster.hosts.iter() {
        host.run("sh", &["-c", remove]).unwrap();
    }
    let failed = results.iter().filter_map(|(step, result)| {
        let error = result.as_ref().err()?;
        Some(format!("{step}: {error:#}"))
    });
    let failed: Vec<String> = failed.collect();
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

struct Check<'a> {
    cluster: &'a Cluster,
    worker: &'a Host,
    registry: &'a Registry,
}

impl Check<'_> {
    fn image(&self, version: u32) -> String {
        self.registry.reference(&format!("box:{version}"))
    }

    /// Creates a service on the worker.
    fn create(&self, name: &str, version: u32, flags: &[&str], script: &str) -> Result<()> {
        let place = format!("node.hostname=={}", self.worker.name());
        let common = ["--name", name, "--constraint", &place];
        let image = self.image(version);
        let words = [&common[..], flags, &[&image, script]].concat();
        self.cluster.create(&words).map(drop)
    }

    fn large_paths(&self) -> Result<()> {
        let manager = &self.cluster.hosts[0];
        let directory = manager.namespace().directory().join("large");
        fs::create_dir_all(directory.join("site/pages"))?;
        for number in 0..300 {
            let page = directory.join(format!("site/pages/{number}"));
            fs::write(page, format!("page {number}\n"))?;
        }
        fs::write(directory.join("model.bin"), vec![7; 20 << 20])?;
        let file = directory.join("compose.yaml");
        let deploy = |mode: &str| {
            let text = format!(
                "services:\n  web:\n    image: {}\n    command: [sleep 1000]\n    user: '1000'\n    \
                 deploy: {{mode: global}}\n    tmpfs: [/srv/var/cache]\n    \
                 volumes: ['./site:/srv{mode}', './model.bin:/model:ro']\n",
                self.image(6)
            );
            fs::write(&file, text)?;
            manager.swarmlet(&["stack", "deploy", "-c", &file.display().to_string()])
        };
        let all_read = |page: &str| {
            let script = "cat /srv/pages/7; ls /srv/pages | wc -l; wc -c </model; touch /srv/var/cache/a; touch /srv/a 2>&1; true";
            let expected = format!("{page}\n300\n20971520\ntouch: /srv/a: Read-only file system\n");
            self.cluster.hosts.iter().try_for_each(|host| {
                let found = inside(host, "large_web", script)?;
                ensure!(found == expected, "{}: {found}", host.name());
                Ok(())
            })
        };
        let refused = deploy("")?;
        let has_advice = refused
            .stderr
            .contains("`swarmlet cp ./site/. large_web:/srv`");
        ensure!(refused.code == Some(1) && has_advice, "{refused:?}");
        deploy(":ro")?.success()?;
        all_read("page 7")?;

        let started = self.cluster.started()?;
        fs::write(directory.join("site/pages/7"), "page 7\n")?;
        let again = deploy(":ro")?;
        ensure!(!again.stderr.contains("  sent "), "{again:?}");
        again.success()?;
        ensure!(self.cluster.started()? == started, "tasks were replaced");

        fs::write(directory.join("site/pages/7"), "changed\n")?;
        let changed = deploy(":ro")?;
        let sent = changed.stderr.matches("  sent ").count();
        ensure!(sent == 1, "{changed:?}");
        changed.success()?;
        all_read("changed")?;
        self.cluster.swarmlet(&["stack", "rollback", "large"])?;
        all_read("page 7")?;
        ensure!(copies(self.worker)? == 3, "the worker lacks a copy");
        self.cluster.swarmlet(&["stack", "rm", "large"]).map(drop)
    }

    /// Version 1 was there before, 2 is no longer needed, 3 gets a tag, 4 is for a rollback, and 5 runs.
    fn leave_images(&self) -> Result<()> {
        self.worker.docker(&["pull", &self.image(1)])?.success()?;
        for (name, version) in [("before", 1), ("gone", 2), ("tagged", 3), ("kept", 4)] {
            self.create(name, version, &[], "sleep 1000")?;
        }
        let tagged = inspect(self.worker, "tagged", "{{.Image}}")?;
        let tag = ["tag", tagged.trim(), "mine/box"];
        self.worker.docker(&tag)?.success()?;
        let update = ["service", "update", "--image", &self.image(5), "kept"];
        self.cluster.swarmlet(&update)?;
        self.worker
            .docker(&["container", "prune", "-f"])?
            .success()?;
        let remove = ["service", "rm", "before", "gone", "tagged"];
        self.cluster.swarmlet(&remove)?;
        // The record outlives the daemon.
        self.cluster.kill_daemon(self.worker)?;
        self.cluster.start_daemon(self.worker)?;
        self.cluster.all_ready()
    }

    fn logs(&self) -> Result<()> {
        self.create(
            "own",
            5,
            &["--log-driver", "json-file", "--log-opt", "max-size=1g"],
            "sleep 1000",
        )?;
        self.create("writer", 5, &[], WRITER)?;
        for (service, expected) in [
            ("own", "map[max-size:1g]"),
            ("writer", "map[max-file:5 max-size:10m]"),
        ] {
            let found = inspect(self.worker, service, "{{.HostConfig.LogConfig.Config}}")?;
            ensure!(found.trim() == expected, "{service}: {found}");
        }
        let manager = &self.cluster.hosts[0];
        let follow = ["service", "logs", "--raw", "--follow", "writer"];
        manager.spawn("follower", swarmlet_binary()?, &follow)?;
        let followed = |last: &str| {
            wait_until(LATER, &format!("{last:?} from the follower"), || {
                let text = fs::read_to_string(manager.log("follower"))?;
                ensure!(text.contains(last), "it has {:?}", numbers(&text).last());
                Ok(Some(()))
            })
        };
        let read = || {
            let text = self
                .cluster
                .swarmlet(&["service", "logs", "--raw", "writer"]);
            text.map(|text| numbers(&text))
        };
        followed("ready")?;
        inside(self.worker, "writer", "touch /1")?;
        // Docker 20.10 repeats or skips files for a follower that is a whole file behind.
        followed("line 2999 ")?;
        let lines = read()?;
        ensure!(lines.iter().copied().eq(0..3000), "{lines:?}");
        inside(self.worker, "writer", "touch /2 /3")?;
        let lines = wait_until(LATER, "the last line", || {
            Ok(Some(read()?).filter(|lines| lines.last() == Some(&8999)))
        })?;
        // Four full files and a part of the fifth stay, of 72 MB.
        let is_whole = lines.iter().copied().eq(lines[0]..9000);
        ensure!(is_whole && (4800..6300).contains(&lines.len()), "{lines:?}");
        Ok(())
    }

    fn removal(&self) -> Result<()> {
        let versions = "docker images -q --filter reference='*/box' | sort -u | xargs -r docker inspect -f '{{index .Config.Env 0}}' | sort";
        wait_until(REMOVAL_LIMIT, "the removal of what nothing needs", || {
            let found = self.worker.run("sh", &["-c", versions])?.success()?;
            let found = found.replace("VERSION=", "").replace('\n', " ");
            ensure!(found == "1 3 4 5 ", "the worker has the versions {found}");
            for host in self.cluster.hosts.iter() {
                ensure!(copies(host)? == 0, "{} has a directory", host.name());
            }
            Ok(Some(()))
        })?;
        self.cluster.swarmlet(&["service", "rollback", "kept"])?;
        Ok(())
    }
}

/// The running container of a service on a host.
fn container(host: &Host, service: &str) -> Result<String> {
    let filter = format!("label=swarmlet.service.name={service}");
    let ids = host.docker(&["ps", "-q", "--filter", &filter])?.success()?;
    ensure!(ids.lines().count() == 1, "{service} has {ids:?}");
    Ok(ids.trim().to_owned())
}

fn inspect(host: &Host, service: &str, format: &str) -> Result<String> {
    let id = container(host, service)?;
    host.docker(&["inspect", "-f", format, &id])?.success()
}

fn inside(host: &Host, service: &str, script: &str) -> Result<String> {
    let id = container(host, service)?;
    let words = ["exec", &id, "/busybox", "sh", "-c", script];
    host.docker(&words)?.success()
}

/// The number of unpacked paths on a host.
fn copies(host: &Host) -> Result<usize> {
    Ok(fs::read_dir(host.data_directory().join("agent/tasks/directories"))?.count())
}

/// The numbers of the lines that [`WRITER`] has written.
fn numbers(log: &str) -> Vec<u32> {
    let lines = log.lines().filter_map(|line| line.strip_prefix("line "));
    lines.filter_map(|rest| rest.trim().parse().ok()).collect()
}
