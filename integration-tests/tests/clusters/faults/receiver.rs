//! Receives notifications and pings in the network of the hosts.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use swarmlet_integration_tests::{CLIENT, wait_until};

use crate::cluster::{Cluster, LATER, text};

pub(super) struct Receiver {
    pub(super) url: String,
    /// Each is `ping`, `failed: MESSAGE` or `resolved: MESSAGE`.
    lines: Arc<Mutex<Vec<String>>>,
}

impl Receiver {
    pub(super) fn start(cluster: &Cluster) -> Result<Self> {
        let bound = cluster
            .hosts
            .client()
            .thread(|| TcpListener::bind((CLIENT, 0)))?;
        let listener = bound.join().unwrap()??;
        let url = format!("http://{}/hook", listener.local_addr()?);
        let lines = Arc::<Mutex<Vec<String>>>::default();
        let shared = Arc::clone(&lines);
        thread::spawn(move || {
            // A test gets far fewer requests.
            for stream in listener.incoming().take(100).flatten() {
                let received = receive(&stream).unwrap_or_else(|error| vec![error.to_string()]);
                shared.lock().unwrap().extend(received);
            }
        });
        Ok(Self { url, lines })
    }

    pub(super) fn lines(&self) -> Vec<String> {
        self.lines.lock().unwrap().clone()
    }

    pub(super) fn count(&self, start: &str, part: &str) -> usize {
        let lines = self.lines().into_iter();
        lines
            .filter(|line| line.starts_with(start) && line.contains(part))
            .count()
    }

    pub(super) fn gets(&self, start: &str, part: &str) -> Result<()> {
        wait_until(LATER, &format!("{start}: {part}"), || {
            ensure!(self.count(start, part) > 0, "{:?}", self.lines());
            Ok(Some(()))
        })
    }
}

fn receive(mut stream: &TcpStream) -> Result<Vec<String>> {
    let mut reader = BufReader::new(stream);
    let lines = (&mut reader).lines().map_while(Result::ok);
    let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
    let length = head
        .iter()
        .find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.unwrap_or("0").parse()?];
    reader.read_exact(&mut body)?;
    stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n")?;
    if head.first().context("no request")?.starts_with("GET") {
        return Ok(vec!["ping".to_owned()]);
    }
    let body: Value = serde_json::from_slice(&body)?;
    let mut received = Vec::new();
    for (list, start) in [("incidents", "failed"), ("resolved", "resolved")] {
        for incident in body[list].as_array().context("no list")? {
            received.push(format!("{start}: {}", text(incident, "message")));
        }
    }
    Ok(received)
}
