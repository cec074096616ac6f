//! Small value types that several crates need.
//!
//! Like `core`, this crate has no I/O, clock or random source. It must not know any other crate of the workspace.

mod backoff;
pub mod byte_size;
mod cidr;
pub mod drill;
mod pace;
mod ring;

pub use backoff::Backoff;
pub use cidr::{Cidr, InvalidCidr, is_public};
pub use pace::Pace;
pub use ring::{RingRestarts, RingStart};
