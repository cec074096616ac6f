//! `node ls/inspect/ps/update/rm`; `promote` and `demote` are in [`role`].

use std::process::ExitCode;

use anyhow::{Result, bail, ensure};
use serde::Serialize;
use swarmlet_core::model::{
    Availability, ManagerInfo, Node, NodeProblem, NodeSpec, PortRange, Role,
};
use swarmlet_docker_api::View;
use swarmlet_proto::v1::AssessedAction;
use swarmlet_proto::v1::planned_change::Change;
use swarmlet_proto::{node_removal, v1};
use tonic::Response;

use super::change_node::{self, change_node};
use super::losses::{self, Losses};
use super::plan;
use super::tasks::{filter_tasks, print_tasks};
use super::{
    Failures, check_filters, label_matches, now, passes, print_templated, role, switchover,
};
use crate::args::{
    NodeCommand, NodeInspectArgs, NodeLsArgs, NodePsArgs, NodeRmArgs, NodeUpdateArgs,
};
use crate::client::{Client, ClientError, call};
use crate::output::{Style, list, node_rows, nodes_json, pretty_node, print};
use crate::terminal;
use crate::waiting::Wait;

/// Runs a `node` command.
///
/// # Errors
/// An error for the user.
pub(crate) async fn run(command: NodeCommand, client: &Client) -> Result<ExitCode> {
    match command {
        NodeCommand::Ls(args) => ls(&args, client).await?,
        NodeCommand::Inspect(args) => inspect(&args, client).await?,
        NodeCommand::Ps(args) => ps(&args, client).await?,
        NodeCommand::Update(args) => return update(&args, client).await,
        NodeCommand::Promote(args) => role::change(&args, Role::Manager, client).await?,
        NodeCommand::Demote(args) => role::change(&args, Role::Worker, client).await?,
        NodeCommand::Rm(args) => rm(&args, client).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn ls(args: &NodeLsArgs, client: &Client) -> Result<()> {
    check_filters(
        &args.filter,
        &[
            "id",
            "name",
            "role",
            "availability",
            "node.label",
            "label",
            "membership",
        ],
    )?;
    let own = client.own_id().await?;
    let mut nodes = client.nodes().await?;
    nodes.retain(|(node, _)| {
        passes(&args.filter, |key, value| match key {
            "id" => node.id.as_str().starts_with(value),
            "name" => node.description.hostname.contains(value),
            "role" => node.spec.role.to_string() == value,
            "availability" => node.spec.availability.to_string() == *value,
            "node.label" => label_matches(&node.spec.labels, value),
            "label" => label_matches(&node.description.engine_labels, value),
            // Every node that has joined is accepted.
            _ => value == "accepted",
        })
    });
    let style = Style::of(&args.printed);
    print(&list(&node_rows(&nodes, own.as_ref()), style)?)?;
    if style == Style::Table {
        warn_of_ports(nodes.iter().map(|(node, _)| node));
        for problem in nodes.iter().flat_map(|(node, _)| node_problems(node)) {
            eprintln!("WARNING: {problem}");
        }
        for (node, _) in &nodes {
            if let Some(notice) = &node.lifecycle.notice {
                eprintln!("NOTICE: {}: {notice}", node.description.hostname);
            }
        }
    }
    Ok(())
}

/// The problems of a node.
pub(super) fn node_problems(node: &Node) -> impl Iterator<Item = NodeProblem> {
    let at = swarmlet_core::diagnosis::place(node);
    node.problems.iter().map(move |problem| NodeProblem {
        at: at.clone(),
        problem: problem.clone(),
    })
}

/// Warns about nodes that do not listen on published ports.
pub(super) fn warn_of_ports<'a>(nodes: impl Iterator<Item = &'a Node>) {
    for node in nodes {
        let runs = node.port_problems.chunk_by(|one, next| {
            PortRange::is_next(one.port, next.port)
                && (one.protocol, &one.reason) == (next.protocol, &next.reason)
        });
        for run in runs {
            let (ports, problem) = (PortRange::of(run, |problem| problem.port), &run[0]);
            eprintln!(
                "WARNING: node {} does not listen on published port {}/{}: {}",
                node.description.hostname, ports, problem.protocol, problem.reason
            );
        }
    }
}

async fn inspect(args: &NodeInspectArgs, client: &Client) -> Result<()> {
    let mut found = Vec::new();
    let mut failures = Failures::default();
    for name in &args.nodes {
        match client.node(name).await {
            Ok(node) => found.push(node),
            Err(error) => failures.note(&error),
        }
    }
    if let Some(template) = args.printed.template() {
        print_templated(
            template,
            found.iter().map(View::of_node).collect(),
            &inspected(&found)?,
        )?;
    } else if args.printed.for_people() {
        let texts: Vec<_> = found
            .iter()
            .map(|(node, status)| pretty_node(node, status, now()))
            .collect();
        print(&texts.join("\n"))?;
    } else {
        print(&inspected(&found)?)?;
    }
    failures.result()
}

/// A node in the format of Docker's API, with the fields in Docker's order. `ManagerStatus` has
/// the state that only the leader knows.
#[derive(Serialize)]
struct Inspected {
    /// Without its own `ManagerStatus` field.
    #[serde(flatten)]
    node: Node,
    #[serde(rename = "ManagerStatus", skip_serializing_if = "Option::is_none")]
    manager: Option<InspectedManager>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct InspectedManager {
    leader: bool,
    reachability: String,
    #[serde(flatten)]
    info: ManagerInfo,
}

pub(crate) fn inspected(nodes: &[(Node, String)]) -> Result<String> {
    let nodes = nodes.iter().map(|(node, status)| {
        let leader = status == "leader";
        let mut node = node.clone();
        Inspected {
            manager: node.manager.take().map(|info| InspectedManager {
                leader,
                reachability: if leader { "reachable" } else { status }.to_owned(),
                info,
            }),
            node,
        }
    });
    Ok(nodes_json(&nodes.collect::<Vec<_>>())?)
}

async fn ps(args: &NodePsArgs, client: &Client) -> Result<()> {
    check_filters(&args.filter, &["id", "name", "desired-state"])?;
    let mut tasks = Vec::new();
    let mut failures = Failures::default();
    for name in &args.nodes {
        match client.node(name).await {
            Ok((node, _)) => tasks.extend(client.tasks("", node.id.as_str()).await?),
            Err(error) => failures.note(&error),
        }
    }
    if failures.are_all_of(&args.nodes) {
        return failures.result();
    }
    let nodes = client.nodes_by_id().await?;
    filter_tasks(&mut tasks, &args.filter, &nodes);
    print_tasks(tasks, &nodes, &client.services().await?, &args.printed)?;
    failures.result()
}

async fn update(args: &NodeUpdateArgs, client: &Client) -> Result<ExitCode> {
    let edit = |spec: &mut NodeSpec| {
        if let Some(availability) = args.availability {
            spec.availability = availability.into();
        }
        if let Some(role) = args.role {
            spec.role = role.into();
        }
        spec.labels.extend(args.label_add.iter().cloned());
        for key in &args.label_rm {
            if spec.labels.remove(key).is_none() {
                bail!("key {key} doesn't exist in node's labels");
            }
        }
        Ok(())
    };
    let drains = args.availability.map(Availability::from) == Some(Availability::Drain);
    if drains {
        let losses = losses::assess(AssessedAction::DrainNodes, &[&args.node], client).await?;
        losses.print("WARNING: ");
        if let Some(question) = losses
            .question()
            .filter(|_| !args.yes && !args.plan.dry_run)
        {
            ensure!(
                terminal::allows(question).await?,
                "not confirmed; nothing has changed"
            );
        }
    } else if args.role.map(Role::from) == Some(Role::Worker) {
        losses::assess(AssessedAction::DemoteNodes, &[&args.node], client).await?;
    }
    if args.plan.dry_run {
        let (node, _) = client.node(&args.node).await?;
        let change = Change::UpdateNode(change_node::request(&node, edit)?);
        return plan::show(vec![change], &args.plan, client).await;
    }
    change_node(&args.node, client, edit).await?;
    if drains && !args.detach {
        switchover::await_members(&args.node, client).await?;
    }
    print(&format!("{}\n", args.node))?;
    Ok(ExitCode::SUCCESS)
}

/// Removes one node, and returns what has left the cluster with it.
async fn remove(name: &str, args: &NodeRmArgs, client: &Client) -> Result<Losses, ClientError> {
    let losses = losses::assess(AssessedAction::RemoveNodes, &[name], client).await?;
    let (node, _) = client.node(name).await?;
    let mut request = v1::RemoveNodeRequest {
        id: node.id.to_string(),
        force: args.force,
        continues: false,
    };
    let _wait = Wait::open(format!(
        "the tasks of {name} that write to shared storage to stop"
    ));
    loop {
        let attempt = async {
            match client.control().remove_node(request.clone()).await {
                Err(status) if node_removal::is_pending(&status) => Ok(Response::new(None)),
                result => result.map(|response| response.map(Some)),
            }
        };
        if let Some(removed) = call(attempt).await? {
            for warning in removed.warnings {
                eprintln!("WARNING: {warning}");
            }
            return Ok(losses);
        }
        request.continues = true;
    }
}

async fn rm(args: &NodeRmArgs, client: &Client) -> Result<()> {
    let mut failures = Failures::default();
    for name in &args.nodes {
        match remove(name, args, client).await {
            Ok(losses) => {
                print(&format!("{name}\n"))?;
                losses.print("warning: ");
            }
            Err(error) => failures.note(&error),
        }
    }
    failures.result()
}
