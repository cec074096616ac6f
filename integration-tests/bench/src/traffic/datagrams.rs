//! Requests and answers over UDP.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    time::Duration,
};

use anyhow::{Context, Result};
use clap::Args;

use super::MESSAGE;

#[derive(Args)]
pub(crate) struct Exchange {
    /// Where to send to.
    #[arg(long)]
    target: SocketAddr,
    /// Clients, each of which has one datagram on its way.
    #[arg(long)]
    clients: usize,
    /// Datagrams of all clients together.
    #[arg(long)]
    count: usize,
}

impl Exchange {
    pub(super) fn run(&self) -> Result<()> {
        let mut message = [0; MESSAGE];
        let begin = |_| {
            let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?;
            socket.connect(self.target)?;
            socket.set_read_timeout(Some(Duration::from_secs(3)))?;
            socket.send(&message).map(|_| socket)
        };
        let sockets = (0..self.clients)
            .map(begin)
            .collect::<io::Result<Vec<_>>>()?;
        for socket in sockets.iter().cycle().take(self.count) {
            socket.recv(&mut message).context("a datagram was lost")?;
            socket.send(&message)?;
        }
        Ok(())
    }
}

pub(super) fn echo(port: u16) -> io::Result<()> {
    let (socket, mut message) = (
        UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port))?,
        [0; MESSAGE],
    );
    loop {
        let (len, sender) = socket.recv_from(&mut message)?;
        socket.send_to(&message[..len], sender)?;
    }
}
