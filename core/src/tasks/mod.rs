//! Which tasks exist, where they run, and when they stop.

pub mod assignment;
pub mod autoscale;
pub mod aws_roles;
pub mod check;
pub mod drain;
pub mod one_off;
pub mod orchestrator;
pub mod rebalance;
pub mod removal;
pub(crate) mod removal_order;
pub mod reprieve;
pub mod rerun;
pub mod restart_policy;
pub mod scheduler;
pub mod stop_signal;
pub mod triggers;
