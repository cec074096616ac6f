//! What the program does at the moment.

use std::net::Ipv4Addr;

use crate::FrontAddress;

/// The state of the kernel path of one host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// One for each front of the plan.
    pub fronts: Vec<FrontReport>,
    /// One for each peer of the plan.
    pub peers: Vec<PeerReport>,
    /// Counted since the maps were created.
    pub totals: Totals,
    /// Targets that have left the plan and still have connections.
    pub removed: Vec<(FrontAddress, TargetReport)>,
    /// The published ports whose clients the host's firewall keeps from the host's stack.
    pub firewalled: Vec<u16>,
    /// Neither a plan nor data has come for a while, so the next report will hardly differ.
    pub is_quiet: bool,
}

/// The state of a front.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FrontReport {
    /// As in the plan.
    pub address: FrontAddress,
    /// Which path new connections take.
    pub carriage: Carriage,
    /// In the order of the plan.
    pub targets: Vec<TargetReport>,
}

/// Which path the new connections of a front take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Carriage {
    /// The program forwards them.
    Kernel,
    /// The proxy or the relay gets them.
    Stack(Obstacle),
}

/// Why the program does not carry a front.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// The plan has no turns for it.
    #[error("no endpoint is ready")]
    NoTurns,
    /// The plan has no key.
    #[error("no manager has sent the key for other hosts yet")]
    NoKey,
    /// The peer has not answered the probes.
    #[error("{0} does not answer on TCP port 2373")]
    Unanswered(Ipv4Addr),
    /// No veth of this host leads to the container.
    #[error("the container {0} has no veth on this host")]
    NoVeth(Ipv4Addr),
    /// No device with Ethernet framing has the address and a route to other hosts.
    #[error("no Ethernet device with a default route or a route to another node has its address")]
    NoUplink,
    /// The plan does not say where the target with this id is.
    #[error("the address of the task {0} is not known yet")]
    Unknown(String),
    /// The maps have no room for it.
    #[error("it exceeds a limit of the kernel path: {0}")]
    TooLarge(String),
}

/// The connections of one target of a front that began on this host.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TargetReport {
    /// As in the plan.
    pub id: String,
    /// Connections that are open or being opened.
    pub active: u64,
    /// Those of them that are being opened, await an answer, or have carried data within the time that the caller has named.
    pub busy: u64,
    /// Connections that it has accepted.
    pub connected: u64,
    /// SYNs that it has refused or left unanswered.
    pub failed: u64,
    /// Whether the program skips it because of such a failure.
    pub is_ejected: bool,
    /// Bytes of payload from clients.
    pub bytes_in: u64,
    /// Bytes of payload to clients.
    pub bytes_out: u64,
}

/// Whether the kernel path reaches another host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerReport {
    /// As in the plan.
    pub address: Ipv4Addr,
    /// `None` until a probe is answered or overdue.
    pub answers: Option<bool>,
}

/// Counters of the whole host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Totals {
    /// Connections that the program carries now, also for other hosts.
    pub active: u64,
    /// Connections that it has taken.
    pub opened: u64,
    /// SYNs that went to another target.
    pub retried: u64,
    /// Connections left to the host's stack because the SYN had no room for the option.
    pub full_syn: u64,
    /// Connections left to the host's stack because a map was full, or no port was free.
    pub full_map: u64,
    /// SYNs for [`crate::PORT`] with an option that was forged or not allowed.
    pub rejected: u64,
}
