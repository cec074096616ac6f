//! Ports that end TLS. This file has the set-up.

mod clients;
mod endpoints;
mod framing;
mod guards;
mod handshakes;
mod limits;
mod logins;
mod outcomes;
mod outliers;
mod primary;
mod protocols;
mod requests;
mod resets;
mod reuse;
mod routes;
mod servers;
mod sessions;
mod splits;

use std::{io, net::SocketAddr, sync::Arc};

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use hyper::Request;
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};
use swarmlet_lb::{
    Config,
    status::Ack,
    table::{Certificate, Endpoint, Listener, Route, Table, Tls},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
    sync::mpsc::UnboundedReceiver,
};
use tokio_rustls::TlsConnector;

use crate::support::{Backend, Mesh, PATIENCE, listener, own_ip, own_port, ready, soon};

type Stream = tokio_rustls::client::TlsStream<TcpStream>;

const GET: &str = "GET / HTTP/1.1\r\nHost: a.test\r\n\r\n";
const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

/// A balancer with the name `a.test`. The test plays the part of the endpoint.
pub(crate) struct Site {
    mesh: Mesh,
    port: u16,
    pub(crate) table: Table,
    roots: RootCertStore,
    backend: Backend,
    accepted: UnboundedReceiver<TcpStream>,
}

impl Site {
    async fn start() -> Self {
        Self::start_with(|_| {}).await
    }

    async fn start_with(adjust: impl FnOnce(&mut Config)) -> Self {
        let mesh = Mesh::start_with(|config| {
            // No close that a test awaits is caused by these.
            config.timeouts.kept = PATIENCE * 10;
            config.timeouts.parting = PATIENCE * 10;
            adjust(config);
        });
        Self::on(mesh.await).await
    }

    pub(crate) async fn on(mesh: Mesh) -> Self {
        let (backend, accepted) = Backend::handing_over().await;
        let (port, table, roots) = (own_port(), Table::default(), RootCertStore::empty());
        let mut site = Self {
            mesh,
            port,
            table,
            roots,
            backend,
            accepted,
        };
        site.add("a.test", site.backend.address);
        site.apply().await;
        site
    }

    /// Adds a listener and its certificate.
    fn add(&mut self, name: &str, address: SocketAddr) {
        let names = vec![name.to_owned()];
        self.table.listeners.push(Listener {
            tls: Some(Tls { names, raw: false }),
            ..listener(self.port, vec![ready("a", address)])
        });
        let certificate = self.issue(name);
        self.table.certificates.push(certificate);
    }

    /// A certificate that later clients trust.
    fn issue(&mut self, name: &str) -> Certificate {
        let names = vec![name.to_owned()];
        let made = rcgen::generate_simple_self_signed(names.clone()).unwrap();
        self.roots.add(made.cert.der().clone()).unwrap();
        let pem = made.signing_key.serialize_pem() + &made.cert.pem();
        Certificate { names, pem }
    }

    async fn apply(&mut self) -> Ack {
        self.mesh.client.set_table(&self.table).await.unwrap()
    }

    pub(crate) async fn set_endpoints(&mut self, endpoints: Vec<Endpoint>) {
        self.table.listeners[0].endpoints = endpoints;
        self.apply().await;
    }

    async fn edit_route(&mut self, edit: impl FnOnce(&mut Route)) {
        edit(self.table.listeners[0].route.get_or_insert_default());
        self.apply().await;
    }

    async fn make_raw(&mut self) {
        self.table.listeners[0].tls.as_mut().unwrap().raw = true;
        self.apply().await;
    }

    fn connector(&self, version: &'static SupportedProtocolVersion, alpn: &str) -> TlsConnector {
        let mut config = ClientConfig::builder_with_protocol_versions(&[version])
            .with_root_certificates(self.roots.clone())
            .with_no_client_auth();
        config.alpn_protocols = alpn.split(',').map(Vec::from).collect();
        Arc::new(config).into()
    }

