//! Refuses the connections that the kernel drops.
//!
//! The steering program cannot answer: the kernel finds no route for a reset from an address that no
//! interface has. Clients would then wait for minutes, also those that only try whether a port is
//! open. The relay therefore sees each attempt on the host's bridges, and sends the reset itself,
//! unless a task accepts connections on the port although no table says so ([`late`]).

mod late;

use std::collections::HashMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt, Shared, select_ok};
use rustix::net::{RecvFlags, recv};
use socket2::Socket;
use swarmlet_bpf::{ATTEMPT_LEN, connection_attempts};
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};

use self::late::Doubts;
use crate::outbound::Outbound;
use crate::packet::{Fragment, IP_HEADER_LEN, checksum, ip_header, raw_socket};
use crate::table::Table;
use crate::tables::Tables;
use crate::{judge, pings};

/// Pause before a bridge is looked for again. The engine creates it together with the first container.
const RETRY: Duration = Duration::from_millis(200);

/// The ports that are probed at a time for one bridge. Attempts for further ones, as those of a port scan, are refused.
const MAX_PROBES: usize = 64;

/// The attempts that may wait for these probes: the queue of a listening socket has the same length.
const MAX_WAITING: usize = 4096;

/// For the answers of tasks. A refusal then still arrives before the client repeats its attempt.
const ASK_TIMEOUT: Duration = Duration::from_millis(800);

const TCP_HEADER_LEN: usize = 20;
const TCP: u8 = 6;
const RESET_AND_ACK: u8 = 0x14;

/// Watches the bridges of this host, also for [`pings`].
pub(crate) struct Refusals {
    tables: Tables,
    outbound: Arc<Outbound>,
    bridges: HashMap<String, Watch>,
}

/// Ends with this value.
struct Watch(AbortHandle);

impl Drop for Watch {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Refusals {
    pub(crate) fn new(tables: Tables, outbound: Arc<Outbound>) -> Self {
        Self {
            tables,
            outbound,
            bridges: HashMap::new(),
        }
    }

    /// Watches exactly the bridges of this table.
    pub(crate) fn update(&mut self, table: &Table) -> io::Result<()> {
        let networks = table.networks.iter();
        let wanted: Vec<&String> = networks
            .filter_map(|network| network.bridge.as_ref())
            .collect();
        self.bridges.retain(|name, _| wanted.contains(&name));
        for name in wanted {
            if !self.bridges.contains_key(name) {
                let outbound = Arc::clone(&self.outbound);
                let watch = watch(name.clone(), raw_socket()?, self.tables.clone(), outbound);
                let watch = tokio::spawn(watch);
                self.bridges
                    .insert(name.clone(), Watch(watch.abort_handle()));
            }
        }
        Ok(())
    }

    /// Leaves the bridges to another relay.
    pub(crate) fn stop(&mut self) {
        self.bridges.clear();
    }
}

/// Looks for the bridge again whenever it vanishes: users can remove unused networks from the engine.
async fn watch(bridge: String, sender: Socket, tables: Tables, outbound: Arc<Outbound>) {
    let sender = Arc::new(sender);
    loop {
        // Only the socket of `refuse` notices the end of a bridge. Refusals matter more, so pings cannot end them.
        let pings = async {
            loop {
                let Err(error) = pings::answer(&bridge, &tables, &outbound).await;
                tracing::debug!(bridge, %error, "cannot answer pings");
                sleep(RETRY).await;
            }
        };
        let ended: io::Result<()> = tokio::select! {
            biased;
            ended = refuse(&bridge, &sender, &tables, &outbound) => ended,
            never = pings => never,
        };
        if let Err(error) = ended {
            tracing::debug!(bridge, %error, "cannot watch a bridge");
        }
        sleep(RETRY).await;
    }
}

async fn refuse(
    bridge: &str,
    sender: &Arc<Socket>,
    tables: &Tables,
    outbound: &Arc<Outbound>,
) -> io::Result<()> {
    // tokio has no type for packet sockets. This one waits for any socket.
    let attempts = UdpSocket::from_std(connection_attempts(bridge)?.into())?;
    let mut packet = [0; ATTEMPT_LEN];
    let (mut doubts, mut waiting) = (Doubts::default(), JoinSet::new());
    // A pool opens many connections to one port at once. They share a probe.
    let mut probes: HashMap<SocketAddrV4, Shared<BoxFuture<'static, bool>>> = HashMap::new();
    loop {
        let receive = || {
            let (len, _) = recv(&attempts, &mut packet[..], RecvFlags::empty())?;
            Ok(len)
        };
        // A bridge that is down or gone shows only as an error. With `READABLE` alone, that error would wait for the
        // first connection, and end the watch when a container begins to need it.
        let interest = Interest::READABLE | Interest::ERROR;
        let received = attempts.async_io(interest, receive).await?;
        let Some(attempt) = Attempt::parse(&packet[..received]) else {
            continue;
        };
        let index = tables.current();
        if !judge::is_refused(&index, *attempt.source.ip(), attempt.destination) {
            continue;
        }
        while waiting.try_join_next().is_some() {}
        let tasks = doubts.tasks(&index, attempt);
        probes.retain(|_, probe| probe.peek().is_none());
        let has_room = probes.len() < MAX_PROBES || probes.contains_key(&attempt.destination);
        if tasks.is_empty() || !has_room || waiting.len() >= MAX_WAITING {
            attempt.refuse(sender);
            continue;
        }
        let (outbound, sender) = (Arc::clone(outbound), Arc::clone(sender));
        let probe = probes.entry(attempt.destination).or_insert_with(|| {
            let probe = async move {
                let asked = listens(&outbound, &tasks, attempt.destination.port());
                timeout(ASK_TIMEOUT, asked).await.unwrap_or(false)
            };
            probe.boxed().shared()
        });
        let probe = probe.clone();
        waiting.spawn(async move {
            if probe.await {
                attempt.admit(&packet, &sender);
            } else {
                attempt.refuse(&sender);
            }
        });
    }
}

/// Asks all tasks at once, because a lost host would use up the time. There must be at least one.
async fn listens(outbound: &Outbound, tasks: &[(String, Ipv4Addr)], port: u16) -> bool {
    let probes = tasks
        .iter()
        .map(|(id, address)| Box::pin(outbound.probe(id, SocketAddr::from((*address, port)))));
    select_ok(probes).await.is_ok()
}

/// The first packet of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Attempt {
    source: SocketAddrV4,
    destination: SocketAddrV4,
    sequence: u32,
}

