//! Relays with real sockets, and the routes and rules that lead containers to them.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

mod as_root_containers;
mod as_root_kernel;
mod dns;
mod host;
mod loopback;
mod process;

use swarmlet_test_support::isolated;
use swarmlet_test_support::time_limit;
