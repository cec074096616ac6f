//! Hosts for tests: several Linux hosts on one machine. Each has its own
//! network, a containerd, a dockerd and, once a test starts it, a swarmlet.
//!
//! A host is a set of kernel namespaces that a process holds open
//! ([`Namespace`]). All hosts are connected to a bridge in a separate
//! namespace, and have the addresses 10.99.0.1, .2, .3 … None of this has a
//! name outside of the namespaces, so any number of test runs can work in
//! parallel on one machine. Everything is removed at the end, even if the test
//! crashes: see [`cleanup`].
//!
//! This crate must not depend on swarmlet's internals. It starts the binary,
//! runs the commands of a user, and checks what a client sees.
//!
//! Start reading at [`Hosts`], then [`Host`]. `tests/clusters/harness.rs` shows how to
//! use them, without swarmlet.

pub mod admission;
mod binary;
pub mod cleanup;
mod command;
mod delay_line;
mod dice;
mod disk;
mod dns;
mod engine;
mod host;
mod hosts;
mod image;
mod laptop;
mod load;
mod load_report;
mod loopback;
pub mod machines;
pub mod measured;
mod namespace;
mod packages;
mod process;
mod reboots;
mod registry;
mod release;
mod request;
mod run;
#[cfg(test)]
mod time_limit_tests;
pub mod units;
pub mod volume_disk;
mod wait;

pub use admission::{alone, busy};
pub use binary::{reachable, sibling_binary, swarmlet_binary};
pub use command::Output;
pub use delay_line::DelayLine;
pub use dice::Dice;
pub use dns::NameServer;
pub use engine::Engine;
pub use host::Host;
pub use hosts::{CLIENT, Hosts};
pub use image::{Image, WHOAMI_CHECK};
pub use laptop::Laptop;
pub use load::{Load, RunningLoad};
pub use load_report::LoadReport;
pub use loopback::Loopback;
pub use namespace::Namespace;
pub use process::{Process, processes, resident_bytes};
pub use reboots::Reboots;
pub use registry::{Asked, Registry};
pub use release::{LAST_RELEASE, released_program, unpack_release};
pub use run::Run;
pub use rustix::process::{Pid, Signal};
pub use swarmlet_test_support::{seed::seed, time_limit};
pub use wait::wait_until;
