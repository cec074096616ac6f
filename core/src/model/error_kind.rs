//! The kinds of errors that cross processes. They do not depend on the messages.

/// An error has a kind only if some code treats it differently from others with its status code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ErrorKind {
    /// The receiver is older than the call.
    UnknownCall,
    /// The receiver is older than a value in the request.
    UnknownValue,
    /// The managers have no leader.
    NoLeader,
    /// A manager refuses entries of the log, because its disk is full.
    DiskFull,
    /// The node cannot listen for other nodes.
    ClusterPortUnavailable,
    /// No object has the name or the identifier.
    NotFound {
        /// The type of the object in Docker's words, such as `service`.
        object: String,
        /// What the caller has asked for.
        name: String,
    },
    /// A secret or a config cannot be removed.
    FileInUse {
        /// `secret` or `config`.
        object: String,
        /// The name of the secret or config.
        name: String,
        /// A service that uses it.
        service: String,
    },
    /// A load command has ended with the code by which a named pair says that it has loaded all rows, but not all indexes,
    /// views and other secondary objects.
    SecondaryObjectsFailed {
        /// The command's output, which lists these objects.
        report: String,
    },
}
