//! The program in the containers of `swarmlet selftest`. [`protocol`](crate::commands::selftest::protocol) describes it.

mod echo;
mod steps;
#[cfg(test)]
mod tests;

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result};
use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Semaphore;

use crate::args::host::SelftestRole;
use crate::commands::selftest::protocol::{
    CONNECT_TIMEOUT, CRASH, ECHO, Fault, PORT, STARTED, Step, TASK_VARIABLE, digest, read_line,
    within,
};
use crate::output::print;
use crate::runtime::one_thread;
use steps::Prober;

const TOKEN_FILE: &str = "/run/secrets/token";

/// The ports are published, so anyone may connect. This bounds the memory that strangers can hold.
const MAX_CONNECTIONS: usize = 128;

/// More than any step sends on one connection.
const MAX_ECHO_BYTES: u64 = 1 << 30;

/// Large enough that copying does not limit a rate.
const BUFFER_BYTES: usize = 256 << 10;

/// The exit code of a process that was killed.
const KILLED: i32 = 137;

/// Runs one process of a container.
///
/// # Errors
/// The secret is missing, or the port is in use.
pub(super) fn run(role: SelftestRole) -> Result<()> {
    let token =
        std::fs::read_to_string(TOKEN_FILE).with_context(|| format!("cannot read {TOKEN_FILE}"))?;
    let runtime = one_thread()?;
    let result = runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            _ = terminate.recv() => Ok(()),
            result = play(role, token) => result,
        }
    });
    // A lookup of a name may still block a thread.
    runtime.shutdown_background();
    result
}

async fn play(role: SelftestRole, token: String) -> Result<()> {
    match role {
        SelftestRole::Client => std::future::pending().await,
        SelftestRole::Server => {
            let task = std::env::var(TASK_VARIABLE)
                .with_context(|| format!("{TASK_VARIABLE} is not set"))?;
            let address = (Ipv4Addr::UNSPECIFIED, PORT);
            let (listener, socket) = (
                TcpListener::bind(address).await?,
                UdpSocket::bind(address).await?,
            );
            serve(listener, socket, token, task).await
        }
        SelftestRole::Probe => {
            let mut line = String::new();
            std::io::stdin().read_line(&mut line)?;
            let steps: Vec<Step> = serde_json::from_str(&line)
                .context("this host has a different version of swarmlet than the command")?;
            let prober = Prober {
                token,
                is_stopped: Arc::new(AtomicBool::new(false)),
            };
            let is_stopped = prober.is_stopped.clone();
            std::thread::spawn(move || {
                // An input that cannot be read has ended.
                let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
                is_stopped.store(true, Ordering::Relaxed);
            });
            print(STARTED)?;
            let outcomes = join_all(steps.iter().map(|step| prober.run(step))).await;
            Ok(print(&(serde_json::to_string(&outcomes)? + "\n"))?)
        }
    }
}

async fn serve(
    listener: TcpListener,
    socket: UdpSocket,
    token: String,
    task: String,
) -> Result<()> {
    let (room, mut datagram) = (Arc::new(Semaphore::new(MAX_CONNECTIONS)), vec![0; 1 << 16]);
    let (length, expected) = (token.len(), digest(token.as_bytes()));
    loop {
        tokio::select! {
            Ok((stream, _)) = listener.accept() => {
                let Ok(permit) = room.clone().try_acquire_owned() else { continue };
                let (expected, task) = (expected.clone(), task.clone());
                tokio::spawn(async move {
                    // The client notices a failure, and reports it.
                    let _ = answer(stream, &expected, &task).await;
                    drop(permit);
                });
            }
            Ok((count, client)) = socket.recv_from(&mut datagram) => {
                if count >= length && digest(&datagram[..length]) == expected {
                    // The client counts a datagram that is not sent as lost.
                    let _ = socket.send_to(&datagram[..count], client).await;
                }
            }
            else => tokio::time::sleep(CONNECT_TIMEOUT).await,
        }
    }
}

/// Tokens are compared by their digests, so the time of a comparison reveals nothing.
async fn answer(mut stream: TcpStream, token_digest: &str, task: &str) -> Result<(), Fault> {
    let line = within(CONNECT_TIMEOUT, read_line(&mut stream)).await?;
    let Some((_, verb @ (ECHO | CRASH))) = line
        .split_once(' ')
        .filter(|(token, _)| digest(token.as_bytes()) == token_digest)
    else {
        return Ok(());
    };
    stream.set_nodelay(true)?;
    stream.write_all(format!("{task}\n").as_bytes()).await?;
    if verb == CRASH {
        std::process::exit(KILLED);
    }
    let (reader, mut writer) = stream.split();
    tokio::io::copy_buf(
        &mut BufReader::with_capacity(BUFFER_BYTES, reader.take(MAX_ECHO_BYTES)),
        &mut writer,
    )
    .await?;
    Ok(())
}
