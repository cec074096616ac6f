//! Requests to the Linux kernel through netlink: the socket, and the framing of messages and attributes.
//!
//! This crate must not know what a message means. Each caller has the constants and structures for its few requests.
//! A netlink library would take longer to compile than all of them, and would leave that code as long as it is.

#![cfg(target_os = "linux")]

use std::io;
use std::iter;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::buffer::spare_capacity;
use rustix::io::Errno;
use rustix::net::sockopt::set_socket_send_buffer_size_force;
use rustix::net::{
    AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send,
    socket_with,
};

// linux/netlink.h
/// Requests all objects of a kind.
pub const DUMP: u16 = 0x300;
/// Requests a final acknowledgement, which a request without [`DUMP`] needs.
pub const ACK: u16 = 4;
/// Fails if the object exists.
pub const EXCLUSIVE: u16 = 0x200;
/// Creates the object if it does not exist.
pub const CREATE: u16 = 0x400;
/// Adds the object at the end of its list.
pub const APPEND: u16 = 0x800;
const REQUEST: u16 = 1;
const ERROR: u16 = 2;
const DONE: u16 = 3;
const HEADER_LEN: usize = 16;
/// The other bits of an attribute's type are flags.
const KIND_MASK: u16 = 0x3fff;

/// The kernel never fills more than this with one part of a list.
const BUFFER_LEN: usize = 32 * 1024;

/// A netlink socket, for one request at a time. It stays in the network namespace in which it was opened.
#[derive(Debug)]
pub struct Netlink {
    socket: OwnedFd,
    sequence: AtomicU32,
}

impl Netlink {
    /// Opens a socket for devices, addresses, routes and filters.
    ///
    /// # Errors
    ///
    /// As for socket(2).
    pub fn route() -> io::Result<Self> {
        // No protocol means NETLINK_ROUTE.
        Self::open(None)
    }

    /// Opens a socket for sock_diag(7).
    ///
    /// # Errors
    ///
    /// As for socket(2).
    pub fn socket_diagnosis() -> io::Result<Self> {
        Self::open(Some(netlink::SOCK_DIAG))
    }

    /// Opens a socket for netfilter.
    ///
    /// # Errors
    ///
    /// As for socket(2).
    pub fn netfilter() -> io::Result<Self> {
        Self::open(Some(netlink::NETFILTER))
    }

    fn open(protocol: Option<Protocol>) -> io::Result<Self> {
        // The kernel responds before `send` and `recv` return, so a missing response is an error and not a wait.
        let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        Ok(Self {
            socket: socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, protocol)?,
            sequence: AtomicU32::new(0),
        })
    }

    /// Sends a request with [`DUMP`] or [`ACK`], and parses the body of each response.
    ///
    /// # Errors
    ///
    /// The error that the kernel reports for the request.
    pub fn query<T>(
        &self,
        kind: u16,
        flags: u16,
        body: &[u8],
        parse: impl Fn(&[u8]) -> Option<T>,
    ) -> io::Result<Vec<T>> {
        let sequence = self.sequence.fetch_add(1, Ordering::Relaxed);
        let request = frame(kind, flags, sequence, body);
        send(&self.socket, &request, SendFlags::empty())?;
        let (mut parsed, mut buffer) = (Vec::new(), Vec::with_capacity(BUFFER_LEN));
        loop {
            buffer.clear();
            recv(
                &self.socket,
                spare_capacity(&mut buffer),
                RecvFlags::empty(),
            )?;
            for (kind, in_reply_to, body) in messages(&buffer) {
                match (kind, number(body, 0).unwrap_or(0).cast_signed()) {
                    // The rest of an earlier request that failed.
                    _ if in_reply_to != sequence => {}
                    (ERROR | DONE, 0..) => return Ok(parsed),
                    (ERROR | DONE, code) => return Err(io::Error::from_raw_os_error(-code)),
                    _ => parsed.extend(parse(body)),
                }
            }
        }
    }

    /// Sends a request that has no response but its acknowledgement.
    ///
    /// # Errors
    ///
    /// The error that the kernel reports for the request.
    pub fn command(&self, kind: u16, flags: u16, body: &[u8]) -> io::Result<()> {
        self.query(kind, flags | ACK, body, |_| None::<()>)
            .map(drop)
    }

    /// Sends requests in one datagram, as a transaction needs it. Each has a kind, flags without [`ACK`], and a body.
    ///
    /// # Errors
    ///
    /// The first error that the kernel reports.
    pub fn batch(&self, requests: &[(u16, u16, Vec<u8>)]) -> io::Result<()> {
        let sequence = self.sequence.fetch_add(1, Ordering::Relaxed);
        let framed = requests
            .iter()
            .flat_map(|(kind, flags, body)| frame(*kind, *flags, sequence, body));
        let datagram = Vec::from_iter(framed);
        if datagram.len() > BUFFER_LEN {
            set_socket_send_buffer_size_force(&self.socket, datagram.len() + BUFFER_LEN)?;
        }
        send(&self.socket, &datagram, SendFlags::empty())?;
        // Only failures are answered. All answers are read, so that none fills the socket.
        let (mut result, mut answer) = (Ok(()), [0; HEADER_LEN + 4]);
        loop {
            match recv(&self.socket, &mut answer, RecvFlags::empty()) {
                Ok(_) if number(&answer, 8) == Some(sequence) => {
                    let code = number(&answer, HEADER_LEN).unwrap_or(0).cast_signed();
                    result = result.and(Err(io::Error::from_raw_os_error(-code)));
                }
                Ok(_) => {}
                Err(Errno::AGAIN) => return result,
                Err(error) => return result.and(Err(error.into())),
            }
        }
    }
}

