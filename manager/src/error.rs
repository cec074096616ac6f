//! Errors of starting a manager, joining it to the cluster, and removing it.

use swarmlet_core::apply::Rejection;
use swarmlet_core::restore::RestoreError;
use swarmlet_proto::identity::IdentityError;
use swarmlet_proto::tls::TlsError;

use crate::ca::CaError;
use crate::raft::{MembersError, ProposeError, RaftError};
use crate::random::NoRandomness;

/// A failure that concerns the manager as a whole.
#[derive(Debug, thiserror::Error)]
pub enum ManagerError {
    /// The replicated log cannot be used.
    #[error(transparent)]
    Raft(#[from] RaftError),
    /// The first certificate could not be created.
    #[error("cannot make the cluster's certificates")]
    Ca(#[from] CaError),
    /// The first identity could not be created.
    #[error("cannot make the node's identity")]
    Identity(#[from] IdentityError),
    /// TLS cannot use the identity.
    #[error("cannot use the node's identity")]
    Tls(#[from] TlsError),
    /// No identifier could be generated.
    #[error(transparent)]
    Randomness(#[from] NoRandomness),
    /// The cluster's first log entry was not committed.
    #[error("cannot write the new cluster's state")]
    Propose(#[from] ProposeError),
    /// The cluster's first log entry was rejected.
    #[error("the new cluster's state was refused")]
    Rejected(#[from] Rejection),
    /// A backup cannot be the first state.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The set of voters could not be changed.
    #[error(transparent)]
    Members(#[from] MembersError),
    /// No manager carried out the request.
    #[error("{what}: {reason}")]
    Managers {
        /// The request.
        what: &'static str,
        /// The answer of the last manager that was asked.
        reason: String,
    },
}
