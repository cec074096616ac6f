//! The container network: containers of one network reach each other by name or address, on
//! whichever hosts they run. Connections between hosts are carried in TLS; nothing is
//! encapsulated, and there is no NAT and no MTU to configure.
//!
//! Parts of this crate run in two processes. The daemon owns everything in the kernel, so that
//! a crash of the relay leaks nothing. The relay runs in the balancer's process, because it
//! needs the balancer's choice of endpoints, drain reports and hand-over, and must outlive the
//! daemon as well.
//!
//! This crate must not know the cluster's state, containers or the engine. It is given tables.
//!
//! Where to start reading:
//!
//! * [`table`]: what every part is given: networks, services, tasks and their addresses;
//! * [`kernel`]: what the daemon puts into the kernel;
//! * [`index`]: the table by address and by name;
//! * [`judge`]: which connections are allowed;
//! * [`relay`]: the part that runs with the balancer: its sockets, and its two halves;
//! * `outbound`: connections that this host's containers open, and its balancer if it must;
//! * `datagrams` and `packet`: datagrams from and to this host's containers;
//! * `tunnel`: datagrams of this host's balancer to private ports of other hosts;
//! * `sessions`: which task gets a client's datagrams to a service;
//! * `refusals`: answers to connections that the kernel drops;
//! * `pings`: replies for services and for tasks of other hosts;
//! * `names`: what a name means to a container;
//! * `resolver`: DNS for containers;
//! * [`credentials`]: the credentials of IAM roles for containers;
//! * `inbound`: connections that other relays ask for;
//! * `link` and `wire`: TLS connections between relays, and what is said on them;
//! * `watchdog`: whether the other host of a link is lost;
//! * `carry` and `buffer`: the bytes of a connection.
//!
//! # A connection
//!
//! ```text
//!  host1                                                            host2
//!  web 10.208.0.20 ── "db"? ──▶ relay: 10.208.0.12
//!        └─ connect 10.208.0.12:5432 ─▶ relay ══ TLS, port 2374 ══▶ relay ── from 10.208.0.20 ──▶ db 10.208.0.31:5432
//! ```
//!
//! 1. A container's `/etc/resolv.conf` names the network's resolver, the first address of its range. The relay answers
//!    names of the container's own networks, and forwards other names to the host's resolvers, except for containers
//!    that are only in internal networks.
//! 2. A service's name resolves to its *service address*. `tasks.NAME`, and the name of a service with
//!    `--endpoint-mode dnsrr`, resolve to the *task addresses*. So do host names, and the name of the asker's own
//!    service. `names` has the rules.
//! 3. On each host, policy rules for swarmlet's bridges select routing table 777. It makes every address of the range
//!    local, except those of the host's own containers.
//! 4. A BPF program (`sk_lookup`) hands each connection for such an address to one socket of the relay, regardless of
//!    the port, if both ends are in the same network and the port is listed as open. For other ports, the relay asks the
//!    tasks before the handshake, and refuses the connection unless one of them answers.
//! 5. For a service address, the relay chooses a task with the balancer's own code: the same policies, health, retries
//!    and drain as for published ports. For a task address, there is nothing to choose.
//! 6. The relay of the task's host connects to the container with the client's address as source. Only connections
//!    through a service address to a task on the client's own host have the bridge's address.
//!
//! The relay's tables are separate messages on the control socket (`lb/src/extension.rs`), so that no fault of the
//! container network can delay a table of published ports. The daemon keeps duplicates of the relay's sockets for its
//! successor (`daemon/src/network`). A table counts as acknowledged once both the balancer and the relay use it, or
//! once updates of the relay have failed for 3 s.
//!
//! # Addresses
//!
//! The state contains networks with their ranges, and one address for each service, each task and each bridge. Agents
//! report on which TCP ports their tasks listen. `core::endpoints` derives everything else together with the published
//! ports: names, open ports, and the owner of each address.
//!
//! A network has one range in the whole cluster, from a pool that `init` sets. `apply` gives a task its address
//! together with its node. The search for a free one starts after the last address that was given out, so a freed
//! address is reused last. A new range overlaps no route that a node has reported. A node that joins with such a route
//! gets no tasks of services that name the network.
//!
//! # Invariants
//!
//! - No address of a range is reachable from outside the host, because the policy rules apply only to swarmlet's
//!   bridges. For the same reason, the uplink answers no ARP request for them, and needs no `arp_ignore`.
//! - Two networks on one host are separated by the engine and by swarmlet's own rules, so that one of them may fail.
//!   Routes cannot do this, because they would also block the ports that the engine publishes on the host.
//! - Containers of an internal network begin no connection to an address of their host. Rules of iptables drop these
//!   packets before the engine translates the addresses of its ports.
//! - The BPF program is attached before the first route exists. Without a relay it drops every connection, so no
//!   program of the host can answer for a container.
//! - Both relays check a connection: the source belongs to a task on the sending node, the destination to a task on the
//!   receiving node, and both to one network. The request names both tasks, so an address that was reused in the
//!   meantime leads to no other task.
//! - A relay carries connections only for nodes whose tasks are in its table. Other certificates get no further than
//!   the handshake.
//! - For published ports, a relay accepts requests of all nodes of the cluster, but connects only to endpoints that its
//!   own balancer has at that moment. A request names no source: the task sees an address of its node as the client,
//!   and a PROXY header if it expects one.
//! - No byte of the client is consumed before a task has accepted the connection. A failed attempt can therefore be
//!   repeated with another task.
//! - The address of a service with a primary leads to no other task. Both relays must take the task for the primary, and
//!   either one resets the connection once it is not (`inbound/primary.rs`, `lb/src/port/fence.rs`).
//! - An end is passed on as an end, and a reset as a reset. Both follow the bytes before them.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | daemon stops, or all managers are lost | none: the table, program and routes stay. If a task ends, the relay skips it after a failed attempt. |
//! | upgrade of the relay | none: both processes accept from the same sockets, and the old one finishes its connections |
//! | relay crashes | its connections are reset. New ones wait in the queue until the daemon has started another relay. |
//! | update of a service's only task | it drains, except for idle connections (`outbound/activity.rs`). Its ports stay open, and new connections wait for the successor like clients of published ports. |
//! | no task of a service is healthy yet | its address leads to the starting tasks. After a healthy task, it does so only for starting clients (`outbound/peers.rs`), and for all after 30 s. |
//! | a service has no primary | the ports of its members stay open on its address, and new connections wait |
//! | a port is open, and no table lists it | the connection takes a probe longer (`refusals/late.rs`) |
//! | engine restarts | containers keep their addresses. With live-restore, their connections continue. |
//! | `docker system prune` | the agent creates the network again before it starts a task |
//! | `iptables -F` | connections through the relay continue. Those to task addresses on the same host stall until the daemon has restored a rule for each bridge, within 10 s. |
//! | ufw, or another INPUT chain that drops | none: the daemon keeps one rule that accepts packets from swarmlet's bridges to the relay, even before a firewall starts |
//! | firewalld | none: the engine puts the bridges into the zone `docker`, which accepts their packets |
//! | firewalld reloads | it flushes iptables, and many engines do not restore their isolation. Networks on one host are then connected until the daemon has restored its rules, within 10 s. |
//! | systemd-networkd removes policy rules | connections stall until the daemon has restored the rules, and then continue |
//! | host lost | its connections are reset after 30 s; the first new ones go to other tasks after 2 s at most, later ones at once |
//! | a container stops reading | its connections stay for as long as both hosts answer |
//! | a host's address changes | the new table has it; container addresses stay |
//! | the kernel refuses a call when the daemon starts | connections continue, and the daemon tries again each second. After 3 s, the node gets no new tasks of services that name a network. |
//! | task ports closed to another host | the first clients wait up to 0.75 s; new connections then use the relays |
//! | task ports and port 2374 closed | the balancer ejects the host's endpoints, and other hosts' tasks serve the clients |
//! | task ports open again | new connections are direct within a second; existing ones continue through the relays |
//! | only some task ports closed | the balancer ejects the endpoints with these ports while others of the host accept connections |
//! | a node has no container network | published ports need its task ports |
//!
//! # Limits
//!
//! IPv4 only, Linux 5.9 or later, one node per host, Docker runtime only. The host itself reaches only its own
//! containers. Pings are answered; other ICMP, multicast and broadcast are not carried. The relays are slower than an
//! unencrypted overlay: `docs/reference/performance.md` has the figures.

mod buffer;
mod carry;
pub mod credentials;
mod datagrams;
mod inbound;
pub mod index;
pub mod judge;
pub mod kernel;
mod link;
mod names;
mod outbound;
mod packet;
mod pings;
mod refusals;
pub mod relay;
mod resolver;
mod seldom;
mod sessions;
mod socket;
pub mod table;
mod tables;
mod tunnel;
mod watchdog;
mod wire;

#[cfg(test)]
mod example;
