//! Carries out the [`Step`]s of a probe.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use swarmlet_aws::Metadata;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, sleep};

use super::echo;
use crate::commands::selftest::protocol::{
    CONNECT_TIMEOUT, CRASH, ECHO, Fault, FaultKind, Measurement, Outcome, Server, Step,
    VOLUME_PATH, digest, greet, random_bytes, within,
};

/// A task runs a moment before all balancers know it. The first contact is repeated for this long.
const SETTLE: Duration = Duration::from_secs(5);
const SETTLE_PAUSE: Duration = Duration::from_millis(250);

/// At most 50 requests a second.
const LOAD_PAUSE: Duration = Duration::from_millis(20);
const MAX_LOAD_PAUSE: Duration = Duration::from_secs(2);

/// The last one fills a packet of 9001 bytes, and is within the limit of the health page.
const PADDINGS: [usize; 5] = [1, 1100, 1300, 1400, 12000];

/// The metrics of a node with thousands of endpoints.
const MAX_PAGE_BYTES: u64 = 32 << 20;

const VOLUME_BYTES: usize = 4 << 20;

/// What all steps of a probe share.
pub(super) struct Prober {
    pub(super) token: String,
    /// Whether standard input has ended.
    pub(super) is_stopped: Arc<AtomicBool>,
}

impl Prober {
    pub(super) async fn run(&self, step: &Step) -> Outcome {
        let file = format!("{VOLUME_PATH}/payload");
        Ok(match step {
            Step::FreePorts(ports) => Measurement::Ports(
                ports
                    .iter()
                    .copied()
                    .filter(|port| is_free(*port))
                    .collect(),
            ),
            Step::Connect(address) => connect(*address).await.map(|_| Measurement::Done)?,
            Step::LargePackets(page) => large_packets(*page).await?,
            Step::Resolve(name) => {
                let found =
                    settled(async || within(SETTLE, lookup_host((name.as_str(), 0))).await).await?;
                Measurement::Addresses(found.map(|address| address.ip()).collect())
            }
            Step::Greet(server) => Measurement::Task(self.open(server, ECHO).await?.1),
            Step::Crash(server) => Measurement::Task(self.open(server, CRASH).await?.1),
            Step::Stream(server) => {
                echo::around_mtu(&mut self.first_contact(server).await?).await?
            }
            Step::Bulk(server, bytes) => {
                echo::bulk(&mut self.first_contact(server).await?, *bytes).await?
            }
            Step::Datagrams(server) => {
                // The address of the balancer is known only once it listens.
                let address = settled(async || address_of(server)).await?;
                echo::datagrams(address, &self.token).await?
            }
            Step::Idle(server, time) => {
                let mut stream = self.first_contact(server).await?;
                sleep(*time).await;
                echo::exchange(&mut stream, b"still there?")
                    .await
                    .map(|()| Measurement::Done)?
            }
            Step::Load(server, limit) => self.load(server, *limit).await?,
            Step::ConnectAsStranger(port) => {
                Measurement::IsDropped(swarmlet_agent::drops_other_clients(*port).await?)
            }
            Step::Secret => Measurement::Digest(digest(self.token.as_bytes())),
            Step::WriteVolume => {
                let payload = random_bytes(VOLUME_BYTES)?;
                tokio::fs::write(file, &payload)
                    .await
                    .map(|()| Measurement::Digest(digest(&payload)))?
            }
            Step::ReadVolume => Measurement::Digest(digest(&tokio::fs::read(file).await?)),
            Step::HostRole => match Metadata::find() {
                Some(metadata) => Measurement::Role(Some(metadata.offers_role().await)),
                None => Measurement::Role(None),
            },
            Step::KernelConnections {
                page,
                service,
                network,
                expected,
            } => {
                let end = Instant::now() + SETTLE;
                loop {
                    let count =
                        kernel_connections(&get(*page, "/metrics", 0).await?, service, network);
                    if count >= *expected || Instant::now() >= end {
                        break Measurement::Count(count);
                    }
                    sleep(SETTLE_PAUSE).await;
                }
            }
        })
    }

    /// Returns a connection, and the task that has answered.
    async fn open(&self, server: &Server, verb: &str) -> Result<(TcpStream, String), Fault> {
        let mut stream = connect(address_of(server)?).await?;
        let task = greet(&mut stream, &self.token, verb).await?;
        if server
            .task
            .as_ref()
            .is_some_and(|expected| *expected != task)
        {
            return Err(Fault::new(
                FaultKind::WrongAnswer,
                "the wrong task responded",
            ));
        }
        Ok((stream, task))
    }

    async fn first_contact(&self, server: &Server) -> Result<TcpStream, Fault> {
        Ok(settled(async || self.open(server, ECHO).await).await?.0)
    }

    async fn load(&self, server: &Server, limit: Duration) -> Outcome {
        let (end, mut answered, mut failed, mut first_fault) = (Instant::now() + limit, 0, 0, None);
        // Reading the host's table of sockets for each request would add load.
        let server = Server {
            address: address_of(server).ok().map(|address| address.ip()),
            ..server.clone()
        };
        while !self.is_stopped.load(Ordering::Relaxed) {
            if Instant::now() >= end {
                return Err(Fault::new(
                    FaultKind::Other,
                    "the test load stopped before the change was complete",
                ));
            }
            let request =
                async { echo::exchange(&mut self.open(&server, ECHO).await?.0, b"request").await };
            let begun = Instant::now();
            match request.await {
                Ok(()) => answered += 1,
                Err(fault) => {
                    failed += 1;
                    first_fault.get_or_insert(fault);
                }
            }
            sleep(load_pause(begun.elapsed())).await;
        }
        Ok(Measurement::Requests {
            answered,
            failed,
            first_fault,
        })
    }
}

