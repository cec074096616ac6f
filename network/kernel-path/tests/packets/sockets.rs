//! Servers and clients. A server greets with its name and the client's address, and then echoes.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddrV4, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use socket2::{Domain, SockRef, Socket, Type};

use crate::network::Machine;

/// The limit of every wait. It is long enough for an emulated processor.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// Repeats `look` until it returns `expected`.
#[track_caller]
pub(crate) fn wait_for<T: PartialEq + std::fmt::Debug>(expected: T, mut look: impl FnMut() -> T) {
    let started = Instant::now();
    loop {
        let found = look();
        if found == expected || started.elapsed() > PATIENCE {
            return assert_eq!(found, expected, "after {PATIENCE:?}");
        }
        thread::sleep(Duration::from_millis(20));
    }
}

/// Listens until it is dropped. Its connections continue.
pub(crate) struct Server(Arc<Socket>);

impl Server {
    pub(crate) fn start(machine: Machine, name: &'static str, port: u16) -> Self {
        let socket = machine.inside(|| bound(SocketAddrV4::new(0.into(), port)));
        socket.listen(1024).unwrap();
        let listener = Arc::new(socket);
        let server = Self(listener.clone());
        thread::spawn(move || {
            while let Ok((socket, client)) = listener.accept() {
                let greeting = format!("{name} {}\n", client.as_socket().unwrap());
                thread::spawn(move || echo(&socket.into(), &greeting));
            }
        });
        server
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.0.shutdown(Shutdown::Both).unwrap();
    }
}

fn echo(mut stream: &TcpStream, greeting: &str) -> io::Result<()> {
    stream.set_nodelay(true)?;
    stream.write_all(greeting.as_bytes())?;
    let mut buffer = vec![0; 1 << 16];
    loop {
        match stream.read(&mut buffer)? {
            0 => return Ok(()),
            count => stream.write_all(&buffer[..count])?,
        }
    }
}

/// A socket that may share its port, and may have an address of another machine as the relay's sockets do.
pub(crate) fn bound(address: SocketAddrV4) -> Socket {
    let socket = unbound();
    socket.set_reuse_address(true).unwrap();
    socket.set_ip_transparent_v4(true).unwrap();
    socket.bind(&address.into()).unwrap();
    socket
}

pub(crate) fn unbound() -> Socket {
    Socket::new(Domain::IPV4, Type::STREAM, None).unwrap()
}

#[derive(Debug)]
pub(crate) struct Connection {
    stream: TcpStream,
    /// The name of the server.
    pub(crate) server: String,
    /// The client's address as the server sees it.
    pub(crate) seen_as: SocketAddrV4,
    pub(crate) greeting_len: usize,
}

impl Connection {
    pub(crate) fn open(socket: Socket, to: SocketAddrV4) -> io::Result<Self> {
        socket.connect_timeout(&to.into(), PATIENCE)?;
        socket.set_read_timeout(Some(PATIENCE))?;
        socket.set_write_timeout(Some(PATIENCE))?;
        let mut stream = TcpStream::from(socket);
        let mut greeting = Vec::new();
        while !greeting.ends_with(b"\n") {
            let mut buffer = [0; 64];
            match stream.read(&mut buffer)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                count => greeting.extend(&buffer[..count]),
            }
        }
        let greeting = String::from_utf8(greeting).unwrap();
        let (server, seen_as) = greeting.trim().split_once(' ').unwrap();
        Ok(Self {
            stream,
            server: server.to_owned(),
            seen_as: seen_as.parse().unwrap(),
            greeting_len: greeting.len(),
        })
    }

    pub(crate) fn error(&self) -> Option<io::ErrorKind> {
        self.stream.take_error().unwrap().map(|it| it.kind())
    }

    pub(crate) fn local(&self) -> SocketAddrV4 {
        let address = SockRef::from(&self.stream).local_addr().unwrap();
        address.as_socket_ipv4().unwrap()
    }

    /// Sends four bytes and reads their echo.
    pub(crate) fn try_ping(&self) -> io::Result<()> {
        let mut answer = [0; 4];
        (&self.stream).write_all(b"ping")?;
        (&self.stream).read_exact(&mut answer)?;
        assert_eq!(&answer, b"ping");
        Ok(())
    }

    #[track_caller]
    pub(crate) fn ping(&self) {
        let result = self.try_ping();
        assert!(result.is_ok(), "{self:?}: {result:?}");
    }

    /// Sends a byte, and does not wait for its echo.
    pub(crate) fn ask(&self) {
        (&self.stream).write_all(b"?").unwrap();
    }

    /// Sends about 4 MB and a FIN, and compares the echo. Its end arrives over a half-closed connection.
    #[track_caller]
    pub(crate) fn transfer(self) {
        // A prime length, so that a segment in the wrong place differs.
        let block =
            (0..65_521_u32).map(|n| (n.wrapping_mul(n).wrapping_mul(0x9e37_79b1) >> 24) as u8);
        let sent = block.collect::<Vec<_>>().repeat(64);
        let mut received = Vec::with_capacity(sent.len());
        let result = thread::scope(|scope| {
            scope.spawn(|| {
                (&self.stream).write_all(&sent)?;
                self.stream.shutdown(Shutdown::Write)
            });
            (&self.stream).read_to_end(&mut received)
        });
        let count = received.len();
        assert!(result.is_ok(), "{self:?}: {result:?} after {count} bytes");
        assert!(received == sent, "{self:?}: the {count} bytes differ");
    }

    /// Closes it, and waits for the server's FIN.
    pub(crate) fn finish(self) {
        self.stream.shutdown(Shutdown::Write).unwrap();
        assert_eq!((&self.stream).read(&mut [0]).unwrap(), 0);
    }

    /// Ends it with a RST, which leaves no socket in TIME_WAIT.
    pub(crate) fn reset(self) {
        let socket = SockRef::from(&self.stream);
        socket.set_linger(Some(Duration::ZERO)).unwrap();
    }
}

