//! Messages, identities and connections between nodes, and the dependencies between crates.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

mod arbitrary;
mod conversions;
mod dependency_rule;
mod identity;
mod support;
mod transport;
mod unknown_values;
mod viewer;
