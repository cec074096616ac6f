//! Carries the datagrams of this host's balancer to a private port on another host, and the answers back.
//!
//! ```text
//! a socket for each flow ── loopback ──▶ entrance ══ one link ══▶ a socket for each flow ─▶ task
//! ```
//!
//! A frame has the flow (u16), the length (u16) and the datagram. The flow is the port of the balancer's socket, so the
//! entrance keeps no state. Datagrams are lost while a link is replaced, and if a queue is full.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, split};
use tokio::net::UdpSocket;
use tokio::runtime::Handle;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use crate::buffer::{Buffer, Size};

/// Before a link is replaced, so that a relay that closes each link at once costs little.
pub(crate) const PAUSE: Duration = Duration::from_millis(50);
/// A tunnel without datagrams is closed after this time. The balancer's flows have ended long before.
const IDLE: Duration = Duration::from_secs(120);
/// Each flow of a link takes a descriptor. A further one replaces the flow whose client was silent for longest.
const MAX_FLOWS: usize = 512;
/// Answers that wait for the link. Further ones wait in their sockets.
const MAX_ANSWERS: usize = 16;

/// Binds the socket to which the balancer sends.
pub(crate) fn entrance(runtime: &Handle) -> io::Result<(UdpSocket, SocketAddr)> {
    let socket = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    socket.set_nonblocking(true)?;
    let address = socket.local_addr()?;
    let _inside = runtime.enter();
    Ok((UdpSocket::from_std(socket)?, address))
}

/// Waits until a datagram is at the entrance. Returns `false` after [`IDLE`].
pub(crate) async fn is_used(entrance: &UdpSocket) -> bool {
    matches!(timeout(IDLE, entrance.peek_sender()).await, Ok(Ok(_)))
}

/// The dialler's half. Returns once the tunnel is idle, or with the error that has ended the link.
pub(crate) async fn carry(
    link: impl AsyncRead + AsyncWrite,
    entrance: &UdpSocket,
) -> io::Result<()> {
    let (mut reader, mut writer) = split(link);
    let moved = Notify::new();
    let requests = async {
        loop {
            let frame = receive(entrance, None).await?;
            moved.notify_one();
            write(&mut writer, &frame).await?;
        }
    };
    let answers = async {
        loop {
            let (flow, datagram) = read(&mut reader).await?;
            moved.notify_one();
            // The flow may have ended.
            let _ = entrance
                .send_to(&datagram, (Ipv4Addr::LOCALHOST, flow))
                .await;
        }
    };
    let idle = async { while timeout(IDLE, moved.notified()).await.is_ok() {} };
    tokio::select! {
        ended = requests => ended,
        ended = answers => ended,
        () = idle => Ok(()),
    }
}

/// The acceptor's half. Returns the error that has ended the link.
pub(crate) async fn deliver(link: impl AsyncRead + AsyncWrite, task: SocketAddr) -> io::Result<()> {
    let (mut reader, mut writer) = split(link);
    let (sender, mut frames) = mpsc::channel(MAX_ANSWERS);
    let requests = async {
        let mut flows = Flows::default();
        loop {
            let (id, datagram) = read(&mut reader).await?;
            let sent = async { flows.socket(id, task, &sender).await?.send(&datagram).await };
            if let Err(error) = sent.await {
                tracing::debug!(%task, %error, "datagram dropped");
            }
        }
    };
    let answers = async {
        while let Some(frame) = frames.recv().await {
            write(&mut writer, &frame).await?;
        }
        Ok(())
    };
    tokio::select! {
        ended = requests => ended,
        ended = answers => ended,
    }
}

#[derive(Default)]
struct Flows(HashMap<u16, Flow>);

struct Flow {
    socket: Arc<UdpSocket>,
    used_at: Instant,
    _answers: AbortOnDropHandle<()>,
}

