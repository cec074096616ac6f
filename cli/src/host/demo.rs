//! `swarmlet demo`: three nodes on one machine, ten tasks behind one port, and requests
//! through every node. Each step is a command that a user would type. Everything that the
//! demo creates is removed at its end, also after a failure.

mod image;
mod nodes;
mod requests;

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use swarmlet_agent::runtime;
use swarmlet_core::model::RuntimeKind;
use tokio::signal::unix::{SignalKind, signal};

use crate::args::host::{DemoArgs, RuntimeArg};
use crate::output::print;
use crate::remote::{SocketFrom, Target};
use image::Image;
use nodes::Nodes;

/// Final number of tasks.
const REPLICAS: u32 = 10;

/// Runs the demo.
///
/// # Errors
/// A step failed. Everything that was created is still removed.
pub(crate) async fn run(args: &DemoArgs) -> Result<ExitCode> {
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot handle signals")?;
    let mut terminate = signal(SignalKind::terminate()).context("cannot handle signals")?;
    let port = choose_port(args.port)?;
    let docker = find_docker(args.runtime).await?;
    let mut nodes = Nodes::new(if docker.is_some() {
        "docker"
    } else {
        "process"
    })?;
    let mut image = None;
    let result = tokio::select! {
        result = show(args, port, &nodes, docker.as_deref(), &mut image) => result,
        _ = interrupt.recv() => Ok(Shown::Interrupted),
        _ = terminate.recv() => Ok(Shown::Interrupted),
    };
    if let Ok(Shown::Complete) = &result
        && !args.exit
    {
        print(&nodes.invitation(port))?;
        let target = Target {
            hosts: Vec::new(),
            socket: nodes.socket(0),
            socket_from: SocketFrom::Flag,
        };
        match crate::ui::start(0, &target).await {
            Ok(address) => print(&format!(
                "\nWatch the cluster in a browser:\n\n    {address}\n"
            ))?,
            Err(error) => eprintln!("warning: the web page is not available: {error:#}"),
        }
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    }
    print("\nRemoving everything that the demo created…\n")?;
    let cleaned = nodes.remove().await;
    let unimaged = match image {
        Some(image) => image.remove().await,
        None => Ok(()),
    };
    let shown = result?;
    cleaned?;
    unimaged?;
    print("Removed everything.\n")?;
    Ok(match shown {
        Shown::Complete | Shown::Interrupted => ExitCode::SUCCESS,
        Shown::Uneven => ExitCode::FAILURE,
    })
}

/// Result of the demo.
enum Shown {
    /// Every task answered through every node.
    Complete,
    /// The user pressed Ctrl-C.
    Interrupted,
    /// Some answers were missing.
    Uneven,
}

async fn show(
    args: &DemoArgs,
    port: u16,
    nodes: &Nodes,
    docker: Option<&str>,
    image: &mut Option<Image>,
) -> Result<Shown> {
    let name = match docker {
        Some(host) => {
            print("Found Docker: the tasks are containers.\n")?;
            let imported = image.insert(Image::new(host)?);
            imported.import().await?;
            imported.name().to_owned()
        }
        None => {
            print("The tasks are plain processes.\n")?;
            "whoami".to_owned()
        }
    };
    nodes
        .run(0, &["init", "--advertise-addr", &nodes.address(0)])
        .await?;
    let token = nodes.read(0, &["join-token", "-q", "worker"]).await?;
    for node in 1..nodes::COUNT {
        nodes
            .run(node, &["join", "--token", token.trim(), &nodes.manager()])
            .await?;
    }
    let publish = format!("{port}:80");
    nodes
        .run(
            0,
            &[
                // The image exists only on this machine and in no registry.
                "service",
                "create",
                "--no-resolve-image",
                "--name",
                "ng",
                "-p",
                &publish,
                &name,
            ],
        )
        .await?;
    nodes
        .run(0, &["service", "scale", &format!("ng={REPLICAS}")])
        .await?;
    nodes.run(0, &["node", "ls"]).await?;
    nodes.run(0, &["service", "ps", "ng"]).await?;
    let mut complete = true;
    for node in 0..nodes::COUNT {
        let address = SocketAddr::new(nodes.ip(node).into(), port);
        print(&format!(
            "\n{} requests to http://{address}/\n",
            args.requests
        ))?;
        let counts = requests::count(address, args.requests).await;
        print(&counts.table())?;
        let expected = usize::try_from(args.requests.min(REPLICAS)).unwrap_or_default();
        complete &= counts.errors.is_empty() && counts.answers.len() == expected;
    }
    Ok(if complete {
        Shown::Complete
    } else {
        Shown::Uneven
    })
}

/// The engine's address, if the tasks are containers.
async fn find_docker(requested: Option<RuntimeArg>) -> Result<Option<String>> {
    if requested == Some(RuntimeArg::Process) {
        return Ok(None);
    }
    let host = std::env::var("DOCKER_HOST")
        .ok()
        .filter(|host| !host.is_empty());
    let engine = runtime::open(RuntimeKind::Docker, host.as_deref())?;
    let answers = runtime::ready(engine.as_ref(), Duration::ZERO).await;
    if requested != Some(RuntimeArg::Docker) && answers.is_err() {
        return Ok(None);
    }
    Ok(Some(host.unwrap_or_else(|| {
        "unix:///var/run/docker.sock".to_owned()
    })))
}

/// Chooses the published port: the requested one or, if none was requested, the first free
/// one of 80 (only for root) and 8080 and above.
fn choose_port(requested: Option<u16>) -> Result<u16> {
    let free = |port: u16| {
        nodes::ADDRESSES
            .iter()
            .all(|&ip| TcpListener::bind((Ipv4Addr::from(ip), port)).is_ok())
    };
    if let Some(port) = requested {
        if !free(port) {
            bail!(
                "cannot listen on port {port} of 127.0.0.1 to 127.0.0.3: choose another port with --port"
            );
        }
        return Ok(port);
    }
    let first = rustix::process::geteuid().is_root().then_some(80);
    first
        .into_iter()
        .chain(8080..8180)
        .find(|&port| free(port))
        .context("no port in 8080-8179 is free on 127.0.0.1-3: choose a port with --port")
}
