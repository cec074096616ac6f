//! Clusters of real daemons, balancers and engines on three hosts. Needs root.
//!
//! Every test types what a user types and looks at what a client sees. Each has
//! three hosts in their initial state: see [`Cluster`](crate::cluster::Cluster).

mod by_hand;
pub(crate) mod containers;
mod cp;
mod exec;
mod host_paths;
mod joining;
mod leader;
mod leave;
mod logs;
mod managers;
mod mistakes;
mod one_off;
mod options;
mod ports;
mod secrets;
mod smoke;
pub(crate) mod story;
mod volume_guards;
mod volume_losses;
mod volume_reports;
mod volumes;
