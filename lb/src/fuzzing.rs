//! The bodies of the fuzz targets: the state machine of a connection, PROXY
//! headers, HTTP messages, routes, and the frames of the control socket. Each function panics if an
//! invariant is violated.
//!
//! `fuzz` has a target for each function, for cargo-fuzz. The tests here run the
//! same functions on the collected inputs (`fuzz/seeds`) and on random changes of
//! them.

mod messages;
mod routes;

use std::{net::IpAddr, sync::Arc};

use bytes::BytesMut;
use serde::{Serialize, de::DeserializeOwned};
use tokio_util::codec::Decoder;

pub use self::{messages::http_messages, routes::request_routes};
use crate::{
    connection::{
        ConnectFailure, Connection, Event, Finding, SendQueue, Side,
        world::{Proxy, Step, confuse, live},
    },
    control::wire::{Call, Hello, Request, ServerFrame, codec},
    event::Hub,
    port::{Endpoint, Port},
    proxy::{self, Parsed, Version},
    select::EndpointKey,
    table::{EndpointState, Listener, Table},
};

/// More steps take longer and find no more bugs.
const MAX_STEPS: usize = 400;

/// Runs a connection from start to end, with peers that act as the bytes say.
pub fn connection_life(data: &[u8]) {
    let Some((flags, data)) = data.split_first() else {
        return;
    };
    let proxy = Proxy {
        expected: flags & 1 != 0,
        sent: flags & 2 != 0,
    };
    let steps: Vec<Step> = data
        .as_chunks::<3>()
        .0
        .iter()
        .take(MAX_STEPS)
        .map(step)
        .collect();
    live(proxy, &steps);
}

fn step(&[kind, high, low]: &[u8; 3]) -> Step {
    let amount = u64::from(u16::from_be_bytes([high, low]));
    let side = side(kind);
    match kind >> 1 & 0xf {
        0..5 => Step::Speak(side, amount * 5 + 1),
        5..10 => Step::Read(side, amount * 5 + 1),
        10 | 11 => Step::Connect(true),
        12 => Step::Connect(false),
        13 => Step::End(side),
        14 => Step::ResetBy(side),
        _ => Step::Wait(amount),
    }
}

fn side(byte: u8) -> Side {
    if byte & 1 == 0 {
        Side::Client
    } else {
        Side::Endpoint
    }
}

/// Reports events to a connection in any order.
pub fn connection_events(data: &[u8]) {
    let Some((flags, data)) = data.split_first() else {
        return;
    };
    let machine = if flags & 1 == 0 {
        Connection::new(1_000)
    } else {
        Connection::expecting_header(1_000)
    };
    let events = data.as_chunks::<4>().0.iter().take(MAX_STEPS);
    confuse(machine, events.map(event));
}

fn event(&[kind, flags, high, low]: &[u8; 4]) -> (Event, u64) {
    let (side, flag) = (side(flags), flags & 2 != 0);
    let amount = u16::from_be_bytes([high, low]);
    let bytes = u32::from(amount) * 9;
    let event = match kind % 20 {
        0 => Event::HeaderReceived { drained: flag },
        1 => Event::HeaderRefused,
        2 => Event::Greeting {
            bytes: amount % 300,
        },
        3 => Event::NoEndpoint,
        4 => Event::ConnectFailed(match amount % 3 {
            0 => ConnectFailure::Refused,
            1 => ConnectFailure::Unanswered,
            _ => ConnectFailure::Local,
        }),
        5 => Event::HungUp(side),
        6 => Event::Failing(side),
        7 => Event::Ended(side),
        8 => Event::Failed(side),
        9 => Event::Inspected(match amount % 3 {
            0 => Finding::Quiet,
            1 => Finding::Slow,
            _ => Finding::Dead,
        }),
        10 => Event::Connected,
        11 => Event::Readable(side),
        12 => Event::Writable(side),
        13 => Event::Received {
            from: side,
            bytes,
            drained: flag,
        },
        14 => Event::ReceiveBlocked(side),
        15 => Event::Sent { to: side, bytes },
        17 => Event::Bypassing,
        18 => Event::ReceiveFailed(side),
        19 => Event::QueueInspected(match amount % 3 {
            0 => SendQueue::Empty,
            1 => SendQueue::Moving,
            _ => SendQueue::Stalled,
        }),
        _ => Event::SendBlocked(side),
    };
    // Half of the events come at once, the others up to a minute later; one of
    // them may be a timer.
    if flags & 4 == 0 {
        (event, 0)
    } else {
        (Event::Timer, u64::from(amount))
    }
}

