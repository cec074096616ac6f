//! Clusters on other machines: commands reach the daemon of a host through the user's own `ssh`.
//!
//! ```text
//! command ── HTTP/2 ──▶ ssh ══▶ sshd ─▶ sudo swarmlet dial-stdio ─▶ socket of the daemon
//! ```
//!
//! Start reading at [`Target::connect`]. [`session`] is for `swarmlet up` and `swarmlet down`, which need no daemon
//! on the host.
//!
//! The user's configuration, keys and jump hosts apply. swarmlet opens no port for this and stores no key. With
//! [`aws`], the hosts need no open port at all.
//!
//! `dial-stdio` prints one line with its node's role and version, and then copies bytes. The line separates the
//! daemon's data from what login scripts print. All requests of a command share one `ssh` process. If the connection
//! breaks, the next request connects again. Several hosts are tried in turn, each 2 s after the one before; the first
//! manager that responds is used.

mod aws;
mod dial;
mod failure;
mod greeting;
mod host;
mod saved;
#[cfg(test)]
mod script_tests;
mod session;
mod ssh;
mod target;

pub(crate) use aws::managers;
pub(crate) use failure::Failure;
pub(crate) use greeting::Greeting;
pub(crate) use host::SshHost;
pub(crate) use saved::{SavedCluster, SavedFile};
pub(crate) use session::Session;
pub(crate) use ssh::network_name;
pub(crate) use target::{Chosen, SocketFrom, Target, connect, warn_of_overrides};
