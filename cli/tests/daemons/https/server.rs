//! The HTTPS server of the tests' certificate authority. It serves one request at a time.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::{Context, Result};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::authority::{Authority, Request};
use super::tls::Root;

pub(super) struct Server {
    authority: Arc<Mutex<Authority>>,
}

impl Server {
    /// Starts an authority that validates each name at all these addresses.
    pub(super) fn start(root: &Arc<Root>, hosts: Vec<SocketAddr>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let pem = root.issue("localhost").into_bytes();
        let chain = vec![CertificateDer::from_pem_slice(&pem).unwrap()];
        let key = PrivateKeyDer::from_pem_slice(&pem).unwrap();
        let config = ServerConfig::builder()
            .with_no_client_auth()
            .with_single_cert(chain, key);
        let config = Arc::new(config.unwrap());
        let base = format!("https://localhost:{}", address.port());
        let authority = Arc::new(Mutex::new(Authority::new(base, root.clone(), hosts)));
        let weak = Arc::downgrade(&authority);
        std::thread::spawn(move || {
            while let (Ok((socket, _)), Some(authority)) = (listener.accept(), weak.upgrade()) {
                // Tests kill clients, and let them distrust this server.
                let _ = serve(socket, config.clone(), &authority);
            }
        });
        Self { authority }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Authority> {
        self.authority.lock().unwrap()
    }
}

fn serve(socket: TcpStream, config: Arc<ServerConfig>, authority: &Mutex<Authority>) -> Result<()> {
    socket.set_read_timeout(Some(Duration::from_secs(10)))?;
    let mut stream = StreamOwned::new(ServerConnection::new(config)?, socket);
    let request = read(&mut BufReader::new(&mut stream))?;
    let response = authority.lock().unwrap().answer(&request);
    stream.write_all(response.as_bytes())?;
    stream.conn.send_close_notify();
    Ok(stream.flush()?)
}

fn read(reader: &mut impl BufRead) -> Result<Request> {
    let mut lines = reader.by_ref().lines();
    let first = lines.next().context("no request")??;
    let mut headers = BTreeMap::new();
    while let Some((name, value)) = lines
        .next()
        .context("no end of the head")??
        .split_once(": ")
    {
        headers.insert(name.to_lowercase(), value.to_owned());
    }
    let mut body = vec![
        0;
        headers
            .get("content-length")
            .map_or(Ok(0), |text| text.parse())?
    ];
    reader.read_exact(&mut body)?;
    let mut words = first.split(' ').map(str::to_owned);
    let (method, path) = words.next().zip(words.next()).context("no path")?;
    Ok(Request {
        method,
        path,
        headers,
        body,
    })
}
