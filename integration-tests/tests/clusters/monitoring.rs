//! The files of docs/monitoring in a real Prometheus. Only the addresses of the targets are replaced, so the test waits as
//! long as the rules do.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    process::{Child, Command},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use swarmlet_integration_tests::{Host, Image, Namespace, wait_until};

use crate::cluster::{Cluster, LATER, at, script, text};

const CONFIG: &str = include_str!("../../../docs/monitoring/prometheus.yml");
const RULES: &str = include_str!("../../../docs/monitoring/swarmlet-rules.yml");
const DASHBOARD: &str = include_str!("../../../docs/monitoring/dashboard.json");
const REFERENCE: &str = include_str!("../../../docs/reference/metrics.md");

/// In the network namespace of the client.
const ADDRESS: &str = "127.0.0.1:9090";

/// A backup is late after two minutes, and its rule waits for another 90 s.
const FIRES_WITHIN: Duration = Duration::from_secs(300);

struct Prometheus<'a> {
    namespace: &'a Namespace,
    process: Child,
}

impl<'a> Prometheus<'a> {
    fn start(cluster: &'a Cluster) -> Result<Self> {
        let namespace = cluster.hosts.client();
        let (directory, mut config) = (namespace.directory(), CONFIG.to_owned());
        for host in cluster.hosts.iter() {
            config = config.replace(
                &format!("{}:2378", host.name()),
                &at(host, 2378).to_string(),
            );
        }
        fs::write(directory.join("prometheus.yml"), config)?;
        fs::write(directory.join("swarmlet-rules.yml"), RULES)?;
        let process = namespace
            .command("prometheus")
            .arg(format!(
                "--config.file={}/prometheus.yml",
                directory.display()
            ))
            .arg(format!(
                "--storage.tsdb.path={}/samples",
                directory.display()
            ))
            .arg(format!("--web.listen-address={ADDRESS}"))
            .stderr(File::create(directory.join("prometheus.log"))?)
            .spawn()?;
        Ok(Self { namespace, process })
    }

    fn query(&self, query: &str) -> Result<Vec<Value>> {
        let (query, url) = (
            format!("query={query}"),
            format!("http://{ADDRESS}/api/v1/query"),
        );
        let answer = self.namespace.run(
            "curl",
            &["-sS", "--noproxy", "*", "--data-urlencode", &query, &url],
        )?;
        let answer: Value = serde_json::from_str(&answer.success()?)?;
        let result = answer["data"]["result"].as_array();
        result
            .cloned()
            .with_context(|| format!("{query}: {answer}"))
    }

    /// Waits until a query has a sample that is a number, and returns the first one.
    fn wait_for(&self, limit: Duration, query: &str) -> Result<f64> {
        wait_until(limit, query, || {
            let samples = self.query(query)?;
            let mut values = samples
                .iter()
                .filter_map(|sample| sample["value"][1].as_str()?.parse::<f64>().ok());
            let value = values.find(|value| value.is_finite());
            ensure!(
                value.is_some(),
                "findings: {:?}",
                self.query("swarmlet_findings")?
            );
            Ok(value)
        })
    }

