//! The Docker Engine API of a node. Calls about the swarm become calls of the control API; all others go to the node's
//! engine.
//!
//! Start reading at `endpoints/mod.rs`, which lists the calls, and then at `spec/mod.rs`, which translates services.
//!
//! This crate has no state and no rules about services. It does not know Raft or the daemon.
//!
//! Each daemon serves this API on a second socket. The crate is a client of the control API, like the command line. The
//! engine never gets a call about the swarm.
//!
//! ```text
//! request ─┬▶ about the swarm: JSON ─▶ canonical form ─▶ model ─▶ control API
//!          └▶ everything else ─▶ the node's engine, on a new connection; bodies and upgrades are streams
//! ```
//!
//! A bind mount keeps the inode of a socket, so a restarted daemon could not serve it. Containers therefore get the
//! socket of `swarmlet socket-relay` (`agent/src/runtime/socket_relay.rs`). This process starts with the first such
//! container, outlives the daemon, and ends when its socket is removed.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the engine is down or hangs | calls about the swarm work; others fail with 502, or wait |
//! | the daemon restarts | open calls end, as with dockerd. New calls of containers wait for it. |
//! | the relay is killed | containers have a dead socket until their tasks are replaced |
//! | a client is slow, or does not read | only its own connection waits. Headers, bodies and connections per client are limited. |
//! | the daemon's `DOCKER_HOST` leads to this socket | the second pass is refused, so a call cannot circle |
//! | the socket cannot be created | the daemon logs it, and runs without it |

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
mod views;

pub use api::{Api, Membership};
pub use server::{USER, serve};
pub use tls::{TlsError, TlsPort};
pub use views::{InvalidView, View};
