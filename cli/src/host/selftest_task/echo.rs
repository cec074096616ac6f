//! Sends random payloads to a server, and compares each byte that returns.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{Instant, timeout_at};

use crate::commands::selftest::protocol::{
    Fault, FaultKind, Measurement, Outcome, random_bytes, within,
};

/// On both sides of a full packet for the MTUs 1280, 1420 (WireGuard), 1450, 1500 and 9001 (EC2).
const TCP_SIZES: [usize; 12] = [
    1, 1200, 1228, 1368, 1369, 1398, 1399, 1448, 1449, 8949, 8950, 65536,
];
const UDP_SIZES: [usize; 10] = [64, 1200, 1392, 1393, 1422, 1472, 1473, 8973, 8974, 16000];

/// A connection on which no byte arrives for this long is stuck. TCP has repeated a segment five times by then.
const STALL: Duration = Duration::from_secs(10);

/// No further round of bulk data begins after this time, however slow the link is.
const BULK_TIME: Duration = Duration::from_secs(3);

/// The first and the largest round. A round grows only while it is quick, so little data waits in a slow link's queue.
const ROUND_BYTES: (usize, usize) = (64 << 10, 8 << 20);
const QUICK_ROUND: Duration = Duration::from_millis(200);

/// The first datagram may come before the balancer has the port.
const UDP_ATTEMPTS: usize = 8;
const UDP_WAIT: Duration = Duration::from_secs(1);

/// A window fits into any socket's buffer, so only the path can lose it.
const BURST_WINDOWS: usize = 30;
const WINDOW_DATAGRAMS: usize = 16;
const WINDOW_WAIT: Duration = Duration::from_millis(200);

/// Echoes one payload.
pub(super) async fn exchange(stream: &mut TcpStream, payload: &[u8]) -> Result<(), Fault> {
    let (mut reader, mut writer) = stream.split();
    let read = async {
        let (mut buffer, mut rest) = (vec![0; payload.len().min(256 << 10)], payload);
        while !rest.is_empty() {
            let room = rest.len().min(buffer.len());
            let count = within(STALL, reader.read(&mut buffer[..room])).await?;
            if count == 0 {
                return Err(Fault::new(FaultKind::Other, "connection closed"));
            }
            rest = rest.strip_prefix(&buffer[..count]).ok_or_else(altered)?;
        }
        Ok(())
    };
    let write = async { writer.write_all(payload).await.map_err(Fault::from) };
    tokio::try_join!(write, read).map(drop)
}

fn altered() -> Fault {
    Fault::new(FaultKind::WrongAnswer, "the payload was altered")
}

pub(super) async fn around_mtu(stream: &mut TcpStream) -> Outcome {
    let mut passed_bytes = 0;
    for size in TCP_SIZES {
        exchange(stream, &random_bytes(size)?)
            .await
            .map_err(|fault| Fault {
                passed_bytes,
                ..fault
            })?;
        passed_bytes = size;
    }
    Ok(Measurement::Done)
}

pub(super) async fn bulk(stream: &mut TcpStream, bytes: u64) -> Outcome {
    // Each round starts at another offset, so that old data cannot pass for new data.
    const OFFSETS: usize = 4096;
    let payload = random_bytes(ROUND_BYTES.1 + OFFSETS)?;
    let (began, mut size, mut sent) = (Instant::now(), ROUND_BYTES.0, 0);
    for offset in (0..OFFSETS).cycle() {
        if sent >= bytes || began.elapsed() >= BULK_TIME {
            break;
        }
        let (round, count) = (
            Instant::now(),
            size.min(usize::try_from(bytes - sent).unwrap_or(size)),
        );
        let result = exchange(stream, &payload[offset..offset + count]).await;
        result.map_err(|fault| Fault {
            text: format!("after {sent} bytes of bulk data: {}", fault.text),
            ..fault
        })?;
        sent += count as u64;
        if round.elapsed() < QUICK_ROUND {
            size = (size * 2).min(ROUND_BYTES.1);
        }
    }
    let rate = u128::from(sent) * 8_000_000 / began.elapsed().as_micros().max(1);
    Ok(Measurement::BitsPerSecond(
        u64::try_from(rate).unwrap_or(u64::MAX),
    ))
}

pub(super) async fn datagrams(server: SocketAddr, token: &str) -> Outcome {
    let any = if server.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
    socket.connect(server).await?;
    let mut client = UdpClient {
        socket,
        token,
        sent: Vec::new(),
        unanswered: Vec::new(),
    };
    let mut passed_bytes = 0;
    for size in UDP_SIZES {
        client.insist(size).await.map_err(|fault| Fault {
            passed_bytes,
            ..fault
        })?;
        passed_bytes = size;
    }
    let mut pending = Vec::new();
    for _ in 0..BURST_WINDOWS {
        for _ in 0..WINDOW_DATAGRAMS {
            pending.push(client.send(UDP_SIZES[1]).await?);
        }
        client
            .receive(&pending[pending.len() - WINDOW_DATAGRAMS..], WINDOW_WAIT)
            .await?;
    }
    let lost = client.receive(&pending, UDP_WAIT).await?;
    Ok(Measurement::LostPercent(
        (lost * 100 / pending.len()) as u64,
    ))
}

struct UdpClient<'a> {
    socket: UdpSocket,
    token: &'a str,
    sent: Vec<Vec<u8>>,
    /// For each datagram in `sent`.
    unanswered: Vec<bool>,
}

impl UdpClient<'_> {
    async fn insist(&mut self, size: usize) -> Result<(), Fault> {
        for _ in 0..UDP_ATTEMPTS {
            let number = self.send(size).await?;
            if self.receive(&[number], UDP_WAIT).await? == 0 {
                return Ok(());
            }
        }
        Err(Fault::no_answer())
    }

    /// Returns the number of the datagram.
    async fn send(&mut self, size: usize) -> Result<usize, Fault> {
        let datagram = [
            self.token.as_bytes(),
            &random_bytes(size - self.token.len())?,
        ]
        .concat();
        // The error may be about an earlier datagram, from ICMP. This one then counts as lost.
        let _ = self.socket.send(&datagram).await;
        self.sent.push(datagram);
        self.unanswered.push(true);
        Ok(self.sent.len() - 1)
    }

    /// Waits for the echoes of these datagrams, and returns how many are missing.
    async fn receive(&mut self, numbers: &[usize], wait: Duration) -> Result<usize, Fault> {
        let (end, mut buffer) = (Instant::now() + wait, vec![0; 1 << 16]);
        loop {
            let missing = numbers
                .iter()
                .filter(|number| self.unanswered[**number])
                .count();
            if missing == 0 {
                return Ok(0);
            }
            match timeout_at(end, self.socket.recv(&mut buffer)).await {
                Ok(Ok(count)) => {
                    let number = self
                        .sent
                        .iter()
                        .rposition(|sent| *sent == buffer[..count])
                        .ok_or_else(altered)?;
                    self.unanswered[number] = false;
                }
                // ICMP says that the port is closed. It may be open at the next attempt.
                Ok(Err(_)) => {}
                Err(_) => return Ok(missing),
            }
        }
    }
}
