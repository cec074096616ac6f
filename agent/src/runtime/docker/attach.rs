//! Takes over a connection to the engine for the input and output of a command or a container.
//!
//! `Docker::start_exec` of bollard takes the first bytes of a terminal's output for the header of a frame if they are
//! 0, 1 or 2, and then waits for the rest of a frame that never comes. The engine frames the output only if there is no
//! terminal, which the caller knows.

use std::io;
use std::pin::Pin;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::stream::{BoxStream, StreamExt};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::{CONNECTION, CONTENT_TYPE, HOST, UPGRADE};
use hyper::upgrade::Upgraded;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;
use tokio_util::codec::{Decoder, FramedRead};

use super::{CALL_DEADLINE, DockerRuntime, MOST_REASON, reason, root_cause};
use crate::runtime::RuntimeError;
use crate::runtime::exec::Written;
use crate::runtime::log::LogStream;

pub(super) type Input = Pin<Box<dyn AsyncWrite + Send>>;
pub(super) type Output = BoxStream<'static, Result<Written, RuntimeError>>;

/// ctrl-^, ctrl-_, ctrl-^. The engine cannot turn these keys off, and its default would hold back ctrl-p, which shells use.
const DETACH_KEYS: &str = "ctrl-%5E%2Cctrl-_%2Cctrl-%5E";

/// A connection to the engine.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Starts a command. `terminal` is what the command was created with.
pub(super) async fn start(
    runtime: &DockerRuntime,
    exec: &str,
    terminal: bool,
    input: bool,
) -> Result<(Option<Input>, Output), RuntimeError> {
    let body = json!({"Detach": false, "Tty": terminal}).to_string();
    let path = format!("/exec/{exec}/start");
    open(runtime, (path, body), terminal, input).await
}

/// Connects to the main process of a container. To get all its output, call this before its start.
pub(super) async fn container(
    runtime: &DockerRuntime,
    id: &str,
    terminal: bool,
    input: bool,
) -> Result<(Option<Input>, Output), RuntimeError> {
    let stdin = u8::from(input);
    let path = format!(
        "/containers/{id}/attach?stream=1&stdin={stdin}&stdout=1&stderr=1&detachKeys={DETACH_KEYS}"
    );
    open(runtime, (path, String::new()), terminal, input).await
}

/// `request` is a path and a body.
async fn open(
    runtime: &DockerRuntime,
    request: (String, String),
    terminal: bool,
    input: bool,
) -> Result<(Option<Input>, Output), RuntimeError> {
    let upgraded = match timeout(CALL_DEADLINE, upgrade(runtime, request)).await {
        Ok(upgraded) => upgraded?,
        Err(_) => {
            return Err(RuntimeError::Unavailable(format!(
                "the Docker engine at {} does not respond",
                runtime.host
            )));
        }
    };
    let (read, write) = tokio::io::split(TokioIo::new(upgraded));
    let frames = if terminal {
        Frames::None
    } else {
        Frames::Header
    };
    let runtime = runtime.clone();
    let output = FramedRead::new(read, frames).map(move |written| {
        written.map_err(|error| runtime.strange(&format!("the output of a command: {error}")))
    });
    // Without an input, the half is dropped, which does not close the connection.
    let input = input.then(|| Box::pin(write) as Input);
    Ok((input, output.boxed()))
}

async fn upgrade(
    runtime: &DockerRuntime,
    (path, body): (String, String),
) -> Result<Upgraded, RuntimeError> {
    let strange = |error: hyper::Error| runtime.strange(&root_cause(&error));
    let stream = connect(&runtime.host).await;
    let stream = stream.map_err(|error| runtime.away(&error))?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
        .await
        .map_err(strange)?;
    // Ends when the connection was taken over, or with an error that the response contains as well.
    tokio::spawn(connection.with_upgrades());
    let request = Request::post(path)
        .header(HOST, "docker")
        .header(CONTENT_TYPE, "application/json")
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, "tcp")
        .body(Full::new(Bytes::from(body)))
        .map_err(|error| runtime.strange(&error.to_string()))?;
    let response = sender.send_request(request).await.map_err(strange)?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        return hyper::upgrade::on(response).await.map_err(strange);
    }
    Err(RuntimeError::Refused(refusal(response).await))
}

async fn connect(host: &str) -> io::Result<Box<dyn Stream>> {
    if let Some(path) = host.strip_prefix("unix://") {
        return Ok(Box::new(UnixStream::connect(path).await?));
    }
    let address = host.split_once("://").map_or(host, |(_, address)| address);
    let stream = TcpStream::connect(address.trim_end_matches('/')).await?;
    // Each key that a user types is a message.
    stream.set_nodelay(true)?;
    Ok(Box::new(stream))
}

/// Returns the engine's own text for a refused start.
async fn refusal(response: Response<Incoming>) -> String {
    let status = response.status().as_u16();
    let body = Limited::new(response.into_body(), 16 * MOST_REASON);
    // Without its text, the refusal still has a status.
    let body = body.collect().await.map(|body| body.to_bytes());
    let body = body.unwrap_or_default();
    let message = match serde_json::from_slice::<Value>(&body) {
        Ok(Value::Object(fields)) => fields
            .get("message")
            .and_then(Value::as_str)
            .map(str::to_owned),
        _ => None,
    };
    let message = message.unwrap_or_else(|| String::from_utf8_lossy(&body).into_owned());
    reason(status, &message)
}