/// Parses the first bytes of a client that must send a PROXY header.
pub fn proxy_header(data: &[u8]) {
    let parsed = proxy::parse(data);
    match parsed {
        Parsed::Header { len, addresses } => {
            assert!(len <= data.len() && len <= proxy::MAX_LEN);
            // The bytes after the header do not matter, and no part of the header
            // is enough.
            assert_eq!(proxy::parse(&data[..len]), parsed);
            for shorter in 0..len {
                assert_eq!(proxy::parse(&data[..shorter]), Parsed::Incomplete);
            }
            for version in [Version::V1, Version::V2] {
                let Some(addresses) = addresses else {
                    continue;
                };
                let written = proxy::header(version, &addresses);
                let expected = Parsed::Header {
                    len: written.len(),
                    addresses: Some(addresses.in_one_family()),
                };
                assert_eq!(proxy::parse(&written), expected);
            }
        }
        Parsed::Incomplete => {
            assert!(data.len() < proxy::MAX_LEN, "it would wait for ever");
            for shorter in 0..data.len() {
                assert_eq!(proxy::parse(&data[..shorter]), Parsed::Incomplete);
            }
        }
        Parsed::Malformed(_) => assert_stays_malformed(data),
    }
}

/// Refused bytes stay refused, regardless of the bytes that follow.
fn assert_stays_malformed(data: &[u8]) {
    let refused = |len: usize| matches!(proxy::parse(&data[..len]), Parsed::Malformed(_));
    let first = (0..=data.len()).find(|len| refused(*len));
    let first = first.expect("the whole is refused");
    for longer in first..=data.len().min(first + 100) {
        assert!(refused(longer), "{longer} bytes");
    }
}

/// Reads frames from the control socket with any content.
pub fn control_frames(data: &[u8]) {
    let mut codec = codec();
    let mut bytes = BytesMut::from(data);
    while let Ok(Some(frame)) = codec.decode(&mut bytes) {
        look_at(&frame);
    }
    // Also parse the data as the content of a frame, so that the fuzzer need not
    // find valid lengths first.
    look_at(data);
}

fn look_at(json: &[u8]) {
    assert_survives::<Hello>(json);
    assert_survives::<ServerFrame>(json);
    if let Some(call) = assert_survives::<Call>(json)
        && let Request::SetTable(table) = call.request
        && table.validate().is_ok()
    {
        assert_obeyed(&table);
    }
}

/// A parsed message is the same after it was written and parsed again.
fn assert_survives<T: Serialize + DeserializeOwned>(json: &[u8]) -> Option<T> {
    let understood: T = serde_json::from_slice(json).ok()?;
    let said = serde_json::to_vec(&understood).expect("what was JSON can be JSON");
    let again: T = serde_json::from_slice(&said).expect("it was said by us");
    let said_again = serde_json::to_vec(&again).expect("what was JSON can be JSON");
    assert_eq!(said, said_again);
    Some(understood)
}

/// The ports of a valid table choose only their own ready endpoints.
fn assert_obeyed(table: &Table) {
    for listener in &table.listeners {
        let port = Arc::new(Port::new(listener.listen, Hub::new()));
        let mut last = 0;
        port.update(listener, |listed| {
            last += 1;
            let key = EndpointKey(last);
            Arc::new(Endpoint::new(key, listener.listen, listed, Hub::new()))
        });
        let mut tried = Vec::new();
        for number in 0..12_u8 {
            let source = || Some(IpAddr::from([10, 0, 0, number]));
            let chosen = port.choose(&tried, source);
            let left = ready(listener).filter(|key| !tried.contains(key)).count();
            assert_eq!(chosen.is_some(), left > 0, "{left} left");
            let Some(lease) = chosen else {
                break;
            };
            let key = lease.endpoint().key;
            assert!(ready(listener).any(|ready| ready == key));
            // The second half of the endpoints fails, one after the other.
            if number >= 6 {
                tried.push(key);
            }
        }
    }
}

fn ready(listener: &Listener) -> impl Iterator<Item = EndpointKey> {
    let numbered = (1..).zip(&listener.endpoints);
    numbered
        .filter(|(_, endpoint)| endpoint.state == EndpointState::Ready)
        .map(|(number, _)| EndpointKey(number))
}

#[cfg(test)]
mod tests;
