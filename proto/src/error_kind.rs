//! Carries an [`ErrorKind`] next to a message: in the metadata of a status, and in the errors of [bulk](crate::bulk) streams.
//!
//! Managers forward answers with all their headers, so a kind also passes a follower that does not know it. A status
//! that is built from the message of another one loses the kind.

use std::io;

use prost::Message;
use swarmlet_core::model::{ErrorKind, released_texts};
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

use crate::v1;

/// The key in the metadata. Its value is a [`v1::ErrorKind`].
pub const KEY: &str = "x-swarmlet-error-kind-bin";

/// Enough for all valid names. A longer kind is left out, because clients limit the size of all headers together.
const MAX_HEADER_BYTES: usize = 1024;

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct ErrorWithKind {
    kind: ErrorKind,
    message: String,
}

/// Gives a status its kind.
#[must_use]
pub fn attach(mut status: Status, kind: &ErrorKind) -> Status {
    let bytes = encode(kind).encode_to_vec();
    if bytes.len() <= MAX_HEADER_BYTES {
        status
            .metadata_mut()
            .insert_bin(KEY, MetadataValue::from_bytes(&bytes));
    }
    status
}

/// The kind of a status, also from a release that sends none. `None` for a kind of a later release.
#[must_use]
pub fn of(status: &Status) -> Option<ErrorKind> {
    let Some(value) = status.metadata().get_bin(KEY) else {
        return released_texts::error_kind(status.message())
            .filter(|kind| had_code(kind, status.code()));
    };
    decode(&v1::ErrorKind::decode(value.to_bytes().ok()?).ok()?)
}

/// Whether a kind contains names or other text, which a viewer may not be allowed to read.
#[must_use]
pub fn has_values(kind: &ErrorKind) -> bool {
    !encode(kind).values.is_empty()
}

/// An error whose kind [`of_io`] returns, also at the other end of a bulk stream.
#[must_use]
pub fn io_error(message: String, kind: ErrorKind) -> io::Error {
    io::Error::other(ErrorWithKind { kind, message })
}

/// The kind of an [`io_error`].
#[must_use]
pub fn of_io(error: &io::Error) -> Option<&ErrorKind> {
    Some(&error.get_ref()?.downcast_ref::<ErrorWithKind>()?.kind)
}

/// The error that the other end of a bulk stream has reported.
pub(crate) fn received(message: String, kind: Option<&v1::ErrorKind>) -> io::Error {
    match kind.map_or_else(|| released_texts::error_kind(&message), decode) {
        Some(kind) => io_error(message, kind),
        None => io::Error::other(message),
    }
}

pub(crate) fn encode(kind: &ErrorKind) -> v1::ErrorKind {
    let (name, values) = match kind.clone() {
        ErrorKind::UnknownCall => ("unknown-call", vec![]),
        ErrorKind::UnknownValue => ("unknown-value", vec![]),
        ErrorKind::NoLeader => ("no-leader", vec![]),
        ErrorKind::DiskFull => ("disk-full", vec![]),
        ErrorKind::ClusterPortUnavailable => ("cluster-port-unavailable", vec![]),
        ErrorKind::NotFound { object, name } => ("not-found", vec![object, name]),
        ErrorKind::FileInUse {
            object,
            name,
            service,
        } => ("file-in-use", vec![object, name, service]),
        ErrorKind::SecondaryObjectsFailed { report } => ("secondary-objects-failed", vec![report]),
    };
    v1::ErrorKind {
        name: name.to_owned(),
        values,
    }
}

