//! What concerns the whole process of a balancer: signals, descriptors and memory.
//!
//! These tests start processes. They are apart from `mesh`, because a new process briefly holds the sockets of all tests.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

mod crowd;
mod descriptors;
mod reload;
mod siege;
mod signals;
mod standalone;
#[path = "../support/mod.rs"]
mod support;
