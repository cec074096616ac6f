//! An HTTP server for transfers that only the client ends. `PUT /MILLISECONDS` counts for so long, and `GET /arrived`
//! tells the result.

use std::{
    io::{self, Read as _, Write as _},
    net::{Ipv4Addr, TcpListener, TcpStream},
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::{Duration, Instant},
};

use anyhow::Result;

use super::CHUNK;

pub(super) fn serve(port: u16) -> Result<()> {
    for client in TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))?.incoming() {
        let client = client?;
        thread::spawn(move || answer(client));
    }
    Ok(())
}

/// The bytes of the last upload that have arrived in its time. Its client would also count what waits in proxies.
static ARRIVED: AtomicU64 = AtomicU64::new(0);

fn answer(mut client: TcpStream) -> io::Result<()> {
    let mut chunk = vec![0; CHUNK];
    let len = client.read(&mut chunk)?;
    let head = String::from_utf8_lossy(&chunk[..len.min(100)]).into_owned();
    match head.split([' ', '/']).collect::<Vec<_>>()[..] {
        ["GET", _, "arrived", ..] => {
            let arrived = ARRIVED.load(Ordering::Relaxed);
            write!(
                client,
                "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 20\r\n\r\n{arrived:20}"
            )
        }
        ["GET", ..] => {
            client.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 1000000000000\r\n\r\n")?;
            loop {
                client.write_all(&chunk)?;
            }
        }
        ["PUT", _, ms, ..] => {
            let end = Instant::now() + Duration::from_millis(ms.parse().map_err(io::Error::other)?);
            ARRIVED.store(0, Ordering::Relaxed);
            while let len @ 1.. = client.read(&mut chunk)? {
                if Instant::now() < end {
                    ARRIVED.fetch_add(len as u64, Ordering::Relaxed);
                }
            }
            Ok(())
        }
        _ => Ok(()),
    }
}
