//! Three versions go from source to the cluster: the first one, a bad one, and a good one.

use std::thread;

use anyhow::{Result, ensure};
use swarmlet_integration_tests::wait_until;

use super::{REPLICAS, Tour, clients::ROUTE};
use crate::cluster::LATER;

const DOCKERFILE: &str = r#"FROM base
COPY page /www/cgi-bin/
RUN ["/busybox", "chmod", "755", "/www/cgi-bin/page"]
CMD ["httpd", "-f", "-p", "127.0.0.1:8000", "-h", "/www"]
"#;

/// The application answers with its version and its host name.
const PAGE: &str = r#"#!/busybox sh
page=VERSION-$HOSTNAME
printf 'Status: STATUS\r\nContent-Length: %s\r\n\r\n%s' ${#page} "$page"
"#;

impl Tour<'_> {
    pub(super) fn first_release(&self) -> Result<()> {
        self.computer
            .write("compose.yaml", include_str!("compose.yaml"))?;
        self.computer.write("Dockerfile", DOCKERFILE)?;
        self.computer.write(".dockerignore", "*\n!page\n")?;
        self.write_source("one", "200 OK")?;
        let said = self.done("stack deploy")?;
        ensure!(said.contains("sent 3 of 3 layers"), "{said}");
        self.serves(&self.hosts(), "one")?;
        self.tasks_started_after_step(1)
    }

    /// Only the answers of the bad version fail, and the old tasks stay.
    pub(super) fn a_bad_canary_is_taken_back(&self) -> Result<()> {
        let before = self.serves(&self.hosts(), "one")?;
        self.write_source("bad", "500 Broken")?;
        let failures = self.under_load(&self.hosts(), || {
            let output = self.run("stack deploy")?;
            let reason = "rolled back: the new version fails";
            ensure!(
                output.code == Some(1) && output.stderr.contains(reason),
                "{output:?}"
            );
            let after = self.serves(&self.hosts(), "one")?;
            ensure!(after == before, "{before:?} became {after:?}");
            Ok(())
        })?;
        let are_answers = failures.keys().all(|kind| kind.ends_with(" 500"));
        ensure!(are_answers && !failures.is_empty(), "{failures:?}");
        Ok(())
    }

    pub(super) fn a_good_canary_is_promoted(&self) -> Result<()> {
        self.write_source("two", "200 OK")?;
        thread::scope(|scope| {
            let deployment = scope.spawn(|| self.done("stack deploy"));
            wait_until(LATER * 2, "one new task next to the old ones", || {
                let report = self.cluster.ask(&self.cluster.hosts[1], ROUTE, 20)?;
                let pages = || report.answers.keys();
                let tasks = |version| pages().filter(|page| page.starts_with(version)).count();
                ensure!(
                    (tasks("one"), tasks("two")) == (REPLICAS, 1),
                    "{}",
                    report.to_json()
                );
                Ok(Some(()))
            })?;
            ensure!(!deployment.is_finished(), "the deployment has not waited");
            self.done("service promote shop_web")?;
            deployment.join().unwrap()
        })?;
        self.serves(&self.hosts(), "two")?;
        self.tasks_started_after_step(3)
    }

    fn write_source(&self, version: &str, status: &str) -> Result<()> {
        let page = PAGE.replace("VERSION", version).replace("STATUS", status);
        self.computer.write("page", &page)
    }

    /// The step has run once for each release, and for the last time before the present tasks started.
    fn tasks_started_after_step(&self, releases: u32) -> Result<()> {
        let starts = wait_until(LATER, "the end of the old tasks", || {
            let starts = self.starts("shop_web")?;
            ensure!(starts.len() == REPLICAS, "{starts:?}");
            Ok(Some(starts))
        })?;
        for start in starts {
            let query = format!("SELECT count(*), max(ended) < '{start}' FROM steps");
            let found = self.read(&query)?;
            ensure!(found == format!("{releases}|t"), "{query}: {found}");
        }
        Ok(())
    }

    /// When the running containers of a service started, as their engines say.
    pub(super) fn starts(&self, service: &str) -> Result<Vec<String>> {
        let script = "docker ps --quiet --filter label=swarmlet.service.name=$0 \
            | xargs -r docker inspect --format {{.State.StartedAt}}";
        let mut starts = Vec::new();
        for host in self.hosts() {
            let printed = host.run("sh", &["-c", script, service])?.success()?;
            starts.extend(printed.lines().map(str::to_owned));
        }
        Ok(starts)
    }
}
