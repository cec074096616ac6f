//! `swarmlet`: the command line.
//!
//! This crate makes no decisions about the cluster. Start reading at [`args`] (the syntax of the
//! command line) and [`commands`] (each command makes one call to the daemon). The crate
//! `swarmlet-daemon` answers these calls. [`host`] has the commands that need Linux.

// Shared modules have a few items that only `host` uses. The build for Linux finds unused code.
#![cfg_attr(not(target_os = "linux"), allow(dead_code, unused_imports))]

// First, so that its macros apply to all other modules.
#[macro_use]
mod message;

mod advice;
mod args;
mod client;
mod commands;
mod edge;
mod event_stream;
#[cfg(target_os = "linux")]
mod host;
mod local_engine;
mod log_stream;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod manual;
mod output;
mod progress;
mod reconnect;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod released;
mod remote;
mod runtime;
mod small_file;
mod spec;
mod template;
mod terminal;
mod top;
mod ui;
mod values;
mod version;
mod waiting;

use std::process::ExitCode;

fn main() -> ExitCode {
    edge::main()
}
