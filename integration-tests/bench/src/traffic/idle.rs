//! Idle connections.

use std::{
    io::{self, BufRead as _, Write as _},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use anyhow::{Context, Result};

use super::{ANSWER, MESSAGE};

/// Time limit for a connection or an answer.
const LIMIT: Duration = Duration::from_secs(10);

/// A connect returns before the proxy has reached the server. So after this number of connections, the client waits for
/// an answer on an extra one. It would otherwise be thousands of connections ahead of the proxy.
const BATCH: usize = 32;

/// Opens the connections, then follows the commands on standard input.
pub(crate) fn hold(target: SocketAddr, count: usize) -> Result<()> {
    let mut connections = Vec::with_capacity(count);
    for number in 0..count {
        let failed = || format!("connection {number} of {count}");
        connections.push(connect(target).with_context(failed)?);
        if (number + 1) % BATCH == 0 {
            connect(target)
                .and_then(|mut extra| ask(&mut extra))
                .with_context(failed)?;
        }
    }
    say("open")?;
    for line in io::stdin().lock().lines() {
        line?;
        for (number, connection) in connections.iter_mut().enumerate() {
            ask(connection).with_context(|| format!("connection {number} of {count}"))?;
        }
        say("answered")?;
    }
    Ok(())
}

fn connect(target: SocketAddr) -> io::Result<TcpStream> {
    let connection = TcpStream::connect_timeout(&target, LIMIT)?;
    connection.set_read_timeout(Some(LIMIT))?;
    Ok(connection)
}

fn ask(connection: &mut TcpStream) -> io::Result<()> {
    connection.write_all(&[ANSWER; MESSAGE])?;
    io::Read::read_exact(connection, &mut [0; MESSAGE])
}

fn say(what: &str) -> io::Result<()> {
    writeln!(io::stdout().lock(), "{what}")
}
