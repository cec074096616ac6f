//! Tests with several managers in one process, over real gRPC and a network that can be cut.

mod changes;
pub(super) mod cluster;
pub(super) mod commands;
pub(super) mod disk;
mod elections;
mod faults;
mod full_disks;
mod fuzz;
pub(super) mod network;
mod oracle;
mod releases;
mod single;
mod sluggish;
mod state;
mod voters;
mod weather;

use swarmlet_test_support::seed;
use swarmlet_test_support::time_limit;
