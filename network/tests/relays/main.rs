//! Relays with real sockets, and the routes and rules that lead containers to them.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

mod as_root_containers;
mod as_root_kernel;
#[path = "../../../proto/tests/wire/support/authority.rs"]
#[allow(dead_code, missing_docs, unreachable_pub)]
mod authority;
mod dns;
mod host;
#[path = "../../bpf/tests/isolated/mod.rs"]
mod isolated;
mod loopback;
mod process;
#[path = "../../../integration-tests/src/time_limit.rs"]
mod time_limit;
