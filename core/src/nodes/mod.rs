//! Which nodes are alive, which are managers, and what is wrong with them.

pub mod clock;
pub mod diagnosis;
pub mod disk_space;
pub mod divergence;
pub mod engine_restart;
pub mod eviction;
pub mod expulsion;
pub mod hosts;
pub mod leader;
pub mod liveness;
pub mod local_start;
pub mod node_removal;
pub mod notices;
pub mod reboot;
pub mod recovery;
pub mod rejoin;
pub mod seats;
