//! Connections between nodes, and from the command line to its daemon.
//!
//! tonic's own TLS fixes the identity when a server or a channel is created. Here, each new connection uses the
//! current configuration from the [`IdentityStore`], so that a renewed certificate takes effect without a restart.

mod channel;
mod connection;
mod pinned;
mod port;
mod quota;
mod server;
mod store;
mod tunnel;
mod unix;

pub use channel::{bulk_channel, channel};
pub use connection::Caller;
pub use pinned::{JoinError, pinned_channel};
pub use port::serve;
pub use quota::Quota;
pub use server::ServeError;
pub use store::IdentityStore;
pub use tunnel::tunnel;
pub use unix::{SocketFile, command_endpoint, listen_unix, serve_unix, unix_channel};
