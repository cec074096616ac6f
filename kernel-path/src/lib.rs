//! The kernel path: a BPF program forwards and balances TCP connections packet by packet, and retries them.
//!
//! The proxy and the relay listen for every connection as they always do. The program sees packets first, takes the
//! connections that it can carry, and leaves all others to them. No failure of this crate can therefore make a service
//! unreachable.
//!
//! This crate must not know services, tasks or the engine. It is given a [`Plan`], and returns a [`Report`].
//!
//! # A connection
//!
//! ```text
//! client ─▶ front ─┬▶ container of this host
//!                  └▶ HOST1:any ─▶ HOST2:2373 ─▶ container of HOST2
//! ```
//!
//! 1. The program is at the ingress of the uplinks, and of the host's end of each planned container's veth.
//! 2. A SYN for a front takes the next turn of the front's schedule. The program stores the SYN and both directions of
//!    the flow, rewrites addresses and ports, and redirects the packet. The container sees the client's address.
//! 3. A SYN for another host gets a TCP option with the client, the target and a message authentication code. The other
//!    host checks the code, checks the target against its own plan, and removes the option. No other packet grows.
//! 4. A RST that answers the SYN becomes the SYN for the next target. So does a SYN that the client repeats. The
//!    program skips the failed target for a while. If no target is left, the host's stack gets the client's SYN.
//!
//! # Invariants
//!
//! - A connection belongs to one path from its handshake to its end.
//! - Once `apply` has returned, no new connection goes to a target without a turn, and the next report counts every
//!   connection that such a target has.
//! - A front is carried only if all targets with a turn can be reached. Otherwise the round robin would be uneven.
//! - A packet from a container counts only with the container's own source address.
//! - An option reaches only a published port of the plan, or an open port of a container in the network of a container
//!   of the sending host. A client of a published port never has an address of a container network.
//! - Program, maps and flows are pinned, and work without any process. Nothing evicts an established connection.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the kernel refuses the program | the proxy and the relay get all connections |
//! | the port is closed, or a middlebox strips the option | probes fail, and fronts with targets on that host are not carried |
//! | a SYN has no room for the option, or a map is full | the host's stack gets this connection |
//! | a flood of SYNs | half-open flows evict only each other |
//! | a container or a host vanishes | SYNs move on; the next packet of each connection is answered with a reset |
//! | two flows would look the same to a container | the later one gets another source port |
//! | the uplink has a smaller MTU than the veth | the MSS is clamped, and ICMP errors are translated |
//! | the daemon is down | the last plan stays, with retries and ejection |

mod attachment;
mod census;
mod error;
mod host;
mod label;
mod layout;
mod links;
mod liveness;
mod map;
mod netlink;
mod path;
mod peers;
mod pins;
mod plan;
mod probe;
mod program;
mod report;
mod store;
mod sweep;
mod system;
mod tables;

pub use error::KernelPathError;
pub use path::KernelPath;
pub use plan::{
    Container, Front, FrontAddress, Key, Network, PORT, Peer, Place, Plan, Published, Target,
};
pub use report::{Carriage, FrontReport, Obstacle, PeerReport, Report, TargetReport, Totals};