/// A later release may append values.
fn decode(kind: &v1::ErrorKind) -> Option<ErrorKind> {
    let value = |index: usize| kind.values.get(index).cloned();
    Some(match kind.name.as_str() {
        "unknown-call" => ErrorKind::UnknownCall,
        "unknown-value" => ErrorKind::UnknownValue,
        "no-leader" => ErrorKind::NoLeader,
        "disk-full" => ErrorKind::DiskFull,
        "cluster-port-unavailable" => ErrorKind::ClusterPortUnavailable,
        "not-found" => ErrorKind::NotFound {
            object: value(0)?,
            name: value(1)?,
        },
        "file-in-use" => ErrorKind::FileInUse {
            object: value(0)?,
            name: value(1)?,
            service: value(2)?,
        },
        "secondary-objects-failed" => ErrorKind::SecondaryObjectsFailed { report: value(0)? },
        _ => return None,
    })
}

/// Whether releases up to 0.4.0 have sent this kind of error with this code. Other errors have similar words.
fn had_code(kind: &ErrorKind, code: Code) -> bool {
    match kind {
        ErrorKind::UnknownCall => matches!(code, Code::PermissionDenied | Code::InvalidArgument),
        ErrorKind::UnknownValue => code == Code::InvalidArgument,
        ErrorKind::NoLeader => code == Code::Unavailable,
        ErrorKind::DiskFull => code == Code::ResourceExhausted,
        ErrorKind::NotFound { .. } => code == Code::NotFound,
        ErrorKind::ClusterPortUnavailable | ErrorKind::FileInUse { .. } => {
            code == Code::FailedPrecondition
        }
        ErrorKind::SecondaryObjectsFailed { .. } => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_follows_from_a_text_of_version_0_4_and_survives_other_words() {
        use Code::{
            FailedPrecondition, InvalidArgument, NotFound, PermissionDenied, ResourceExhausted,
            Unavailable,
        };
        #[rustfmt::skip]
        let cases = [
            (PermissionDenied, "/swarmlet.v1.A/B is not available on this port", "unknown-call"),
            (InvalidArgument, "the first message must start a command", "unknown-call"),
            (InvalidArgument, "malformed lb.policy: unknown value 9", "unknown-value"),
            (InvalidArgument, "allow needs a newer version of swarmlet on every node and client", "unknown-value"),
            (InvalidArgument, "the request does not specify the kind of its target", "unknown-value"),
            (Unavailable, "The swarm does not have a leader. It's possible", "no-leader"),
            (ResourceExhausted, "the disk of this manager has 3 MiB left", "disk-full"),
            (FailedPrecondition, "cannot listen on 0.0.0.0:2377 for other nodes (choose another address with \
                --listen-addr): Address in use", "cluster-port-unavailable"),
            (NotFound, "no such task or service: größe: 1", "not-found|task or service|größe: 1"),
            (FailedPrecondition, "secret a is in use by service b: remove the service", "file-in-use|secret|a|b"),
        ];
        for (code, released, expected) in cases {
            let kind = of(&Status::new(code, released)).expect(released);
            let v1::ErrorKind { name, values } = encode(&kind);
            assert_eq!([vec![name], values].concat().join("|"), expected);
            let sent = attach(Status::new(code, "other words"), &kind).into_http::<()>();
            assert_eq!(
                of(&Status::from_header_map(sent.headers()).unwrap()),
                Some(kind)
            );
        }
    }

    #[test]
    fn similar_words_give_no_kind() {
        for message in [
            "--tls needs a newer version of swarmlet on every node",
            "network a is in use by service b: remove the service",
            "cannot listen on 0.0.0.0:2378 for containers of other nodes",
            "no such directory: /a",
        ] {
            assert_eq!(of(&Status::failed_precondition(message)), None, "{message}");
        }
    }

    #[test]
    fn an_unknown_or_incomplete_kind_is_ignored() {
        for bytes in [&b"\x0a\x05later"[..], b"\x0a\x09not-found", b"\xff"] {
            let mut status = Status::not_found("no such service: a");
            status.metadata_mut().insert_bin(
                "x-swarmlet-error-kind-bin",
                MetadataValue::from_bytes(bytes),
            );
            assert_eq!(of(&status), None);
        }
    }
}
