//! Servers with four workers each, and clients that arrive at random. Each connection has a thread.

use std::{
    hash::{BuildHasher, RandomState},
    io::{self, BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    sync::{Arc, Mutex, PoisonError, mpsc},
    thread,
    time::{Duration, Instant},
};

use anyhow::Result;

use crate::table::{Figure, Sample};

pub(super) const SERVERS: u16 = 10;
const REQUESTS: u32 = 12_000;
const DURATION: Duration = Duration::from_secs(20);
const WORK: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_secs(3);

/// What the first server does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    None,
    Slow,
    Failing,
    Silent,
}

/// Starts the servers.
pub(super) fn serve(first_port: u16, fault: Fault) -> io::Result<()> {
    for port in first_port..first_port + SERVERS {
        let listener = TcpListener::bind(("127.0.0.1", port))?;
        let fault = if port == first_port {
            fault
        } else {
            Fault::None
        };
        let workers = Arc::new(Mutex::new([Instant::now(); 4]));
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let workers = Arc::clone(&workers);
                thread::spawn(move || answer(&stream, fault, &workers));
            }
        });
    }
    Ok(())
}

/// `workers` has the times from which the workers are free.
fn answer(mut stream: &TcpStream, fault: Fault, workers: &Mutex<[Instant; 4]>) -> io::Result<()> {
    for line in BufReader::new(stream).lines() {
        if !line?.is_empty() || fault == Fault::Silent {
            continue;
        }
        let mut workers = workers.lock().unwrap_or_else(PoisonError::into_inner);
        let (status, work) = match fault {
            Fault::Failing => (500, Duration::ZERO),
            Fault::Slow => (200, exponential(WORK * 10)),
            Fault::None | Fault::Silent => (200, exponential(WORK)),
        };
        workers.sort_unstable();
        let done_at = workers[0].max(Instant::now()) + work;
        workers[0] = done_at;
        drop(workers);
        thread::sleep(done_at.saturating_duration_since(Instant::now()));
        stream.write_all(format!("HTTP/1.1 {status} X\r\nContent-Length: 0\r\n\r\n").as_bytes())?;
    }
    Ok(())
}

/// Sends the requests to the balancers in turn. A latency counts from the time at which its request was due.
pub(super) fn ask(ports: &[u16]) -> Result<Sample> {
    let (sender, results) = mpsc::channel();
    let mut due_at = Instant::now();
    for (_, &port) in (0..REQUESTS).zip(ports.iter().cycle()) {
        due_at += exponential(DURATION / REQUESTS);
        thread::sleep(due_at.saturating_duration_since(Instant::now()));
        let sender = sender.clone();
        thread::Builder::new().spawn(move || {
            let has_failed = !request(port).unwrap_or(false);
            sender.send((due_at.elapsed(), has_failed))
        })?;
    }
    drop(sender);
    let mut results: Vec<_> = results.iter().collect();
    results.sort_unstable();
    let failed: u32 = results
        .iter()
        .map(|(_, has_failed)| u32::from(*has_failed))
        .sum();
    let percentile = |percent: usize| results[results.len() * percent / 100].0.as_secs_f64() * 1e3;
    Ok(vec![
        (Figure::Shown("median, ms"), percentile(50)),
        (Figure::Compared("99th percentile, ms"), percentile(99)),
        (
            Figure::Shown("failed requests, %"),
            f64::from(failed) * 100.0 / f64::from(REQUESTS),
        ),
    ])
}

/// Whether the status is 200.
fn request(port: u16) -> io::Result<bool> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.1\r\nHost: bench.test\r\n\r\n")?;
    let mut head = [0; 512];
    let len = stream.read(&mut head)?;
    Ok(head[..len].starts_with(b"HTTP/1.1 200"))
}

fn exponential(mean: Duration) -> Duration {
    let share = (f64::from(RandomState::new().hash_one(0) as u32) + 0.5) / 2_f64.powi(32);
    mean.mul_f64(-share.ln())
}
