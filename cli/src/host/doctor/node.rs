//! Checks the daemon, and what it reports about its node and the cluster.

use std::path::{Path, PathBuf};
use std::time::Duration;

use swarmlet_core::model::{Impairment, Node, NodeId, NodeProblem, ProblemKind};
use swarmlet_core::{diagnosis, findings};
use swarmlet_daemon::DaemonFailure;
use swarmlet_proto::v1;
use tokio::time::{sleep, timeout};

use super::{Case, Finding, Level, cluster, kernel_path};
use crate::client::{Client, ClientError, call_within, has_seen_stale, read};

const DAEMON: &str = "daemon";

/// Deadline for a reply of the daemon, which has the answers in memory.
pub(super) const DEADLINE: Duration = Duration::from_secs(3);

/// Deadline for the list of nodes; the managers may have to elect a leader first.
const NODES_DEADLINE: Duration = Duration::from_secs(5);

/// The same for a node that is known to have a problem. If it is cut off, a longer wait only delays the diagnosis.
const TROUBLED_DEADLINE: Duration = Duration::from_secs(2);

/// What a running daemon says.
pub(super) struct Answer {
    pub(super) findings: Vec<Finding>,
    /// The directory with the node's state, if the daemon has told it.
    pub(super) data_dir: Option<PathBuf>,
}

impl From<Finding> for Answer {
    fn from(finding: Finding) -> Self {
        Self {
            findings: vec![finding],
            data_dir: None,
        }
    }
}

/// Asks the daemon; `None` if no daemon runs.
pub(super) async fn ask(socket: &Path) -> Option<Answer> {
    let client = match timeout(DEADLINE, Client::connect(socket)).await {
        Ok(Ok(client)) => client,
        Ok(Err(ClientError::NoDaemon(_))) => return None,
        Ok(Err(error)) => {
            let remedy = "run the command as root or as a member of the socket's group";
            return Some(Finding::problem(DAEMON, error.to_string(), remedy).into());
        }
        Err(_) => return Some(hangs().into()),
    };
    let info = match call_within(DEADLINE, client.local().info(v1::InfoRequest {})).await {
        Ok(info) => info,
        Err(ClientError::Deadline(_)) => return Some(hangs().into()),
        Err(error) => {
            let remedy = "check the daemon's log (journalctl -u swarmlet), and restart the daemon";
            return Some(Finding::problem(DAEMON, error.to_string(), remedy).into());
        }
    };
    let mut findings = vec![version(&info)];
    match info.state.as_str() {
        "active" => findings.extend(active(&client, &info).await),
        "starting" => findings.push(starting(&client).await),
        _ => findings.push(Finding::ok("node", "this host is not part of a swarm")),
    }
    Some(Answer {
        findings,
        data_dir: Some(info.data_dir.into()),
    })
}

async fn starting(client: &Client) -> Finding {
    if let Err(ClientError::Unavailable(reason)) = diagnose(client).await
        && let Some((found, remedy)) = reason.split_once(": ")
    {
        return Finding::problem("address", found, remedy);
    }
    Finding::warning(
        "node",
        "the daemon is starting its node",
        "try again in a moment; if this continues, check the daemon's log (journalctl -u swarmlet)",
    )
}

fn hangs() -> Finding {
    Finding::problem(
        DAEMON,
        format!("does not respond within {} s", DEADLINE.as_secs()),
        "restart the daemon (systemctl restart swarmlet): tasks and connections are not affected",
    )
}

fn version(info: &v1::InfoResponse) -> Finding {
    let own = env!("CARGO_PKG_VERSION");
    let found = format!("version {} (pid {})", info.program_version, info.pid);
    if info.program_version == own {
        return Finding::ok(DAEMON, found);
    }
    Finding::warning(
        DAEMON,
        format!("{found}, but this command is version {own}"),
        "restart the daemon (systemctl restart swarmlet): tasks and connections are not affected",
    )
}

