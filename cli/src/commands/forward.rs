//! `forward`: brings ports of a task to this computer.
//!
//! Each accepted connection is one call of `Exec/Run`, so the manager chooses a task each time. `agent/src/forwarder.rs`
//! is the other end. A half-close is passed on, and every failure becomes a reset.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use prost::bytes::BytesMut;
use swarmlet_proto::v1::{self, exec_input::Kind as Input, exec_output::Kind as Output};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, sleep};
use tonic::Streaming;

use super::project::name::{self, Prefer};
use crate::args::{ForwardArgs, ForwardedPort};
use crate::client::{Client, ClientError, call, missing, status_error};
use crate::output::print;
use crate::remote::Target;
use crate::waiting;

/// The most bytes in one message.
const PART: usize = 256 << 10;

/// How long a new connection waits for a task. An update with stop-first leaves none for a while.
const PATIENCE: Duration = Duration::from_secs(30);

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);

/// The connection to the cluster that new calls use.
struct Link {
    target: Target,
    /// The client, and when it has connected.
    current: Mutex<(Client, Instant)>,
}

/// An open connection to the port of a task.
struct Remote {
    input: mpsc::Sender<v1::ExecInput>,
    output: Streaming<v1::ExecOutput>,
    place: String,
}

/// Forwards until the process is ended.
///
/// # Errors
/// A local port is in use, or a port of the task does not answer at the start.
pub(crate) async fn run(mut args: ForwardArgs, target: &Target) -> Result<()> {
    let client = target.connect().await?;
    name::complete(
        vec![&mut args.target],
        &args.project,
        Prefer::Cluster,
        &client,
    )
    .await?;
    let link = Arc::new(Link {
        target: target.clone(),
        current: Mutex::new((client.clone(), Instant::now())),
    });
    let (mut ports, mut text) = (Vec::new(), String::new());
    for ForwardedPort { local, remote } in args.ports {
        let listener = match TcpListener::bind((Ipv4Addr::LOCALHOST, local)).await {
            Ok(listener) => listener,
            Err(error) => bail!(
                "cannot listen on 127.0.0.1:{local} ({}): to use any free port, run `swarmlet forward {} 0:{remote}`",
                error.kind(),
                args.target
            ),
        };
        let request = v1::ExecForward {
            target: args.target.clone(),
            port: remote.into(),
        };
        let mut probe = open(&client, &request).await?;
        let address = listener.local_addr()?;
        if cfg!(target_os = "linux") && owner(address, address).is_none() {
            bail!(
                "cannot keep other users of this computer from using {address}: run `sudo modprobe tcp_diag`, and try again"
            );
        }
        text += &format!("Forwarding {address} to port {remote} of {}\n", probe.place);
        // Servers log a reset, but no orderly end.
        probe
            .input
            .send(message(Input::End(v1::ExecInputEnd {})))
            .await?;
        tokio::spawn(tokio::time::timeout(PATIENCE, async move {
            while receive(&mut probe.output).await.is_ok() {}
        }));
        ports.push(accept(listener, address, &link, request));
    }
    drop(client);
    print(&text)?;
    eprintln!("Press Ctrl-C to stop.");
    waiting::be_quiet();
    futures_util::future::join_all(ports).await;
    Ok(())
}

impl Link {
    /// A daemon that hangs keeps its connection open, so the client would never choose another host.
    async fn open(&self, request: &v1::ExecForward) -> Result<Remote> {
        let (client, since) = self.current.lock().await.clone();
        let opened = open(&client, request).await;
        if let Err(error) = &opened
            && let Some(ClientError::Deadline(_)) = error.downcast_ref()
        {
            // The lock lets only the first of the waiting calls connect.
            let mut current = self.current.lock().await;
            if current.1 == since {
                *current = (self.target.connect().await?, Instant::now());
            }
        }
        opened
    }
}

