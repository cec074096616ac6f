//! Tasks that can act as their EC2 instance, and an Auto Scaling group that does not follow the tasks.

use std::time::Duration;

use super::FindingLevel::{Ok, Warning};
use super::{Finding, FindingObject};
use crate::model::{HostPhase, Service, Task, Timestamp};
use crate::state::State;
use crate::{aws_roles, hosts};

/// The number of tasks that a finding names. A global service may have hundreds.
const NAMED: usize = 3;
/// Most tasks move in less time.
const MOVES_WITHIN: Duration = Duration::from_secs(120);

pub(super) fn find(state: &State, now: Timestamp) -> impl Iterator<Item = Finding> {
    let is_on_aws = state.cluster().is_some_and(|it| it.spec.aws.is_some());
    let services = state.services().filter(move |_| is_on_aws);
    services
        .filter_map(|it| host_role(state, it))
        .chain(group(state, now))
}

fn host_role(state: &State, service: &Service) -> Option<Finding> {
    let way = |task: &Task| {
        let node = state
            .node(task.node.as_ref()?)
            .filter(|it| it.lifecycle.instance.is_some())?;
        Some((aws_roles::way_to_host(node, task)?, task.name()))
    };
    let mut found: Vec<_> = state
        .tasks_of(&service.id)
        .filter(|it| it.is_live())
        .filter_map(way)
        .collect();
    found.sort();
    let (way, _) = found.first()?;
    let mut names: Vec<String> = found
        .iter()
        .take(NAMED)
        .map(|(_, name)| name.clone())
        .collect();
    names.extend((found.len() > NAMED).then(|| format!("and {} more", found.len() - NAMED)));
    Some(Warning.of(
        "host role",
        format!("these tasks have {way}, so they can use the IAM role of their host: {}", names.join(", ")),
        "remove this setting, or run the service on hosts with a role for workers (docs/guides/aws.md#security)",
    ).named("host-role").about(FindingObject::Service(service.spec.name.clone())))
}

fn group(state: &State, now: Timestamp) -> Option<Finding> {
    let scaling = hosts::status(state)?;
    let mut left = scaling.leaving.iter().flat_map(|node| state.tasks_on(node));
    if let Some(task) = left.find(|it| it.is_live() && it.home.is_none())
        && now.since(scaling.since) >= MOVES_WITHIN
    {
        let text = format!(
            "the Auto Scaling group cannot remove an unneeded host yet: task {} has not moved to another node",
            task.name()
        );
        return Some(
            Warning
                .of(
                    "hosts",
                    text,
                    &format!("see `swarmlet service ps {}`", task.service_name),
                )
                .named("scale-in-blocked"),
        );
    }
    Some(match scaling.phase {
        HostPhase::Stuck | HostPhase::Refused => Warning
            .of(
                "hosts",
                &scaling.reason,
                "fix the cause; the leader retries automatically",
            )
            .posted("scaling-failed", "hosts", Some(scaling.since)),
        _ => Ok.of("hosts", &scaling.reason, ""),
    })
}
