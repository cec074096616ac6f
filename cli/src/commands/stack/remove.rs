//! `stack rm`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use swarmlet_compose::is_of;
use swarmlet_core::diagnosis;
use swarmlet_core::model::{
    FileKind, Network, NodeId, NodeState, ProblemKind, Service, ServiceMode, StackPhase,
    StoredFile, Task,
};
use swarmlet_proto::v1;

use super::delete::{Deletion, delete};
use crate::args::StackRmArgs;
use crate::client::{Client, ClientError, call, repeat};
use crate::commands::Failures;
use crate::commands::deploy::outcome::report;
use crate::commands::guards::{self, Removal, plan_removals};
use crate::commands::losses;
use crate::commands::project::{missing, services_of};
use crate::terminal;
use crate::waiting::Wait;

/// Pause between two looks at what is still in use.
pub(super) const LOOK: Duration = Duration::from_millis(300);

/// How long a network may stay in use after the stack's tasks have stopped.
const PATIENCE: Duration = Duration::from_secs(120);

/// After this time, the command says what it waits for.
const SILENCE: Duration = Duration::from_secs(3);

pub(super) async fn rm(args: &StackRmArgs, client: &Client) -> Result<()> {
    let mut failures = Failures::default();
    let is_part_of = |service: &Service, stack: &str| is_of(&service.spec.labels, stack);
    let services = guards::services(client).await;
    for removal in plan_removals(&services, &args.names, is_part_of, &args.unguarded)? {
        if let Err(error) = remove(client, &removal, args).await {
            failures.note(&error);
        }
    }
    failures.result()
}

async fn remove(client: &Client, removal: &Removal<'_>, args: &StackRmArgs) -> Result<()> {
    let name = removal.name;
    let instance = client.stack(name).await?.instance;
    if let Some(stack) =
        instance.filter(|stack| args.volumes || stack.phase == StackPhase::Deleting)
    {
        let asked = Deletion {
            is_confirmed: args.yes,
            allow_unguarded: removal.allow_unguarded,
        };
        return delete(&stack, asked, client).await;
    }
    let networks = networks_of(client, name).await?;
    let services = dependants_first(services_of(client, name).await?);
    let files = files_of(client, name).await?;
    let is_empty = services.is_empty() && networks.is_empty() && files.is_empty();
    if is_empty && args.volumes {
        // A pipeline removes a preview that may have expired. It must notice a variable that is empty or wrong.
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        ensure!(
            !name.is_empty() && name.chars().all(is_allowed),
            "{name:?} is not the name of a stack, so nothing was removed: see `swarmlet stack ls`"
        );
        eprintln!("Stack {name} does not exist, so nothing was removed.");
        return Ok(());
    }
    let left = losses::assess(v1::AssessedAction::RemoveStack, &[name], client).await?;
    if is_empty {
        left.print("");
        bail!(missing(name));
    }
    let names = Vec::from_iter(services.iter().map(|service| service.id.as_str()));
    losses::assess(v1::AssessedAction::RemoveServices, &names, client)
        .await?
        .print("warning: ");
    if !args.yes {
        let what = consequences(name, &services);
        ensure!(
            terminal::allows(&what).await?,
            "not confirmed; stack {name} was not removed"
        );
    }
    if swarmlet_core::selftest::run_of(&format!("{name}_")) == Some(name) {
        crate::commands::selftest::remove(client, name).await?;
        return report("stack", name, &"removed");
    }
    for service in &services {
        let request = v1::RemoveServiceRequest {
            id: service.id.to_string(),
            allow_unguarded: removal.allow_unguarded,
        };
        call(client.control().remove_service(request)).await?;
    }
    stopped(name, services, client).await?;
    let used: Vec<String> = client
        .services()
        .await?
        .iter()
        .flat_map(|service| &service.spec.task.networks)
        .map(|attachment| attachment.network.clone())
        .collect();
    let patience = Instant::now() + PATIENCE;
    for network in networks {
        let patience = Some(patience).filter(|_| !used.contains(&network.spec.name));
        remove_network(client, &network, patience).await?;
        report("network", &network.spec.name, &"removed")?;
    }
    for file in files {
        client.remove_file(file.kind, file.id.as_str()).await?;
        report(file.kind.name(), &file.spec.name, &"removed")?;
    }
    left.print("");
    Ok(())
}

/// Users of Compose type `down` to pause an application, so the question names the command for that.
fn consequences(stack: &str, services: &[Service]) -> String {
    let what = format!(
        "This removes stack {stack} with its services, secrets and history. Volumes are kept."
    );
    let replicated = services
        .iter()
        .filter(|service| matches!(service.spec.mode, ServiceMode::Replicated { .. }));
    let stops = Vec::from_iter(replicated.map(|service| format!("{}=0", service.spec.name)));
    if stops.is_empty() {
        return what;
    }
    format!(
        "{what}\nYou cannot roll back afterwards. To stop its replicas and keep the history, answer no and run \
         `swarmlet service scale {}`",
        stops.join(" ")
    )
}

/// Removes a network. Tries again until `patience` ends, because the last tasks may still be leaving the network.
async fn remove_network(
    client: &Client,
    network: &Network,
    patience: Option<Instant>,
) -> Result<()> {
    let _wait = patience.map(|end| {
        let what = format!("the last tasks to leave network {}", network.spec.name);
        Wait::at_most(end - Instant::now(), what)
    });
    loop {
        let id = network.id.to_string();
        let mut control = client.control();
        let removed = control.remove_network(v1::RemoveNetworkRequest { id });
        match call(removed).await {
            Err(ClientError::Refused(_)) if patience.is_some_and(|end| Instant::now() < end) => {
                tokio::time::sleep(LOOK).await;
            }
            removed => {
                removed?;
                return Ok(());
            }
        }
    }
}

