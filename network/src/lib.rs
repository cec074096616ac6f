//! The container network: containers of one network reach each other by name or address, on
//! whichever hosts they run. Connections between hosts are carried in TLS; nothing is
//! encapsulated. See "Container network" in ARCHITECTURE.md.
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
//! * `sessions`: which task gets a client's datagrams to a service;
//! * `refusals`: answers to connections that the kernel drops;
//! * `names`: what a name means to a container;
//! * `resolver`: DNS for containers;
//! * `inbound`: connections that other relays ask for;
//! * `link` and `wire`: TLS connections between relays, and what is said on them;
//! * `watchdog`: whether the other host of a link is lost;
//! * `carry` and `buffer`: the bytes of a connection.
//!
//! Invariants:
//!
//! * Both relays check each connection against their own table.
//! * No byte of a client is consumed before a task has accepted the connection.
//! * An end is passed on as an end, and a reset as a reset.

mod buffer;
mod carry;
mod datagrams;
mod inbound;
pub mod index;
pub mod judge;
pub mod kernel;
mod link;
mod names;
mod outbound;
mod packet;
mod refusals;
pub mod relay;
mod resolver;
mod seldom;
mod sessions;
mod socket;
pub mod table;
mod tables;
mod watchdog;
mod wire;

#[cfg(test)]
mod example;
