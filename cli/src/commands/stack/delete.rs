//! `stack rm --volumes`. The leader deletes the stack; this command asks, and shows the progress.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use swarmlet_core::model::{StackInstance, StackPhase};
use swarmlet_core::state::State;
use swarmlet_proto::v1::{self, AssessedAction};

use super::remove::{LOOK, name_silent_hosts};
use crate::client::{Client, call, repeat};
use crate::commands::deploy::outcome::report;
use crate::commands::{copies, losses, volume_data};
use crate::terminal;
use crate::waiting::Wait;

/// How long the command waits after the last task and operation have ended. The leader repeats a refused deletion every 20 s.
const PATIENCE: Duration = Duration::from_secs(60);

/// What the user has asked for.
pub(super) struct Deletion {
    pub(super) is_confirmed: bool,
    pub(super) allow_unguarded: bool,
}

/// Deletes an instance, or waits for the deletion that has begun earlier.
pub(super) async fn delete(stack: &StackInstance, asked: Deletion, client: &Client) -> Result<()> {
    let (id, name) = (stack.id.as_str(), &stack.name);
    let objects = client.stack(id).await?.remaining;
    if stack.phase == StackPhase::Deleted && objects.is_empty() {
        return report("stack", name, &"was already removed");
    }
    if !stack.is_deleted() {
        let answer = losses::assess(AssessedAction::DeleteStack, &[id], client).await?;
        let services = objects.iter().filter(|object| object.kind == "service");
        let services = Vec::from_iter(services.map(|service| service.name.as_str()));
        losses::assess(AssessedAction::RemoveServices, &services, client)
            .await?
            .print("warning: ");
        answer.print(if stack.expiry.is_some() {
            "note: "
        } else {
            "warning: "
        });
        let what = format!(
            "This removes stack {name} with its services, secrets, history, images and volumes. It cannot be undone."
        );
        if !asked.is_confirmed && stack.expiry.is_none() && answer.has_warnings() {
            // A script with a wrong name must not delete the data of a permanent stack.
            volume_data::confirm(&what).await?;
        } else if !asked.is_confirmed {
            let is_allowed = terminal::allows(&what).await?;
            ensure!(is_allowed, "not confirmed; stack {name} was not removed");
        }
        let request = v1::DeleteStackRequest {
            id: id.to_owned(),
            allow_unguarded: asked.allow_unguarded,
        };
        repeat(async || call(client.control().delete_stack(request.clone())).await).await?;
    }
    follow(stack, objects, client).await?;
    report("stack", name, &"removed")
}

/// Reports each object when it is gone.
async fn follow(
    stack: &StackInstance,
    mut objects: Vec<v1::StackObject>,
    client: &Client,
) -> Result<()> {
    let wait = Wait::open(format!("the leader to remove stack {}", stack.name));
    let (mut deadline, mut silent_hosts) = (Instant::now() + PATIENCE, BTreeSet::new());
    loop {
        let listed = repeat(async || client.stack(stack.id.as_str()).await).await?;
        let volumes = repeat(async || copies::state(client).await).await?;
        let is_left = |object: &v1::StackObject| {
            listed.remaining.iter().any(|left| {
                (&left.kind, &left.name, &left.host) == (&object.kind, &object.name, &object.host)
            })
        };
        for gone in objects.extract_if(.., |object| !is_left(object)) {
            let fate = match is_spared(&gone, &volumes) {
                true => format!(
                    "is kept on {}, because a restore or another service has used it meanwhile",
                    gone.host
                ),
                false => format!("removed{}", on_host(&gone)),
            };
            report(&gone.kind, &gone.name, &fate)?;
        }
        let instance = listed.instance.as_ref();
        let is_deleting = instance.is_some_and(|stack| stack.phase == StackPhase::Deleting);
        let backup = instance.and_then(|stack| stack.running_backup(listed.now));
        let next = listed.remaining.iter().find(|left| !left.is_deferred);
        let operation = listed
            .remaining
            .iter()
            .filter(|left| left.kind == "volume")
            .find_map(|left| volumes.operation_on(&left.name))
            .map(|operation| format!("the {} of {}", operation.kind, operation.subject()))
            .or_else(|| backup.map(|backup| format!("the backup of volume {}", backup.volume)));
        match next {
            None if !is_deleting => {
                for left in &listed.remaining {
                    let when = format!("is removed when {} returns", left.host);
                    report(&left.kind, &left.name, &when)?;
                }
                return Ok(());
            }
            Some(next) if next.kind == "service" => {
                // Drain timeouts and grace periods end this wait.
                deadline = Instant::now() + PATIENCE;
                wait.is_for(format!("the tasks of service {} to stop", next.name));
                let mut tasks = repeat(async || client.tasks("", "").await).await?;
                tasks.retain(|task| task.is_live() && task.service_name == next.name);
                name_silent_hosts(&tasks, &mut silent_hosts, client).await?;
            }
            _ if let Some(operation) = operation => {
                // The leader removes nothing until it has ended.
                deadline = Instant::now() + PATIENCE;
                wait.is_for(operation);
            }
            Some(next) if Instant::now() >= deadline => bail!(unfinished(next)),
            Some(next) => wait.is_for(format!("the removal of {} {}", next.kind, next.name)),
            None => {}
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// Whether an object that the deletion no longer lists is a copy of a volume that its host still has.
fn is_spared(object: &v1::StackObject, volumes: &State) -> bool {
    volumes.nodes().any(|node| {
        node.description.hostname == object.host
            && volumes.reported_volume(&node.id, &object.name).is_some()
    })
}

fn on_host(object: &v1::StackObject) -> String {
    match object.host.as_str() {
        "" => String::new(),
        host => format!(" from {host}"),
    }
}

fn unfinished(object: &v1::StackObject) -> String {
    let cause = match object.error.as_str() {
        "" => String::new(),
        error => format!(" ({error})"),
    };
    format!(
        "{} {} is not removed{} yet{cause}: the leader keeps trying",
        object.kind,
        object.name,
        on_host(object)
    )
}