async fn accept(
    listener: TcpListener,
    address: SocketAddr,
    link: &Arc<Link>,
    request: v1::ExecForward,
) {
    loop {
        let Ok((local, client)) = listener.accept().await else {
            // No file descriptor is free.
            sleep(PAUSE).await;
            continue;
        };
        // The task takes each connection for one from its localhost, and may ask for no password.
        match owner(client, address) {
            Some(user) if ![0, rustix::process::geteuid().as_raw()].contains(&user) => {
                eprintln!(
                    "warning: a connection of user {user} was refused: only you and root may use this port"
                );
                continue;
            }
            // The client has reset its connection already.
            None if cfg!(target_os = "linux") => continue,
            Some(_) | None => {}
        }
        let (link, request) = (link.clone(), request.clone());
        tokio::spawn(async move {
            // An error of the local socket means that its client has gone.
            if let Err(error) = serve(local, &link, &request).await
                && !error.is::<std::io::Error>()
            {
                eprintln!("warning: a connection was reset: {error:#}");
            }
        });
    }
}

/// The user who has the socket with these addresses. Only Linux tells.
fn owner(local: SocketAddr, peer: SocketAddr) -> Option<u32> {
    #[cfg(target_os = "linux")]
    return swarmlet_lb::TcpInfoReader::default()
        .owner(local, peer)
        .ok();
    #[cfg(not(target_os = "linux"))]
    {
        let _ = (local, peer);
        None
    }
}

async fn serve(mut local: TcpStream, link: &Link, request: &v1::ExecForward) -> Result<()> {
    local.set_nodelay(true)?;
    local.set_zero_linger()?;
    let deadline = Instant::now() + PATIENCE;
    let Remote {
        input, mut output, ..
    } = loop {
        match link.open(request).await {
            Err(_) if Instant::now() < deadline => sleep(PAUSE).await,
            opened => break opened?,
        }
    };
    let (mut reader, mut writer) = local.split();
    let up = async {
        loop {
            let mut part = BytesMut::with_capacity(PART);
            let has_ended = reader.read_buf(&mut part).await? == 0;
            let kind = if has_ended {
                Input::End(v1::ExecInputEnd {})
            } else {
                Input::Data(part.freeze())
            };
            // If the call has ended, the other direction has the reason.
            if input.send(message(kind)).await.is_err() || has_ended {
                return anyhow::Ok(());
            }
        }
    };
    let down = async {
        loop {
            match receive(&mut output).await? {
                Output::Stdout(data) if data.is_empty() => writer.shutdown().await?,
                Output::Stdout(data) => writer.write_all(&data).await?,
                _ => return Ok(()),
            }
        }
    };
    tokio::try_join!(up, down)?;
    Ok(socket2::SockRef::from(&local).set_linger(None)?)
}

async fn open(client: &Client, request: &v1::ExecForward) -> Result<Remote> {
    let (input, mut messages) = mpsc::channel(1);
    input.send(message(Input::Forward(request.clone()))).await?;
    let messages = futures_util::stream::poll_fn(move |context| messages.poll_recv(context));
    let mut output = match call(client.exec().run(messages)).await {
        Err(ClientError::Unsupported(_)) => {
            bail!(
                "the manager runs a version of swarmlet that cannot forward ports: upgrade swarmlet on the manager"
            )
        }
        answer => answer?,
    };
    let Output::Place(place) = receive(&mut output).await? else {
        bail!(missing("the task"))
    };
    let place = format!("{} on {}", place.task_name, place.hostname);
    receive(&mut output)
        .await
        .with_context(|| format!("cannot connect to port {} of {place}", request.port))?;
    Ok(Remote {
        input,
        output,
        place,
    })
}

async fn receive(output: &mut Streaming<v1::ExecOutput>) -> Result<Output> {
    match output
        .message()
        .await
        .map_err(|status| status_error(&status))?
        .and_then(|it| it.kind)
    {
        Some(Output::Failure(reason)) => bail!(reason),
        kind => kind.context("the manager has stopped"),
    }
}

fn message(kind: Input) -> v1::ExecInput {
    v1::ExecInput { kind: Some(kind) }
}
