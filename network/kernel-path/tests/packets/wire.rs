//! Crafts and captures TCP segments.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Instant;

use rustix::net::{RecvFlags, SendFlags, SocketAddrAny, recvfrom, sendto};
use socket2::{Domain, Protocol, Socket, Type};

use crate::network::Machine;
use crate::sockets::PATIENCE;

pub(crate) const FIN: u8 = 0x01;
pub(crate) const SYN: u8 = 0x02;
pub(crate) const RST: u8 = 0x04;
pub(crate) const ACK: u8 = 0x10;

const TCP: u8 = 6;
const ETH_P_IP: u16 = 0x0800;
const IPPROTO_RAW: i32 = 255;

/// A segment without payload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Segment {
    pub(crate) from: SocketAddrV4,
    pub(crate) to: SocketAddrV4,
    pub(crate) seq: u32,
    pub(crate) ack: u32,
    pub(crate) flags: u8,
    pub(crate) options: Vec<u8>,
}

impl Segment {
    pub(crate) fn syn(from: SocketAddrV4, to: SocketAddrV4) -> Self {
        Self {
            from,
            to,
            seq: 1_000_000,
            ack: 0,
            flags: SYN,
            // An MSS of 1460.
            options: vec![2, 4, 5, 180],
        }
    }

    fn parse(packet: &[u8]) -> Option<Self> {
        let tcp = packet.get(20..).filter(|_| packet[9] == TCP)?;
        let word =
            |bytes: &[u8], at: usize| u32::from_be_bytes(bytes[at..][..4].try_into().unwrap());
        let ports = word(tcp, 0);
        Some(Self {
            from: SocketAddrV4::new(word(packet, 12).into(), (ports >> 16) as u16),
            to: SocketAddrV4::new(word(packet, 16).into(), ports as u16),
            seq: word(tcp, 4),
            ack: word(tcp, 8),
            flags: tcp[13] & (FIN | SYN | RST | ACK),
            options: tcp[20..usize::from(tcp[12] >> 4) * 4].to_vec(),
        })
    }

    fn packet(&self) -> Vec<u8> {
        let tcp_len = 20 + self.options.len() as u8;
        let mut packet = vec![0x45, 0, 0, 20 + tcp_len, 0, 0, 0x40, 0, 64, TCP, 0, 0];
        packet.extend(self.from.ip().octets());
        packet.extend(self.to.ip().octets());
        let of_header = checksum(0, &packet);
        packet[10..12].copy_from_slice(&of_header);
        packet.extend(self.from.port().to_be_bytes());
        packet.extend(self.to.port().to_be_bytes());
        packet.extend(self.seq.to_be_bytes());
        packet.extend(self.ack.to_be_bytes());
        packet.extend([(tcp_len / 4) << 4, self.flags, 0xff, 0xff, 0, 0, 0, 0]);
        packet.extend(&self.options);
        let of_segment = checksum(u32::from(TCP + tcp_len), &packet[12..]);
        packet[36..38].copy_from_slice(&of_segment);
        packet
    }

    /// The place of the kernel path's option in `options`.
    pub(crate) fn own_option(&self) -> std::ops::Range<usize> {
        let mut at = 0;
        loop {
            match self.options[at..] {
                [1, ..] => at += 1,
                [253 | 254, len, ..] => return at..at + usize::from(len),
                [2..=252, len, ..] => at += usize::from(len),
                _ => panic!("the option is missing in {self:?}"),
            }
        }
    }
}

fn checksum(mut sum: u32, bytes: &[u8]) -> [u8; 2] {
    for pair in bytes.chunks(2) {
        sum += u32::from(pair[0]) << 8 | u32::from(pair[1]);
    }
    sum = (sum & 0xffff) + (sum >> 16);
    (!((sum + (sum >> 16)) as u16)).to_be_bytes()
}

/// Sends segments with any source address.
pub(crate) struct Sender(Socket);

impl Sender {
    pub(crate) fn on(machine: Machine) -> Self {
        let raw = || Socket::new(Domain::IPV4, Type::RAW, Some(IPPROTO_RAW.into()));
        Self(machine.inside(raw).unwrap())
    }

    pub(crate) fn send(&self, segment: &Segment) {
        self.send_via(*segment.to.ip(), segment);
    }

    /// Hands the segment to `neighbour`, regardless of its destination.
    pub(crate) fn send_via(&self, neighbour: Ipv4Addr, segment: &Segment) {
        let next = SocketAddrV4::new(neighbour, 0);
        self.0.send_to(&segment.packet(), &next.into()).unwrap();
    }
}

/// Collects the segments that reach the stack of a machine, before its firewall.
pub(crate) struct Capture {
    socket: Socket,
    last_sender: Option<SocketAddrAny>,
}

impl Capture {
    pub(crate) fn on(machine: Machine) -> Self {
        let protocol = Protocol::from(i32::from(ETH_P_IP.to_be()));
        let open = || Socket::new(Domain::PACKET, Type::DGRAM, Some(protocol));
        let socket = machine.inside(open).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        Self {
            socket,
            last_sender: None,
        }
    }

    /// Waits for a segment that is `wanted`, and discards the earlier ones.
    #[track_caller]
    pub(crate) fn find(&mut self, wanted: impl Fn(&Segment) -> bool) -> Segment {
        let started = Instant::now();
        let mut others = Vec::new();
        while started.elapsed() < PATIENCE {
            match self.receive(RecvFlags::empty()) {
                Some(segment) if wanted(&segment) => return segment,
                other => others.extend(other),
            }
        }
        panic!("the segment has not arrived, only {others:?}");
    }

    /// The segments that have arrived so far.
    pub(crate) fn drain(&mut self) -> Vec<Segment> {
        std::iter::from_fn(|| self.receive(RecvFlags::DONTWAIT)).collect()
    }

    /// Sends a segment to the neighbour that sent the last one. Like a network card, it pads the frame to 60 bytes.
    pub(crate) fn answer_padded(&self, segment: &Segment) {
        let mut packet = segment.packet();
        packet.resize(packet.len().max(46), 0xaa);
        let neighbour = self.last_sender.as_ref().unwrap();
        sendto(&self.socket, &packet, SendFlags::empty(), neighbour).unwrap();
    }

    fn receive(&mut self, flags: RecvFlags) -> Option<Segment> {
        loop {
            let mut headers = [0; 80];
            let (count, _, sender) = match recvfrom(&self.socket, &mut headers, flags) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => return None,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                received => received.unwrap(),
            };
            if let Some(segment) = Segment::parse(&headers[..count]) {
                self.last_sender = sender;
                return Some(segment);
            }
        }
    }
}
