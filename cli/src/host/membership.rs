//! `init`, `join`, `leave`.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use swarmlet_core::model::{Availability, ClusterSpec};
use swarmlet_daemon::is_own;
use swarmlet_daemon::resolve::check as check_address;
use swarmlet_proto::v1;
use tokio::time::{Instant, sleep};

use crate::args::host::{DaemonFlags, InitArgs, JoinArgs};
use crate::client::{Client, ClientError, call_within};
use crate::commands::role::warn_of_two;
use crate::host::docker_swarm::DockerSwarm;
use crate::host::start::{self, Started};
use crate::output::print;
use crate::waiting::Wait;

/// Deadline for `join`: several addresses may each take seconds to time out, and a new manager must
/// catch up before it counts. The daemon tries this for two minutes, and then undoes the join.
pub(super) const JOIN_DEADLINE: Duration = Duration::from_secs(200);

/// Deadline for `leave`: every task of the node may use its full grace period.
const LEAVE_DEADLINE: Duration = Duration::from_secs(180);

/// Time for a daemon that died during a request to restart.
const BACK_WITHIN: Duration = Duration::from_secs(5);

/// Interval between two checks of the daemon.
const POLL: Duration = Duration::from_millis(50);

/// Makes this node the first of a new cluster.
///
/// # Errors
/// An error for the user.
pub(crate) async fn init(args: InitArgs, socket: &Path) -> Result<()> {
    let (client, started) = start::ensure(socket, &args.daemon).await?;
    let spec = ClusterSpec {
        task_history_limit: args.task_history_limit,
        node_replace_delay: args.node_replace_delay,
        address_pool: args.default_addr_pool,
        managers: args.managers,
        ..ClusterSpec::default()
    };
    let request = v1::InitRequest {
        advertise_addr: args.advertise_addr.unwrap_or_default(),
        availability: Availability::from(args.availability).to_string(),
        spec: Some((&spec).into()),
        force_new_cluster: args.force_new_cluster,
    };
    let _wait = Wait::at_most(JOIN_DEADLINE, "the cluster to start");
    let answer = call_within(JOIN_DEADLINE, client.local().init(request)).await;
    if args.force_new_cluster {
        if answer.is_err() && is_in_no_swarm(&client).await {
            started.undo(socket).await;
        }
        return print_alone(&answer?, &client).await;
    }
    let answer = undo_start(answer, started, &client, socket).await;
    let answer = answer.map_err(|error| blame_docker_swarm(error, &args.daemon))?;
    warn_of_address(&answer.address);
    print(&format!(
        "Swarm initialized: current node ({}) is now a manager.\n\n\
         To add a worker to this swarm, run the following command:\n\n    \
         swarmlet join --token {} {}\n\n\
         To add a manager to this swarm, run 'swarmlet join-token manager' and follow the \
         instructions.\n\n",
        answer.node_id, answer.worker_token, answer.address
    ))?;
    Ok(())
}

/// Replaces the error about a cluster port that Docker Swarm holds.
fn blame_docker_swarm(error: anyhow::Error, flags: &DaemonFlags) -> anyhow::Error {
    if !matches!(
        error.downcast_ref(),
        Some(ClientError::ClusterPortUnavailable(_))
    ) {
        return error;
    }
    let advice = || {
        let stored = flags.clone().settings().ok()?.stored;
        let other =
            DockerSwarm::find(stored.docker_host.as_deref())?.replacement_of(stored.listen)?;
        let (port, other_port) = (stored.listen.port(), other.port());
        Some(anyhow!(
            "Docker Swarm uses port {port} on this host: {}, and open port {other_port} between the hosts",
            start::how_to_listen_on(other)
        ))
    };
    advice().unwrap_or(error)
}

/// Warns about an --advertise-addr that is not an address of this machine. Otherwise a typing error
/// would only show on the other nodes, as an unreachable host.
fn warn_of_address(address: &str) {
    let Ok(address) = address.parse::<SocketAddr>() else {
        return;
    };
    if !is_own(address.ip()) {
        eprintln!(
            "WARNING: {} is not an address of this machine. This is correct only if NAT forwards \
             the address to this machine. Otherwise, before you deploy anything, run `swarmlet leave --force` and try \
             again with the correct --advertise-addr. On the only manager, that command deletes the cluster.",
            address.ip()
        );
    }
}

/// Whether the daemon has no node. If it has one, the daemon continues to run, even if the request
/// failed: the daemon may have died during the request and may be restoring the node.
async fn is_in_no_swarm(client: &Client) -> bool {
    let end = Instant::now() + BACK_WITHIN;
    while Instant::now() < end {
        match client.info().await {
            Ok(info) if info.state != "starting" => return info.state == "inactive",
            Ok(_) | Err(_) => sleep(POLL).await,
        }
    }
    false
}

