//! `doctor` for the hosts that commands use: each host checks itself, and the findings are combined here.
//!
//! The checks are in `host::doctor`, which needs Linux.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use futures_util::future::join_all;
use swarmlet_proto::v1;
use tokio::time::timeout;

use super::up::distinct;
use super::up::facts::Facts;
use crate::args::Format;
use crate::client::{call, read};
use crate::output::counted;
use crate::output::finding::{Finding, Level, report};
use crate::remote::{Chosen, Failure, Session, SshHost, Target, connect, managers};

/// Time for the login and all checks of a host. Each check has a deadline of a few seconds.
const DEADLINE: Duration = Duration::from_secs(90);

/// Stands in place of a host for findings that belong to none of the checked hosts.
const CLUSTER: &str = "cluster";

/// Checks all hosts at once.
///
/// # Errors
/// There are no hosts, or the output cannot be written.
pub(crate) async fn run(target: &Target, format: Format) -> Result<ExitCode> {
    let given = &target.chosen_hosts()?;
    let are_saved = matches!(target.choose()?, Chosen::Saved(_));
    if given.is_empty() {
        bail!(
            "there are no hosts to check: pass --host; to save hosts for all commands, use `swarmlet context use`"
        );
    }
    let hosts = managers(given)
        .await
        .map_err(|(host, failure)| anyhow!("cannot find the managers of {host}: {failure}"))?;
    let checks = distinct(&hosts).into_iter().map(|host| async move {
        let findings = check(host).await.unwrap_or_else(|failure| {
            let forget = forgetting(host, given).filter(|_| are_saved);
            let remedy = failure.remedy + &forget.unwrap_or_default();
            Some(vec![Finding::problem("host", failure.reason, remedy)])
        });
        (host, findings)
    });
    let (mut all, mut restricted) = (Vec::new(), Vec::new());
    for (host, findings) in join_all(checks).await {
        match (findings, format) {
            (Some(findings), Format::Json) => all.push((host.to_string(), findings)),
            (Some(findings), Format::Table) => all.push((host.to_string(), shortened(findings))),
            (None, _) => restricted.push(host.clone()),
        }
    }
    if !restricted.is_empty() {
        all.push((CLUSTER.to_owned(), without_login(&restricted).await));
    }
    report(&combined(all), format)
}

/// The advice for a saved host that may be gone. `node rm` does not know which of the saved hosts a node is.
fn forgetting(host: &SshHost, saved: &[SshHost]) -> Option<String> {
    let others = saved.iter().filter(|other| *other != host);
    let others = Vec::from_iter(others.map(SshHost::url));
    (saved.contains(host) && !others.is_empty()).then(|| {
        format!(
            "; if you have removed it from the cluster, run `swarmlet context use {}`",
            others.join(" ")
        )
    })
}

/// What the leader knows, for hosts whose key can only connect to the daemon.
async fn without_login(hosts: &[SshHost]) -> Vec<Finding> {
    let asking = async {
        let client = connect(hosts).await?;
        let answer = call(client.notifications().list_findings(v1::NotifierRequest {})).await?;
        let found: Result<Vec<_>, _> = answer.findings.into_iter().map(read).collect();
        anyhow::Ok(found?)
    };
    let mut findings = match asking.await {
        Ok(found) => Vec::from_iter(
            found
                .into_iter()
                .filter_map(|one| Finding::of_cluster(one, None)),
        ),
        Err(error) => {
            let found = format!("cannot check the cluster: {error:#}");
            vec![Finding::problem(
                "cluster",
                found,
                "run `swarmlet doctor` on a manager",
            )]
        }
    };
    if findings.iter().all(|finding| finding.level == Level::Ok) {
        findings.push(Finding::ok("cluster", "no known problems"));
    }
    let names = Vec::from_iter(hosts.iter().map(ToString::to_string)).join(", ");
    findings.push(Finding::warning(
        "host",
        format!(
            "the host checks were skipped on {names}: your SSH key can only connect to the daemon"
        ),
        "to check a host, log in to it, and run `swarmlet doctor`",
    ));
    findings
}

