//! The data plane: a layer-4 balancer. It listens on every published port of a node and
//! forwards each connection to one of the port's endpoints.
//!
//! The balancer runs as a separate process and keeps forwarding while the daemon restarts, is
//! upgraded or is down. The daemon sends complete, versioned tables over a Unix socket. The
//! balancer acknowledges a table once every new connection uses it, and reports events and
//! status.
//!
//! This crate must not know about services, tasks, nodes, Raft or Docker. A table contains
//! only ports and addresses; its identifiers and service names are labels that are repeated
//! in reports. This crate uses no other crate of swarmlet, so the balancer can also run
//! stand-alone.
//!
//! Where to start reading:
//!
//! * [`table`]: the balancer's input, published ports and their endpoints;
//! * `select`, `health` and `outlier`: pure decisions, which endpoint is next, which one is ejected, and which one is
//!   avoided;
//! * `port`: one published port, with its choices and counters, and clients that wait for an endpoint;
//! * `balancer`: the task that owns the table and the listeners;
//! * `connection`: one forwarded connection as a pure state machine;
//! * `engine`: the data path, threads that run these state machines on real sockets; another
//!   engine can replace it without changes to the rest;
//! * `https`: ports that end TLS or have routes, on separate threads; `route`: which listener gets a request;
//! * `framing`: the messages of HTTP, as pure state machines;
//! * `udp`: ports for datagrams, on another thread;
//! * `syscall`: the engine's system calls, in which tests can inject faults;
//! * [`proxy`]: the PROXY protocol, which carries the client's address;
//! * [`budget`] and `sources`: the memory limit for all connections, and the connection limits
//!   for each source;
//! * [`socket_buffers`]: the limits of kernel memory for each connection;
//! * [`choice`]: the same choices for connections that other code of the process has accepted,
//!   and [`Extension`]: how such code takes part;
//! * [`access`]: the access log;
//! * `probe`: probes ejected endpoints until they answer again;
//! * `balancer/hosts`: probes the hosts of the endpoints;
//! * `balancer/way`: decides whether a host is reached directly or through the extension;
//! * [`control`]: the socket, its wire format, and the client the daemon uses;
//! * [`settings`]: the settings that can change while the balancer runs;
//! * [`metrics`] and [`pages`]: the page for Prometheus, and the HTTP server for it;
//! * [`mod@run`]: start and shutdown;
//! * [`standalone`]: the balancer without a daemon, with a configuration file.
//!
//! Invariants:
//!
//! * All bytes arrive unchanged, or the connection is reset: an abnormal end is never a FIN. A reset
//!   follows the bytes that were received before it (`delayed_reset`).
//! * Before an endpoint is connected, only a PROXY header is consumed from the client. So a
//!   failed connect can be retried at another endpoint without the client noticing.
//! * After a table is acknowledged, new connections go only to endpoints that this table
//!   marks as ready.

// Other systems than Linux get only the types with which the command line reads a status.
#![cfg_attr(not(target_os = "linux"), allow(dead_code))]

// Lets the unit tests share helpers with the integration tests in `tests`.
#[cfg(test)]
extern crate self as swarmlet_lb;

#[cfg(target_os = "linux")]
pub mod access;
#[cfg(target_os = "linux")]
mod balancer;
#[cfg(target_os = "linux")]
mod bind;
#[cfg(target_os = "linux")]
pub mod budget;
#[cfg(target_os = "linux")]
pub mod choice;
#[cfg(target_os = "linux")]
mod clock;
#[cfg(target_os = "linux")]
mod connection;
#[cfg(target_os = "linux")]
pub mod control;
#[cfg(target_os = "linux")]
mod delayed_reset;
#[cfg(target_os = "linux")]
mod end;
#[cfg(target_os = "linux")]
mod engine;
#[cfg(target_os = "linux")]
mod event;
#[cfg(target_os = "linux")]
mod extension;
#[cfg(target_os = "linux")]
mod framing;
#[cfg(any(test, fuzzing))]
pub mod fuzzing;
#[cfg(target_os = "linux")]
mod health;
#[cfg(target_os = "linux")]
mod host;
#[cfg(target_os = "linux")]
mod https;
mod key_hasher;
#[cfg(target_os = "linux")]
pub mod metrics;
pub mod network;
#[cfg(target_os = "linux")]
mod outlier;
#[cfg(target_os = "linux")]
pub mod pages;
#[cfg(target_os = "linux")]
mod port;
#[cfg(target_os = "linux")]
mod probe;
pub mod proxy;
#[cfg(target_os = "linux")]
mod random;
#[cfg(target_os = "linux")]
mod recent;
#[cfg(target_os = "linux")]
mod room;
mod route;
#[cfg(target_os = "linux")]
pub mod run;
#[cfg(target_os = "linux")]
mod select;
pub mod settings;
#[cfg(target_os = "linux")]
mod shared;
#[cfg(target_os = "linux")]
mod socket;
#[cfg(target_os = "linux")]
pub mod socket_buffers;
mod sources;
#[cfg(target_os = "linux")]
pub mod standalone;
pub mod status;
#[cfg(target_os = "linux")]
mod syscall;
pub mod table;
#[cfg(target_os = "linux")]
mod tcp_info;
#[cfg(target_os = "linux")]
mod timeouts;
#[cfg(target_os = "linux")]
mod udp;

#[cfg(target_os = "linux")]
pub use self::{connection::Finding, delayed_reset::DelayedReset, tcp_info::TcpInfoReader};
#[cfg(target_os = "linux")]
pub use event::Event;
#[cfg(target_os = "linux")]
pub use extension::{Connecting, Extension, Opening, Transport};
#[cfg(target_os = "linux")]
pub use run::{Config, Error, run, run_with};
#[cfg(target_os = "linux")]
pub use select::turns;
pub use settings::{Settings, SilenceLimits};
pub use sources::SourceLimits;
#[cfg(target_os = "linux")]
pub use timeouts::Timeouts;