impl Attempt {
    fn parse(packet: &[u8]) -> Option<Self> {
        let header_len = usize::from(packet.first()? & 0x0f) * 4;
        let address = |at: usize| Some(Ipv4Addr::from(*packet.get(at..)?.first_chunk::<4>()?));
        let tcp = packet.get(header_len..)?;
        let port = |at: usize| Some(u16::from_be_bytes(*tcp.get(at..)?.first_chunk()?));
        Some(Self {
            source: SocketAddrV4::new(address(12)?, port(0)?),
            destination: SocketAddrV4::new(address(16)?, port(2)?),
            sequence: u32::from_be_bytes(*tcp.get(4..)?.first_chunk()?),
        })
    }

    fn refuse(&self, sender: &Socket) {
        // The client repeats an attempt that gets no answer.
        let _ = sender.send_to(&self.reset(), &self.source.into());
    }

    /// Repeats its packet through loopback, without any data. The kernel routes by the given address, not by the header.
    fn admit(&self, packet: &[u8; ATTEMPT_LEN], sender: &Socket) {
        // Each header has at most 60 bytes.
        let tcp = &packet[usize::from(packet[0] & 0x0f) * 4..];
        let header = &tcp[..TCP_HEADER_LEN.max(usize::from(tcp[12] >> 4) * 4)];
        let syn = tcp_packet(*self.source.ip(), *self.destination.ip(), header.to_vec());
        // The client repeats an attempt that gets no answer.
        let _ = sender.send_to(&syn, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, 0).into());
    }

    /// The packet that refuses the connection.
    fn reset(&self) -> Vec<u8> {
        let mut tcp = Vec::with_capacity(TCP_HEADER_LEN);
        tcp.extend(self.destination.port().to_be_bytes());
        tcp.extend(self.source.port().to_be_bytes());
        tcp.extend([0; 4]);
        tcp.extend(self.sequence.wrapping_add(1).to_be_bytes());
        // A header of 5 words, the flags, no window, the checksum, and no urgent data.
        tcp.extend([0x50, RESET_AND_ACK, 0, 0, 0, 0, 0, 0]);
        tcp_packet(*self.destination.ip(), *self.source.ip(), tcp)
    }
}

/// Makes a packet of a TCP header.
fn tcp_packet(source: Ipv4Addr, destination: Ipv4Addr, mut tcp: Vec<u8>) -> Vec<u8> {
    let ip = ip_header(TCP, source, destination, Fragment::default());
    // The checksum also covers both addresses, the protocol and the length.
    let addresses = &ip[IP_HEADER_LEN - 8..];
    tcp[16..18].fill(0);
    let checksum = checksum(&[addresses, &[0, TCP, 0, tcp.len() as u8], &tcp].concat());
    tcp[16..18].copy_from_slice(&checksum.to_be_bytes());
    [&ip[..], &tcp].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The packets of a refused connection, as tcpdump shows them.
    #[test]
    fn attempts_are_refused() {
        let syn = [
            0x45, 0, 0, 0x3c, 0x1c, 0x46, 0x40, 0, 0x40, 6, 0, 0, 10, 208, 0, 20, 10, 208, 0, 200,
            0xa0, 0x01, 0x15, 0x38, 0, 0, 0x10, 0xff, 0, 0, 0, 0, 0xa0, 2, 0xfa, 0xf0, 0, 0, 0, 0,
        ];
        let attempt = Attempt::parse(&syn).unwrap();
        assert_eq!(attempt.source.to_string(), "10.208.0.20:40961");
        assert_eq!(attempt.destination.to_string(), "10.208.0.200:5432");
        let reset = attempt.reset();
        assert_eq!(reset[12..20], [10, 208, 0, 200, 10, 208, 0, 20]);
        let tcp = &reset[20..];
        assert_eq!(tcp[..4], [0x15, 0x38, 0xa0, 0x01]);
        assert_eq!(tcp[8..14], [0, 0, 0x11, 0, 0x50, 0x14]);
        // The sum of a packet with its checksum is zero.
        let pseudo = [&reset[12..20], &[0, 6, 0, 20], tcp].concat();
        assert_eq!(checksum(&pseudo), 0);
        assert_eq!(Attempt::parse(&syn[..24]), None);
    }
}
