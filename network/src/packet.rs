//! Sends packets to containers of this host, from any address and port.
//!
//! A socket that is bound to the source would fail whenever a program of the host listens on this
//! port on all addresses. Clients ignore answers from another port, so packets are composed here and
//! sent through a raw socket.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::atomic::{AtomicU32, Ordering};

use socket2::{Domain, Protocol, Socket, Type};

pub(crate) const IP_HEADER_LEN: usize = 20;
const UDP_HEADER_LEN: usize = 8;
/// Fragments have this length if the whole packet is too long for the network of the container. No
/// network that can carry IPv6 needs shorter ones.
const FRAGMENT_LEN: usize = 1280 - IP_HEADER_LEN;
/// No packet is longer than this.
pub(crate) const MAX_PACKET: usize = u16::MAX as usize;

/// `IPPROTO_RAW`: packets are sent with their IP headers, and none are received.
const WITH_HEADERS: i32 = 255;
const UDP: u8 = 17;
const MORE_FRAGMENTS: u16 = 0x2000;

/// `EMSGSIZE`.
const TOO_LONG: i32 = rustix::io::Errno::MSGSIZE.raw_os_error();

/// Sends datagrams. All threads share it.
#[derive(Debug)]
pub(crate) struct Sender {
    socket: Socket,
    /// The number of datagrams that were sent in fragments.
    fragmented: AtomicU32,
}

impl Sender {
    pub(crate) fn open() -> io::Result<Self> {
        Ok(Self {
            socket: raw_socket()?,
            fragmented: AtomicU32::default(),
        })
    }

    /// Sends a datagram. One that the container's host cannot take at the moment is an error, not a
    /// delay.
    pub(crate) fn send(
        &self,
        source: SocketAddrV4,
        destination: SocketAddrV4,
        payload: &[u8],
    ) -> io::Result<()> {
        let datagram = datagram(source, destination, payload)?;
        self.send_packet(UDP, *source.ip(), *destination.ip(), &datagram)
    }

    /// As [`Self::send`], for a message of any protocol, with that protocol's header.
    pub(crate) fn send_packet(
        &self,
        protocol: u8,
        source: Ipv4Addr,
        destination: Ipv4Addr,
        message: &[u8],
    ) -> io::Result<()> {
        let to = SocketAddrV4::new(destination, 0).into();
        let send = |identification, max| {
            packets(protocol, source, destination, message, identification, max)
                .try_for_each(|packet| self.socket.send_to(&packet, &to).map(drop))
        };
        // The kernel chooses the identification of a packet that has none.
        match send(0, MAX_PACKET) {
            Err(error) if error.raw_os_error() == Some(TOO_LONG) => {
                // All fragments need the same one, and the next datagram another one.
                let count = self.fragmented.fetch_add(1, Ordering::Relaxed);
                let identification = 1 + count % u32::from(u16::MAX);
                send(identification as u16, FRAGMENT_LEN)
            }
            sent => sent,
        }
    }
}

/// Opens a socket for packets with [`ip_header`].
pub(crate) fn raw_socket() -> io::Result<Socket> {
    let protocol = Protocol::from(WITH_HEADERS);
    let socket = Socket::new(Domain::IPV4, Type::RAW, Some(protocol))?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// The header of a packet. The kernel adds its length and its checksum.
pub(crate) fn ip_header(
    protocol: u8,
    source: Ipv4Addr,
    destination: Ipv4Addr,
    fragment: Fragment,
) -> [u8; IP_HEADER_LEN] {
    let [i, j] = fragment.identification.to_be_bytes();
    let [k, l] = fragment.offset.to_be_bytes();
    let ([a, b, c, d], [e, f, g, h]) = (source.octets(), destination.octets());
    // The first fields are version 4, a header of 5 words, the type of service, and the length. Those
    // in the middle are the time to live, the protocol and the checksum.
    [
        0x45, 0, 0, 0, i, j, k, l, 64, protocol, 0, 0, a, b, c, d, e, f, g, h,
    ]
}

/// Which part of a datagram a packet contains. The default is all.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Fragment {
    identification: u16,
    /// In units of 8 bytes, with [`MORE_FRAGMENTS`].
    offset: u16,
}

/// The Internet checksum (RFC 1071).
pub(crate) fn checksum(bytes: &[u8]) -> u16 {
    let words = bytes.chunks(2);
    let mut sum: u32 = words
        .map(|word| {
            u32::from(u16::from_be_bytes([
                word[0],
                word.get(1).copied().unwrap_or(0),
            ]))
        })
        .sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !(sum as u16)
}

/// Adds the UDP header.
fn datagram(
    source: SocketAddrV4,
    destination: SocketAddrV4,
    payload: &[u8],
) -> io::Result<Vec<u8>> {
    let len = UDP_HEADER_LEN + payload.len();
    let header_len = u16::try_from(len + IP_HEADER_LEN).map(|all| all - IP_HEADER_LEN as u16);
    let header_len = header_len.map_err(|_| io::Error::from_raw_os_error(TOO_LONG))?;
    let mut datagram = Vec::with_capacity(len);
    datagram.extend(source.port().to_be_bytes());
    datagram.extend(destination.port().to_be_bytes());
    datagram.extend(header_len.to_be_bytes());
    // No checksum: the packet does not leave this host.
    datagram.extend([0, 0]);
    datagram.extend(payload);
    Ok(datagram)
}

/// Splits a datagram into packets with at most `max` bytes after the IP header.
fn packets(
    protocol: u8,
    source: Ipv4Addr,
    destination: Ipv4Addr,
    datagram: &[u8],
    identification: u16,
    max: usize,
) -> impl Iterator<Item = Vec<u8>> {
    // Offsets count units of 8 bytes.
    let units = max / 8;
    let last = datagram.len().div_ceil(units * 8) - 1;
    let parts = datagram.chunks(units * 8).enumerate();
    parts.map(move |(number, part)| {
        let more = if number < last { MORE_FRAGMENTS } else { 0 };
        let fragment = Fragment {
            identification,
            offset: (number * units) as u16 | more,
        };
        [
            &ip_header(protocol, source, destination, fragment)[..],
            part,
        ]
        .concat()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(10, 208, 0, 1), 53);
    const DESTINATION: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(10, 208, 0, 20), 999);

    /// The offsets of the fragments in bytes, and whether more follow.
    fn split(payload: usize, max: usize) -> Vec<(usize, bool)> {
        let datagram = datagram(SOURCE, DESTINATION, &vec![7; payload]).unwrap();
        let mut joined: Vec<u8> = Vec::new();
        let offsets =
            packets(UDP, *SOURCE.ip(), *DESTINATION.ip(), &datagram, 1, max).map(|packet| {
                let field = u16::from_be_bytes([packet[6], packet[7]]);
                joined.extend(&packet[IP_HEADER_LEN..]);
                let offset = usize::from(field & !MORE_FRAGMENTS) * 8;
                (offset, field & MORE_FRAGMENTS != 0)
            });
        let offsets = offsets.collect();
        assert_eq!(joined, datagram);
        offsets
    }

    #[test]
    fn long_datagrams_are_split() {
        assert_eq!(split(0, FRAGMENT_LEN), [(0, false)]);
        assert_eq!(split(1248, FRAGMENT_LEN), [(0, false)]);
        assert_eq!(split(1249, FRAGMENT_LEN), [(0, true), (1256, false)]);
        assert_eq!(split(65_507, MAX_PACKET), [(0, false)]);
        assert_eq!(split(65_507, FRAGMENT_LEN).len(), 53);
        datagram(SOURCE, DESTINATION, &[0; 65_508]).unwrap_err();
    }
}
