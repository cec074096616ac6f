//! Sends single HTTP requests, on a new or a kept connection, and distinguishes all kinds of
//! failures.

use std::{
    io::{self, ErrorKind, Read, Write},
    net::{Shutdown, SocketAddr, TcpStream},
    time::{Duration, Instant},
};

use crate::load_report::{Failure, failure};

/// Maximum length of an answer. whoami's answers are shorter, and the client's memory must be
/// limited.
const ANSWER_BYTES: u64 = 64 * 1024;

/// The name of the server and the latency.
type Answered = Result<(String, Duration), Failure>;

/// Sends one request on a new connection and returns the first line of the answer.
pub(crate) fn request(target: SocketAddr, timeout: Duration) -> Answered {
    let started = Instant::now();
    let mut stream = connect(target, timeout)?;
    let mut bytes = Vec::new();
    let exchanged = ask(&mut stream, target, "close")
        .and_then(|()| (&mut stream).take(ANSWER_BYTES).read_to_end(&mut bytes));
    exchanged.map_err(|error| broken(target, &bytes, &error))?;
    // The answer is complete, so an error here does not matter.
    let _ = stream.shutdown(Shutdown::Both);
    let answer = parse(&bytes)?.ok_or_else(|| cut(&bytes))?;
    Ok((answer.name, started.elapsed()))
}

/// A client that keeps its connection until the server closes it.
///
/// If the server closes the connection while no request is active, the close is correct and the
/// client opens a new connection. Any other end of the connection is a failure.
#[derive(Default)]
pub(crate) struct Kept {
    open: Option<TcpStream>,
    connections: u64,
}

impl Kept {
    /// Number of connections opened, including failed attempts.
    pub(crate) fn connections(&self) -> u64 {
        self.connections
    }

    /// Sends one request on the kept connection, or on a new one to `target` if there is none.
    pub(crate) fn request(&mut self, target: SocketAddr, timeout: Duration) -> Answered {
        let started = Instant::now();
        let mut stream = match self.still_open()? {
            Some(stream) => stream,
            None => {
                self.connections += 1;
                connect(target, timeout)?
            }
        };
        ask(&mut stream, target, "keep-alive").map_err(|error| broken(target, &[], &error))?;
        let answer = read_answer(&mut stream, target)?;
        if !answer.last {
            self.open = Some(stream);
        }
        Ok((answer.name, started.elapsed()))
    }

    /// The connection, unless the server has closed it since the last answer.
    fn still_open(&mut self) -> Result<Option<TcpStream>, Failure> {
        let Some(stream) = self.open.take() else {
            return Ok(None);
        };
        let peeked = (|| {
            stream.set_nonblocking(true)?;
            let peeked = match stream.peek(&mut [0]) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => None,
                peeked => Some(peeked?),
            };
            stream.set_nonblocking(false)?;
            io::Result::Ok(peeked)
        })();
        match peeked {
            Ok(None) => Ok(Some(stream)),
            Ok(Some(0)) => Ok(None),
            Ok(Some(_)) => Err(failure("unasked answer", "bytes came without a request")),
            Err(error) => Err(failure("reset while idle", error.to_string())),
        }
    }
}

fn connect(target: SocketAddr, timeout: Duration) -> Result<TcpStream, Failure> {
    let opened = TcpStream::connect_timeout(&target, timeout).and_then(|stream| {
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        Ok(stream)
    });
    opened.map_err(|error| {
        let kind = match error.kind() {
            ErrorKind::ConnectionRefused => "connect refused",
            ErrorKind::TimedOut => "connect timeout",
            // The handshake has succeeded. Only timing decides whether this call or the next one reports the reset.
            ErrorKind::ConnectionReset => "reset",
            _ => "connect",
        };
        failure(kind, format!("{target}: {error}"))
    })
}

fn ask(stream: &mut TcpStream, target: SocketAddr, connection: &str) -> io::Result<()> {
    let request = format!("GET / HTTP/1.1\r\nHost: {target}\r\nConnection: {connection}\r\n\r\n");
    stream.write_all(request.as_bytes())
}

/// Reads exactly one answer.
fn read_answer(stream: &mut TcpStream, target: SocketAddr) -> Result<Answer, Failure> {
    let (mut bytes, mut part) = (Vec::new(), [0; 4096]);
    loop {
        let count = stream
            .read(&mut part)
            .map_err(|error| broken(target, &bytes, &error))?;
        if count == 0 || bytes.len() as u64 > ANSWER_BYTES {
            return Err(cut(&bytes));
        }
        bytes.extend_from_slice(&part[..count]);
        if let Some(answer) = parse(&bytes)? {
            return Ok(answer);
        }
    }
}

/// The failure for a connection that ended with an error.
fn broken(target: SocketAddr, answer: &[u8], error: &io::Error) -> Failure {
    let kind = match error.kind() {
        ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => "reset",
        ErrorKind::WouldBlock | ErrorKind::TimedOut => "timeout",
        _ => "read or write",
    };
    let length = answer.len();
    failure(
        kind,
        format!("{target}, after {length} bytes of the answer: {error}"),
    )
}

/// The failure for a connection that was closed before its answer was complete.
fn cut(answer: &[u8]) -> Failure {
    let text = String::from_utf8_lossy(answer);
    match text.split_once("\r\n\r\n") {
        None if text.is_empty() => failure(
            "closed without answer",
            "the connection was closed before any byte came",
        ),
        None => failure("short head", format!("{text:?}")),
        Some((_, body)) => failure("short body", format!("{} bytes: {body:?}", body.len())),
    }
}

