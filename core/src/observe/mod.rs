//! What users see of a cluster.

pub mod condition;
pub mod events;
pub mod exec;
pub mod findings;
pub mod logs;
pub mod metrics;
pub mod notifications;
pub mod selftest;
pub mod usage;
pub mod viewer;
