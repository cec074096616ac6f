//! Both ends of a balancer benchmark: a client that generates traffic, and the server behind
//! the balancer. Each is a single thread on epoll with as few system calls as possible, so that
//! they do not dominate the measurement. As separate processes they can run on other processors
//! than the balancer, and their processor time can be measured separately.
//!
//! Both use messages of [`MESSAGE`] bytes. The first byte of a request selects the server's
//! action: [`ANSWER`] sends one message back, [`LAST`] does the same and closes the connection,
//! and [`BULK`] sends data without end.

mod backend;
mod bulk;
mod client;
mod datagrams;
mod http;
mod idle;
mod keep;
mod paced;
mod poller;
mod report;
mod short;

use std::{
    io::{self, Write as _},
    net::SocketAddr,
    time::Duration,
};

use anyhow::Result;
use backend::Until;
use clap::{Args, Subcommand};

/// Length of a request and of an answer in bytes.
pub(crate) const MESSAGE: usize = 100;
/// A request with a single answer.
pub(crate) const ANSWER: u8 = b'A';
/// A request after whose answer the server closes the connection.
pub(crate) const LAST: u8 = b'L';
/// A request that is answered with data until the client closes the connection.
pub(crate) const BULK: u8 = b'B';

/// Chunk size for sending and receiving bulk data.
pub(crate) const CHUNK: usize = 256 * 1024;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Serves until standard input ends; says "ready" once it listens.
    Backend {
        /// Serve until the process is killed, whatever standard input does.
        #[arg(long)]
        forever: bool,
        /// The first port.
        #[arg(long)]
        port: u16,
        /// How many ports, one after the other: endpoints of the balancer.
        #[arg(long)]
        ports: u16,
    },
    /// Answers GET with data without end, and discards the bodies of other requests. Returns datagrams to their sender.
    Sink {
        /// For TCP and UDP.
        #[arg(long)]
        port: u16,
    },
    /// Sends datagrams to a `sink`, and waits for each answer.
    Datagrams(datagrams::Exchange),
    /// A connection for each request, as fast as they are answered.
    Short {
        #[command(flatten)]
        load: Load,
        /// The client closes once it has the answer, instead of the server.
        #[arg(long)]
        client_closes: bool,
    },
    /// Requests on connections that stay, as fast as they are answered.
    Keep(Load),
    /// Requests on connections that stay, so many in a second.
    Paced {
        #[command(flatten)]
        load: Load,
        /// Requests a second.
        #[arg(long)]
        rate: u32,
    },
    /// Downloads without end.
    Bulk(Load),
    /// Connections that do nothing. Says "open" once all are; on a line of standard input each
    /// sends one request, "answered" says that all have their answer; ends with standard input.
    Idle {
        /// Where to connect to.
        #[arg(long)]
        target: SocketAddr,
        /// How many.
        #[arg(long)]
        connections: usize,
    },
}

/// Load for a time.
#[derive(Args, Clone)]
pub(crate) struct Load {
    /// Where to connect to.
    #[arg(long)]
    pub(crate) target: SocketAddr,
    /// Connections at a time.
    #[arg(long)]
    pub(crate) connections: usize,
    /// Milliseconds before what is done is counted.
    #[arg(long)]
    pub(crate) warm_up_ms: u64,
    /// Milliseconds that are counted.
    #[arg(long)]
    pub(crate) window_ms: u64,
}

impl Load {
    pub(crate) fn warm_up(&self) -> Duration {
        Duration::from_millis(self.warm_up_ms)
    }

    pub(crate) fn window(&self) -> Duration {
        Duration::from_millis(self.window_ms)
    }
}

pub(crate) fn run(command: Command) -> Result<()> {
    let report = match command {
        Command::Backend {
            forever,
            port,
            ports,
        } => {
            let until = if forever {
                Until::Killed
            } else {
                Until::StandardInputEnds
            };
            return backend::serve(port, ports, until);
        }
        Command::Sink { port } => {
            std::thread::spawn(move || datagrams::echo(port));
            return http::serve(port);
        }
        Command::Datagrams(exchange) => return exchange.run(),
        Command::Idle {
            target,
            connections,
        } => return idle::hold(target, connections),
        Command::Short {
            load,
            client_closes,
        } => {
            let request = if client_closes { ANSWER } else { LAST };
            short::run(&load, request)?
        }
        Command::Keep(load) => keep::run(&load)?,
        Command::Paced { load, rate } => paced::run(&load, rate)?,
        Command::Bulk(load) => bulk::run(&load)?,
    };
    writeln!(io::stdout().lock(), "{}", report.into_json()?)?;
    Ok(())
}
