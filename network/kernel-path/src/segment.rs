//! Builds TCP segments, and lets them arrive at a device of this host.

use std::io;
use std::net::SocketAddrV4;
use std::os::fd::{AsFd, OwnedFd};

use socket2::{Domain, Socket, Type};

use swarmlet_netlink::Netlink;

use crate::links::Link;
use crate::{attachment, system};

pub(crate) const SYN: u8 = 2;
pub(crate) const ACK: u8 = 16;
const TCP: u8 = 6;

/// The same in every network namespace.
const LOOPBACK: u32 = 1;
/// For local experiments (IEEE 802).
const PROTOCOL: u16 = 0x88b5;

/// A segment without payload.
pub(crate) struct Segment<'a> {
    pub(crate) from: SocketAddrV4,
    pub(crate) to: SocketAddrV4,
    pub(crate) seq: u32,
    pub(crate) ack: u32,
    pub(crate) flags: u8,
    /// Whole words, and at most ten.
    pub(crate) options: &'a [u8],
}

/// Lets frames pass the program and the firewall like those from the network, which no socket can do. For a moment, a
/// filter on the loopback device redirects each frame to the device whose index is in its source address.
pub(crate) struct Injector {
    program: OwnedFd,
    /// Kept, because closing such a socket takes milliseconds.
    socket: Option<Socket>,
}

impl Segment<'_> {
    pub(crate) fn packet(&self) -> Vec<u8> {
        let addresses = [self.from.ip().octets(), self.to.ip().octets()].concat();
        let len = 20 + self.options.len() as u8;
        let mut tcp = [
            &self.from.port().to_be_bytes()[..],
            &self.to.port().to_be_bytes(),
            &self.seq.to_be_bytes(),
            &self.ack.to_be_bytes(),
            &[(len / 4) << 4, self.flags, 0xff, 0xff],
            &[0; 4],
            self.options,
        ]
        .concat();
        let sum = checksum(&[&addresses[..], &[0, TCP, 0, len], &tcp].concat());
        tcp[16..18].copy_from_slice(&sum.to_be_bytes());
        let mut ip = [
            &[0x45, 0, 0, 20 + len, 0, 0, 0x40, 0, 64, TCP, 0, 0],
            &addresses[..],
        ]
        .concat();
        let sum = checksum(&ip);
        ip[10..12].copy_from_slice(&sum.to_be_bytes());
        [ip, tcp].concat()
    }

    /// For [`Injector::inject`].
    pub(crate) fn frame_at(&self, link: &Link) -> Vec<u8> {
        [
            &link.hardware_address[..],
            &[2, 0],
            &link.index.to_ne_bytes(),
            &[8, 0],
            &self.packet(),
        ]
        .concat()
    }
}

impl Injector {
    pub(crate) fn new(program: OwnedFd) -> Self {
        Self {
            program,
            socket: None,
        }
    }

    pub(crate) fn inject(&mut self, netlink: &Netlink, frames: &[Vec<u8>]) -> io::Result<()> {
        if frames.is_empty() {
            return Ok(());
        }
        let socket = match &mut self.socket {
            Some(socket) => socket,
            // Without a protocol, it receives nothing.
            none => none.insert(Socket::new(Domain::PACKET, Type::RAW, None)?),
        };
        let send = |frame: &Vec<u8>| system::send_frame(socket.as_fd(), LOOPBACK, PROTOCOL, frame);
        attachment::at_egress(netlink, (LOOPBACK, PROTOCOL), self.program.as_fd(), || {
            frames.iter().try_for_each(send)
        })
    }
}

pub(crate) fn checksum(bytes: &[u8]) -> u16 {
    let words = bytes
        .as_chunks()
        .0
        .iter()
        .map(|&word| u32::from(u16::from_be_bytes(word)));
    let sum: u32 = words.sum();
    let sum = (sum & 0xffff) + (sum >> 16);
    !((sum & 0xffff) + (sum >> 16)) as u16
}
