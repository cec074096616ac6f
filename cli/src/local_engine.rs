//! Reads JSON from the container engine of this computer.
//!
//! A client with types, such as bollard, would drop the fields that it does not know. An import must name them.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

const DEFAULT_HOST: &str = "unix:///var/run/docker.sock";

/// An engine at a Unix socket.
pub(crate) struct LocalEngine {
    socket: String,
    timeout: Duration,
}

impl LocalEngine {
    /// `host` is the value of `DOCKER_HOST`.
    ///
    /// # Errors
    /// The address is no Unix socket.
    pub(crate) fn new(host: Option<&str>, timeout: Duration) -> Result<Self> {
        let host = host.filter(|host| !host.is_empty()).unwrap_or(DEFAULT_HOST);
        let socket = host.strip_prefix("unix://").with_context(|| {
            format!("DOCKER_HOST is {host}, but this command only reads a local Docker Engine: run it on a manager of \
                 Docker Swarm")
        })?;
        Ok(Self {
            socket: socket.to_owned(),
            timeout,
        })
    }

    /// # Errors
    /// The engine does not answer, refuses the request, or is swarmlet's own socket.
    pub(crate) fn get(&self, path: &str) -> Result<Value> {
        let response = self.exchange(path).with_context(|| {
            format!("cannot read the Docker Engine at {} (run the command as root, on a manager of Docker Swarm)", self.socket)
        })?;
        let (head, body) = response
            .split_once("\r\n\r\n")
            .context("the response from Docker is incomplete")?;
        ensure!(
            !head.to_ascii_lowercase().contains("\nserver: swarmlet/"),
            "{} is swarmlet's socket: set DOCKER_HOST to Docker's socket, or unset it",
            self.socket
        );
        let json: Value = serde_json::from_str(body)
            .with_context(|| format!("Docker's response for {path} is not JSON"))?;
        match head.split(' ').nth(1) {
            Some("200") => Ok(json),
            Some("503") => anyhow::bail!(
                "Docker at {} is not a manager of Docker Swarm, or has no quorum: run the command where `docker \
                 service ls` works",
                self.socket
            ),
            _ => anyhow::bail!(
                "Docker rejected the request for {path}: {}",
                json["message"].as_str().unwrap_or(body)
            ),
        }
    }

    /// With HTTP/1.0, the body has no chunks, and ends with the connection.
    fn exchange(&self, path: &str) -> std::io::Result<String> {
        let mut stream = UnixStream::connect(&self.socket)?;
        stream.set_read_timeout(Some(self.timeout))?;
        write!(stream, "GET {path} HTTP/1.0\r\nHost: docker\r\n\r\n")?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Ok(response)
    }
}
