//! Waits until a drained node has no member of a service with a primary.

use std::time::Duration;

use anyhow::{Result, bail};
use swarmlet_core::condition;
use swarmlet_core::model::{Availability, MemberRole, Node, NodeState, Service, Task};
use swarmlet_core::primary::{DrainProgress, TAKEOVER_TIMEOUT, drain_progress};
use tokio::time::{Instant, sleep};

use super::now;
use crate::client::Client;
use crate::waiting::Wait;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// # Errors
/// A member still runs on the node, so that its host must not be stopped yet.
pub(super) async fn await_members(name: &str, client: &Client) -> Result<()> {
    let deadline = Instant::now() + TAKEOVER_TIMEOUT;
    for service in client.services().await? {
        if service.spec.has_standbys() && !service.removing {
            await_member(name, &service, deadline, client).await?;
        }
    }
    Ok(())
}

async fn await_member(
    node: &str,
    before: &Service,
    deadline: Instant,
    client: &Client,
) -> Result<()> {
    let (id, name) = (before.id.as_str(), &before.spec.name);
    let _wait = Wait::open(format!(
        "the member of {name} on {node} to stop, and for a primary on another node"
    ));
    let containers = before.spec.task.containers.iter();
    let grace: Duration = containers
        .map(|container| container.settings.stop_grace_period())
        .sum();
    loop {
        let (node, _) = client.node(node).await?;
        let (service, tasks) = (client.service(id).await?, client.tasks(id, "").await?);
        let host = &node.description.hostname;
        if node.status.state == NodeState::Down && !node.host_answers() {
            return Ok(());
        }
        if node.spec.availability != Availability::Drain {
            bail!("another command has ended the drain of node {host}");
        }
        match drain_progress(&service, &tasks, &node.id) {
            DrainProgress::Complete => {
                let primary = tasks
                    .iter()
                    .find(|task| service.role_of(task) == Some(MemberRole::Primary));
                if let Some(primary) = primary.filter(|task| task.slot != before.primary.slot) {
                    eprintln!("{} has taken over as the primary.", primary.name());
                }
                return Ok(());
            }
            DrainProgress::NoTakeover => bail!(
                "node {host} is drained, but {}: read `swarmlet service logs {name}`; the member stops once the \
                 database has switched over to another one",
                service.failed_takeover()
            ),
            DrainProgress::Waiting if Instant::now() >= deadline => {
                let nodes = client.nodes_by_id().await?;
                bail!(still_running(&service, &tasks, &node, nodes.values()));
            }
            DrainProgress::Stopping if Instant::now() >= deadline + TAKEOVER_TIMEOUT + grace => {
                bail!(
                    "node {host} is drained, but has not confirmed that its member of {name} stopped: see `swarmlet service ps {name}`"
                )
            }
            DrainProgress::Waiting | DrainProgress::Stopping => sleep(POLL_INTERVAL).await,
        }
    }
}

fn still_running<'a>(
    service: &'a Service,
    tasks: &'a [Task],
    node: &Node,
    nodes: impl Iterator<Item = &'a Node>,
) -> String {
    let (name, host) = (&service.spec.name, &node.description.hostname);
    let on_node = |task: &&Task| task.is_live() && task.node.as_ref() == Some(&node.id);
    let slots: Vec<u32> = tasks.iter().filter(on_node).map(|task| task.slot).collect();
    let others = tasks.iter().filter(|task| !slots.contains(&task.slot));
    let condition = condition::of(service, others, nodes, now());
    let cause = condition
        .detail
        .unwrap_or_else(|| format!("see `swarmlet service ps {name}`"));
    format!(
        "do not stop {host} yet: it is drained, but its member of {name} keeps running until the service has one primary \
         and all other members are healthy: {cause}; afterwards, repeat this command"
    )
}
