//! The work of `reboot` on one host. Each call logs in again, because no connection outlasts a reboot.

use std::time::Duration;

use futures_util::future::join_all;
use swarmlet_core::model::{Node, NodeId};
use swarmlet_core::reboot::BootFacts;
use tokio::time::timeout;

use crate::commands::up::facts::Facts;
use crate::output::finding::Finding;
use crate::remote::{Failure, Session, SshHost, Target, managers, network_name};

/// Time for a login, the daemon's answer and the package manager's.
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(90);

/// A host that refuses to reboot says so by then. One that obeys may vanish without closing the connection.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(10);

/// A host with a node.
pub(super) struct InspectedHost {
    pub(super) ssh: SshHost,
    pub(super) cluster: String,
    pub(super) facts: BootFacts,
    pub(super) starts_at_boot: bool,
}

/// Replaces the names of nodes with their hosts in the context. Other names are left to `ssh`.
pub(super) async fn resolve(named: &[SshHost], target: &Target) -> anyhow::Result<Vec<SshHost>> {
    let (known, mut hosts) = (target.chosen_hosts()?, named.to_vec());
    if known.is_empty()
        || named
            .iter()
            .all(|host| known.contains(host) || host.to_string().contains('@'))
    {
        return Ok(hosts);
    }
    // The hosts may belong to another cluster, so the context need not work.
    let (Ok(client), Ok(known)) = (target.connect().await, managers(&known).await) else {
        return Ok(hosts);
    };
    for (node, _) in client.nodes().await.unwrap_or_default() {
        for host in hosts
            .iter_mut()
            .filter(|host| host.to_string() == node.description.hostname)
        {
            if let Some(found) = host_of(&node, &known).await {
                *host = found;
            }
        }
    }
    Ok(hosts)
}

/// The address also finds a host that is rebooting. Behind NAT, only the host itself can tell.
async fn host_of(node: &Node, known: &[SshHost]) -> Option<SshHost> {
    let names = [
        node.description.address.to_string(),
        node.description.hostname.clone(),
    ];
    let (inspected, mut by_address) = (join_all(known.iter().map(inspect)).await, None);
    for (ssh, result) in known.iter().zip(inspected) {
        match result {
            Ok(host) if host.facts.node == node.id => return Some(host.ssh),
            Err(_)
                if network_name(ssh)
                    .await
                    .is_some_and(|name| names.contains(&name)) =>
            {
                by_address = Some(ssh.clone())
            }
            _ => {}
        }
    }
    by_address
}

pub(super) async fn inspect(ssh: &SshHost) -> Result<InspectedHost, Failure> {
    let failure = |reason| {
        Failure::new(
            reason,
            format!("run `swarmlet doctor` on the host (`{}`)", ssh.login()),
        )
    };
    let text = timeout(INSPECTION_TIMEOUT, Session::start(ssh)?.done("boot")).await;
    let text = text.map_err(|_| failure("the host does not respond"))??;
    let value = |key| text.lines().find_map(|line| line.strip_prefix(key));
    let facts = Facts::parse(&text);
    facts.require_started()?;
    let member = facts
        .member
        .ok_or_else(|| failure("the host has no running swarmlet node"))?;
    let boot_id = value("boot-id ").filter(|id| !id.is_empty());
    Ok(InspectedHost {
        ssh: ssh.clone(),
        cluster: member.cluster,
        facts: BootFacts {
            node: NodeId::parse(&member.node)
                .map_err(|_| failure("the host reports an invalid node ID"))?,
            boot_id: boot_id
                .ok_or_else(|| failure("the host reports no boot ID"))?
                .to_owned(),
            requires_reboot: value("reboot-required ") != Some("no"),
            is_reboot_due: value("reboot-required ") == Some("yes"),
            is_busy: value("busy ").is_some(),
        },
        starts_at_boot: value("enabled ").is_some(),
    })
}

/// The finding of `doctor` that the host's Auto Scaling group would terminate it during its drain.
pub(super) async fn terminating_group(ssh: &SshHost) -> Result<Option<Finding>, Failure> {
    let answer = Session::start(ssh)?.run("doctor").await?;
    // Releases before 0.6 have no field for it, but the same option of AWS's command line.
    let is_it = |finding: &Finding| {
        let is_of_older_release = || finding.remedy.ends_with("--health-check-type EC2");
        finding
            .terminates_drained
            .unwrap_or_else(is_of_older_release)
    };
    Ok(Finding::read_all(&answer.text).into_iter().find(is_it))
}

/// Runs the user's command, and prints its output.
pub(super) async fn execute(ssh: &SshHost, command: &str) -> Result<(), Failure> {
    // These are escapes of `printf %b`, so any command is one word.
    let escaped: Vec<_> = command
        .bytes()
        .map(|byte| format!("\\0{byte:03o}"))
        .collect();
    let answer = Session::start(ssh)?
        .run(&format!("execute {}", escaped.concat()))
        .await?;
    if answer.succeeded {
        return Ok(());
    }
    Err(Failure::new(
        format!("the --run command failed ({})", answer.last_message()),
        "correct it, and note that it has no terminal and no input",
    ))
}

/// Tells the host to reboot, unless it already has another boot ID.
pub(super) async fn reboot(ssh: &SshHost, boot_id: &str) -> Result<(), Failure> {
    let mut session = Session::start(ssh)?;
    // After a successful login, a lost connection means that the host obeys.
    session.done("info").await?;
    match timeout(REFUSAL_TIMEOUT, session.run(&format!("reboot {boot_id}"))).await {
        Ok(Ok(answer)) if !answer.succeeded => Err(Failure::new(
            format!("the host refuses to reboot ({})", answer.last_message()),
            format!(
                "fix this on the host, or reboot it there (`{}`)",
                ssh.login()
            ),
        )),
        _ => Ok(()),
    }
}