impl AsFd for Netlink {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// Encodes an attribute, with its padding.
#[must_use]
pub fn encode(kind: u16, value: &[u8]) -> Vec<u8> {
    let len = 4 + value.len() as u16;
    let mut bytes = [&len.to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

/// The value of the first attribute of a kind.
#[must_use]
pub fn attribute(attributes: &[u8], wanted: u16) -> Option<&[u8]> {
    records(attributes).find_map(|record| {
        let kind = u16::from_ne_bytes(*record.get(2..)?.first_chunk()?);
        (kind & KIND_MASK == wanted).then(|| &record[4..])
    })
}

/// The value of an attribute that is a 32-bit number.
#[must_use]
pub fn number_attribute(attributes: &[u8], wanted: u16) -> Option<u32> {
    number(attribute(attributes, wanted)?, 0)
}

/// The 32-bit number at an offset, in the byte order of this machine.
#[must_use]
pub fn number(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*bytes.get(at..)?.first_chunk()?))
}

/// Attributes, or the next hops of a route: each begins with its length in two bytes.
pub fn records(mut rest: &[u8]) -> impl Iterator<Item = &[u8]> {
    iter::from_fn(move || {
        let len = usize::from(u16::from_ne_bytes(*rest.first_chunk()?));
        let record = rest.get(..len).filter(|_| len >= 4)?;
        rest = rest.get(len.next_multiple_of(4)..).unwrap_or_default();
        Some(record)
    })
}

fn frame(kind: u16, flags: u16, sequence: u32, body: &[u8]) -> Vec<u8> {
    let parts = [
        &((HEADER_LEN + body.len()) as u32).to_ne_bytes()[..],
        &kind.to_ne_bytes(),
        &(REQUEST | flags).to_ne_bytes(),
        &sequence.to_ne_bytes(),
        &[0; 4],
        body,
    ];
    parts.concat()
}

/// The kind, the sequence number and the body of each message.
fn messages(mut rest: &[u8]) -> impl Iterator<Item = (u16, u32, &[u8])> {
    iter::from_fn(move || {
        let len = number(rest, 0)? as usize;
        let kind = u16::from_ne_bytes(*rest.get(4..)?.first_chunk()?);
        let message = (kind, number(rest, 8)?, rest.get(HEADER_LEN..len)?);
        rest = rest.get(len.next_multiple_of(4)..).unwrap_or_default();
        Some(message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_are_found_after_padding_and_despite_flags() {
        let bytes = [encode(1, b"veth\0"), encode(0x8002, &7_u32.to_ne_bytes())].concat();
        assert_eq!(attribute(&bytes, 1), Some(&b"veth\0"[..]));
        assert_eq!(number_attribute(&bytes, 2), Some(7));
        assert_eq!(attribute(&bytes, 3), None);
        assert_eq!(attribute(&bytes[..bytes.len() - 1], 2), None);
        assert_eq!(attribute(&[0; 8], 0), None);
    }

    #[test]
    fn a_truncated_message_is_not_parsed() {
        let header = [20, 7, 3, 0].map(u32::to_ne_bytes).concat();
        let message = [&header[..], b"body"].concat();
        let parsed: Vec<_> = messages(&message).collect();
        assert_eq!(parsed, [(7, 3, &b"body"[..])]);
        for len in 0..message.len() {
            assert_eq!(messages(&message[..len]).count(), 0, "{len}");
        }
    }

    #[test]
    fn the_kernel_reports_errors_and_lists() {
        const RTM_GETLINK: u16 = 18;
        let netlink = Netlink::route().unwrap();
        let missing = [0, i32::MAX, 0, 0].map(i32::to_ne_bytes).concat();
        let error = netlink.command(RTM_GETLINK, 0, &missing).unwrap_err();
        assert_eq!(error.raw_os_error(), Some(Errno::NODEV.raw_os_error()));
        let indexes = netlink.query(RTM_GETLINK, DUMP, &[0; 16], |body| number(body, 4));
        assert!(indexes.unwrap().contains(&1), "loopback is missing");
    }
}
