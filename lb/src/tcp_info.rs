//! Detects whether the peer of a silent connection is still alive.
//!
//! The kernel's own mechanisms do not distinguish dead peers from slow ones:
//!
//! - Keepalive sends no probes while data is unacknowledged.
//! - Retransmissions alone take a quarter of an hour to give up.
//! - `TCP_USER_TIMEOUT` also gives up on a peer that answers every window probe but
//!   keeps its window closed, which is what a slow reader does.
//!
//! So this module asks the kernel for the connection's state: how much data is
//! outstanding, how long ago the last acknowledgement arrived, and how many
//! retransmissions or window probes are unanswered. A peer counts as dead only if
//! several of these are unanswered for longer than a limit. A live peer answers
//! each of them, even if it does not read for a long time.
//!
//! The query uses the kernel's socket-diagnosis interface (sock_diag(7)) for a
//! single socket, identified by its addresses. It also reports the socket's owner.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    os::fd::AsFd,
};

use rustix::net::{getpeername, getsockname};
use swarmlet_netlink::{ACK, Netlink, attribute, number};

use crate::connection::{Finding, SendQueue};

/// Minimum number of consecutive unanswered packets for a dead peer: one may be in
/// transit, and one may be lost.
const UNANSWERED_LIMIT: u8 = 3;

// linux/sock_diag.h, linux/inet_diag.h
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const AF_INET: u8 = 2;
const AF_INET6: u8 = 10;
const IPPROTO_TCP: u8 = 6;
const INET_DIAG_INFO: u16 = 2;
const ALL_STATES: u32 = u32::MAX;
const NO_COOKIE: [u8; 8] = [0xff; 8];
/// Bytes of the reply before its attributes: `struct inet_diag_msg`.
const REPLY_HEADER_LEN: usize = 72;
/// Offset of the write queue's length in the reply.
const WRITE_QUEUE_AT: usize = 4 + 48 + 8;
/// Offset of the owner's user ID in the reply.
const OWNER_AT: usize = WRITE_QUEUE_AT + 4;

/// Queries the kernel. The netlink socket is opened with the first query.
#[derive(Debug, Default)]
pub struct TcpInfoReader {
    netlink: Option<Netlink>,
}

/// The kernel's state of one socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct TcpInfo {
    /// Unacknowledged bytes, including those not sent yet.
    outstanding: u32,
    /// Retransmissions or window probes since the last acknowledgement.
    unanswered: u8,
    last_ack_ms: u32,
    /// Window probes do not count.
    last_data_sent_ms: u32,
}

impl TcpInfoReader {
    /// Opens its socket at once, because later there may be no descriptor left. If that fails, the first query tries again.
    pub(crate) fn opened() -> Self {
        Self {
            netlink: Netlink::socket_diagnosis().ok(),
        }
    }

    /// The worst finding among a connection's sockets. A peer may leave data
    /// unacknowledged for `limit_ms`. If the kernel does not answer, the result is
    /// [`Finding::Quiet`], and the kernel's retransmission limit decides.
    pub fn inspect<S: AsFd>(&mut self, sockets: impl Iterator<Item = S>, limit_ms: u64) -> Finding {
        let mut worst = Finding::Quiet;
        for socket in sockets {
            match self.ask(socket) {
                Ok(info) => match info.judge(limit_ms) {
                    Finding::Dead => return Finding::Dead,
                    Finding::Slow => worst = Finding::Slow,
                    Finding::Quiet => {}
                },
                Err(error) => tracing::debug!(%error, "cannot read the TCP state of a socket"),
            }
        }
        worst
    }

    /// Whether a socket's peer has taken all bytes. It may take none for `limit_ms`. A socket that the kernel does not
    /// report has lost its connection.
    pub(crate) fn send_queue(&mut self, socket: impl AsFd, limit_ms: u64) -> SendQueue {
        self.ask(socket)
            .map_or(SendQueue::Stalled, |info| info.send_queue(limit_ms))
    }

