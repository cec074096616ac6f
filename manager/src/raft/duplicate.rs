//! Prevents a manager from running on a copy of another manager's directory.
//!
//! Both would vote under the same number, so a term could have two leaders. A copy of the only manager would
//! immediately lead a second cluster. So before a manager participates, it calls the address at which the others know
//! it. If that address belongs to another host and a manager with the same number answers, the original is running.
//! If the host merely changed its address, there is no answer at the old one.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::time::Duration;

use openraft::RaftState;
use swarmlet_proto::own_address::is_own;
use tokio::time::Instant;

use super::batch::from_fatal;
use super::election::Question;
use super::error::RaftError;
use super::network::Network;
use super::types::{Consensus, Peer};

/// Time limit for the original's answer. A running manager answers within milliseconds, and a lost packet is sent
/// again after a second. Only a host that does not own the address has to wait.
const DEADLINE: Duration = Duration::from_secs(2);

/// Looks for the original of manager `raft_id`, whose directory is `dir`.
///
/// # Errors
///
/// [`RaftError::Duplicate`] if the original is running.
pub(crate) async fn check(
    raft_id: u64,
    dir: &Path,
    raft: &Consensus,
    network: &Network,
) -> Result<(), RaftError> {
    let own = move |state: &RaftState<u64, Peer, Instant>| {
        let membership = state.membership_state.effective().membership();
        membership.get_node(&raft_id).copied()
    };
    let known = raft.with_raft_state(own).await;
    let known = known.map_err(|fatal| RaftError::Failed(from_fatal(fatal).to_string()))?;
    let Some(peer) = known.filter(|peer| !is_own(peer.address.ip())) else {
        return Ok(());
    };
    let client = network.client(raft_id, &peer);
    match client.would_grant(Question::nothing(), DEADLINE).await {
        Ok(_) => Err(RaftError::Duplicate {
            raft_id,
            original: peer.address,
            copy: source(peer.address),
            // The node's directory, because its certificate is a copy as well.
            dir: dir.parent().unwrap_or(dir).to_owned(),
        }),
        Err(_) => Ok(()),
    }
}

/// Returns this host's source address for connections to another address. Sends nothing.
fn source(to: SocketAddr) -> IpAddr {
    let any: IpAddr = match to {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let connected = UdpSocket::bind((any, 0)).and_then(|socket| {
        socket.connect(to)?;
        socket.local_addr()
    });
    connected.map_or(any, |address| address.ip())
}