/// `None` if the key cannot run the checks.
async fn check(host: &SshHost) -> Result<Option<Vec<Finding>>, Failure> {
    let remedy = format!("run `swarmlet doctor` on the host (`{}`)", host.login());
    let mut session = Session::start(host)?;
    let checking = async {
        if !Facts::parse(&session.done("facts").await?).has_program() {
            let remedy = format!("run `swarmlet up {host}`");
            return Err(Failure::new("swarmlet is not installed", remedy));
        }
        session.run("doctor").await
    };
    let answer = timeout(DEADLINE, checking).await.map_err(|_| {
        let reason = format!("the checks timed out after {} s", DEADLINE.as_secs());
        Failure::new(reason, &remedy)
    })?;
    if session.is_restricted() {
        return Ok(None);
    }
    let answer = answer?;
    let findings = Finding::read_all(&answer.text);
    if findings.is_empty() {
        let reason = format!("`swarmlet doctor` failed: {}", answer.last_message());
        return Err(Failure::new(reason, remedy));
    }
    Ok(Some(findings))
}

/// Replaces the checks that have passed with their number. Each host has about twenty.
fn shortened(findings: Vec<Finding>) -> Vec<Finding> {
    let is_ok = |finding: &Finding| finding.level == Level::Ok;
    let (passed, mut others): (Vec<_>, Vec<_>) = findings.into_iter().partition(is_ok);
    if !passed.is_empty() {
        let found = format!("{} passed", counted(passed.len(), "check"));
        others.insert(0, Finding::ok("host", found));
    }
    others
}

/// Gives each finding its host. Every node knows the problems of all nodes, but each problem is listed only once: for
/// the host that has it or, if that host was not checked, for the cluster.
fn combined(hosts: Vec<(String, Vec<Finding>)>) -> Vec<Finding> {
    let (mut all, mut others) = (Vec::new(), Vec::new());
    for (host, findings) in hosts {
        for mut finding in findings {
            let (list, host) = match finding.elsewhere {
                true => (&mut others, CLUSTER),
                false => (&mut all, host.as_str()),
            };
            finding.host = Some(host.to_owned());
            list.push(finding);
        }
    }
    for other in others {
        let is_same = |one: &Finding| one.subject == other.subject && one.found == other.found;
        if !all.iter().any(is_same) {
            all.push(other);
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_host_can_be_forgotten_unless_it_is_the_last() {
        let hosts = ["dev@a", "dev@b", "c"].map(|host| host.parse::<SshHost>().unwrap());
        let advice = forgetting(&hosts[1], &hosts).unwrap();
        assert!(advice.ends_with("`swarmlet context use ssh://dev@a ssh://c`"));
        assert_eq!(forgetting(&hosts[0], &hosts[..1]), None);
        assert_eq!(forgetting(&hosts[0], &hosts[1..]), None);
    }

    #[test]
    fn each_problem_is_listed_once_with_its_host() {
        let clock = || Finding::problem("clock", "b is behind", "set it");
        let down = || Finding::problem("nodes", "c is down", "start it").elsewhere();
        let ok = || Finding::ok("user", "root");
        let hosts = [
            ("a", vec![ok(), ok(), clock().elsewhere(), down()]),
            ("b", vec![clock(), ok(), down()]),
        ];
        let hosts = hosts.map(|(host, findings)| (host.to_owned(), shortened(findings)));
        let table = crate::output::finding::table(&combined(hosts.into()));
        let expected = [
            "HOST                CHECK   FOUND",
            "a         ok        host    2 checks passed",
            "b         ok        host    1 check passed",
            "b         problem   clock   b is behind",
            "                            -> set it",
            "cluster   problem   nodes   c is down",
            "                            -> start it",
            "",
            "2 problems, 0 warnings",
        ];
        assert_eq!(table.lines().collect::<Vec<_>>(), expected);
    }
}