/// Prints the state of the swarm after `--force-new-cluster`, and how managers join it again.
async fn print_alone(answer: &v1::InitResponse, client: &Client) -> Result<()> {
    print(&format!(
        "Swarm initialized: current node ({}) is now the only manager, and services continue to \
         run.\n\n",
        answer.node_id
    ))?;
    if !answer.left_behind.is_empty() {
        // The recovery has succeeded, even if the nodes cannot be listed.
        let nodes = client.nodes().await.unwrap_or_default();
        let lost = nodes.iter().filter(|(node, _)| node.superseded);
        let ids = Vec::from_iter(lost.map(|(node, _)| node.id.as_str())).join(" ");
        print(&format!(
            "Lost managers: {}. If one of them recovers, run `swarmlet leave --force` on it and join it again. To \
             remove them from the list of nodes, run `swarmlet node rm {}`.\n\n",
            answer.left_behind.join(", "),
            if ids.is_empty() { "ID" } else { &ids }
        ))?;
    }
    print(
        "To add a manager to this swarm, run 'swarmlet join-token manager' and follow the \
         instructions.\n\n",
    )?;
    Ok(())
}

/// Stops a daemon that was started for a request that failed. It would block the next attempt,
/// which may use other settings.
pub(super) async fn undo_start<T, E>(
    answer: Result<T, E>,
    started: Started,
    client: &Client,
    socket: &Path,
) -> Result<T>
where
    anyhow::Error: From<E>,
{
    match answer {
        Ok(answer) => Ok(answer),
        Err(error) => {
            if is_in_no_swarm(client).await {
                started.undo(socket).await;
            }
            Err(error.into())
        }
    }
}

/// Adds this node to an existing cluster.
///
/// # Errors
/// An error for the user.
pub(crate) async fn join(args: JoinArgs, socket: &Path) -> Result<()> {
    let token = match (args.token, args.token_file) {
        (Some(token), _) => token,
        (None, Some(path)) => crate::small_file::credential("token", &path)?,
        (None, None) => String::new(),
    };
    let token = token.trim().to_owned();
    // Check the token and the addresses before a daemon is started for them.
    token.parse::<swarmlet_proto::token::JoinToken>()?;
    for remote in &args.remotes {
        if let Err(error) = check_address(remote) {
            bail!("{error}; {}", error.remedy());
        }
    }
    let (client, started) = start::ensure(socket, &args.daemon).await?;
    let request = v1::LocalJoinRequest {
        token,
        remotes: args.remotes,
        advertise_addr: args.advertise_addr.unwrap_or_default(),
        availability: Availability::from(args.availability).to_string(),
        ..v1::LocalJoinRequest::default()
    };
    let _wait = Wait::at_most(JOIN_DEADLINE, "this node to join the cluster");
    let answer = call_within(JOIN_DEADLINE, client.local().join(request)).await;
    let answer = undo_start(answer, started, &client, socket).await;
    let answer = answer.map_err(|error| blame_docker_swarm(error, &args.daemon))?;
    // The node has joined, even if the daemon fails afterwards.
    if let Ok(info) = client.info().await {
        warn_of_address(&info.address);
    }
    print(&format!("This node joined a swarm as a {}.\n", answer.role))?;
    if answer.unheard {
        eprintln!(
            "WARNING: the managers have not received a heartbeat from this node yet. Until then, `swarmlet node ls` \
             shows the node as Unknown, and later as Down. If this continues, run `swarmlet doctor`."
        );
    }
    if answer.role == "manager" {
        warn_of_two(&client).await;
    }
    Ok(())
}

/// Also waits for the end of a daemon that ends with its node.
pub(super) async fn request_leave(
    request: v1::LeaveRequest,
    client: &Client,
    socket: &Path,
) -> Result<()> {
    let pid = client.info().await?.pid;
    let _wait = Wait::at_most(LEAVE_DEADLINE, "this node to stop its tasks and leave");
    let left = call_within(LEAVE_DEADLINE, client.local().leave(request)).await?;
    for note in left.notes {
        eprintln!("{note}");
    }
    for name in left.volumes {
        eprintln!(
            "WARNING: the data of volume {name} is only on this host, and remains in Docker. Tasks that use the \
             volume wait until the host joins again. To move the volume after that, run `swarmlet volume move \
             {name} NODE`."
        );
    }
    start::wait_for_end(socket, pid).await;
    Ok(())
}