impl Machine {
    pub(crate) fn try_connect(self, to: SocketAddrV4) -> io::Result<Connection> {
        Connection::open(self.inside(unbound), to)
    }

    #[track_caller]
    pub(crate) fn connect(self, to: SocketAddrV4) -> Connection {
        let context = format!("{} to {to}", self.name);
        self.try_connect(to).expect(&context)
    }

    #[track_caller]
    pub(crate) fn connect_from(self, from: SocketAddrV4, to: SocketAddrV4) -> Connection {
        let context = format!("{} from {from} to {to}", self.name);
        Connection::open(self.inside(|| bound(from)), to).expect(&context)
    }

    /// Sends a SYN, which the kernel repeats until the socket is dropped.
    pub(crate) fn attempt(self, from: SocketAddrV4, to: SocketAddrV4) -> Socket {
        let socket = self.inside(|| bound(from));
        socket.set_nonblocking(true).unwrap();
        let error = socket.connect(&to.into()).unwrap_err();
        let in_progress = rustix::io::Errno::INPROGRESS.raw_os_error();
        assert_eq!(error.raw_os_error(), Some(in_progress), "{error}");
        socket
    }

    /// Opens connections one after the other, and counts them by their servers.
    #[track_caller]
    pub(crate) fn tally(self, to: SocketAddrV4, count: usize) -> Tally {
        let mut tally = Tally::new();
        for _ in 0..count {
            *tally.entry(self.connect(to).server).or_default() += 1;
        }
        tally
    }

    /// Lets four clients open connections while `work` runs. Counts them by their servers, or by their errors.
    pub(crate) fn under_load(self, to: SocketAddrV4, work: impl FnOnce()) -> Tally {
        let is_done = AtomicBool::new(false);
        let started = Instant::now();
        let client = || {
            self.enter();
            let mut tally = Tally::new();
            // The limit ends the load if `work` panics.
            while !is_done.load(Ordering::Relaxed) && started.elapsed() < 2 * PATIENCE {
                let outcome = match Connection::open(unbound(), to) {
                    Ok(connection) => connection.server,
                    Err(error) => format!("{:?}", error.kind()),
                };
                *tally.entry(outcome).or_default() += 1;
            }
            tally
        };
        thread::scope(|scope| {
            let clients = [(); 4].map(|()| scope.spawn(client));
            work();
            is_done.store(true, Ordering::Relaxed);
            sum(clients.map(|client| client.join().unwrap()))
        })
    }
}

/// Numbers of connections by the names of their servers.
pub(crate) type Tally = BTreeMap<String, usize>;

pub(crate) fn shares(counts: &[(Machine, usize)]) -> Tally {
    let named = |&(server, count): &(Machine, usize)| (server.name.to_owned(), count);
    counts.iter().map(named).collect()
}

pub(crate) fn sum(tallies: impl IntoIterator<Item = Tally>) -> Tally {
    let mut total = Tally::new();
    for (name, count) in tallies.into_iter().flatten() {
        *total.entry(name).or_default() += count;
    }
    total
}