/// The findings if no daemon answers.
pub(super) async fn absent(case: &Case, socket: &Path) -> Vec<Finding> {
    let Err(error) = case.layout.load() else {
        if case.record.is_none() {
            let found = "not running, and this host is not part of a swarm";
            return vec![Finding::ok(DAEMON, found)];
        }
        if let Some(failure) = DaemonFailure::last(&case.layout) {
            return vec![failed(failure)];
        }
        return vec![Finding::problem(
            DAEMON,
            format!(
                "this host is a node of a cluster, but no daemon responds at {}",
                socket.display()
            ),
            "start the daemon (systemctl start swarmlet, or `swarmlet daemon`); tasks continue to \
             run meanwhile",
        )];
    };
    let denied = error
        .downcast_ref::<std::io::Error>()
        .is_some_and(|error| error.kind() == std::io::ErrorKind::PermissionDenied);
    let found = format!("not running; {error:#}");
    vec![if denied {
        Finding::warning(DAEMON, found, "run the command as root")
    } else {
        failed(DaemonFailure::of(&case.layout, &error))
    }]
}

/// Repeats why the daemon has ended.
pub(super) fn failed(failure: DaemonFailure) -> Finding {
    let restart = "fix the cause, and start the daemon (systemctl start swarmlet, or `swarmlet daemon`); tasks continue \
                   to run meanwhile";
    let found = format!("not running; {}", failure.problem);
    Finding::problem(
        DAEMON,
        found,
        failure.recovery.as_deref().unwrap_or(restart),
    )
}

/// Checks a node of a cluster.
async fn active(client: &Client, info: &v1::InfoResponse) -> Vec<Finding> {
    let own = NodeId::parse(&info.node_id).ok();
    let is_here = |found: &NodeProblem| {
        own.as_ref()
            .is_some_and(|own| found.problem.kind.concerns(&found.at, own))
    };
    // This may take seconds, so the diagnosis is read afterwards.
    let nodes = match info.role.as_str() {
        "manager" => Some(list_nodes(client, is_here).await),
        _ => None,
    };
    let diagnosis = match diagnose(client).await {
        Ok(diagnosis) => diagnosis,
        Err(error) => {
            let remedy = "restart the daemon: its version may differ from the version of this \
                          command";
            return vec![Finding::problem("node", error.to_string(), remedy)];
        }
    };
    let role = format!("{} {} at {}", info.role, info.node_id, info.address);
    let mut findings = vec![Finding::ok("node", role)];
    if !diagnosis.expelled.is_empty() {
        findings = vec![expelled(&diagnosis.expelled)];
        findings.extend(balancer(&diagnosis));
        return findings;
    }
    findings.push(session(&diagnosis));
    findings.extend(balancer(&diagnosis));
    let of_kernel_path = kernel_path::look(client).await;
    let has_kernel_remedy = of_kernel_path.iter().any(|it| !it.remedy.is_empty());
    findings.extend(of_kernel_path);
    let mut known = Vec::new();
    for problem in diagnosis.problems {
        match read::<_, NodeProblem>(problem) {
            Ok(problem) => known.push(problem),
            Err(error) => findings.push(Finding::problem("cluster", error.to_string(), "")),
        }
    }
    // Its remedy is to run this command here.
    let is_redundant = |it: &&NodeProblem| {
        let kind = &it.problem.kind;
        has_kernel_remedy
            && is_here(it)
            && matches!(kind, ProblemKind::Impaired(it) if it.duty == Impairment::KERNEL_PATH)
    };
    let redundant = known.iter().find(is_redundant);
    let redundant = redundant.map(|it| it.problem.kind.what(&it.at));
    findings.extend(of_cluster(client, nodes, known, own.as_ref()).await);
    findings.retain(|it| Some(&it.found) != redundant.as_ref());
    findings
}

