//! Writes Compose files for the services of Docker Swarm and of Amazon ECS.
//!
//! Start with [`swarm()`] or [`ecs()`]. This crate reads only what it is given, and knows nothing about the cluster.
//!
//! ```text
//! JSON ─▶ Field (notes what is read) ─▶ Mapping (keys and warnings) ─▶ text ─▶ read again by `swarmlet_compose`
//! ```
//!
//! # Invariants
//!
//! - Every value of the input is translated, is ignored by name, or gets a warning. `field` finds the values that no
//!   code has read, so a field that is newer than this crate gets a warning too.
//! - Every warning is a comment in the file. `yaml` collects them from the tree that it prints.
//! - A text reaches the container unchanged.
//! - The content of a secret never enters this crate.

mod document;
mod ecs;
mod field;
mod names;
mod swarm;
mod units;
mod yaml;

pub use ecs::{MAX_ECS_FILE_BYTES, MAX_ECS_TOTAL_BYTES, ecs};
pub use swarm::{MountedSecret, ReadEngine, SwarmSecret, swarm};

/// A Compose file, and what its user must know.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Import {
    /// The file.
    pub yaml: String,
    /// What was not carried over as it was. Each is also a comment in the file.
    pub warnings: Vec<String>,
    /// Why `stack deploy` would refuse the file.
    pub mistakes: Vec<String>,
    /// What to prepare outside of the file. A note may have several lines.
    pub notes: Vec<String>,
    /// The secrets of Docker Swarm that the file needs.
    pub secrets: Vec<SwarmSecret>,
}

/// Why no file can be written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ImportError {
    /// The engine has refused a request, or cannot be reached.
    #[error("{0}")]
    Engine(String),
    /// The swarm lacks what the user has named.
    #[error("{0}")]
    NotFound(String),
    /// An input is no task definition and no service.
    #[error("{file}: {reason}")]
    InvalidFile {
        /// The name of the file, as the user wrote it.
        file: String,
        /// The mistake, with advice.
        reason: String,
    },
}
