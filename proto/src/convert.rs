//! Converts between wire messages and the model: `v1::X::from(&model)` and `Model::try_from(message)`.
//!
//! Encoding cannot fail. Decoding refuses every value that the model cannot represent, and names the field.
//! Nothing that a peer or a disk sends causes a panic or silently becomes a default.

mod backup_schedule;
mod certificate;
mod check;
mod cluster;
mod command;
mod comparable;
mod container;
mod deployment;
mod edit;
mod endpoints;
mod engine;
mod event;
mod failed_requests;
mod field;
mod file;
pub mod format_1;
mod job_run;
mod lenient;
mod network;
mod node;
mod notifier;
mod one_off;
mod operation;
mod placement;
mod ports;
mod primary;
mod problem;
mod raw;
mod release;
mod restoration;
mod service;
#[rustfmt::skip]
mod settings;
mod shared;
mod snapshot;
mod stack;
mod stored_image;
mod task;
mod update;
mod usage;
mod volume;

use swarmlet_core::model::ErrorKind;

use crate::error_kind;

pub use command::{decode_proposal, encode_proposal};
pub use comparable::encode_comparable;
pub use lenient::{LenientReader, ReadAssignments};
pub use shared::{SharedSpecs, pack_tasks};
pub use snapshot::{decode_snapshot, encode_snapshot};
pub use stack::expiry_change;
pub use task::{with_spec as task_with_spec, without_spec as task_without_spec};

/// The error for a message that the model cannot represent.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum Malformed {
    /// A field is missing or has an invalid value.
    #[error("malformed {field}: {reason}")]
    Field {
        /// The path of the field within the converted message: `spec.ports[1].target`.
        field: String,
        /// The problem. It includes the value, unless that may be a secret.
        reason: String,
    },
    /// A field has a value that only a newer program knows.
    #[error("malformed {field}: {reason}")]
    UnknownValue {
        /// The path of the field within the converted message.
        field: String,
        /// The problem, with the value.
        reason: String,
    },
    /// The command is of a kind that this program does not know, because a newer manager wrote it. Skipping the
    /// command would let this replica's state diverge from the others.
    #[error(
        "command {position} of the log entry is unknown to this version of swarmlet: upgrade \
         swarmlet"
    )]
    UnknownCommand {
        /// The command's position in the log entry, from 0.
        position: usize,
    },
    /// The bytes are not a valid message.
    #[error("undecodable {what}")]
    Bytes {
        /// The expected message.
        what: &'static str,
        /// The decoder's error.
        #[source]
        source: prost::DecodeError,
    },
}

impl From<Malformed> for tonic::Status {
    fn from(error: Malformed) -> Self {
        let status = Self::invalid_argument(error.to_string());
        match error {
            Malformed::UnknownValue { .. } => error_kind::attach(status, &ErrorKind::UnknownValue),
            _ => status,
        }
    }
}
