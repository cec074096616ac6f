//! Why the kernel path does not work.

use std::io;

/// Why the kernel path does not work on this host.
#[derive(Debug, thiserror::Error)]
pub enum KernelPathError {
    /// The kernel refused an operation.
    #[error("cannot {action}")]
    System {
        /// What was tried.
        action: String,
        /// The error of the system call.
        #[source]
        source: io::Error,
    },
}
