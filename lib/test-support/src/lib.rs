//! Code that the tests of several crates share.
//!
//! This crate must not know any other crate of the workspace: unit tests would then link a second copy of the tested crate,
//! with different types. Fixtures that need such types are in `swarmlet_core::fixtures` and `swarmlet_proto::fixtures`.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

pub mod advice;
pub mod interfaces;
pub mod isolated;
pub mod machine;
pub mod recorded;
pub mod seed;
pub mod time_limit;