/// The findings of the cluster. Only a manager has `nodes`; `known` are the problems that the node itself knows.
async fn of_cluster(
    client: &Client,
    nodes: Option<Result<Vec<(Node, String)>, String>>,
    mut known: Vec<NodeProblem>,
    own: Option<&NodeId>,
) -> Vec<Finding> {
    let (mut shown, mut listed) = (Vec::new(), Vec::new());
    match nodes {
        Some(Ok(nodes)) => {
            known.retain(|it| !is_recorded(&nodes, it));
            let warning;
            // Each further read could wait for the leader again, and would give an outdated answer.
            if has_seen_stale() {
                (listed, warning) = (cluster::of_nodes(&nodes), Some(no_leader()));
            } else {
                shown.extend(reached(&nodes).into_iter().map(Finding::elsewhere));
                (listed, warning) = cluster::ask(client, &nodes).await;
            }
            shown.extend(warning.map(Finding::elsewhere));
        }
        Some(Err(reason)) => shown.push(no_managers(&reason)),
        None => {}
    }
    for it in known {
        let found = findings::of_problem(&it.at, &it.problem);
        if listed.iter().all(|other| other.text != found.text) {
            listed.push(found);
        }
    }
    shown.extend(
        listed
            .into_iter()
            .filter_map(|it| Finding::of_cluster(it, own)),
    );
    // A volume may be left out of the backups on purpose.
    if shown
        .iter()
        .all(|it| it.level == Level::Ok || it.subject == "backups")
    {
        shown.push(Finding::ok("cluster", "no known problems"));
    }
    shown.sort_by_key(|it| (it.level != Level::Ok, it.elsewhere));
    shown
}

fn is_recorded(nodes: &[(Node, String)], found: &NodeProblem) -> bool {
    let node = nodes.iter().filter(|(node, _)| node.id == found.at.node);
    let mut problems = node.flat_map(|(node, _)| &node.problems);
    problems.any(|it| it.kind.is_same(&found.problem.kind))
}

async fn diagnose(client: &Client) -> Result<v1::DiagnoseResponse, ClientError> {
    call_within(DEADLINE, client.local().diagnose(v1::DiagnoseRequest {})).await
}

/// The nodes, or the reason why the managers have not listed them.
async fn list_nodes(
    client: &Client,
    is_here: impl Fn(&NodeProblem) -> bool,
) -> Result<Vec<(Node, String)>, String> {
    let troubled = async {
        sleep(TROUBLED_DEADLINE).await;
        loop {
            let problems = diagnose(client).await.unwrap_or_default().problems;
            let mut problems = problems.into_iter().map(read::<_, NodeProblem>);
            if problems.any(|found| found.is_ok_and(|found| is_here(&found))) {
                return;
            }
            sleep(TROUBLED_DEADLINE / 8).await;
        }
    };
    let mut diagnosed = std::pin::pin!(timeout(NODES_DEADLINE, troubled));
    let nodes = tokio::select! {
        nodes = client.nodes() => nodes,
        _ = &mut diagnosed => return Err("the managers do not respond".to_owned()),
    };
    if has_seen_stale() {
        // The node finds the cause a moment after it has lost the leader. There may be none to find.
        let _ = diagnosed.await;
    }
    nodes.map_err(|error| error.to_string())
}

/// The finding for a node that its swarm has removed. Its knowledge of the other nodes is
/// outdated.
fn expelled(reason: &str) -> Finding {
    Finding::problem(
        "node",
        reason,
        "on this host, run `swarmlet leave --force --if-broken`; join the cluster again; to print the join command on a \
         manager, run `swarmlet join-token worker`",
    )
}

fn no_managers(reason: &str) -> Finding {
    Finding::problem(
        "cluster",
        format!("cannot list the nodes: {reason}"),
        "start managers until more than half of them run",
    )
    .elsewhere()
}

fn no_leader() -> Finding {
    Finding::problem(
        "quorum",
        "this manager cannot find a leader, so it accepts no changes; tasks continue to run",
        "start or reconnect managers until more than half of them can reach each other; if the others are permanently \
         lost, accept the loss of changes that only they had, and on the manager with the highest AppliedIndex in \
         `swarmlet info --format json` run `swarmlet init --force-new-cluster`",
    )
}