    async fn tcp(&self) -> TcpStream {
        TcpStream::connect((own_ip(), self.port)).await.unwrap()
    }

    async fn connect(&self, name: &'static str, alpn: &str) -> io::Result<Stream> {
        let connector = self.connector(&rustls::version::TLS13, alpn);
        let tcp = TcpStream::connect((own_ip(), self.port)).await?;
        soon(
            "the handshake",
            connector.connect(name.try_into().unwrap(), tcp),
        )
        .await
    }

    pub(crate) async fn http1(&self) -> Stream {
        self.connect("a.test", "http/1.1").await.unwrap()
    }

    async fn http2(&self) -> SendRequest<Bytes> {
        let stream = self.connect("a.test", "h2").await.unwrap();
        let (sender, connection) = h2::client::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        sender
    }

    /// The endpoint's next connection, and the head of its first request.
    async fn request(&mut self) -> (TcpStream, String) {
        let mut far = soon("a connect", self.accepted.recv()).await.unwrap();
        let head = head(&mut far).await;
        (far, head)
    }

    /// Both ends of a new connection, after this request's head has arrived.
    async fn begin(&mut self, request: &str) -> (Stream, TcpStream, String) {
        let mut near = self.http1().await;
        send(&mut near, request).await;
        let (far, head) = self.request().await;
        (near, far, head)
    }
}

/// An endpoint that answers every request with its name.
pub(crate) async fn web(name: &'static str) -> Backend {
    Backend::start(move |mut stream| async move {
        let len = name.len();
        let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {len}\r\n\r\n{name}");
        while through(&mut stream, "\r\n\r\n").await.is_ok() {
            send(&mut stream, &response).await;
        }
    })
    .await
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), text: &str) {
    stream.write_all(text.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
}

/// Reads up to and including `end`.
async fn through(stream: &mut (impl AsyncRead + Unpin), end: &str) -> io::Result<String> {
    let mut text = String::new();
    while !text.ends_with(end) {
        text.push(soon(end, stream.read_u8()).await?.into());
    }
    Ok(text)
}

async fn head(stream: &mut (impl AsyncRead + Unpin)) -> String {
    through(stream, "\r\n\r\n").await.unwrap()
}

/// Reads to the end.
async fn rest(stream: &mut (impl AsyncRead + Unpin)) -> Result<String, io::ErrorKind> {
    let mut text = String::new();
    let end = soon("the end", stream.read_to_string(&mut text)).await;
    end.map(|_| text).map_err(|error| error.kind())
}

/// The body of the next response. Error pages begin with their status.
async fn body(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let head = head(stream).await;
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("Content-Length: "));
    let mut body = stream.take(length.unwrap().parse().unwrap());
    rest(&mut body).await.unwrap()
}

pub(crate) async fn get(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), host: &str) -> String {
    send(stream, &GET.replace("a.test", host)).await;
    body(stream).await
}

/// The whole response to a request for `NAME/PATH` with these lines of headers.
async fn fetch(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    url: &str,
    headers: &[&str],
) -> String {
    let (host, path) = url.split_once('/').unwrap();
    let headers = [headers, &["Connection: close"]].concat().join("\r\n");
    send(
        &mut stream,
        &format!("GET /{path} HTTP/1.1\r\nHost: {host}\r\n{headers}\r\n\r\n"),
    )
    .await;
    rest(&mut stream).await.unwrap()
}

fn trust_loopback(route: &mut Route) {
    route.trust_proxy = vec!["127.0.0.0/8".parse().unwrap()];
}

/// Lets the endpoint answer, and checks that the client gets the answer.
async fn answer(far: &mut TcpStream, near: &mut Stream) {
    send(far, OK).await;
    assert_eq!(body(near).await, "ok");
}

fn get2(sender: &SendRequest<Bytes>) -> ResponseFuture {
    let request = Request::get("https://a.test/").body(()).unwrap();
    sender.clone().send_request(request, true).unwrap().0
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}
