//! Sends a single health probe.

use std::io;
use std::net::SocketAddr;

use bytes::Bytes;
use http_body_util::Empty;
use hyper::client::conn::http1;
use hyper::header::{CONNECTION, HOST, USER_AGENT};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use swarmlet_core::model::{Check, Probe, ProxyProtocol};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Sends one probe. The error briefly says what was requested and what came back.
pub(super) async fn ask(
    address: SocketAddr,
    check: &Check,
    proxy_protocol: Option<ProxyProtocol>,
) -> Result<(), String> {
    let asked = async {
        let stream = connect(address, proxy_protocol).await;
        let stream = stream.map_err(|error| describe(&error))?;
        match &check.probe {
            Probe::Tcp { .. } => Ok(()),
            Probe::Http { path, .. } => match get(stream, &check.timing.host(), path).await? {
                status if status.is_success() || status.is_redirection() => Ok(()),
                status => Err(format!("status {}", status.as_u16())),
            },
        }
    };
    let result = match timeout(check.timing.timeout(), asked).await {
        Ok(result) => result,
        Err(_) => Err(format!("no response within {:?}", check.timing.timeout())),
    };
    result.map_err(|reason| format!("check {}: {reason}", check.probe))
}

/// Connects to a task. A port that expects a PROXY header gets one without a client address, because the node itself
/// is the client.
pub(super) async fn connect(
    address: SocketAddr,
    proxy_protocol: Option<ProxyProtocol>,
) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect(address).await?;
    if let Some(version) = proxy_protocol {
        stream.write_all(own_header(version)).await?;
    }
    Ok(stream)
}

/// Returns the header UNKNOWN (version 1) or LOCAL (version 2) of HAProxy's proxy-protocol.txt.
fn own_header(version: ProxyProtocol) -> &'static [u8] {
    match version {
        ProxyProtocol::V1 => b"PROXY UNKNOWN\r\n",
        ProxyProtocol::V2 => b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0",
    }
}

/// Formats the kind of an error, without the system's error number.
fn describe(error: &io::Error) -> String {
    error.kind().to_string()
}

pub(super) async fn get(stream: TcpStream, host: &str, path: &str) -> Result<StatusCode, String> {
    let failed = |error: hyper::Error| error.to_string();
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
        .await
        .map_err(failed)?;
    let request = Request::get(path)
        .header(HOST, host)
        .header(USER_AGENT, concat!("swarmlet/", env!("CARGO_PKG_VERSION")))
        .header(CONNECTION, "close")
        .body(Empty::<Bytes>::new())
        .map_err(|error| error.to_string())?;
    let mut response = std::pin::pin!(sender.send_request(request));
    // The connection is driven until the response head has arrived, and is closed when this function returns. If the
    // connection ends earlier, the response contains the reason or has already arrived.
    let response = tokio::select! {
        response = &mut response => response,
        _ended = connection => response.await,
    };
    Ok(response.map_err(failed)?.status())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// Probes a server that answers each connection with these bytes. If there are no bytes, the server keeps the
    /// connection open.
    async fn answered(probe: Probe, answer: &'static [u8]) -> Result<(), String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = [0; 1024];
            let read = stream.read(&mut request).await.unwrap();
            if answer.is_empty() {
                std::future::pending::<()>().await;
            }
            stream.write_all(answer).await.unwrap();
            String::from_utf8_lossy(&request[..read]).into_owned()
        });
        let mut check = Check::from(probe);
        check.timing.timeout = Some(Duration::from_millis(500));
        let result = ask(address, &check, None).await;
        if !answer.is_empty() {
            let request = server.await.unwrap();
            let expected = "GET /up HTTP/1.1\r\nhost: localhost\r\n";
            assert!(request.starts_with(expected), "{request}");
        }
        result
    }

    fn http() -> Probe {
        Probe::http("/up").unwrap()
    }

    fn fails(reason: &str) -> Result<(), String> {
        Err(format!("check http /up: {reason}"))
    }

    #[tokio::test]
    async fn a_status_below_400_passes() {
        let answer = |line| answered(http(), line);
        assert_eq!(answer(b"HTTP/1.1 204 No Content\r\n\r\n").await, Ok(()));
        assert_eq!(
            answer(b"HTTP/1.1 302 Found\r\nLocation: /\r\n\r\n").await,
            Ok(())
        );
        assert_eq!(
            answer(b"HTTP/1.1 503 Service Unavailable\r\n\r\n").await,
            fails("status 503")
        );
        assert_eq!(
            answer(b"HTTP/1.1 404 Not Found\r\n\r\n").await,
            fails("status 404")
        );
        assert!(answer(b"SSH-2.0-OpenSSH\r\n").await.is_err());
    }

    #[tokio::test]
    async fn the_request_names_the_host_that_was_given() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut check = Check::from(http());
        check.timing.host = Some("shop.example.com".to_owned());
        let server = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = [0; 1024];
            let read = stream.read(&mut request).await.unwrap();
            String::from_utf8_lossy(&request[..read]).into_owned()
        };
        let address = listener.local_addr().unwrap();
        let (request, _) = tokio::join!(server, ask(address, &check, None));
        assert!(
            request.contains("\r\nhost: shop.example.com\r\n"),
            "{request}"
        );
    }

    #[tokio::test]
    async fn silence_fails_after_the_timeout() {
        assert_eq!(
            answered(http(), b"").await,
            fails("no response within 500ms")
        );
    }

    #[tokio::test]
    async fn a_port_that_accepts_passes_and_a_closed_one_fails() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let check = Check::from(Probe::Tcp { port: None });
        assert_eq!(ask(address, &check, None).await, Ok(()));
        drop(listener);
        assert_eq!(
            ask(address, &check, None).await,
            Err("check tcp: connection refused".to_owned())
        );
    }

    #[tokio::test]
    async fn a_port_that_expects_a_proxy_header_gets_one_and_an_end_in_order() {
        for (version, header) in [
            (ProxyProtocol::V1, &b"PROXY UNKNOWN\r\n"[..]),
            (ProxyProtocol::V2, b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0"),
        ] {
            for (probe, more) in [
                (Probe::Tcp { port: None }, &b""[..]),
                (http(), b"GET /up HTTP/1.1\r\n"),
            ] {
                let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
                let address = listener.local_addr().unwrap();
                let server = tokio::spawn(async move {
                    let (mut stream, _) = listener.accept().await.unwrap();
                    let mut begun = vec![0; header.len() + more.len()];
                    stream.read_exact(&mut begun).await.unwrap();
                    stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
                    begun
                });
                assert_eq!(
                    ask(address, &Check::from(probe), Some(version)).await,
                    Ok(())
                );
                assert_eq!(server.await.unwrap(), [header, more].concat());
            }
        }
    }
}
