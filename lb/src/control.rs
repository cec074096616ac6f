//! The control socket: how the daemon tells the balancer what to do.
//!
//! The control socket is a Unix stream socket. Each side sends frames: a length of
//! four bytes, big endian, then that many bytes of JSON. The client's first frame is
//! a hello with the protocol version. After that the client sends calls, each with a
//! number that the reply repeats. After a `Subscribe` the server also sends events
//! between the replies. Any number of clients may be connected. Forwarding needs no
//! client.
//!
//! Some frames carry descriptors (`SCM_RIGHTS`): listening sockets. A [`Keeper`]
//! holds duplicates of them. This keeps the ports open while no balancer runs:
//! clients wait in the sockets' queues until the keeper hands the sockets to the next
//! balancer.
//!
//! ```text
//! balancer died:        start the next, Inherit, SetTable
//! balancer is replaced: move its socket aside; start the next, Inherit, InheritFlows, SetTable,
//!                       ImportExtension; Retire the old
//! ```

mod aside;
mod client;
mod descriptors;
mod keeper;
pub(crate) mod server;
#[cfg(any(test, fuzzing))]
pub(crate) mod wire;
#[cfg(not(any(test, fuzzing)))]
mod wire;

pub use aside::{aside, move_aside, replaced};
pub use client::{Client, ClientError, Events};
pub use keeper::Keeper;
pub use wire::Refusal;
