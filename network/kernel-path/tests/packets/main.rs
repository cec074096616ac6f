//! The kernel path with real packets, in network namespaces. These tests need root.
//!
//! `network` describes the machines, and `world` what runs on them. `make test-machines` also runs these tests on the
//! kernels of Debian 12 and 13, so they must pass on an emulated processor.

// Everything here is test code, but the lint knows it in `#[test]` functions only.
#![allow(clippy::unwrap_used)]

mod network;
mod sockets;
mod wire;
mod world;

mod balancing;
mod collisions;
mod counts;
mod fallback;
mod forwarding;
mod lifecycle;
mod mishaps;
mod options;
mod retries;
mod strangers;

use swarmlet_test_support::isolated;