/// Splits the output of a command into its streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Frames {
    /// A terminal has no frames.
    None,
    /// The next byte begins a frame: its stream, three zeros, and the number of bytes that follow.
    Header,
    /// So many bytes of the frame are left.
    Data(LogStream, usize),
}

const HEADER_BYTES: usize = 8;

/// The least room for a read. The engine's frames have up to 32 KiB, and the default of 8 KiB would cut them into pieces.
const READ_BYTES: usize = 128 << 10;

impl Decoder for Frames {
    type Item = Written;
    type Error = io::Error;

    /// Returns the bytes that have arrived, also if they are only a part of a frame.
    fn decode(&mut self, bytes: &mut BytesMut) -> io::Result<Option<Written>> {
        if bytes.is_empty() {
            bytes.reserve(READ_BYTES);
        }
        loop {
            let (stream, length) = match *self {
                Self::Header if bytes.len() < HEADER_BYTES => return Ok(None),
                Self::Header => {
                    let header = bytes.split_to(HEADER_BYTES);
                    *self = Self::Data(stream(header[0])?, (&header[4..]).get_u32() as usize);
                    continue;
                }
                Self::Data(_, 0) => {
                    *self = Self::Header;
                    continue;
                }
                Self::Data(stream, left) => {
                    let length = left.min(bytes.len());
                    *self = Self::Data(stream, left - length);
                    (stream, length)
                }
                Self::None => (LogStream::Stdout, bytes.len()),
            };
            let data = bytes.split_to(length).freeze();
            return Ok((length > 0).then_some(Written { stream, data }));
        }
    }
}

fn stream(number: u8) -> io::Result<LogStream> {
    match number {
        0 | 1 => Ok(LogStream::Stdout),
        2 => Ok(LogStream::Stderr),
        other => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("there is no stream {other}"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use futures_util::TryStreamExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::UnixListener;

    use super::*;

    /// Decodes bytes that arrive one by one, and joins what belongs to the same stream.
    fn decoded(mut frames: Frames, input: &[u8]) -> io::Result<Vec<(LogStream, Vec<u8>)>> {
        let (mut bytes, mut found) = (BytesMut::new(), Vec::<(LogStream, Vec<u8>)>::new());
        for byte in input {
            bytes.extend_from_slice(&[*byte]);
            while let Some(written) = frames.decode(&mut bytes)? {
                match found.last_mut() {
                    Some((stream, data)) if *stream == written.stream => {
                        data.extend_from_slice(&written.data);
                    }
                    _ => found.push((written.stream, written.data.to_vec())),
                }
            }
        }
        Ok(found)
    }

    #[test]
    fn frames_are_split_into_streams() {
        let input = b"\x01\0\0\0\0\0\0\x03out\x02\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\x02no";
        let expected = [
            (LogStream::Stdout, b"out".to_vec()),
            (LogStream::Stderr, b"no".to_vec()),
        ];
        assert_eq!(decoded(Frames::Header, input).unwrap(), expected);
        assert!(decoded(Frames::Header, b"HTTP/1.1").is_err());
    }

    #[test]
    fn a_terminal_may_begin_with_any_byte() {
        for input in [&b"\x01\x02$ "[..], b"\0", b"text"] {
            let expected = [(LogStream::Stdout, input.to_vec())];
            assert_eq!(decoded(Frames::None, input).unwrap(), expected);
        }
    }

    /// An engine that answers a start with `head`, and then sends back what it receives until its end.
    async fn started(head: &'static str) -> Result<Vec<Written>, RuntimeError> {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("docker.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"}") {
                request.push(stream.read_u8().await.unwrap());
            }
            assert!(request.starts_with(b"POST /exec/abc/start HTTP/1.1\r\n"));
            stream.write_all(head.as_bytes()).await.unwrap();
            let mut received = Vec::new();
            stream.read_to_end(&mut received).await.unwrap();
            stream.write_all(&received).await.unwrap();
        });
        let runtime = DockerRuntime::new(Some(&format!("unix://{}", socket.display()))).unwrap();
        let (input, output) = start(&runtime, "abc", true, true).await?;
        let mut input = input.unwrap();
        input.write_all(b"\x01 all").await.unwrap();
        input.shutdown().await.unwrap();
        output.try_collect().await
    }

    #[tokio::test]
    async fn the_end_of_the_input_leaves_the_output_open() {
        let head = "HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n";
        let written = started(head).await.unwrap();
        let data: Vec<u8> = written.iter().flat_map(|part| part.data.to_vec()).collect();
        assert_eq!(data, b"\x01 all");
    }

    #[tokio::test]
    async fn a_refused_start_has_the_engines_reason() {
        let head =
            "HTTP/1.1 409 Conflict\r\nContent-Length: 26\r\n\r\n{\"message\":\"it is paused\"}";
        let error = started(head).await;
        let expected = RuntimeError::Refused("it is paused".to_owned());
        assert_eq!(error.unwrap_err(), expected);
    }
}
