//! The daemon's process, from its start to its end.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use swarmlet_proto::transport::{ServeError, serve_unix};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::daemon::{Daemon, Mode};
use crate::failure::DaemonFailure;
use crate::layout::Layout;
use crate::settings::Settings;
use crate::view::{Phase, Views};
use crate::{
    core_dump, denied, docker_api, ec2, files, http, local_service, logging, pid_file, ports, role,
    sysctl,
};

/// How long a daemon that `init` or `join` has started waits for their request. They send it as soon as
/// the daemon answers.
const UNUSED: Duration = Duration::from_secs(10);

/// Runs a daemon until the process is told to end.
///
/// # Errors
/// The daemon cannot start or cannot continue.
pub fn run(layout: Layout, settings: Settings, mode: Mode, socket: &Path) -> Result<()> {
    layout.create()?;
    let _lock = layout.lock()?;
    logging::start((mode == Mode::Supervised).then(|| layout.daemon_log()));
    pid_file::write(&layout.daemon_pid(), std::process::id());
    files::raise_limit();
    core_dump::prevent();
    // It fails for every daemon without root, whose error about its settings must stay the only line.
    if let Err(error) = swarmlet_agent::oom::lock_code() {
        tracing::debug!(%error, "cannot lock the daemon's code in memory");
    }
    swarmlet_proto::beat::start();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    let result = runtime.block_on(serve(layout.clone(), settings, mode, socket));
    // Do not wait for blocking work (a name lookup, a disk write), because its result is no longer
    // needed.
    runtime.shutdown_background();
    pid_file::remove(&layout.daemon_pid(), std::process::id());
    result.map_err(|error| record_failure(&layout, &error).into())
}

fn record_failure(layout: &Layout, error: &anyhow::Error) -> DaemonFailure {
    let failure = DaemonFailure::of(layout, error);
    failure.save(layout);
    failure
}

async fn serve(layout: Layout, settings: Settings, mode: Mode, socket: &Path) -> Result<()> {
    if let Err(error) = layout.finish_removal() {
        let error = format!("{error:#}");
        tracing::warn!(error, "cannot remove the files of a node that has left");
    }
    let record = layout.load()?;
    if let Some(record) = &record {
        ports::check(&layout, &settings, record)?;
    }
    let http = http::bind(settings.stored.http).await?;
    sysctl::reuse_time_wait();
    sysctl::allow_receive_buffers();
    let phase = if record.is_some() {
        Phase::Starting
    } else {
        Phase::Inactive
    };
    let daemon = Arc::new(Daemon {
        layout,
        settings: Settings {
            docker_socket: docker_api::socket_path(socket),
            ..settings
        },
        mode,
        node: Mutex::new(None),
        views: Views::new(phase),
        end: CancellationToken::new(),
    });
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        data_dir = %daemon.layout.root().display(),
        socket = %socket.display(),
        http = %daemon.settings.stored.http,
        "the daemon has started"
    );
    let routes = local_service::routes(daemon.clone());
    let docker = docker_api::start(&daemon, routes.clone()).await?;
    let serving = serve_unix(socket, routes, daemon.end.clone().cancelled_owned());
    tokio::pin!(serving);
    let mut served = None;
    let pages = http::serve(http, daemon.views.clone(), daemon.end.clone());
    let result = tokio::select! {
        result = &mut serving => {
            served = Some(());
            result.map_err(socket_failed)
        }
        () = pages => Ok(()),
        () = ec2::run(&daemon.views, &daemon.layout) => Ok(()),
        result = live(&daemon) => result,
        result = terminated() => result,
    };
    daemon.end.cancel();
    if let Err(error) = &result {
        // Requests that wait for the node get the reason.
        let reason = record_failure(&daemon.layout, error).to_string();
        daemon.views.show(Phase::Waiting(reason));
    }
    // The reply to the request that ended the daemon must still be sent.
    if served.is_none()
        && let Err(error) = serving.await
    {
        tracing::warn!(%error, "the local socket failed during shutdown");
    }
    if let Err(error) = docker.await {
        tracing::warn!(%error, "the Docker API has failed");
    }
    if let Some(node) = daemon.node.lock().await.take() {
        node.stop().await;
    }
    tracing::info!("the daemon exits; its tasks and the balancer continue to run");
    result
}

fn socket_failed(error: ServeError) -> anyhow::Error {
    match error {
        ServeError::Socket { path, source } => {
            denied::failed(source, &format!("cannot listen on socket {path}"))
        }
        other => anyhow::Error::new(other).context("the local socket failed"),
    }
}

/// Restores the node on disk, then monitors the current node.
async fn live(daemon: &Arc<Daemon>) -> Result<()> {
    if let Some(record) = daemon.layout.load()? {
        let leaving = record.leaving;
        let record = daemon.await_address().await?;
        let mut node = daemon.node.lock().await;
        let restored = daemon.restore(record, None).await?;
        DaemonFailure::clear(&daemon.layout);
        daemon.views.show(restored.view());
        *node = Some(restored);
        drop(node);
        if let Some(how) = leaving {
            tracing::info!("resuming an unfinished request to leave the swarm");
            if let Err(refusal) = daemon.leave(how).await {
                tracing::warn!(reason = refusal.message(), "the node stays in its swarm");
            }
        }
    }
    let mut views = daemon.views.subscribe();
    loop {
        let phase = views.borrow_and_update().clone();
        tokio::select! {
            error = phase.failed() => return Err(error),
            role = role::wanted(&phase) => daemon.change_role(role).await?,
            () = unused(daemon.mode, &phase) => {
                tracing::info!("the daemon has no node, and none was requested");
                daemon.layout.forget_daemon();
                return Ok(());
            }
            () = daemon.end.cancelled() => return Ok(()),
            changed = views.changed() => changed.context("the daemon's state is gone")?,
        }
    }
}

/// Resolves once a daemon that ends with its node has had none for [`UNUSED`]: it died while its node left the
/// cluster, or the command that started it was interrupted.
async fn unused(mode: Mode, phase: &Phase) {
    match (mode, phase) {
        (Mode::Supervised, Phase::Inactive) => sleep(UNUSED).await,
        _ => std::future::pending().await,
    }
}

/// Resolves once the process is told to end.
async fn terminated() -> Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("cannot handle signals")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("cannot handle signals")?;
    tokio::select! {
        _ = terminate.recv() => tracing::info!("received SIGTERM"),
        _ = interrupt.recv() => tracing::info!("received SIGINT"),
    }
    Ok(())
}
