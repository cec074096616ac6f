//! `cluster`, `join-token`, `info`.

use std::time::Duration;

use anyhow::Result;
use serde::Serialize;
use swarmlet_core::model::{Cidr, Role, Timestamp};
use swarmlet_proto::v1;

use super::backup_schedule;
use crate::args::{ClusterCommand, InfoArgs, JoinTokenArgs, OutputFormat};
use crate::client::{Client, call};
use crate::output::{Row, Style, list, print};

/// Shows or changes the cluster's settings.
///
/// # Errors
/// An error for the user.
pub(crate) async fn run(command: ClusterCommand, client: &Client) -> Result<()> {
    match command {
        ClusterCommand::Backup(args) => return super::cluster_backup::backup(&args, client).await,
        ClusterCommand::BackupKey { rotate: false } => {
            return super::backup_key::show(client).await;
        }
        ClusterCommand::BackupKey { rotate: true } => {
            return super::backup_key::rotate(client).await;
        }
        ClusterCommand::Backups(command) => return backup_schedule::run(command, client).await,
        _ => {}
    }
    let ClusterCommand::Update(args) = command else {
        let (found, spec) = client.cluster().await?;
        let created = Timestamp(found.created_at_ms);
        let backups = backup_schedule::inspect(client).await?.map(|it| it.0);
        let shown = serde_json::json!({"ID": found.id, "Version": found.version, "CreatedAt": created, "Drill": found.is_drill, "Spec": spec, "Backups": backups});
        return Ok(print(&format!("{shown:#}\n"))?);
    };
    anyhow::ensure!(
        args.notify.as_deref() != Some("-") || args.notify != args.notify_ping,
        "--notify and --notify-ping cannot both read standard input: set them with two commands"
    );
    let [metrics_allow, task_ports_allow] = [&args.metrics_allow, &args.task_ports_allow]
        .map(|given| given.as_deref().map(network_list).transpose());
    let (metrics_allow, task_ports_allow) = (metrics_allow?, task_ports_allow?);
    backup_schedule::configure(&args, client).await?;
    let request = v1::UpdateClusterRequest {
        expected: 0,
        metrics_allow,
        task_ports_allow,
        managers: args.managers,
        task_history_limit: args.task_history_limit,
        add_manager_roles: args.manager_role_add,
        add_worker_roles: args.worker_role_add,
        remove_roles: args.role_rm,
        scale_hosts: args.scale_hosts,
        shrink_after_ns: args
            .shrink_after
            .map(|it| u64::try_from(it.as_nanos()).unwrap_or(u64::MAX)),
        address_pool: args.default_addr_pool.map(|pool| pool.to_string()),
    };
    if request != v1::UpdateClusterRequest::default() {
        let scales = request.scale_hosts.is_some() || request.shrink_after_ns.is_some();
        let answer = call(client.control().update_cluster(request)).await?;
        for (flag, given, is_known) in [
            (
                "--metrics-allow",
                &args.metrics_allow,
                answer.limits_metrics,
            ),
            (
                "--task-ports-allow",
                &args.task_ports_allow,
                answer.filters_task_ports,
            ),
        ] {
            anyhow::ensure!(
                is_known || given.is_none(),
                "the leader runs an earlier version, which ignores {flag}: upgrade all nodes, and repeat the command"
            );
        }
        if scales {
            anyhow::ensure!(
                !answer.scaling.is_empty(),
                "the leader runs an earlier version, which cannot scale hosts: upgrade all nodes, and repeat the command"
            );
            eprintln!("{}", answer.scaling);
        }
        super::warn(&answer.warnings);
        print("Cluster updated.\n")?;
    }
    if let Some(url) = &args.notify {
        super::notify::set(url, client).await?;
    }
    if let Some(url) = &args.notify_ping {
        super::notify::set_ping(url, client).await?;
    }
    if args.notify_test {
        super::notify::test(client).await?;
    }
    Ok(())
}

