//! The runtimes with real processes and a real engine.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

mod process;
mod real_engine;
mod support;

use swarmlet_test_support::time_limit;
