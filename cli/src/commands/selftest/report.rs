//! The results of a self-test, and how they are printed.

use serde::Serialize;
use serde_json::json;
use swarmlet_core::model::Node;

use crate::output::{columns, counted};
use crate::version::OWN_VERSION;

/// What is checked, in the order of the report. Programs compare the names, so none may change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Subject {
    Hosts,
    // These three explain most other failures.
    Ports,
    Mtu,
    Forwarding,
    Containers,
    Secret,
    ProxyTcp,
    ProxyUdp,
    RelayTcp,
    RelayUdp,
    TaskAddress,
    KernelPath,
    Names,
    OutsideNames,
    Separation,
    Update,
    Crash,
    Volume,
    ThisComputer,
    Exposure,
    HostRole,
    Bucket,
    Idle,
    /// The self-test itself could not continue.
    Run,
    CleanUp,
}

/// The result of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Status {
    Passed,
    Skipped,
    Warning,
    Failed,
}

/// The probable cause of a result, and its remedy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Advice {
    pub(super) cause: String,
    pub(super) remedy: String,
}

/// One check of one host, of one path between two hosts, or of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Check {
    #[serde(rename = "Check")]
    pub(super) subject: Subject,
    pub(super) status: Status,
    /// For a path: its source, and then its target.
    pub(super) hosts: Vec<String>,
    pub(super) found: String,
    #[serde(flatten)]
    pub(super) advice: Advice,
}

impl Advice {
    pub(super) fn new(cause: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            cause: cause.into(),
            remedy: remedy.into(),
        }
    }

    /// For a failure that has no known cause in the hosts or their network.
    pub(super) fn unexplained() -> Self {
        Self::new(
            "another failed check, an overloaded host, or a bug in swarmlet",
            "fix the other failures and run the test again; if this failure persists, report it with the output of \
             `swarmlet selftest --format json`",
        )
    }
}

impl Subject {
    pub(super) fn passed(self, hosts: &[&Node], found: impl Into<String>) -> Check {
        self.with(Status::Passed, hosts, found, Advice::default())
    }

    pub(super) fn skipped(self, hosts: &[&Node], found: impl Into<String>, remedy: &str) -> Check {
        self.with(Status::Skipped, hosts, found, Advice::new("", remedy))
    }

    pub(super) fn warning(
        self,
        hosts: &[&Node],
        found: impl Into<String>,
        advice: Advice,
    ) -> Check {
        self.with(Status::Warning, hosts, found, advice)
    }

    pub(super) fn failed(self, hosts: &[&Node], found: impl Into<String>, advice: Advice) -> Check {
        self.with(Status::Failed, hosts, found, advice)
    }

    pub(super) fn with(
        self,
        status: Status,
        hosts: &[&Node],
        found: impl Into<String>,
        advice: Advice,
    ) -> Check {
        Check {
            subject: self,
            status,
            hosts: hosts
                .iter()
                .map(|node| node.description.hostname.clone())
                .collect(),
            found: found.into(),
            advice,
        }
    }
}

/// Sorts the checks and drops repetitions. An `expected` subject without a result is skipped, and never passed.
pub(super) fn complete(found: Vec<Check>, expected: &[Subject]) -> Vec<Check> {
    let mut checks: Vec<Check> = Vec::new();
    for check in found {
        if !checks.contains(&check) {
            checks.push(check);
        }
    }
    for subject in expected {
        if checks.iter().all(|check| check.subject != *subject) {
            checks.push(subject.skipped(
                &[],
                "not tested, because of the result of an earlier check",
                "",
            ));
        }
    }
    checks.sort_by_key(|check| (check.subject, check.status));
    checks
}

/// One line for equal passes, and up to three lines for each other result.
pub(super) fn table(checks: &[Check]) -> String {
    let is_same_pass = |one: &Check, next: &Check| {
        [one.status, next.status] == [Status::Passed; 2]
            && (one.subject, &one.found) == (next.subject, &next.found)
    };
    let (mut rows, mut given) = (Vec::new(), Vec::new());
    let note = |text: String| vec![String::new(), String::new(), String::new(), text];
    for group in checks.chunk_by(is_same_pass) {
        let Check {
            subject,
            status,
            hosts,
            found,
            advice,
        } = &group[0];
        let hosts = match (group.len(), hosts.len()) {
            (1, _) => hosts.join(" > "),
            (count, 2) => counted(count, "path"),
            (count, _) => counted(count, "host"),
        };
        rows.push(vec![word(status), word(subject), hosts, found.clone()]);
        let is_repeated = given.contains(&advice);
        if !advice.cause.is_empty() {
            rows.push(note(format!("cause: {}", advice.cause)));
        }
        if !advice.remedy.is_empty() && !is_repeated {
            rows.push(note(format!("-> {}", advice.remedy)));
        }
        given.push(advice);
    }
    let count = |status| checks.iter().filter(|check| check.status == status).count();
    format!(
        "{}\n{} passed, {} failed, {}, {} skipped\n",
        columns(&["RESULT", "CHECK", "HOSTS", "FOUND"], &rows),
        count(Status::Passed),
        count(Status::Failed),
        counted(count(Status::Warning), "warning"),
        count(Status::Skipped),
    )
}

fn word(value: &impl Serialize) -> String {
    json!(value).as_str().unwrap_or_default().to_owned()
}

/// One line for a bug report. It has neither the addresses of the nodes nor those by which the user reaches them.
pub(super) fn json(checks: &[Check], nodes: &[Node], entry_points: &[String]) -> String {
    let of_nodes = nodes.iter().map(|node| {
        let placeholder = format!("<address of {}>", node.description.hostname);
        (node.description.address.to_string(), placeholder)
    });
    let given = entry_points.iter().filter(|name| name.contains(['.', ':']));
    let mut hidden: Vec<(String, String)> = of_nodes
        .chain(given.map(|name| (name.clone(), "<address>".to_owned())))
        .collect();
    // 10.0.0.1 is also the start of 10.0.0.10.
    hidden.sort_by_key(|(address, _)| std::cmp::Reverse(address.len()));
    let mut checks = checks.to_vec();
    for Check { found, advice, .. } in &mut checks {
        for text in [found, &mut advice.cause, &mut advice.remedy] {
            for (address, placeholder) in &hidden {
                *text = text.replace(address, placeholder);
            }
        }
    }
    let hosts = nodes.iter().map(|node| {
        let facts = &node.description;
        json!({
            "Hostname": facts.hostname, "Role": node.spec.role, "State": node.status.state,
            "Availability": node.spec.availability, "Platform": facts.platform.to_string(),
            "Version": facts.program_version, "Runtime": facts.runtime, "EngineVersion": facts.engine_version,
            "IPv6": facts.address.is_ipv6(), "EC2": node.lifecycle.instance.is_some(),
        })
    });
    json!({"Version": OWN_VERSION, "Hosts": Vec::from_iter(hosts), "Checks": checks}).to_string()
        + "\n"
}
