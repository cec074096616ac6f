//! The SYN that asks a peer's program whether options reach it. program/option.h answers it.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};

use rustix::net::sockopt::set_socket_send_buffer_size_force;
use socket2::{Domain, Protocol, Socket, Type};

use crate::label::sip_hash;
use crate::layout::Ticks;
use crate::segment::{SYN, Segment};
use crate::{Key, PORT};

const SOURCE_PORT: u16 = 1024;
const OPTION_KIND: u8 = 253;
const OPTION_LEN: u8 = 20;
const OPTION_V1: u32 = 1;

/// Probes for lost hosts wait for ARP in this buffer, and must not keep the others from being sent.
const BUFFER_LEN: usize = 8 << 20;

pub(crate) struct Prober(Socket);

impl Prober {
    pub(crate) fn open() -> io::Result<Self> {
        // With this protocol, the socket receives nothing.
        let socket = Socket::new(
            Domain::IPV4,
            Type::RAW,
            Some(Protocol::from(libc::IPPROTO_RAW)),
        )?;
        socket.set_nonblocking(true)?;
        set_socket_send_buffer_size_force(&socket, BUFFER_LEN)?;
        Ok(Self(socket))
    }

    pub(crate) fn send(&self, key: Key, source: Ipv4Addr, peer: Ipv4Addr) -> io::Result<()> {
        let packet = packet(key, source, peer, Ticks::now());
        self.0
            .send_to(&packet, &SocketAddrV4::new(peer, 0).into())
            .map(drop)
    }
}

fn packet(key: Key, source: Ipv4Addr, peer: Ipv4Addr, now: Ticks) -> Vec<u8> {
    let addresses = [source.octets(), peer.octets()].concat();
    let start = [
        &SOURCE_PORT.to_be_bytes()[..],
        &PORT.to_be_bytes(),
        &now.0.to_be_bytes(),
    ]
    .concat();
    // A probe names no client and no target.
    let signed = [&addresses[..], &start, &[0; 12], &OPTION_V1.to_le_bytes()].concat();
    let code = sip_hash(key.0, &signed).to_le_bytes();
    let option = [
        &[OPTION_KIND, OPTION_LEN][..],
        &[0; 12],
        &code[4..6],
        &code[..4],
    ]
    .concat();
    let segment = Segment {
        from: SocketAddrV4::new(source, SOURCE_PORT),
        to: SocketAddrV4::new(peer, PORT),
        seq: now.0,
        ack: 0,
        flags: SYN,
        options: &option,
    };
    segment.packet()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_has_a_valid_checksum_and_a_code_for_its_time_and_peer() {
        let probe = |peer: u8, now| {
            packet(
                Key([1; 16]),
                [10, 0, 0, 1].into(),
                [10, 0, 0, peer].into(),
                Ticks(now),
            )
        };
        let first = probe(2, 5);
        assert_eq!(first.len(), usize::from(first[3]));
        assert_eq!(
            crate::segment::checksum(&[&first[12..], &[0, 6, 0, 40]].concat()),
            0
        );
        assert_ne!(first[54..], probe(2, 6)[54..]);
        assert_ne!(first[54..], probe(3, 5)[54..]);
    }
}
