//! The kernel path: a BPF program forwards and balances TCP connections packet by packet, and retries them.
//!
//! The proxy and the relay listen for every connection as they always do. The program sees packets first, takes the
//! connections that it can carry, and leaves all others to them. No failure of this crate can therefore make a service
//! unreachable.
//!
//! This crate must not know services, tasks or the engine. It is given a [`Plan`], and returns a [`Report`].
//!
//! Where to start reading:
//!
//! * `program/forward.c`: the program, and `program/maps.h`: its maps. `make kernel-program` compiles it.
//! * [`KernelPath`]: loads the program, and keeps the maps in line with the plan.
//! * `tables`: which fronts are carried. `host` finds the devices, and `peers` probes other hosts.
//! * `census` counts connections, and `sweep` ends those that have expired.
//! * `system` and `layout`: all `unsafe` code of this crate.
//!
//! # A connection
//!
//! ```text
//! client ─▶ front ─┬▶ container of this host
//!                  └▶ HOST1:any ─▶ HOST2:2373 ─▶ container of HOST2
//! ```
//!
//! 1. The program is at the ingress of the uplinks, and of the host's end of each planned container's veth. Uplinks are
//!    the Ethernet devices with a route to a peer, a default route, or the address that a published port names.
//! 2. A SYN for a front takes the next turn of the front's schedule. The program stores the SYN, rewrites addresses and
//!    ports, and redirects the packet. The container sees the client's address. A SYN for a container's own address
//!    takes the same way, without a choice.
//! 3. A SYN for another host gets a TCP option with the client, the target and a message authentication code. The other
//!    host checks the code, checks the target against its own plan, and removes the option. No other packet grows.
//! 4. A RST or an ICMP error that answers the SYN becomes the SYN for the next target. So does a SYN that the client
//!    repeats after 0.5 s without an answer. The program skips the failed target for 2 s, or for 5 s if it was silent,
//!    and then tries it with one connection. If no target is left, the host's stack gets the client's SYN.
//! 5. The client's ACK moves the connection to a map that evicts nothing, with one entry for each direction. A packet
//!    then needs one lookup.
//! 6. Two acknowledged FINs or an exact RST move it to a small map that forwards late packets.
//!
//! # Invariants
//!
//! - A connection belongs to one path from its handshake to its end. A plan ends it only by [`Plan::fenced`].
//! - Once `apply` has returned, no new connection goes to a target without a turn, and the next report counts every
//!   connection that such a target has.
//! - A front is carried only if all targets with a turn can be reached. Otherwise the round robin would be uneven.
//! - A packet from a container counts only with the container's own source address.
//! - An option reaches only a published port of the plan, or an open port of a container in the network of a container
//!   of the sending host. A client of a published port never has an address of a container network or of a bridge.
//! - Program, maps and flows are pinned, and work without any process. Nothing evicts an established connection.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the kernel refuses the program | the proxy and the relay get all connections |
//! | the port is closed, or a middlebox strips the option or translates an address | probes fail, within 2 s if there is traffic, and fronts with targets on that host are not carried |
//! | the peer has another key, or does not know the client yet | the host's stack gets this connection |
//! | a SYN has no room for the option or is signed by TCP, or a map is full | the host's stack gets this connection |
//! | a flood of SYNs | after 4,096 unfinished handshakes in a second, the host's stack gets the SYNs; it has SYN cookies |
//! | a container vanishes | SYNs move on; both ends of each connection get a reset |
//! | a host vanishes | the same, but connections wait for 30 s, or for 3 s once the host has left the plan |
//! | two connections would look the same to a container | the later one gets another source port, also if the program does not carry the earlier one |
//! | a SYN has the ports of an open connection | it is answered with a challenge ACK (RFC 5961) |
//! | the uplink has a smaller MTU than the veth | the MSS is clamped, and ICMP errors are translated |
//! | a connection is silent | it gets a keepalive every 2 minutes; it ends after 5 days without a packet of the client; after one FIN, after an hour; if a FIN is unacknowledged, after 150 s |
//! | another program removes the filter | connections that send before it is restored, within a second or after a quiet time within 15 s, may be reset |
//! | the daemon is down | the last plan stays, with retries and ejection, but no connection expires or gets a keepalive |
//! | the host's firewall blocks a published port | only the program reaches it; `firewall` finds and reports this |
//!
//! # Limits
//!
//! - A host carries about 118,000 connections, and opens 64,511 to one peer. `layout` has the limits of a plan.
//!   `capacity` has smaller ones.
//! - The code protects the SYN. Later packets between hosts are as safe as plain TCP: an attacker who can forge a host's
//!   address must guess a port and a sequence number. So must a container outside the plan, which the engine masquerades.
//! - A recorded SYN can be replayed while the key lasts. The answers go to the host that has signed it.
//! - A published container must answer through the veth that has its address. Otherwise each attempt waits for a
//!   repeated SYN, and ends in the host's stack.
//! - Both directions of a connection must use the same uplink.
//! - The program sends no ICMP errors. If the MTU of a host's own uplink shrinks, open connections may stall.
//! - Packets with IP options, and fragments that overtake the first one, go to the host's stack.
//! - The relay cannot open a connection with the addresses and ports of one that the program carries.
//! - An upgrade that changes the maps (`layout::VERSION`) ends all connections.

mod attachment;
mod capacity;
mod census;
mod error;
mod firewall;
mod host;
mod label;
mod layout;
mod links;
mod liveness;
mod map;
mod path;
mod peers;
mod pins;
mod plan;
mod probe;
mod program;
mod report;
mod segment;
mod store;
mod sweep;
mod system;
mod tables;

pub use capacity::Capacity;
pub use error::KernelPathError;
pub use path::KernelPath;
pub use plan::{
    Container, Front, FrontAddress, Key, Network, PORT, Peer, Place, Plan, Published, Target,
};
pub use report::{Carriage, FrontReport, Obstacle, PeerReport, Report, TargetReport, Totals};
