//! Wire formats of swarmlet, and the authenticated transport for them.
//!
//! - [`v1`] is generated from the .proto files.
//! - [`convert`] converts its messages to the model of `swarmlet-core` and back, and refuses what the model cannot
//!   represent.
//! - [`rpc`] has one row for each RPC: its callers, its effect, and whether it needs the leader.
//! - [`user`] says who calls on the local socket, and [`viewer`] what a viewer gets of an answer.
//! - [`token`] and [`identity`] define who may communicate.
//! - [`tls`] creates TLS configurations from an identity.
//! - [`transport`] creates channels and servers from these configurations.
//! - [`bulk`] carries large amounts of data over such a channel.
//! - [`blobs`] has the format of the layers of stored images, and the client that pushes them.
//! - [`bridge`] has what agents and relays must agree on about networks of containers.
//! - [`error_kind`] carries the kind of an error next to its message.
//! - [`expelled`] tells a node that it no longer belongs to the cluster.
//! - [`beat`] lets the periodic work of agent and manager share its wake-ups.
//! - [`durable`] replaces files atomically, for this crate and for those that store more on a node.
//! - [`format`](mod@format) says how these files name their format.
//!
//! This crate must not know what a call does: it contains no decisions, no state and no RPC implementations. It
//! does not issue certificates either; the certificate authority of the managers does.

pub mod beat;
pub mod blobs;
pub mod bridge;
pub mod bulk;
pub mod clock;
pub mod convert;
pub mod durable;
pub mod error_kind;
pub mod expelled;
#[doc(hidden)]
pub mod fixtures;
pub mod format;
pub mod identity;
pub mod losses;
pub mod node_removal;
pub mod own_address;
mod redacted;
pub mod rpc;
pub mod server_certificate;
pub mod tls;
pub mod token;
pub mod transport;
pub mod user;
pub mod v1;
pub mod viewer;

pub use convert::{
    decode_proposal, decode_snapshot, encode_comparable, encode_proposal, encode_snapshot,
    expiry_change,
};

/// The maximum size in bytes of a request from users and nodes to managers. The largest object in a request is a
/// service specification. The limit is far below the maximum size of a log entry, so that every accepted request
/// can be written to the log.
pub const REQUEST_LIMIT_BYTES: usize = 1 << 20;

/// The maximum size in bytes of a message from managers to users and nodes. It must hold all tasks of a large
/// cluster, or all tasks of a node with their specifications. Receivers trust managers, but without a limit a
/// faulty manager could use up the memory of every node.
pub const ANSWER_LIMIT_BYTES: usize = 256 << 20;
