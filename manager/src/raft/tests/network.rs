//! A simulated network within the process: streams in memory, links that can be cut, and nodes that die.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tonic::transport::{Channel, Endpoint, Uri};

/// Buffer size of a link in bytes. It is larger than a message, so a cut shows only as silence.
const BUFFER: usize = 64 << 10;

#[derive(Clone, Default)]
pub(in crate::raft) struct Network {
    inner: Arc<Inner>,
}

#[derive(Default)]
struct Inner {
    listeners: Mutex<BTreeMap<SocketAddr, Listener>>,
    cut: watch::Sender<BTreeSet<(SocketAddr, SocketAddr)>>,
    /// The time for a kilobyte on the uplink of a manager, and the delay after it.
    slowness: Mutex<(Duration, Duration)>,
    /// Until when each uplink is busy.
    busy: Mutex<BTreeMap<SocketAddr, Instant>>,
}

#[derive(Clone)]
struct Listener {
    accept: mpsc::UnboundedSender<DuplexStream>,
    dead: CancellationToken,
}

impl Network {
    /// Accepts connections at an address until `dead` is cancelled.
    pub(in crate::raft) fn listen(
        &self,
        at: SocketAddr,
        dead: CancellationToken,
    ) -> mpsc::UnboundedReceiver<DuplexStream> {
        let (accept, accepted) = mpsc::unbounded_channel();
        let listener = Listener { accept, dead };
        self.inner.listeners.lock().unwrap().insert(at, listener);
        accepted
    }

    /// Returns the dialer of the manager at `from`.
    pub(in crate::raft) fn dialer(
        &self,
        from: SocketAddr,
    ) -> impl Fn(SocketAddr) -> Channel + Send + Sync + use<> {
        let network = self.clone();
        move |to| {
            let network = network.clone();
            let connect = tower::service_fn(move |_: Uri| {
                let network = network.clone();
                async move { network.connect(from, to).await.map(TokioIo::new) }
            });
            Endpoint::from_static("http://manager")
                .connect_timeout(Duration::from_secs(2))
                .connect_with_connector_lazy(connect)
        }
    }

    /// Cuts every link between the two groups. Data on its way is held back.
    pub(in crate::raft) fn cut(&self, one: &[SocketAddr], other: &[SocketAddr]) {
        self.inner.cut.send_modify(|cut| {
            for a in one {
                for b in other {
                    cut.extend([(*a, *b), (*b, *a)]);
                }
            }
        });
    }

    /// Cuts one direction of a link. The other direction stays open.
    pub(in crate::raft) fn cut_one_way(&self, from: SocketAddr, to: SocketAddr) {
        self.inner.cut.send_modify(|cut| {
            cut.insert((from, to));
        });
    }

    pub(in crate::raft) fn slow_down(&self, megabits: u32, delay: Duration) {
        *self.inner.slowness.lock().unwrap() = (Duration::from_millis(8) / megabits, delay);
    }

    /// Waits until bytes have left a manager, and returns when they arrive.
    async fn transmit(&self, from: SocketAddr, length: usize) -> Option<Instant> {
        let (per_kilobyte, delay) = *self.inner.slowness.lock().unwrap();
        if per_kilobyte.is_zero() {
            return None;
        }
        let left = {
            let mut busy = self.inner.busy.lock().unwrap();
            let until = busy.entry(from).or_insert_with(Instant::now);
            *until = Instant::now().max(*until) + per_kilobyte.mul_f64(length as f64 / 1e3);
            *until
        };
        sleep_until(left).await;
        Some(left + delay)
    }

    pub(in crate::raft) fn heal(&self) {
        self.inner.cut.send_modify(BTreeSet::clear);
    }

    async fn connect(&self, from: SocketAddr, to: SocketAddr) -> io::Result<DuplexStream> {
        self.wait_for_link(from, to).await;
        let listener = self.inner.listeners.lock().unwrap().get(&to).cloned();
        let listener = listener
            .filter(|listener| !listener.dead.is_cancelled())
            .ok_or(io::ErrorKind::ConnectionRefused)?;
        let (near, left) = tokio::io::duplex(BUFFER);
        let (right, far) = tokio::io::duplex(BUFFER);
        listener
            .accept
            .send(far)
            .map_err(|_| io::ErrorKind::ConnectionRefused)?;
        let network = self.clone();
        tokio::spawn(async move {
            let (left_in, left_out) = tokio::io::split(left);
            let (right_in, right_out) = tokio::io::split(right);
            tokio::select! {
                () = listener.dead.cancelled() => {}
                () = network.carry(from, to, left_in, right_out) => {}
                () = network.carry(to, from, right_in, left_out) => {}
            }
        });
        Ok(near)
    }

    /// Transfers bytes in one direction for as long as the connection exists.
    async fn carry(
        &self,
        from: SocketAddr,
        to: SocketAddr,
        mut input: ReadHalf<DuplexStream>,
        mut output: WriteHalf<DuplexStream>,
    ) {
        let (wire, mut arriving) = mpsc::channel(64);
        let send = async move {
            let mut buffer = vec![0; BUFFER];
            while let Ok(length @ 1..) = input.read(&mut buffer).await {
                let arrival = self.transmit(from, length).await;
                if wire
                    .send((arrival, buffer[..length].to_vec()))
                    .await
                    .is_err()
                {
                    return;
                }
            }
        };
        let receive = async move {
            while let Some((arrival, bytes)) = arriving.recv().await {
                if let Some(arrival) = arrival {
                    sleep_until(arrival).await;
                }
                self.wait_for_link(from, to).await;
                if output.write_all(&bytes).await.is_err() {
                    return;
                }
            }
        };
        tokio::join!(send, receive);
    }

    async fn wait_for_link(&self, from: SocketAddr, to: SocketAddr) {
        let mut cut = self.inner.cut.subscribe();
        cut.wait_for(|cut| !cut.contains(&(from, to)))
            .await
            .unwrap();
    }
}
