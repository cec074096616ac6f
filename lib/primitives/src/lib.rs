//! Small value types that both the cluster's model and the balancer need.
//!
//! Like `core`, this crate has no I/O, clock or random source. It must not know any other crate of the workspace.

mod cidr;

pub use cidr::{Cidr, InvalidCidr, is_public};
