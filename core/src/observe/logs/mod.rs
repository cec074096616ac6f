//! Decides which logs to read, in which order to show them, and which are missing.
//!
//! Container logs stay on their nodes. When a user asks for logs, a manager requests them from the nodes
//! ([`plan`]) and merges the answers by time ([`Merge`]). Nodes use the same merger for their own containers.

pub mod kept;
mod merge;
mod plan;

pub use merge::{Merge, Next, Patience};
pub use plan::{Labelled, Missing, Plan, Readable, Target, plan};
