//! The balancer's calls on sockets that need `unsafe`, behind a safe interface.
//!
//! This crate must not know what a connection is. [`Ring`] reads and writes many sockets with one system call, and
//! [`options`] has the socket options that rustix and socket2 lack.

#![cfg(target_os = "linux")]

pub mod options;
mod ring;

pub use ring::{Call, Direction, Ring};
