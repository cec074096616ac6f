//! `swarmlet doctor`: finds problems of this host, its node and its cluster, with remedies.
//!
//! The command works in any state: it checks the host itself, asks the daemon only if it
//! answers, and sets a deadline for each request. Start reading at [`run`]. [`host`] checks the
//! machine, [`engine`] the container engine, [`node`] asks the daemon, and [`joining`] checks
//! the connection to a cluster that the host is about to join.

mod aws;
mod cluster;
mod engine;
mod host;
mod joining;
mod kernel_path;
mod node;

use std::net::SocketAddr;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use swarmlet_daemon::earlier_node::{self, Search};
use swarmlet_daemon::{DaemonFailure, Layout, NodeRecord, Settings, advertise};

use crate::args::host::DoctorArgs;
use crate::output::finding::{Finding, Level, report};

/// The input of all checks.
struct Case {
    /// The settings of the node's daemon or, if this host is in no cluster, of the one that `join` would start.
    settings: Settings,
    /// The node's record, if this host is in a cluster and the file can be read.
    record: Option<NodeRecord>,
    layout: Layout,
    /// The address to advertise, if given on the command line.
    advertise: String,
}

impl Case {
    /// The address at which a cluster with a manager at `towards` reaches this host: the
    /// recorded one, or the one that `join` would choose.
    fn address(&self, towards: SocketAddr) -> Result<SocketAddr> {
        match &self.record {
            Some(record) if self.advertise.is_empty() => Ok(record.advertise),
            _ => advertise(&self.advertise, self.settings.stored.listen, Some(towards)),
        }
    }
}

/// Runs all checks and prints the findings. The exit code is 1 if something does not work.
///
/// # Errors
/// The command line is invalid, or the output cannot be written.
pub(crate) async fn run(args: DoctorArgs, socket: &Path) -> Result<ExitCode> {
    let token = match (&args.token, &args.token_file) {
        (Some(token), _) => Some(token.clone()),
        (None, Some(path)) => Some(crate::small_file::credential("token", path)?),
        (None, None) => None,
    };
    let token = token.map(|token| token.trim().parse()).transpose()?;
    let answer = node::ask(socket).await;
    // The node of a running daemon is the one to check, wherever its files are.
    let data_dir = answer.as_ref().and_then(|answer| answer.data_dir.clone());
    let data_dir = data_dir
        .or_else(|| args.daemon.data_dir.clone())
        .or_else(|| super::leave::installed_data_dir(socket));
    let layout = data_dir.map_or_else(|| args.daemon.layout(), Layout::new);
    // An unreadable record is reported as a separate finding below.
    let record = layout.load().unwrap_or_default();
    let mut settings = args.daemon.settings()?;
    if let Some(record) = &record {
        settings.stored = record.settings.clone();
    }
    let case = Case {
        settings,
        record,
        layout,
        advertise: args.advertise_addr.unwrap_or_default(),
    };
    let (earlier, engine, task_ports) =
        tokio::join!(earlier_nodes(&case), engine::look(&case), task_ports(&case));
    let mut findings = host::look(&case, answer.is_some());
    if earlier.is_some() || case.layout.load().is_err() {
        // The old balancer has this port, and stopping only that process would leave the containers running.
        findings.retain(|finding| finding.subject != host::RELAY_PORT);
    }
    findings.extend(earlier);
    if args.join.is_empty() {
        findings.extend(address(&case));
    }
    findings.extend(engine);
    findings.extend(task_ports);
    let (instance, backups) = tokio::join!(aws::look(&case), aws::backups(&case, socket));
    findings.extend(instance.into_iter().chain(backups.unwrap_or_default()));
    findings.extend(match answer {
        // A daemon that cannot start answers for a moment at each attempt.
        Some(answer) => DaemonFailure::last(&case.layout)
            .map_or(answer.findings, |failure| vec![node::failed(failure)]),
        None => node::absent(&case, socket).await,
    });
    findings.extend(joining::look(&case, &args.join, token.as_ref()).await);
    report(&findings, args.format)
}

/// Names what earlier nodes have left running. A node with damaged files has another finding.
async fn earlier_nodes(case: &Case) -> Option<Finding> {
    let record = case.layout.load().ok()?;
    let mut found = Search::new(&case.layout, &case.settings).ok()?.find().await;
    let remedy = if record.is_some() {
        found.exclude(&case.layout.node_id()?);
        let ids = found
            .containers
            .iter()
            .map(|container| format!(" {:.12}", container.id));
        format!(
            "to stop them and keep all volumes, on that host run `docker stop{}`",
            String::from_iter(ids)
        )
    } else {
        earlier_node::REMEDY.to_owned()
    };
    (!found.is_empty()).then(|| Finding::problem("earlier node", found.problem(), remedy))
}

/// Checks the address of the command line.
fn address(case: &Case) -> Option<Finding> {
    let requested = Some(case.advertise.as_str()).filter(|text| !text.is_empty())?;
    let error = advertise(requested, case.settings.stored.listen, None).err()?;
    let remedy = "specify an interface or a network that matches exactly one address of this host";
    Some(Finding::problem("address", format!("{error:#}"), remedy))
}

/// Tries a task port as a client outside the cluster.
async fn task_ports(case: &Case) -> Option<Finding> {
    /// The daemon restores lost rules within this time.
    const RESTORE_TIME: Duration = Duration::from_secs(2);
    let (dir, own) = (case.layout.agent(), case.record.as_ref()?.advertise.ip());
    let mut tried = swarmlet_agent::try_task_port(&dir, own).await?;
    if !tried.1 {
        tokio::time::sleep(RESTORE_TIME).await;
        tried = swarmlet_agent::try_task_port(&dir, own).await?;
    }
    Some(match tried {
        (_, true) => Finding::ok("task ports", "closed to clients outside the cluster"),
        (port, false) => Finding::problem(
            "task ports",
            format!("any client can connect to task port {port}"),
            "make sure that the daemon runs and can set rules of nftables, and check --task-ports-allow in `swarmlet cluster inspect`",
        ),
    })
}
