//! Restores a node from its files.

use anyhow::Result;
use swarmlet_agent::runtime;
use swarmlet_proto::identity::Identity;
use swarmlet_proto::transport::IdentityStore;
use tokio_util::sync::CancellationToken;

use super::machine::facts;
use super::manager::{listen, open_manager, serve_manager};
use super::{Node, Parts, voter};
use crate::advertise::restart::interface_of;
use crate::balancer::Balancer;
use crate::failure::DaemonFailure;
use crate::layout::Layout;
use crate::record::NodeRecord;
use crate::settings::Settings;

impl Node {
    /// Restores the node on disk, with the balancer that this process already manages.
    pub(crate) async fn restore(
        layout: &Layout,
        settings: Settings,
        record: NodeRecord,
        balancer: Option<Balancer>,
    ) -> Result<Self> {
        let identity = Identity::load(&layout.certificates())?.ok_or_else(|| {
            let file = layout.certificates().join("node.pem");
            let problem = format!("the node's certificate {} is missing", file.display());
            DaemonFailure::damaged(layout, &file, problem)
        })?;
        let record = NodeRecord {
            interface: interface_of(record.advertise.ip()).or(record.interface),
            settings: settings.stored.listening_for(record.advertise.ip()),
            ..record
        };
        let identities = IdentityStore::new(identity)?;
        let docker_host = record.settings.docker_host.as_deref();
        let runtime = runtime::open(record.runtime.into(), docker_host)?;
        let stop = CancellationToken::new();
        let listener = match record.raft_id {
            Some(_) => Some(listen(record.settings.listen).await?),
            None => None,
        };
        let manager = open_manager(layout, &record, &identities).await?;
        // A record of an older format stays until the log has opened, so that its release can start again. Everything
        // new in it is determined again at the next start, so a full disk must not keep the node from starting.
        if let Err(error) = layout.save(&record) {
            tracing::error!(
                error = format!("{error:#}"),
                "cannot save the daemon's settings"
            );
        }
        if let (Some(manager), Some(listener)) = (&manager, listener) {
            serve_manager(manager, listener, &stop);
            let (manager, stop) = (manager.clone(), stop.clone());
            if record.votes {
                tokio::spawn(voter::announce(manager, record.clone(), stop));
            } else {
                let managers = record.managers.clone();
                tokio::spawn(voter::vote(layout.clone(), manager, managers, stop));
            }
        }
        let parts = Parts {
            balancer,
            lb_unit: settings.lb_unit,
            docker_socket: settings.docker_socket.clone(),
            facts: facts(&settings, record.advertise)?,
            record,
            identities,
            runtime,
            manager,
            stop,
        };
        tracing::info!("restored the node");
        Self::start(layout, parts).await
    }
}
