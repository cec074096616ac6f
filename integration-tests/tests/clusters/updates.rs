//! Updates, placement and health as Docker Swarm's users know them, on three hosts with real
//! engines, and that none of it loses a connection. Needs root.
//!
//! The behaviour checks that a test cites are those of Docker Swarm that swarmlet keeps. The other modules have the rest
//! of them, and core has all of them as scenarios without hosts.

mod failures;
mod grace;
mod health;
mod images;
pub(crate) mod no_connection_lost;
mod one_replica;
mod placement;
mod ports;
mod releases;
mod restart;
mod slow_starter;
pub(crate) mod traffic;
mod udp;
