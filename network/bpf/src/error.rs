use std::io;
use std::path::PathBuf;

/// Why connections cannot be steered on this host.
#[derive(Debug, thiserror::Error)]
pub enum BpfError {
    /// The kernel has no programs of this type.
    #[error("the kernel is too old for the container network: {release}, at least 5.9 is needed")]
    TooOld {
        /// The kernel's release.
        release: String,
    },
    /// The process is not permitted to use bpf(2), or the kernel does not permit it at all.
    #[error("the kernel does not permit BPF programs (lockdown, or a container without CAP_BPF)")]
    Forbidden(#[source] io::Error),
    /// The verifier refused the program.
    #[error("the kernel refused the program of the container network: {reason}")]
    Refused {
        /// The last line of the verifier's explanation.
        reason: String,
        /// The error of the system call.
        #[source]
        source: io::Error,
    },
    /// No BPF file system, which keeps the program after the end of the daemon.
    #[error("cannot mount a BPF file system on {}", path.display())]
    FileSystem {
        /// Where it should be.
        path: PathBuf,
        /// The error of the system call.
        #[source]
        source: io::Error,
    },
    /// Another operation failed.
    #[error("cannot {action}")]
    System {
        /// What was tried.
        action: &'static str,
        /// The error of the system call.
        #[source]
        source: io::Error,
    },
}

impl BpfError {
    pub(crate) fn system(action: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| match source.kind() {
            io::ErrorKind::PermissionDenied => Self::Forbidden(source),
            _ => Self::System { action, source },
        }
    }
}