fn network_list(given: &[String]) -> Result<v1::CidrList> {
    let listed = given.iter().filter(|_| given != ["none"]);
    let networks = listed.map(|text| {
        Ok(text
            .trim()
            .parse::<Cidr>()
            .map_err(|error| anyhow::anyhow!("{error}, or only the word none"))?
            .to_string())
    });
    Ok(v1::CidrList {
        networks: networks.collect::<Result<_>>()?,
    })
}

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
    /// Absent outside a swarm, and if the daemon does not know it.
    #[serde(skip_serializing_if = "Option::is_none")]
    has_leader: Option<bool>,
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
        "SWARM",
        "NODE ID",
        "ROLE",
        "ADDRESS",
        "RUNTIME",
        "PID",
        "VERSION",
        "HAS LEADER",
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
            match self.has_leader {
                Some(true) => "yes".to_owned(),
                Some(false) => "no".to_owned(),
                None => String::new(),
            },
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
        has_leader: info.has_leader,
        raft: info.raft.map(|raft| RaftRow {
            term: raft.term,
            applied_index: raft.applied_index,
            state_sha256: raft.state_sha256,
        }),
    };
    if let OutputFormat::Template(template) = &args.format {
        return Ok(print(&template.line(
            &docker_info(&row, template, client).await?,
            &serde_json::json!({"Swarm": {"Nodes": 0, "Managers": 0, "RemoteManagers": []}}),
            &serde_json::to_value(&row)?,
        )?)?);
    }
    print(&list(&[row], Style::from(&args.format))?)?;
    // The command still succeeds: scripts use it to see whether the daemon runs.
    if info.has_leader == Some(false) && args.format == OutputFormat::Table {
        eprintln!(
            "WARNING: this node receives no changes, because it cannot find a leader or the managers reject it: for \
             details, run `swarmlet doctor`"
        );
    }
    Ok(())
}

/// The part of `docker info` that describes the swarm.
async fn docker_info(
    row: &InfoRow,
    template: &crate::template::Template,
    client: &Client,
) -> Result<serde_json::Value> {
    /// Scripts use `info` to see whether the daemon runs, so it must not wait for a leader without need.
    const NODES_DEADLINE: Duration = Duration::from_secs(2);
    let is_manager = row.role == "manager";
    let needs_nodes = ["Nodes", "Managers", "RemoteManagers"]
        .iter()
        .any(|name| template.mentions(name));
    let nodes = if is_manager && needs_nodes {
        Some(client.nodes().await?)
    } else if is_manager && row.has_leader == Some(true) {
        let answer = tokio::time::timeout(NODES_DEADLINE, client.nodes()).await;
        answer.ok().and_then(Result::ok)
    } else {
        None
    };
    if row.role == "worker" && template.mentions("RemoteManagers") {
        eprintln!(
            "WARNING: .Swarm.RemoteManagers is empty on a worker: run this command on a manager"
        );
    }
    let address = row
        .address
        .parse::<std::net::SocketAddr>()
        .map(|address| address.ip().to_string());
    let mut swarm = serde_json::json!({
        "LocalNodeState": if row.state == "starting" { "pending" } else { &row.state },
        "NodeID": row.node, "NodeAddr": address.unwrap_or_default(), "ControlAvailable": is_manager, "Error": "",
        "Cluster": is_manager.then(|| serde_json::json!({"ID": row.cluster})),
    });
    if let Some(nodes) = nodes {
        let managers = Vec::from_iter(nodes.iter().filter_map(|(node, _)| {
            Some(serde_json::json!({"NodeID": node.id, "Addr": node.manager.as_ref()?.address}))
        }));
        swarm["Nodes"] = nodes.len().into();
        swarm["Managers"] = managers.len().into();
        swarm["RemoteManagers"] = managers.into();
    }
    Ok(serde_json::json!({"Swarm": swarm, "ServerVersion": row.version}))
}
