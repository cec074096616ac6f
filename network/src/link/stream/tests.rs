//! The other end is often tokio-rustls, which relays of earlier versions use.

use std::time::Duration;

use rustls::RootCertStore;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::server::WebPkiClientVerifier;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, split};
use tokio::net::TcpListener;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::*;
use crate::link::{PATIENCE, prepare};

/// Both sides have the same certificate, and need it from the other one.
fn configs() -> (ClientConfig, ServerConfig) {
    let made = rcgen::generate_simple_self_signed(["node".to_owned()]).unwrap();
    let chain = || vec![made.cert.der().clone()];
    let key = || PrivatePkcs8KeyDer::from(made.signing_key.serialize_der()).into();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(chain());
    let roots = Arc::new(roots);
    let provider = || Arc::new(rustls::crypto::ring::default_provider());
    let callers = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider());
    let client = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(chain(), key());
    let mut server = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_client_cert_verifier(callers.build().unwrap())
        .with_single_cert(chain(), key())
        .unwrap();
    server.send_tls13_tickets = 0;
    (client.unwrap(), server)
}

fn name() -> ServerName<'static> {
    "node".try_into().unwrap()
}

async fn sockets(patience: Duration) -> (Watched, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let near = TcpStream::connect(listener.local_addr().unwrap()).await;
    let (far, _) = listener.accept().await.unwrap();
    far.set_nodelay(true).unwrap();
    (
        prepare(near.unwrap(), patience, &Arc::default()).unwrap(),
        far,
    )
}

/// The dialler's and the acceptor's end of a link.
pub(in crate::link) async fn pair(patience: Duration) -> (Box<Stream>, Box<Stream>) {
    let ((client, server), (near, far)) = (configs(), sockets(patience).await);
    let near = Stream::connect(client.into(), name(), near);
    let far = Stream::accept(
        server.into(),
        prepare(far, PATIENCE, &Arc::default()).unwrap(),
    );
    tokio::try_join!(near, far).unwrap()
}

/// Links in both roles with tokio-rustls, whose records have this size at most.
async fn mixed(record_size: Option<usize>) -> [(Box<Stream>, TlsStream<TcpStream>); 2] {
    let (client, server) = configs();
    let (mut other_client, mut other_server) = (client.clone(), server.clone());
    other_client.max_fragment_size = record_size;
    other_server.max_fragment_size = record_size;
    let (near, far) = sockets(PATIENCE).await;
    let far = TlsAcceptor::from(Arc::new(other_server)).accept(far);
    let dialled = tokio::try_join!(Stream::connect(client.into(), name(), near), far).unwrap();
    let (near, far) = sockets(PATIENCE).await;
    let far = TlsConnector::from(Arc::new(other_client)).connect(name(), far);
    let accepted = tokio::try_join!(Stream::accept(server.into(), near), far).unwrap();
    [
        (dialled.0, dialled.1.into()),
        (accepted.0, accepted.1.into()),
    ]
}

/// Writes and reads the same bytes at the same time, in steps of many sizes.
async fn exchange(link: impl AsyncRead + AsyncWrite, len: usize) {
    let bytes = (0..=250).collect::<Vec<u8>>().repeat(len / 251);
    let (mut reader, mut writer) = split(link);
    let sizes = [1, 4, 16_384, 100, 16_385, 300_000, 65_536, 16_363];
    let write = async {
        let (mut left, mut sizes) = (&bytes[..], sizes.iter().cycle());
        while !left.is_empty() {
            let (now, later) = left.split_at(left.len().min(*sizes.next().unwrap()));
            writer.write_all(now).await.unwrap();
            left = later;
        }
        writer.flush().await.unwrap();
    };
    let read = async {
        let (mut received, mut sizes) = (vec![0; bytes.len()], sizes.iter().rev().cycle());
        let mut left = &mut received[..];
        while !left.is_empty() {
            let (now, later) = left.split_at_mut(left.len().min(*sizes.next().unwrap()));
            reader.read_exact(now).await.unwrap();
            left = later;
        }
        assert!(received == bytes, "other bytes");
    };
    tokio::join!(write, read);
}

