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
    /// The kernel refused the program or its maps.
    #[error(
        "Linux {release} refuses the program of the kernel path, which needs root and Linux 6.1 or later"
    )]
    Load {
        /// The kernel's release.
        release: String,
        /// What the loader or the verifier has said.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

impl KernelPathError {
    pub(crate) fn system(action: &str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::System {
            action: action.to_owned(),
            source,
        }
    }
}
