//! `join-token`, `info`.

use anyhow::Result;
use serde::Serialize;
use swarmlet_core::model::Role;
use swarmlet_proto::v1;

use crate::args::{Format, InfoArgs, JoinTokenArgs};
use crate::client::{Client, call};
use crate::output::{Row, Style, list, print};

/// Shows or rotates a join token.
///
/// # Errors
/// An error for the user.
pub(crate) async fn join_token(args: &JoinTokenArgs, client: &Client) -> Result<()> {
    let role = Role::from(args.role);
    let request = v1::JoinTokenRequest {
        role: role.to_string(),
        rotate: args.rotate,
    };
    let answer = call(client.control().join_token(request)).await?;
    if args.quiet {
        print(&format!("{}\n", answer.token))?;
        return Ok(());
    }
    if args.rotate {
        print(&format!("Successfully rotated {role} join token.\n\n"))?;
    }
    let address = answer.addresses.first().map_or("", String::as_str);
    print(&format!(
        "To add a {role} to this swarm, run the following command:\n\n    \
         swarmlet join --token {} {address}\n\n",
        answer.token
    ))?;
    Ok(())
}

/// The output of `info`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct InfoRow {
    #[serde(rename = "State")]
    state: String,
    #[serde(rename = "NodeID")]
    node: String,
    #[serde(rename = "ClusterID")]
    cluster: String,
    role: String,
    #[serde(rename = "NodeAddr")]
    address: String,
    runtime: String,
    #[serde(rename = "PID")]
    pid: u32,
    version: String,
    /// For comparing managers; only in JSON, because the table has no room for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    raft: Option<RaftRow>,
}

/// Replication state of a manager.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct RaftRow {
    term: u64,
    applied_index: u64,
    #[serde(rename = "StateSHA256")]
    state_sha256: String,
}

impl Row for InfoRow {
    const HEADERS: &'static [&'static str] = &[
        "SWARM", "NODE ID", "ROLE", "ADDRESS", "RUNTIME", "PID", "VERSION",
    ];

    fn cells(&self) -> Vec<String> {
        vec![
            self.state.clone(),
            self.node.clone(),
            self.role.clone(),
            self.address.clone(),
            self.runtime.clone(),
            self.pid.to_string(),
            self.version.clone(),
        ]
    }

    fn id(&self) -> &str {
        &self.node
    }
}

/// Shows the daemon's status.
///
/// # Errors
/// An error for the user.
pub(crate) async fn info(args: &InfoArgs, client: &Client) -> Result<()> {
    let info = client.info().await?;
    let row = InfoRow {
        state: info.state,
        node: info.node_id,
        cluster: info.cluster_id,
        role: info.role,
        address: info.address,
        runtime: info.runtime,
        pid: info.pid,
        version: info.program_version,
        raft: info.raft.map(|raft| RaftRow {
            term: raft.term,
            applied_index: raft.applied_index,
            state_sha256: raft.state_sha256,
        }),
    };
    let style = match args.format {
        Format::Table => Style::Table,
        Format::Json => Style::Json,
    };
    print(&list(&[row], style)?)?;
    Ok(())
}