/// A fixed pause would let the requests take all the time of a slow host, which then misses its heartbeats.
pub(super) fn load_pause(request_time: Duration) -> Duration {
    (request_time * 4).clamp(LOAD_PAUSE, MAX_LOAD_PAUSE)
}

async fn settled<T>(attempt: impl AsyncFn() -> Result<T, Fault>) -> Result<T, Fault> {
    let end = Instant::now() + SETTLE;
    loop {
        match attempt().await {
            Err(fault) if fault.kind != FaultKind::WrongAnswer && Instant::now() < end => {
                sleep(SETTLE_PAUSE).await
            }
            result => return result,
        }
    }
}

async fn connect(address: SocketAddr) -> Result<TcpStream, Fault> {
    within(CONNECT_TIMEOUT, TcpStream::connect(address)).await
}

fn is_free(port: u16) -> bool {
    let addresses = [
        IpAddr::from(Ipv4Addr::UNSPECIFIED),
        Ipv6Addr::UNSPECIFIED.into(),
    ];
    addresses.into_iter().all(|address| {
        let tcp = std::net::TcpListener::bind((address, port)).err();
        let udp = std::net::UdpSocket::bind((address, port)).err();
        // Other errors mean that the host has no IPv6.
        !tcp.iter()
            .chain(&udp)
            .any(|error| error.kind() == std::io::ErrorKind::AddrInUse)
    })
}

/// The balancer may have been given any `--ingress-addr`, so the host's table of sockets says where it listens.
fn address_of(server: &Server) -> Result<SocketAddr, Fault> {
    let listening = || {
        let tables = ["/proc/net/tcp", "/proc/net/tcp6"]
            .into_iter()
            .filter_map(|path| std::fs::read_to_string(path).ok());
        tables
            .into_iter()
            .find_map(|table| listener_in(&table, server.port))
    };
    let address = server.address.or_else(listening);
    let address = address.ok_or_else(|| {
        Fault::new(
            FaultKind::Other,
            "the host's balancer does not listen on the port",
        )
    })?;
    Ok(SocketAddr::new(address, server.port))
}

/// Reads a table in the format of `/proc/net/tcp`: see proc_net(5).
pub(super) fn listener_in(table: &str, port: u16) -> Option<IpAddr> {
    const LISTEN: &str = "0A";
    let suffix = format!(":{port:04X}");
    let digits = table.lines().find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().take(4).collect();
        fields
            .get(1)?
            .strip_suffix(&suffix)
            .filter(|_| fields.get(3) == Some(&LISTEN))
    })?;
    let words = (0..digits.len() / 8)
        .map(|index| u32::from_str_radix(digits.get(index * 8..index * 8 + 8)?, 16).ok());
    let bytes: Vec<u8> = words
        .collect::<Option<Vec<_>>>()?
        .into_iter()
        .flat_map(u32::to_ne_bytes)
        .collect();
    let address = <[u8; 4]>::try_from(&bytes[..])
        .map(IpAddr::from)
        .or(<[u8; 16]>::try_from(&bytes[..]).map(IpAddr::from))
        .ok()?;
    Some(match address {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
        address => address,
    })
}

/// Large requests test the way to the host, and the metrics test the way back.
async fn large_packets(page: SocketAddr) -> Outcome {
    let mut passed_bytes = 0;
    for padding in PADDINGS {
        get(page, "/selftest", padding)
            .await
            .map_err(|fault| Fault {
                passed_bytes,
                ..fault
            })?;
        passed_bytes = padding;
    }
    let text = "no response to the request for metrics".to_owned();
    get(page, "/metrics", 0).await.map_err(|fault| Fault {
        passed_bytes: PADDINGS[0],
        text,
        ..fault
    })?;
    Ok(Measurement::Done)
}

async fn get(page: SocketAddr, path: &str, padding: usize) -> Result<String, Fault> {
    // A connect that times out says nothing about the size of packets.
    let mut stream = connect(page).await.map_err(|fault| Fault {
        kind: FaultKind::Other,
        ..fault
    })?;
    let request = format!(
        "GET {path} HTTP/1.0\r\nPadding: {}\r\n\r\n",
        "x".repeat(padding)
    );
    let answer = within(CONNECT_TIMEOUT * 2, async {
        stream.write_all(request.as_bytes()).await?;
        let mut answer = String::new();
        stream
            .take(MAX_PAGE_BYTES)
            .read_to_string(&mut answer)
            .await
            .map(|_| answer)
    })
    .await;
    // The page gives up on a request that does not arrive, and closes the connection.
    let is_answer = |text: &String| matches!(text.split(' ').nth(1), Some("200" | "403" | "404"));
    answer.ok().filter(is_answer).ok_or_else(Fault::no_answer)
}

pub(super) fn kernel_connections(metrics: &str, service: &str, network: &str) -> u64 {
    let labels = [
        format!("service=\"{service}\""),
        format!("network=\"{network}\""),
    ];
    let series = metrics.lines().filter(|line| {
        line.starts_with("swarmlet_kernel_path_connections_total{")
            && labels.iter().all(|label| line.contains(label))
    });
    series
        .filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok())
        .sum()
}
