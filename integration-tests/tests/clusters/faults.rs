//! Faults and their bounds, on three hosts with real engines. Needs root.
//!
//! Each test breaks one thing under load, measures how long its effect lasts, prints it, and
//! fails where the bound is missed.

mod alone;
mod balancer;
mod boot;
mod clocks;
mod closed_port;
mod containers;
mod daemon;
mod disks;
mod engine;
mod explained;
mod headless;
pub(crate) mod history;
mod hosts;
mod jobs;
pub(crate) mod limits;
mod loss;
mod mishaps;
mod networks;
mod one_way;
mod paused;
mod probe;
mod quorum;
mod receiver;
mod registry;
mod siege;
mod sluggish;
mod workers;
mod writers;
mod writes;
