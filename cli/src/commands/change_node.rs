//! Changes the specification of a node.

use anyhow::Result;
use swarmlet_core::model::{Node, NodeSpec};
use swarmlet_proto::v1;
use tonic::Code;

use crate::client::{Client, call};

/// How often a change is tried. The cluster changes nodes itself, too, for example if one reports a problem, but not
/// many times within a second.
const ATTEMPTS: usize = 5;

/// Applies a change to the current specification of a node, again if the node was changed meanwhile.
///
/// # Errors
/// There is no such node, `edit` fails, or the cluster refuses the change.
pub(super) async fn change_node(
    name: &str,
    client: &Client,
    edit: impl Fn(&mut NodeSpec) -> Result<()>,
) -> Result<()> {
    let mut attempt = 1;
    loop {
        let (node, _) = client.node(name).await?;
        let request = request(&node, &edit)?;
        let mut was_changed = false;
        let update = async {
            let answer = client.control().update_node(request).await;
            was_changed = matches!(&answer, Err(status) if status.code() == Code::Aborted);
            answer
        };
        match call(update).await {
            Ok(answer) => {
                super::warn(&answer.warnings);
                return Ok(());
            }
            Err(_) if was_changed && attempt < ATTEMPTS => attempt += 1,
            Err(error) => return Err(error.into()),
        }
    }
}

/// The request that applies a change to this version of a node.
pub(super) fn request(
    node: &Node,
    edit: impl Fn(&mut NodeSpec) -> Result<()>,
) -> Result<v1::UpdateNodeRequest> {
    let mut spec = node.spec.clone();
    edit(&mut spec)?;
    Ok(v1::UpdateNodeRequest {
        id: node.id.to_string(),
        expected: node.version.0,
        spec: Some((&spec).into()),
    })
}
