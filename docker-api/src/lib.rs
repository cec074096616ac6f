//! The Docker Engine API of a node. Calls about the swarm become calls of the control API; all others go to the node's
//! engine.
//!
//! Start reading at `endpoints/mod.rs`, which lists the calls, and then at `spec/mod.rs`, which translates services.
//!
//! This crate has no state and no rules about services. It does not know Raft or the daemon.

mod api;
mod call;
mod endpoints;
mod engine;
mod error;
mod filters;
#[cfg(test)]
mod fuzz;
mod handshakes;
mod json;
mod server;
mod spec;
mod tls;

pub use api::{Api, Membership};
pub use server::serve;
pub use tls::{TlsError, TlsPort};
