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
#[path = "../../../integration-tests/src/seed.rs"]
mod seed;
mod single;
mod sluggish;
mod state;
#[path = "../../../integration-tests/src/time_limit.rs"]
mod time_limit;
mod voters;
mod weather;