    fn ask(&mut self, socket: impl AsFd) -> io::Result<TcpInfo> {
        let local = SocketAddr::try_from(getsockname(&socket)?)?;
        let peer = getpeername(&socket)?.ok_or(io::ErrorKind::NotConnected)?;
        self.query(local, SocketAddr::try_from(peer)?, TcpInfo::read)
    }

    /// The ID of the user who has created the socket of this machine with these addresses.
    ///
    /// # Errors
    ///
    /// There is no such socket, or the kernel does not support the query.
    pub fn owner(&mut self, local: SocketAddr, peer: SocketAddr) -> io::Result<u32> {
        self.query(local, peer, |answer| number(answer, OWNER_AT))
    }

    fn query<T>(
        &mut self,
        local: SocketAddr,
        peer: SocketAddr,
        read: impl Fn(&[u8]) -> Option<T>,
    ) -> io::Result<T> {
        let netlink = match &self.netlink {
            Some(netlink) => netlink,
            None => self.netlink.insert(Netlink::socket_diagnosis()?),
        };
        let mut found = netlink.query(SOCK_DIAG_BY_FAMILY, ACK, &request(local, peer), read)?;
        found
            .pop()
            .ok_or_else(|| io::Error::other("no such socket"))
    }
}

impl TcpInfo {
    fn read(answer: &[u8]) -> Option<Self> {
        let info = attribute(answer.get(REPLY_HEADER_LEN..)?, INET_DIAG_INFO)?;
        // struct tcp_info: state, ca_state, retransmits, probes, ...
        Some(Self {
            outstanding: number(answer, WRITE_QUEUE_AT)?,
            unanswered: (*info.get(2)?).max(*info.get(3)?),
            last_ack_ms: number(info, 56)?,
            last_data_sent_ms: number(info, 44)?,
        })
    }

    fn send_queue(self, limit_ms: u64) -> SendQueue {
        match self.judge(limit_ms) {
            Finding::Quiet => SendQueue::Empty,
            Finding::Slow if u64::from(self.last_data_sent_ms) < limit_ms => SendQueue::Moving,
            Finding::Slow | Finding::Dead => SendQueue::Stalled,
        }
    }

    fn judge(self, limit_ms: u64) -> Finding {
        if self.outstanding == 0 {
            Finding::Quiet
        } else if self.unanswered >= UNANSWERED_LIMIT && u64::from(self.last_ack_ms) >= limit_ms {
            Finding::Dead
        } else {
            Finding::Slow
        }
    }
}

/// Builds an `inet_diag_req_v2`.
fn request(local: SocketAddr, peer: SocketAddr) -> Vec<u8> {
    let family = if local.is_ipv4() { AF_INET } else { AF_INET6 };
    let mut bytes = vec![family, IPPROTO_TCP, 1 << (INET_DIAG_INFO - 1), 0];
    bytes.extend(ALL_STATES.to_ne_bytes());
    bytes.extend(local.port().to_be_bytes());
    bytes.extend(peer.port().to_be_bytes());
    bytes.extend(address_field(local.ip()));
    bytes.extend(address_field(peer.ip()));
    bytes.extend(scope(local).to_ne_bytes());
    bytes.extend(NO_COOKIE);
    bytes
}

fn address_field(ip: IpAddr) -> [u8; 16] {
    match ip {
        IpAddr::V4(ip) => {
            let mut field = [0; 16];
            field[..4].copy_from_slice(&ip.octets());
            field
        }
        IpAddr::V6(ip) => ip.octets(),
    }
}