/// Orders services so that none is removed before one that depends on it. The cluster then stops them in this order.
fn dependants_first(mut left: Vec<Service>) -> Vec<Service> {
    let mut ordered = Vec::new();
    while !left.is_empty() {
        let needed = left.iter().flat_map(|service| &service.spec.depends_on);
        let needed: BTreeSet<String> = needed.map(|one| one.service.clone()).collect();
        let before = ordered.len();
        ordered.extend(left.extract_if(.., |service| !needed.contains(&service.spec.name)));
        if ordered.len() == before {
            // They depend on each other.
            ordered.append(&mut left);
        }
    }
    ordered
}

/// Waits until no task of the services runs, and reports each service when its last task has stopped. Their time limits
/// for draining and stopping end the wait.
async fn stopped(stack: &str, mut services: Vec<Service>, client: &Client) -> Result<()> {
    let mut tell_at = Some(Instant::now() + SILENCE);
    let mut named = BTreeSet::new();
    let mut watch = swarmlet_core::stop_signal::StopWatch::default();
    let wait = Wait::open(format!("the tasks of stack {stack} to stop"));
    loop {
        let mut tasks = repeat(async || client.tasks("", "").await).await?;
        // An earlier `stack rm` may have been interrupted while the tasks of other services were stopping.
        tasks.retain(|task| {
            let is_own = services.iter().any(|service| service.id == task.service);
            let mut containers = task.spec.containers.iter();
            let is_left = !task.is_member() && containers.any(|one| is_of(&one.labels, stack));
            task.is_live() && (is_own || is_left)
        });
        crate::progress::note_kills(&mut watch, &tasks, client).await;
        for service in
            services.extract_if(.., |one| tasks.iter().all(|task| task.service != one.id))
        {
            report("service", &service.spec.name, &"removed")?;
        }
        let Some(next) = tasks.iter().max_by_key(|task| task.desired) else {
            return Ok(());
        };
        wait.is_for(format!(
            "task {} to stop, within its drain timeout and grace period",
            next.name()
        ));
        if tell_at.take_if(|at| *at <= Instant::now()).is_some() {
            eprintln!("Waiting for the tasks of stack {stack} to stop");
        }
        if tell_at.is_none() {
            name_silent_hosts(&tasks, &mut named, client).await?;
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// Names each host once that is down and still answers. The managers wait for its single writers without a limit.
pub(super) async fn name_silent_hosts(
    tasks: &[Task],
    named: &mut BTreeSet<NodeId>,
    client: &Client,
) -> Result<()> {
    for (node, _) in repeat(async || client.nodes().await).await? {
        let has_task = tasks
            .iter()
            .any(|task| task.node.as_ref() == Some(&node.id));
        let is_awaited = node.status.state == NodeState::Down && node.host_answers();
        if has_task && is_awaited && named.insert(node.id.clone()) {
            let (kind, at) = (ProblemKind::Silent, diagnosis::place(&node));
            eprintln!("warning: {}; {}", kind.what(&at), kind.remedy(&at));
        }
    }
    Ok(())
}

/// The current secrets and configs of a stack. The managers remove replaced ones.
async fn files_of(client: &Client, name: &str) -> Result<Vec<StoredFile>> {
    let mut files = client.files(FileKind::Secret, None).await?;
    files.extend(client.files(FileKind::Config, None).await?);
    files.retain(|one| !one.replaced && is_of(&one.spec.labels, name));
    Ok(files)
}

async fn networks_of(client: &Client, name: &str) -> Result<Vec<Network>> {
    let mut networks = client.networks(None).await?;
    networks.retain(|one| is_of(&one.spec.labels, name));
    Ok(networks)
}

#[cfg(test)]
mod tests {
    use swarmlet_core::model::{Condition, Dependency};

    use super::*;
    use crate::output::samples::service;

    fn check(services: &[(&str, &[&str])], expected: &[&str]) {
        let services = services.iter().map(|(name, needs)| {
            let mut one = service(1, name, 1);
            let needs = needs.iter().map(|other| Dependency {
                service: (*other).to_owned(),
                condition: Condition::Started,
            });
            one.spec.depends_on = needs.collect();
            one
        });
        let ordered = dependants_first(services.collect());
        let names: Vec<&str> = ordered.iter().map(|one| one.spec.name.as_str()).collect();
        assert_eq!(names, expected);
    }

    #[test]
    fn the_question_names_the_command_that_keeps_the_history() {
        let mut services = ["web", "db", "agent"].map(|name| service(1, name, 1));
        services[2].spec.mode = ServiceMode::Global {};
        assert!(consequences("shop", &services).ends_with("`swarmlet service scale web=0 db=0`"));
        assert!(consequences("shop", &services[2..]).ends_with("Volumes are kept."));
    }

    #[test]
    fn dependants_are_removed_first() {
        check(
            &[("db", &[]), ("api", &["db"]), ("web", &["api", "gone"])],
            &["web", "api", "db"],
        );
        check(
            &[("a", &["b"]), ("b", &["a"]), ("c", &["a"])],
            &["c", "a", "b"],
        );
    }
}