fn session(diagnosis: &v1::DiagnoseResponse) -> Finding {
    const SUBJECT: &str = "session";
    if !diagnosis.manager.is_empty() {
        return Finding::ok(
            SUBJECT,
            format!("with the manager at {}", diagnosis.manager),
        );
    }
    let reason = match diagnosis.session_error.as_str() {
        "" => "not connected yet",
        reason => reason,
    };
    Finding::problem(
        SUBJECT,
        format!("no manager responds to this node: {reason}"),
        "check that the managers run and that this host can reach TCP 2377 of the managers; tasks \
         continue to run meanwhile",
    )
}

fn balancer(diagnosis: &v1::DiagnoseResponse) -> Vec<Finding> {
    const SUBJECT: &str = "balancer";
    if !diagnosis.balancer {
        let remedy = "check the balancer's log (`journalctl -u 'swarmlet-lb-*'`, or lb.log in the data directory), \
             and restart the daemon";
        return vec![Finding::problem(SUBJECT, "not running", remedy)];
    }
    if diagnosis.port_errors.is_empty() {
        return vec![Finding::ok(SUBJECT, "forwards connections")];
    }
    let taken = |error: &String| {
        let remedy = "stop the process that uses the port (ss -ltnp); the balancer then binds the \
                      port";
        Finding::problem(SUBJECT, error.clone(), remedy)
    };
    diagnosis.port_errors.iter().map(taken).collect()
}

/// Whether the leader reaches the other managers, which is not in the state.
fn reached(nodes: &[(Node, String)]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (node, manager_status) in nodes {
        if node.is_ready() && manager_status == "unreachable" {
            let at = diagnosis::place(node);
            findings.push(Finding::problem(
                "nodes",
                format!("the leader cannot reach the manager on {at}"),
                format!("open TCP 2377 between the managers and {}", at.address),
            ));
        }
    }
    if findings.is_empty() && nodes.iter().all(|(node, _)| node.is_ready()) {
        findings.push(Finding::ok(
            "nodes",
            format!("all {} are ready", nodes.len()),
        ));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::samples;
    use swarmlet_core::model::{NodeState, Problem, Role};

    #[test]
    fn nodes_that_are_away_and_problems_of_all_are_told_once() {
        let mut one = samples::node(1, "host1", Role::Manager);
        one.problems = vec![Problem {
            since: samples::NOW,
            kind: ProblemKind::Clock { ahead_ms: 5000 },
        }];
        let mut two = samples::node(2, "host2", Role::Worker);
        two.status.state = NodeState::Unknown;
        two.status.message = "no heartbeat for 4 s".to_owned();
        let three = samples::node(3, "host3", Role::Manager);
        let nodes = [
            (one, "leader".to_owned()),
            (two, String::new()),
            (three, "unreachable".to_owned()),
        ];
        let listed = cluster::of_nodes(&nodes).into_iter();
        let shown = listed.filter_map(|it| Finding::of_cluster(it, Some(&nodes[0].0.id)));
        let lines = shown.chain(reached(&nodes)).map(|it| it.found);
        let expected = [
            "the clock of host1 (10.99.0.1) is about 5 s ahead of the other nodes'",
            "host2 (10.99.0.2) is unknown: no heartbeat for 4 s",
            "the leader cannot reach the manager on host3 (10.99.0.3)",
        ];
        assert_eq!(Vec::from_iter(lines), expected);
        let known = NodeProblem {
            at: diagnosis::place(&nodes[0].0),
            problem: nodes[0].0.problems[0].clone(),
        };
        assert!(is_recorded(&nodes, &known) && !is_recorded(&nodes[1..], &known));
        assert_eq!(reached(&nodes[..1])[0].level, Level::Ok);
        assert_eq!(reached(&nodes[..2]), []);
    }
}
