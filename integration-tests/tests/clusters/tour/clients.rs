//! The clients of the site, on its three ports: HTTPS, a route, and the kernel path.

use std::{
    collections::{BTreeMap, BTreeSet},
    thread,
    time::Duration,
};

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{Host, Load, wait_until};

use super::{REPLICAS, Tour};
use crate::{
    cluster::{LATER, at},
    kernel_path,
};

pub(super) const ROUTE: u16 = 8080;
const KERNEL: u16 = 8081;

/// One client for each port, with one request at a time.
pub(super) const CLIENTS: u64 = 3;

/// The pause of a client, which leaves the processors to the cluster.
pub(super) const PAUSE: Duration = Duration::from_millis(50);

/// Only a lost request takes so long, even on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(15);

impl Tour<'_> {
    /// Runs `work` while clients use these hosts in turn. Returns the numbers of failed requests, by port and kind.
    pub(super) fn under_load(
        &self,
        hosts: &[&Host],
        work: impl FnOnce() -> Result<()> + Send,
    ) -> Result<BTreeMap<String, u64>> {
        let start = |port| {
            let load = Load {
                targets: hosts.iter().map(|host| at(host, port)).collect(),
                requests: None,
                pause: PAUSE,
                timeout: TIMEOUT,
                ..Load::new(at(hosts[0], port), 0)
            };
            load.start(self.cluster.hosts.client())
        };
        let loads = [(ROUTE, start(ROUTE)?), (KERNEL, start(KERNEL)?)];
        wait_until(LATER, "the first requests", || {
            Ok(loads.iter().all(|(_, load)| load.begun() > 1).then_some(()))
        })?;
        let mut failures = BTreeMap::new();
        thread::scope(|scope| {
            let work = scope.spawn(work);
            for host in hosts.iter().cycle().take_while(|_| !work.is_finished()) {
                if let Err(error) = self.curl(host, "https") {
                    *failures.entry(format!("443: {error}")).or_default() += 1;
                }
                thread::sleep(PAUSE * 5);
            }
            work.join().unwrap()
        })?;
        for (port, load) in loads {
            let report = load.stop()?;
            eprintln!("port {port}: {}", report.to_json());
            let errors = report.errors.into_iter();
            failures.extend(errors.map(|(kind, count)| (format!("{port}: {kind}"), count)));
        }
        Ok(failures)
    }

    /// Waits until exactly the replicas of this version answer through each host. Returns their pages.
    pub(super) fn serves(&self, hosts: &[&Host], version: &str) -> Result<BTreeSet<String>> {
        wait_until(LATER, &format!("all replicas of version {version}"), || {
            let mut pages = BTreeSet::new();
            for (host, port) in hosts
                .iter()
                .flat_map(|host| [(host, ROUTE), (host, KERNEL)])
            {
                let report = self.cluster.ask(host, port, 12)?;
                let is_complete = report.failed() == 0 && report.answers.len() == REPLICAS;
                ensure!(is_complete, "{}:{port}: {}", host.name(), report.to_json());
                pages.extend(report.answers.into_keys());
            }
            let is_current = pages.iter().all(|page| page.starts_with(version));
            ensure!(is_current && pages.len() == REPLICAS, "{pages:?}");
            Ok(Some(pages))
        })
    }

    pub(super) fn https_reaches_the_sidecar(&self) -> Result<()> {
        for host in self.hosts() {
            let said = wait_until(LATER, "a certificate", || self.curl(host, "http").map(Some))?;
            for part in ["https://shop.example.com/", "via: sidecar", "\r\n\r\none-"] {
                ensure!(said.contains(part), "no {part:?} in {said}");
            }
        }
        Ok(())
    }

    /// Answers alone would not show it, because the proxy takes over where the kernel path does not work.
    pub(super) fn the_kernel_forwards(&self) -> Result<()> {
        kernel_path::all_use(self.cluster, "shop_web", "kernel")?;
        for host in self.hosts() {
            let forwarded = || {
                let listener = kernel_path::listener(host, "shop_web");
                listener.map(|listener| kernel_path::count(&listener, "connections"))
            };
            let before = forwarded()?;
            let report = self.cluster.ask(host, KERNEL, 30)?;
            ensure!(report.answered() == 30, "{}", report.to_json());
            let count = forwarded()? - before;
            ensure!(
                count >= 30,
                "the kernel of {} took {count} of 30",
                host.name()
            );
        }
        Ok(())
    }

    /// Gets the page by its name, and follows redirects. Returns all headers and the page.
    fn curl(&self, host: &Host, scheme: &str) -> Result<String> {
        let line = format!(
            "-sSLi --fail --noproxy * --max-time {} --cacert {} --connect-to ::{}: {scheme}://shop.example.com/",
            TIMEOUT.as_secs(),
            self.authority.root,
            host.address()
        );
        let words: Vec<_> = line.split(' ').collect();
        let output = self.cluster.hosts.client().run("curl", &words)?;
        ensure!(output.code == Some(0), "{}", output.stderr.trim());
        Ok(output.stdout)
    }
}