impl Flows {
    /// The socket of a flow, whose answers go to `frames`.
    async fn socket(
        &mut self,
        id: u16,
        task: SocketAddr,
        frames: &mpsc::Sender<Vec<u8>>,
    ) -> io::Result<Arc<UdpSocket>> {
        if let Some(flow) = self.0.get_mut(&id) {
            flow.used_at = Instant::now();
            return Ok(Arc::clone(&flow.socket));
        }
        if self.0.len() >= MAX_FLOWS
            && let Some((&oldest, _)) = self.0.iter().min_by_key(|(_, flow)| flow.used_at)
        {
            self.0.remove(&oldest);
        }
        let any: IpAddr = match task {
            SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
            SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
        };
        let socket = Arc::new(UdpSocket::bind((any, 0)).await?);
        socket.connect(task).await?;
        let (answered, frames) = (Arc::clone(&socket), frames.clone());
        let answers = tokio::spawn(async move {
            while let Ok(frame) = receive(&answered, Some(id)).await
                && frames.send(frame).await.is_ok()
            {}
        });
        let flow = Flow {
            socket: Arc::clone(&socket),
            used_at: Instant::now(),
            _answers: AbortOnDropHandle::new(answers),
        };
        self.0.insert(id, flow);
        Ok(socket)
    }
}

/// The next datagram of a socket as a frame. Without `flow`, the sender's port is the flow.
async fn receive(socket: &UdpSocket, flow: Option<u16>) -> io::Result<Vec<u8>> {
    loop {
        // A socket that waits holds no buffer.
        socket.readable().await?;
        let mut buffer = Buffer::take(Size::Large);
        // Apart from a false wake-up, an error reports the ICMP message for an earlier datagram.
        if let Ok((len, sender)) = socket.try_recv_from(&mut buffer)
            && let Ok(short) = u16::try_from(len)
        {
            let flow = flow.unwrap_or(sender.port()).to_be_bytes();
            return Ok([&flow[..], &short.to_be_bytes()[..], &buffer[..len]].concat());
        }
    }
}

async fn read(link: &mut (impl AsyncRead + Unpin)) -> io::Result<(u16, Vec<u8>)> {
    let flow = link.read_u16().await?;
    let mut datagram = vec![0; usize::from(link.read_u16().await?)];
    link.read_exact(&mut datagram).await?;
    Ok((flow, datagram))
}

async fn write(link: &mut (impl AsyncWrite + Unpin), frame: &[u8]) -> io::Result<()> {
    link.write_all(frame).await?;
    link.flush().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_flow_gets_its_own_answers() {
        let bind = || UdpSocket::bind("127.0.0.1:0");
        let task = bind().await.unwrap();
        let (entrance, address) = entrance(&Handle::current()).unwrap();
        let (near, far) = tokio::io::duplex(4096);
        tokio::spawn(deliver(far, task.local_addr().unwrap()));
        tokio::spawn(async move { carry(near, &entrance).await });
        let exchange = async {
            let clients = [bind().await.unwrap(), bind().await.unwrap()];
            let (mut buffer, mut sources) = (vec![0; 65_536], Vec::new());
            for (client, len) in [(0, 0), (1, 60_000), (0, 5)] {
                let sent = vec![7; len];
                clients[client].send_to(&sent, address).await.unwrap();
                let (got, source) = task.recv_from(&mut buffer).await.unwrap();
                task.send_to(&buffer[..got], source).await.unwrap();
                let (got, from) = clients[client].recv_from(&mut buffer).await.unwrap();
                assert_eq!((&buffer[..got], from), (&sent[..], address));
                sources.push(source);
            }
            sources
        };
        let sources = timeout(Duration::from_secs(20), exchange).await.unwrap();
        assert_eq!(sources[0], sources[2]);
        assert_ne!(sources[0], sources[1]);
    }

    #[tokio::test]
    async fn flows_are_bounded() {
        let task = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let (mut flows, (frames, _answers)) = (Flows::default(), mpsc::channel(1));
        for id in (0..MAX_FLOWS as u16).chain([0, 9999]) {
            flows
                .socket(id, task.local_addr().unwrap(), &frames)
                .await
                .unwrap();
        }
        assert_eq!(flows.0.len(), MAX_FLOWS);
        assert!(flows.0.contains_key(&0) && !flows.0.contains_key(&1));
    }
}