/// A link-local address is ambiguous without its interface.
fn scope(address: SocketAddr) -> u32 {
    match address {
        SocketAddr::V4(_) => 0,
        SocketAddr::V6(address) => address.scope_id(),
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read, Write},
        net::{TcpListener, TcpStream},
    };

    use super::*;

    const LIMIT_MS: u64 = 30_000;

    fn pair(address: &str) -> Option<(TcpStream, TcpStream)> {
        let listener = TcpListener::bind(address).ok()?;
        let near = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (far, _) = listener.accept().unwrap();
        near.set_nonblocking(true).unwrap();
        Some((near, far))
    }

    #[track_caller]
    fn check(address: &str) {
        let Some((mut near, mut far)) = pair(address) else {
            println!("{address} is not of this machine");
            return;
        };
        let mut reader = TcpInfoReader::default();
        assert_eq!(reader.ask(&near).unwrap().outstanding, 0);
        assert_eq!(
            reader.inspect([&near, &far].into_iter(), LIMIT_MS),
            Finding::Quiet
        );
        // Until the peer's window is closed and the local queue is full.
        let mut total = 0;
        while let Ok(count) = near.write(&[7; 65536]) {
            total += count;
        }
        let info = reader.ask(&near).unwrap();
        assert!(info.outstanding > 0, "{info:?}");
        assert_eq!(
            reader.inspect([&near, &far].into_iter(), LIMIT_MS),
            Finding::Slow
        );
        assert_eq!(reader.send_queue(&near, LIMIT_MS), SendQueue::Moving);
        assert_eq!(reader.send_queue(&near, 0), SendQueue::Stalled);
        far.read_exact(&mut vec![0; total]).unwrap();
        // The last acknowledgement may be delayed.
        let acknowledged = (0..200).any(|_| {
            std::thread::sleep(std::time::Duration::from_millis(10));
            reader.inspect([&near].into_iter(), LIMIT_MS) == Finding::Quiet
        });
        assert!(acknowledged);
        assert_eq!(reader.send_queue(&near, 0), SendQueue::Empty);
    }

    #[test]
    fn the_kernel_tells_of_both_families() {
        check("127.0.0.1:0");
        check("[::1]:0");
    }

    #[test]
    fn the_owner_of_a_client_is_found_also_if_its_socket_is_for_ipv6() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (server, user) = (
            listener.local_addr().unwrap(),
            rustix::process::geteuid().as_raw(),
        );
        let mut reader = TcpInfoReader::default();
        assert_eq!(reader.owner(server, server).unwrap(), user, "the listener");
        for address in ["127.0.0.1", "::ffff:127.0.0.1"] {
            let socket = TcpStream::connect((address, server.port())).unwrap();
            // Root can give a socket away, and its own ID would also be read from a wrong offset.
            let expected =
                std::os::unix::fs::fchown(&socket, Some(4321), None).map_or(user, |()| 4321);
            let (_accepted, client) = listener.accept().unwrap();
            assert_eq!(reader.owner(client, server).unwrap(), expected);
        }
        reader
            .owner("127.0.0.2:1".parse().unwrap(), server)
            .unwrap_err();
    }

    #[test]
    fn a_socket_without_a_peer_is_quiet() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let finding = TcpInfoReader::default().inspect([&listener].into_iter(), LIMIT_MS);
        assert_eq!(finding, Finding::Quiet);
    }

    #[test]
    fn judgements() {
        let check = |outstanding, unanswered, last_ack_ms, expected| {
            let info = TcpInfo {
                outstanding,
                unanswered,
                last_ack_ms,
                last_data_sent_ms: 0,
            };
            assert_eq!(info.judge(LIMIT_MS), expected, "{info:?}");
        };
        check(0, 0, 3_600_000, Finding::Quiet);
        check(1, 0, 10, Finding::Slow);
        // The peer's window is closed, and the peer answers each window probe.
        check(1, 0, 115_000, Finding::Slow);
        check(1, 1, 115_000, Finding::Slow);
        check(1, 6, 12_000, Finding::Slow);
        check(1, 6, 31_000, Finding::Dead);
    }

    #[test]
    fn answers_that_make_no_sense_are_no_answers() {
        assert_eq!(TcpInfo::read(&[]), None);
        for len in 0..200 {
            assert_eq!(TcpInfo::read(&vec![0; len]), None);
            assert_eq!(TcpInfo::read(&vec![0xff; len]), None);
        }
    }
}