    fn wait_for_alert(&self, name: &str, object: &str) -> Result<()> {
        let query =
            format!(r#"ALERTS{{alertstate="firing", alertname="{name}", object="{object}"}}"#);
        self.wait_for(FIRES_WITHIN, &query).map(drop)
    }

    /// The values of a label in the result of a query.
    fn labels(&self, query: &str, label: &str) -> Result<BTreeSet<String>> {
        let samples = self.query(query)?;
        Ok(samples
            .iter()
            .map(|sample| text(&sample["metric"], label))
            .collect())
    }
}

impl Drop for Prometheus<'_> {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

#[test]
fn the_rules_bridge_an_election_and_cover_every_finding() -> Result<()> {
    let file = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/clusters/monitoring/rules-test.yml"
    );
    let output = Command::new("promtool")
        .args(["test", "rules", file])
        .output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

#[test]
fn prometheus_alerts_on_each_outage_and_fills_the_dashboard() -> Result<()> {
    let cluster = Cluster::start(3)?;
    cluster.hosts.import(&Image::servers()?)?;
    let leader = cluster.leader(&cluster.hosts[0])?;
    let [lost, kept, last] = [0, 1, 2].map(|step| &cluster.hosts[(leader + step) % 3]);
    let (name, backups) = (lost.name(), cluster.hosts.directory().join("backups"));
    let create = "s service create --no-resolve-image --update-monitor 1s";
    let elsewhere = format!("--constraint node.hostname!={name} --limit-memory 64m");
    script(
        kept,
        &format!(
            "{create} --name web --replicas 2 {elsewhere} -p 80:80,path=/ whoami
            {create} --name db --constraint node.hostname=={name} whoami
            s cluster update --backup-to {} --backup-interval 1m",
            backups.display()
        ),
    )?;
    let prometheus = Prometheus::start(&cluster)?;
    check_healthy(&prometheus)?;

    fs::rename(&backups, backups.with_extension("away"))?;
    fs::write(&backups, "no directory")?;
    let hungry = "servers sh -c 'busybox sleep 2; exec busybox dd if=/dev/zero of=/dev/null bs=512M count=1'";
    script(
        kept,
        &format!("{create} --detach --name leak {elsewhere} {hungry}"),
    )?;
    cluster.wait_for_task("leak", "Failed", "out of memory")?;
    let kills = r#"swarmlet_service_memory_kills_total{service="leak"}"#;
    let before = prometheus.wait_for(LATER, &format!("{kills} >= 2"))?;
    cluster.hosts.cut_power(&[lost])?;
    let of_next_leader = format!(
        r#"{kills} unless on (instance) up{{instance="{}"}}"#,
        at(lost, 2378)
    );
    ensure!(prometheus.wait_for(LATER, &of_next_leader)? >= before);

    prometheus.wait_for_alert("SwarmletHostLost", name)?;
    prometheus.wait_for_alert("SwarmletServiceDown", "db")?;
    prometheus.wait_for_alert("SwarmletCrashLoop", "leak")?;
    prometheus.wait_for_alert("SwarmletBackupLate", "")?;
    prometheus.wait_for(
        LATER,
        r#"sum(swarmlet_service_replicas_running{service="db"}) == 0"#,
    )?;
    prometheus.wait_for(LATER, r#"sum(swarmlet_findings{kind="node-lost"}) == 1"#)?;
    let spared =
        r#"ALERTS{object="web"} or ALERTS{alertname="SwarmletQuorumLost", alertstate="firing"}"#;
    let wrong = prometheus.query(spared)?;
    ensure!(wrong.is_empty(), "{wrong:?}");
    check_dashboard(&prometheus, &cluster, kept)?;

    cluster.hosts.cut_power(&[last])?;
    prometheus.wait_for_alert("SwarmletQuorumLost", "")?;
    let own = prometheus.labels(
        &format!(r#"swarmlet_findings{{object="{}"}}"#, kept.name()),
        "kind",
    )?;
    ensure!(
        own.contains("no-leader") && own.contains("no-session"),
        "{own:?}"
    );
    Ok(())
}

/// No alert is even pending, a sum counts each replica once, and the reference has every series.
fn check_healthy(prometheus: &Prometheus<'_>) -> Result<()> {
    prometheus.wait_for(
        FIRES_WITHIN,
        "count(count_over_time(swarmlet_raft_leader[5m]) >= 4) == 3",
    )?;
    let wrong = prometheus.query("ALERTS or last_over_time(swarmlet_findings[5m])")?;
    ensure!(wrong.is_empty(), "{wrong:?}");
    for (name, expected) in [
        ("replicas_desired", 3),
        ("replicas_running", 3),
        ("restarts_total", 0),
    ] {
        prometheus.wait_for(
            LATER,
            &format!("sum(swarmlet_service_{name}) == {expected}"),
        )?;
    }
    for name in prometheus.labels(r#"{__name__=~"swarmlet_.*"}"#, "__name__")? {
        let family = ["_bucket", "_sum", "_count"]
            .iter()
            .find_map(|suffix| name.strip_suffix(suffix));
        let row = format!("| `{}` |", family.unwrap_or(&name));
        ensure!(
            REFERENCE.contains(&row),
            "docs/reference/metrics.md lacks {name}"
        );
    }
    Ok(())
}

fn check_dashboard(prometheus: &Prometheus<'_>, cluster: &Cluster, host: &Host) -> Result<()> {
    ensure!(cluster.ask(host, 80, 20)?.failed() == 0);
    let dashboard: Value = serde_json::from_str(DASHBOARD)?;
    for panel in dashboard["panels"].as_array().context("no panels")? {
        for target in panel["targets"].as_array().context("no targets")? {
            // The default of a count would hide a wrong name.
            let query = text(target, "expr").replace(" or vector(0)", "");
            let query = query
                .replace("$cluster", "production")
                .replace("$__rate_interval", "2m");
            let value = prometheus.wait_for(LATER, &query)?;
            eprintln!("{}: {value}", panel["title"]);
        }
    }
    Ok(())
}