/// A complete answer with status 200.
struct Answer {
    /// The first line of the body, which is the server's name.
    name: String,
    /// Whether the server announces to close the connection after this answer.
    last: bool,
}

/// Parses an answer; `None` while it is incomplete.
fn parse(bytes: &[u8]) -> Result<Option<Answer>, Failure> {
    let text = String::from_utf8_lossy(bytes);
    let Some((head, body)) = text.split_once("\r\n\r\n") else {
        return Ok(None);
    };
    let mut lines = head.lines();
    let status = lines
        .next()
        .and_then(|line| line.split(' ').nth(1))
        .unwrap_or_default();
    if status != "200" {
        return Err(failure(format!("status {status}"), head));
    }
    let mut length = None;
    let mut last = false;
    for (name, value) in lines.filter_map(|line| line.split_once(':')) {
        if name.eq_ignore_ascii_case("content-length") {
            length = value.trim().parse::<usize>().ok();
        }
        last |= name.eq_ignore_ascii_case("connection") && value.trim() == "close";
    }
    let Some(length) = length else {
        // Without a length, a truncated answer would look like a complete one.
        return Err(failure("no content-length", head));
    };
    if body.len() > length {
        return Err(failure(
            "long body",
            format!("{} of {length} bytes: {body:?}", body.len()),
        ));
    }
    let name = body.lines().next().unwrap_or_default().trim().to_owned();
    Ok((body.len() == length).then_some(Answer { name, last }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{net::TcpListener, thread};

    const LIMIT: Duration = Duration::from_secs(2);

    /// Runs a server that sends `answer` on one connection, and checks the resulting name or kind
    /// of failure.
    fn check(answer: &'static str, expected: Result<&str, &str>) {
        for kept in [false, true] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let target = listener.local_addr().unwrap();
            let server = thread::spawn(move || {
                let (mut client, _) = listener.accept().unwrap();
                let length = client.read(&mut [0; 1024]).unwrap();
                assert!(length > 0);
                client.write_all(answer.as_bytes()).unwrap();
            });
            let outcome = match kept {
                false => request(target, LIMIT),
                true => Kept::default().request(target, LIMIT),
            };
            server.join().unwrap();
            let outcome = outcome
                .map(|(name, _)| name)
                .map_err(|failure| failure.kind);
            assert_eq!(
                outcome.as_deref().map_err(String::as_str),
                expected,
                "{answer:?}, kept: {kept}"
            );
        }
    }

    #[test]
    fn answers_and_failures_are_told_apart() {
        check(
            "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nabc\nd",
            Ok("abc"),
        );
        check(
            "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nabc\nd",
            Err("short body"),
        );
        check(
            "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nabc\nd",
            Err("long body"),
        );
        check("HTTP/1.1 200 OK\r\n\r\nabc", Err("no content-length"));
        check(
            "HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n",
            Err("status 503"),
        );
        check("HTTP/1.1 200", Err("short head"));
        check("", Err("closed without answer"));
    }

    #[test]
    fn a_reset_and_a_refusal_are_no_clean_end() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let target = listener.local_addr().unwrap();
        let server = thread::spawn(move || {
            // The kernel sends RST, because the connection is closed with an unread request.
            let (client, _) = listener.accept().unwrap();
            crate::wait_until(Duration::from_secs(5), "request", || {
                Ok((client.peek(&mut [0; 1])? > 0).then_some(()))
            })
            .unwrap();
        });
        assert_eq!(request(target, LIMIT).unwrap_err().kind, "reset");
        server.join().unwrap();
        assert_eq!(request(target, LIMIT).unwrap_err().kind, "connect refused");
    }

    /// A kept connection after its first answer, and the server's end of it.
    fn kept() -> (Kept, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let target = listener.local_addr().unwrap();
        let client = thread::spawn(move || {
            let mut kept = Kept::default();
            kept.request(target, LIMIT).map(|_| kept).unwrap()
        });
        let mut served = listener.accept().unwrap().0;
        assert!(served.read(&mut [0; 1024]).unwrap() > 0);
        let answer = b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\na";
        served.write_all(answer).unwrap();
        (client.join().unwrap(), served)
    }

    /// The result of a request on a kept connection that is no longer open.
    fn end(mut client: Kept) -> Result<(), String> {
        crate::wait_until(LIMIT, "the end of the connection", || {
            Ok(match client.still_open() {
                Ok(Some(stream)) => {
                    client.open = Some(stream);
                    None
                }
                Ok(None) => Some(Ok(())),
                Err(failure) => Some(Err(failure.kind)),
            })
        })
        .unwrap()
    }

    #[test]
    fn a_kept_connection_ends_between_two_requests_by_being_closed_or_reset() {
        let (client, served) = kept();
        drop(served);
        assert_eq!(end(client), Ok(()));

        let (mut client, served) = kept();
        client.open.as_mut().unwrap().write_all(b"x").unwrap();
        assert_eq!(served.peek(&mut [0]).unwrap(), 1);
        drop(served);
        assert_eq!(end(client), Err("reset while idle".to_owned()));

        let (client, mut served) = kept();
        served.write_all(b"x").unwrap();
        assert_eq!(end(client), Err("unasked answer".to_owned()));
    }
}
