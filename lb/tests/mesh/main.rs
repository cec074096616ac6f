//! The balancer as its clients, its endpoints and its daemon see it: real
//! sockets on the loopback, one balancer for each test.

#![allow(
    clippy::unwrap_used,
    reason = "a test that cannot go on fails where it stands"
)]

mod balance;
mod bypass;
mod care;
mod control;
mod failures;
mod handover;
mod hostile;
mod hosts;
mod https;
mod lifecycle;
mod local;
mod plain_calls;
mod policies;
mod ports;
mod primary;
mod proxy;
mod settings;
mod streams;
#[path = "../support/mod.rs"]
mod support;
mod udp;
mod waiting;
