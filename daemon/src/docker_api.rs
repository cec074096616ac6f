//! Serves Docker's API on a second socket, and optionally on a port.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use swarmlet_agent::runtime::docker::DEFAULT_HOST;
use swarmlet_agent::{Alarm, Duty};
use swarmlet_docker_api::{Api, Membership, TlsPort, serve};
use swarmlet_proto::transport::listen_unix;
use tokio::task::JoinHandle;
use tonic::service::Routes;

use crate::daemon::Daemon;
use crate::gate;
use crate::view::Phase;

/// In any directory but swarmlet's own, the name `docker.sock` may belong to the engine or to another daemon.
pub(crate) fn socket_path(own: &Path) -> PathBuf {
    if own.ends_with("swarmlet/swarmlet.sock") {
        return own.with_file_name("docker.sock");
    }
    let mut path = own.as_os_str().to_owned();
    path.push(".docker");
    path.into()
}

/// The task ends soon after the daemon is told to end.
pub(crate) async fn start(daemon: &Daemon, routes: Routes) -> Result<JoinHandle<()>> {
    let (settings, views, end) = (&daemon.settings, daemon.views.clone(), daemon.end.clone());
    let (path, engine) = (
        &settings.docker_socket,
        settings
            .stored
            .docker_host
            .as_deref()
            .unwrap_or(DEFAULT_HOST),
    );
    ensure!(
        engine.strip_prefix("unix://").map(Path::new) != Some(path),
        "{engine} is swarmlet's own socket: unset DOCKER_HOST, or specify Docker's socket with --docker-host"
    );
    let port = match &settings.docker_tls {
        Some((address, directory)) => Some(
            TlsPort::bind(*address, directory)
                .await
                .context("cannot serve --docker-tls-addr")?,
        ),
        None => None,
    };
    let alarm = Alarm::new(Duty::DockerApi);
    let bound = listen_unix(path).await;
    let bound = bound.with_context(|| path.display().to_string());
    let (listener, file) = alarm.note(bound).unzip();
    let api = Api::new(
        routes,
        engine.to_owned(),
        settings.stored.listen,
        move || membership(&views.now()),
    );
    Ok(tokio::spawn(async move {
        serve(api, listener, port, end).await;
        drop((file, alarm));
    }))
}

fn membership(phase: &Phase) -> Membership {
    let refusal = gate::manager(phase)
        .err()
        .map(|status| status.message().to_owned());
    match phase {
        // Calls wait at the gate.
        Phase::Starting | Phase::Waiting(_) => Membership {
            state: "pending",
            ..Membership::default()
        },
        Phase::Inactive | Phase::Ending => Membership {
            state: "inactive",
            refusal,
            ..Membership::default()
        },
        Phase::Active(active) => Membership {
            state: active.expelled().map_or("active", |_| "error"),
            node_id: active.node.to_string(),
            address: active.address.ip().to_string(),
            manager: active.agent.connected().borrow().manager,
            refusal,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_socket_never_takes_the_place_of_the_engines() {
        let path = |own| socket_path(Path::new(own));
        assert_eq!(
            path("/run/swarmlet/swarmlet.sock"),
            Path::new("/run/swarmlet/docker.sock")
        );
        assert_eq!(
            path("/run/swarmlet.sock"),
            Path::new("/run/swarmlet.sock.docker")
        );
    }
}
