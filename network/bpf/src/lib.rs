//! Hands connections and datagrams for container addresses to the sockets of the relay.
//!
//! The kernel asks a BPF program of type `sk_lookup` for the socket of each new connection to an
//! address of the host. With routes that make container addresses local, one socket can serve all
//! of their ports, and it still knows both true addresses. There is no NAT and no netfilter rule.
//!
//! This crate must not know what an address means: it is given ranges, open ports and sockets.
//!
//! Where to start reading:
//!
//! * `program/steer.c`: the decision for each connection.
//! * [`Steering`]: attaches the program and fills its maps.
//! * [`connection_attempts`]: the packets that open connections, to refuse some of them.
//! * [`receive`]: datagrams with their destinations.
//! * `syscall`: all `unsafe` code of this crate.

mod address;
mod attempts;
mod datagrams;
mod error;
mod layout;
mod loader;
mod program;
mod steering;
mod syscall;

pub use address::{CREDENTIALS, Open, Protocol, Range};
pub use attempts::{ATTEMPT_LEN, connection_attempts};
pub use datagrams::{Datagram, receive, report_destinations};
pub use error::BpfError;
pub use loader::{verifier_reason, with_loader};
pub use program::map_error;
pub use steering::{FILE_SYSTEM, Steering};