#[tokio::test]
async fn one_read_returns_all_records_that_have_arrived() {
    for (mut own, mut other) in mixed(Some(500)).await {
        other.write_all(&[7; 3000]).await.unwrap();
        other.flush().await.unwrap();
        assert_eq!(own.read(&mut [0; 4000]).await.unwrap(), 3000);
    }
}

#[tokio::test]
async fn bytes_pass_both_ways_and_an_idle_link_has_no_buffer() {
    let (mut near, mut far) = pair(PATIENCE).await;
    assert_eq!(near.peer_certificates(), far.peer_certificates());
    assert_eq!(far.peer_certificates().len(), 1);
    // More than the kernel's buffers hold.
    tokio::join!(exchange(&mut near, 16 << 20), exchange(&mut far, 16 << 20));
    for link in [near, far] {
        let bytes = &link.bytes;
        let backlogs = [&bytes.received, &bytes.unread, &bytes.unsent];
        assert_eq!(backlogs.map(Backlog::has_buffer), [false; 3]);
        assert!(link.is_silent());
    }
}

#[tokio::test]
async fn the_other_end_may_split_its_messages_and_renew_its_keys() {
    for record_size in [None, Some(64)] {
        for (mut near, mut far) in mixed(record_size).await {
            for _ in 0..3 {
                tokio::join!(exchange(&mut near, 400_000), exchange(&mut far, 400_000));
                match &mut far {
                    TlsStream::Client(far) => far.get_mut().1.refresh_traffic_keys().unwrap(),
                    TlsStream::Server(far) => far.get_mut().1.refresh_traffic_keys().unwrap(),
                }
            }
        }
    }
}

#[tokio::test]
async fn only_close_notify_is_an_end() {
    let [(mut near, mut far), (mut cut, other)] = mixed(None).await;
    far.write_all(b"last").await.unwrap();
    far.shutdown().await.unwrap();
    let mut received = Vec::new();
    near.read_to_end(&mut received).await.unwrap();
    assert!(!near.is_silent());
    near.write_all(b" words").await.unwrap();
    near.shutdown().await.unwrap();
    far.read_to_end(&mut received).await.unwrap();
    assert_eq!(received, b"last words");

    drop(other);
    let error = cut.read(&mut [0]).await.unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
}

#[tokio::test]
async fn a_damaged_record_ends_the_link_for_good() {
    for (mut near, mut far) in mixed(None).await {
        let damaged = [&[23, 3, 3, 0, 40][..], &[7; 40]].concat();
        far.get_mut().0.write_all(&damaged).await.unwrap();
        far.write_all(b"valid").await.unwrap();
        for _ in 0..2 {
            let error = near.read(&mut [0]).await.unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        }
        near.write_all(b"more").await.unwrap_err();
        let alert = far.read(&mut [0]).await.unwrap_err().to_string();
        assert!(alert.contains("BadRecordMac"), "{alert}");
    }
}

#[tokio::test]
async fn a_dialler_with_an_unknown_certificate_is_refused() {
    let ((mut client, server), (near, far)) = (configs(), sockets(PATIENCE).await);
    client.client_auth_cert_resolver = configs().0.client_auth_cert_resolver;
    let near = Stream::connect(client.into(), name(), near);
    let far = Stream::accept(
        server.into(),
        prepare(far, PATIENCE, &Arc::default()).unwrap(),
    );
    let (near, far) = tokio::join!(near, far);
    assert!(far.err().unwrap().to_string().contains("certificate"));
    // In TLS 1.3, the dialler's handshake is complete before the check.
    near.unwrap().read_u8().await.unwrap_err();
}

#[tokio::test]
async fn an_incomplete_handshake_takes_bounded_memory() {
    let ((_, server), (near, mut far)) = (configs(), sockets(PATIENCE).await);
    // The start of a long `ClientHello`, and then one byte of it in each record.
    let start = [22, 3, 1, 0, 4, 1, 0, 255, 0];
    let bytes = [&start[..], &[22, 3, 1, 0, 1, 0].repeat(12_000)].concat();
    let (accepted, _) = tokio::join!(Stream::accept(server.into(), near), far.write_all(&bytes));
    assert_eq!(accepted.err().unwrap().kind(), io::ErrorKind::InvalidData);
}
