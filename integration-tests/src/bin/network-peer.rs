//! A program for containers whose images have no other:
//!
//! - `serve PORT` tells each client its host name and the client's address.
//! - `hesitate PORT` does the same, but listens only after `listen` has run in its container.
//! - `both PORT` does the same as `serve`, and returns the datagrams that it gets on this port.
//! - `try HOST:PORT` only connects.
//! - `ask HOST:PORT` prints what a server says.
//! - `wait HOST:PORT` does the same once a server accepts connections.
//! - `load HOST:PORT SECONDS` asks again and again, and prints the number of answers. The first
//!   failure ends it.
//! - `copy` copies its input to its output, and then prints the number of bytes to its standard
//!   error.
//! - `size ROWS` waits until its terminal has so many rows, and prints the rows and columns.
//! - `exit CODE` ends with this code.

use std::{
    env,
    error::Error,
    fs,
    io::{self, Read, Write},
    net::{Shutdown, TcpListener, TcpStream, ToSocketAddrs, UdpSocket},
    process,
    thread::sleep,
    time::{Duration, Instant},
};

/// A lost packet is sent again after a second.
const CONNECT_LIMIT: Duration = Duration::from_millis(2500);
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(20);

/// `hesitate` waits for this file.
const MAY_LISTEN: &str = "/may-listen";

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> Result<()> {
    let words: Vec<String> = env::args().skip(1).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    match words[..] {
        ["serve", port] => serve(port.parse()?)?,
        ["hesitate", port] => {
            while !fs::exists(MAY_LISTEN)? {
                sleep(PAUSE);
            }
            serve(port.parse()?)?;
        }
        ["both", port] => {
            let socket = UdpSocket::bind(("0.0.0.0", port.parse::<u16>()?))?;
            std::thread::spawn(move || echo(&socket));
            serve(port.parse()?)?;
        }
        ["try", address] => drop(connect(address)?),
        ["listen"] => fs::write(MAY_LISTEN, "")?,
        ["ask", address] => print(&ask(address)?),
        ["wait", address] => print(&wait(address)?),
        ["load", address, seconds] => print(&load(address, seconds.parse()?)?.to_string()),
        ["copy"] => eprintln!("{}", io::copy(&mut io::stdin(), &mut io::stdout())?),
        ["size", rows] => print(&size(rows.parse()?)?),
        ["exit", code] => process::exit(code.parse()?),
        _ => return Err("see the source for the commands".into()),
    }
    Ok(())
}

fn print(text: &str) {
    // A test that is gone reads nothing.
    let _ = writeln!(io::stdout(), "{text}");
}

fn serve(port: u16) -> Result<()> {
    let name = fs::read_to_string("/proc/sys/kernel/hostname")?;
    for client in TcpListener::bind(("0.0.0.0", port))?.incoming() {
        // Clients that only try the port are gone already.
        let Ok(mut client) = client else { continue };
        let Ok(address) = client.peer_addr() else {
            continue;
        };
        let _ = write!(client, "{} {}", name.trim(), address.ip());
        let _ = client.shutdown(Shutdown::Write);
    }
    Ok(())
}

fn echo(socket: &UdpSocket) -> io::Result<()> {
    let mut buffer = [0; 2048];
    loop {
        let (len, client) = socket.recv_from(&mut buffer)?;
        socket.send_to(&buffer[..len], client)?;
    }
}

fn connect(address: &str) -> Result<TcpStream> {
    let address = address.to_socket_addrs()?.next().ok_or("no address")?;
    Ok(TcpStream::connect_timeout(&address, CONNECT_LIMIT)?)
}

fn answer(mut server: TcpStream) -> Result<String> {
    server.set_read_timeout(Some(ANSWER_LIMIT))?;
    let mut said = String::new();
    server.read_to_string(&mut said)?;
    if said.is_empty() {
        return Err("closed without an answer".into());
    }
    Ok(said)
}

fn ask(address: &str) -> Result<String> {
    answer(connect(address)?)
}

fn wait(address: &str) -> Result<String> {
    loop {
        if let Ok(server) = connect(address) {
            return answer(server);
        }
        sleep(PAUSE);
    }
}

fn size(rows: u16) -> Result<String> {
    loop {
        let size = rustix::termios::tcgetwinsize(io::stdin())?;
        if size.ws_row == rows {
            return Ok(format!("{} {}", size.ws_row, size.ws_col));
        }
        sleep(PAUSE);
    }
}

fn load(address: &str, seconds: u64) -> Result<u32> {
    let end = Instant::now() + Duration::from_secs(seconds);
    let mut answers = 0;
    while Instant::now() < end {
        ask(address).map_err(|error| format!("after {answers} answers: {error}"))?;
        answers += 1;
        sleep(PAUSE);
    }
    Ok(answers)
}
