//! Requests to the kernel's tables of devices, addresses, routes and filters.

use std::io;
use std::iter;
use std::os::fd::{AsFd, OwnedFd};

use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, recv, send, socket_with,
};

use crate::system;

// linux/netlink.h
pub(crate) const DUMP: u16 = 0x300;
pub(crate) const ACK: u16 = 4;
pub(crate) const EXCLUSIVE: u16 = 0x200;
pub(crate) const CREATE: u16 = 0x400;
const REQUEST: u16 = 1;
const ERROR: u16 = 2;
const DONE: u16 = 3;
const HEADER_LEN: usize = 16;
/// The other bits of an attribute's type are flags.
const KIND_MASK: u16 = 0x3fff;

/// The kernel never fills more than this with one part of a list.
const BUFFER_LEN: usize = 32 * 1024;

/// It stays in the network namespace in which it was opened.
pub(crate) struct Netlink {
    socket: OwnedFd,
    buffer: Vec<u8>,
    sequence: u32,
}

impl Netlink {
    pub(crate) fn open() -> io::Result<Self> {
        // No protocol means NETLINK_ROUTE.
        let socket = socket_with(
            AddressFamily::NETLINK,
            SocketType::RAW,
            SocketFlags::CLOEXEC,
            None,
        )?;
        system::check_strictly(socket.as_fd())?;
        Ok(Self {
            socket,
            buffer: vec![0; BUFFER_LEN],
            sequence: 0,
        })
    }

    pub(crate) fn namespace_cookie(&self) -> io::Result<u64> {
        system::namespace_cookie(self.socket.as_fd())
    }

    /// Sends a request with `DUMP` or `ACK`, and returns what `parse` makes of the answers.
    pub(crate) fn ask<T>(
        &mut self,
        kind: u16,
        flags: u16,
        body: &[u8],
        parse: impl Fn(&[u8]) -> Option<T>,
    ) -> io::Result<Vec<T>> {
        self.sequence = self.sequence.wrapping_add(1);
        let request = [
            &((HEADER_LEN + body.len()) as u32).to_ne_bytes()[..],
            &kind.to_ne_bytes(),
            &(REQUEST | flags).to_ne_bytes(),
            &self.sequence.to_ne_bytes(),
            &[0; 4],
            body,
        ];
        send(&self.socket, &request.concat(), SendFlags::empty())?;
        let mut answers = Vec::new();
        loop {
            let receive = || recv(&self.socket, &mut self.buffer[..], RecvFlags::empty());
            let (len, _) = rustix::io::retry_on_intr(receive)?;
            for (kind, sequence, body) in messages(&self.buffer[..len]) {
                match (kind, number(body, 0).unwrap_or(0).cast_signed()) {
                    _ if sequence != self.sequence => {}
                    (ERROR | DONE, 0..) => return Ok(answers),
                    (ERROR | DONE, code) => return Err(io::Error::from_raw_os_error(-code)),
                    _ => answers.extend(parse(body)),
                }
            }
        }
    }

    pub(crate) fn command(&mut self, kind: u16, flags: u16, body: &[u8]) -> io::Result<()> {
        self.ask(kind, flags | ACK, body, |_| None::<()>).map(drop)
    }
}

pub(crate) fn encode(kind: u16, value: &[u8]) -> Vec<u8> {
    let len = 4 + value.len() as u16;
    let mut bytes = [&len.to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

pub(crate) fn attribute(attributes: &[u8], wanted: u16) -> Option<&[u8]> {
    records(attributes).find_map(|record| {
        let kind = u16::from_ne_bytes(*record.get(2..)?.first_chunk()?);
        (kind & KIND_MASK == wanted).then(|| &record[4..])
    })
}

pub(crate) fn number_attribute(attributes: &[u8], wanted: u16) -> Option<u32> {
    number(attribute(attributes, wanted)?, 0)
}

pub(crate) fn number(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(*bytes.get(at..)?.first_chunk()?))
}

/// Attributes, or the next hops of a route: each begins with its length in two bytes.
pub(crate) fn records(mut rest: &[u8]) -> impl Iterator<Item = &[u8]> {
    iter::from_fn(move || {
        let len = usize::from(u16::from_ne_bytes(*rest.first_chunk()?));
        let record = rest.get(..len).filter(|_| len >= 4)?;
        rest = rest.get(len.next_multiple_of(4)..).unwrap_or_default();
        Some(record)
    })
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
}
