//! Hosts that do not accept direct connections, and are reached through the extension.

use std::{
    collections::HashMap,
    io,
    net::SocketAddr,
    os::fd::OwnedFd,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use futures_util::future::{BoxFuture, ready};
use swarmlet_lb::{
    Connecting, Extension,
    choice::Failure,
    status::EndpointCondition,
    table::{Endpoint, Host},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::sleep,
};

use crate::https::{Site, get, web};
use crate::support::{
    Backend, Mesh, Refusing, Silent, assert_reset, fetch, listener, own_ip, own_port, ready as at,
    reset, say, until,
};

/// Reaches endpoints of the host `h` at these addresses.
struct Bypass {
    endpoints: HashMap<&'static str, SocketAddr>,
    delay_ms: AtomicU64,
    /// How many connects were begun, and how many have ended.
    begun: AtomicU64,
    ended: Arc<AtomicU64>,
}

/// Counts the end of a connect, also of one that was given up.
struct Connect(Arc<AtomicU64>);

impl Drop for Connect {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

impl Bypass {
    fn new<const N: usize>(endpoints: [(&'static str, SocketAddr); N]) -> Arc<Self> {
        Arc::new(Self {
            endpoints: endpoints.into(),
            delay_ms: AtomicU64::new(0),
            begun: AtomicU64::new(0),
            ended: Arc::default(),
        })
    }

    /// How many connects are in progress.
    fn waiting(&self) -> u64 {
        let ended = self.ended.load(Ordering::Relaxed);
        self.begun.load(Ordering::Relaxed) - ended
    }
}

impl Extension for Bypass {
    fn apply(&self, _: serde_json::Value) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    fn connect(&self, host: &str, endpoint: &str, _: SocketAddr) -> Option<Connecting> {
        assert_eq!(host, "h");
        let address = *self.endpoints.get(endpoint)?;
        let delay = Duration::from_millis(self.delay_ms.load(Ordering::Relaxed));
        self.begun.fetch_add(1, Ordering::Relaxed);
        let connect = Connect(Arc::clone(&self.ended));
        Some(Box::pin(async move {
            let _connect = connect;
            sleep(delay).await;
            let stream = TcpStream::connect(address).await;
            let stream = stream.map_err(|_| Failure::Refused)?;
            Ok(stream.into_std().unwrap().into())
        }))
    }

    fn sockets(&self) -> BoxFuture<'_, Vec<(String, Arc<OwnedFd>)>> {
        Box::pin(ready(Vec::new()))
    }

    fn inherit(&self, _: Vec<(String, OwnedFd)>) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    fn stop_listening(&self) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    fn until_idle(&self) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    fn status(&self) -> serde_json::Value {
        serde_json::Value::Null
    }
}

fn on_host(id: &str, address: SocketAddr) -> Endpoint {
    Endpoint {
        host: Some("h".to_owned()),
        ..at(id, address)
    }
}

fn host(probe: SocketAddr) -> Vec<Host> {
    let id = "h".to_owned();
    vec![Host { id, probe }]
}

#[tokio::test(flavor = "multi_thread")]
async fn no_client_fails_while_direct_connections_are_dropped() {
    let behind = Backend::named("bypass").await;
    let closed = Silent::new();
    let bypass = Bypass::new([("a", behind.address)]);
    let mut mesh = Mesh::start_extended(|_| {}, Some(bypass.clone())).await;
    let probe = Refusing::new();
    mesh.hosts = host(probe.address);
    let port = own_port();
    let endpoint = on_host("a", closed.address);
    mesh.set(&[listener(port, vec![endpoint])]).await;
    assert_eq!(fetch(port).await.unwrap(), "bypass");
    until("the endpoint is restored", async || {
        mesh.condition(port, "a").await == EndpointCondition::Ready
    })
    .await;
    let failures = mesh.listener(port).await.traffic.connect_failures;
    for _ in 0..20 {
        assert_eq!(fetch(port).await.unwrap(), "bypass");
    }
    let traffic = mesh.listener(port).await.traffic;
    assert_eq!(traffic.connect_failures, failures);

    // The balancer neither gives up a slow connect nor begins another one.
    bypass.delay_ms.store(1_000, Ordering::Relaxed);
    let begun = bypass.begun.load(Ordering::Relaxed);
    assert_eq!(fetch(port).await.unwrap(), "bypass");
    assert_eq!(bypass.begun.load(Ordering::Relaxed), begun + 1);
    let traffic = mesh.listener(port).await.traffic;
    assert_eq!(traffic.connect_failures, failures);

    // A client that gives up ends the connect.
    bypass.delay_ms.store(60_000, Ordering::Relaxed);
    let client = TcpStream::connect((own_ip(), port)).await.unwrap();
    until("the connect has begun", async || bypass.waiting() == 1).await;
    reset(client);
    until("the connect has ended", async || bypass.waiting() == 0).await;
    bypass.delay_ms.store(0, Ordering::Relaxed);

    let _open = Backend::serve(closed.recover(), |stream| say(stream, "direct".to_owned()));
    until("connections are direct again", async || {
        fetch(port).await.unwrap() == "direct"
    })
    .await;
    mesh.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_that_answers_only_through_the_extension_is_not_lost() {
    let behind = Backend::named("bypass").await;
    let (probe, closed) = (Silent::new(), Silent::new());
    let bypass = Bypass::new([("a", behind.address)]);
    let short = Duration::from_millis(200);
    let mut mesh =
        Mesh::start_extended(|config| config.timeouts.host_round = short, Some(bypass)).await;
    mesh.hosts = host(probe.address);
    let port = own_port();
    let endpoint = on_host("a", closed.address);
    mesh.set(&[listener(port, vec![endpoint])]).await;
    for _ in 0..150 {
        assert_eq!(mesh.condition(port, "a").await, EndpointCondition::Ready);
        sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(fetch(port).await.unwrap(), "bypass");
    // The prober has found the way before the first client.
    assert_eq!(mesh.listener(port).await.traffic.connect_failures, 0);
    mesh.stop().await;
}

/// Connects to a published port, sends a byte and waits for another one.
async fn exchange(port: u16) -> io::Result<TcpStream> {
    let mut client = TcpStream::connect((own_ip(), port)).await?;
    client.write_u8(1).await?;
    client.read_u8().await?;
    Ok(client)
}

#[tokio::test(flavor = "multi_thread")]
async fn resets_pass_and_a_refusal_is_retried_elsewhere() {
    // Probes send nothing.
    let backend = Backend::start(|mut stream| async move {
        while stream.read_u8().await.is_ok_and(|byte| byte == 1) {
            stream.write_u8(1).await.unwrap();
        }
        reset(stream);
    })
    .await;
    let (closed, gone) = (Refusing::new(), Refusing::new());
    let bypass = Bypass::new([("a", backend.address), ("b", gone.address)]);
    let mut mesh = Mesh::start_extended(|_| {}, Some(bypass)).await;
    let probe = Refusing::new();
    mesh.hosts = host(probe.address);
    let port = own_port();
    let endpoints = ["a", "b"].map(|id| on_host(id, closed.address));
    mesh.set(&[listener(port, endpoints.into())]).await;
    // A firewall that refuses connections looks like endpoints that are down, so the first clients fail.
    until("the host is reached", async || exchange(port).await.is_ok()).await;
    for _ in 0..6 {
        let mut client = exchange(port).await.unwrap();
        client.write_u8(0).await.unwrap();
        assert_reset(&mut client).await;
    }
    mesh.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn https_requests_use_the_extension() {
    let behind = web("bypass").await;
    let (closed, probe) = (Silent::new(), Refusing::new());
    let bypass = Bypass::new([("a", behind.address)]);
    let mut site = Site::on(Mesh::start_extended(|_| {}, Some(bypass)).await).await;
    site.table.hosts = host(probe.address);
    site.set_endpoints(vec![on_host("a", closed.address)]).await;
    assert_eq!(get(&mut site.http1().await, "a.test").await, "bypass");
}
