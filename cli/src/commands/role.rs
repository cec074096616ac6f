//! `node promote` and `node demote`.

use anyhow::Result;
use swarmlet_core::model::{NodeSpec, Role};
use swarmlet_proto::v1::AssessedAction;

use super::Failures;
use super::change_node::change_node;
use crate::args::NodeRoleArgs;
use crate::client::Client;
use crate::output::print;

/// Requests the role for each node. The nodes then change their role themselves, which takes a
/// second or two.
pub(super) async fn change(args: &NodeRoleArgs, role: Role, client: &Client) -> Result<()> {
    let mut failures = Failures::default();
    for name in &args.nodes {
        let changed: Result<String> = async {
            if role == Role::Worker {
                super::losses::assess(AssessedAction::DemoteNodes, &[name], client).await?;
            }
            let (node, _) = client.node(name).await?;
            if node.spec.role == role {
                return Ok(format!("Node {name} is already a {role}.\n"));
            }
            let edit = |spec: &mut NodeSpec| {
                spec.role = role;
                Ok(())
            };
            change_node(name, client, edit).await?;
            Ok(match role {
                Role::Manager => format!("Node {name} promoted to a manager in the swarm.\n"),
                Role::Worker => format!("Manager {name} demoted in the swarm.\n"),
            })
        }
        .await;
        match changed {
            Ok(text) => print(&text)?,
            Err(error) => failures.note(&error),
        }
    }
    if role == Role::Manager {
        warn_of_two(client).await;
    }
    failures.result()
}

/// Warns about two managers, which are worse than one: both must be up for any change.
pub(crate) async fn warn_of_two(client: &Client) {
    // The role was changed, so a failure to list the nodes is not an error.
    let Ok(nodes) = client.nodes().await else {
        return;
    };
    let managers = nodes
        .iter()
        .filter(|(node, _)| node.spec.role == Role::Manager);
    if managers.count() == 2 {
        eprintln!(
            "WARNING: the cluster now has two managers. If either fails, the cluster accepts no changes. Add a third \
             manager."
        );
    }
}
