//! Creates a cluster with this node as its first member.

use anyhow::{Context, Result};
use swarmlet_agent::describe;
use swarmlet_core::model::{Availability, ClusterSpec};
use swarmlet_manager::{Backup, BootstrapRequest, Manager, ManagerConfig};
use swarmlet_proto::identity::Identity;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::machine::{ENGINE_PATIENCE, engine, facts, record};
use super::manager::{listen, manager_config, serve_manager};
use super::{Node, Parts, SETTLE};
use crate::advertise::{advertise, check_listens};
use crate::layout::Layout;
use crate::network::{check_pool, try_port};
use crate::record::NodeRecord;
use crate::settings::Settings;

/// The parameters of `init`.
pub(crate) struct InitOptions {
    pub(crate) advertise: String,
    pub(crate) availability: Availability,
    pub(crate) spec: ClusterSpec,
    /// Present if the cluster continues from a backup.
    pub(crate) origin: Option<Box<Origin>>,
}

/// The backup from which a new host restores its cluster.
pub(crate) struct Origin {
    pub(crate) backup: Backup,
    /// The host's EC2 instance and its zone.
    pub(crate) instance: Option<(String, String)>,
}

impl Node {
    /// Creates a cluster with this node as its first member.
    pub(crate) async fn init(
        layout: &Layout,
        settings: Settings,
        options: InitOptions,
    ) -> Result<Self> {
        options.spec.validate()?;
        let aws_cluster = options
            .spec
            .aws
            .as_ref()
            .filter(|_| {
                !options
                    .origin
                    .as_ref()
                    .is_some_and(|origin| origin.backup.is_drill)
            })
            .map(|aws| aws.name.parse())
            .transpose()
            .map_err(anyhow::Error::msg::<String>)?;
        // Removes the files of an earlier attempt that failed.
        layout.wipe()?;
        let address = advertise(&options.advertise, settings.stored.listen, None)?;
        let cluster_port = settings.stored.listening_for(address.ip()).listen;
        check_listens(cluster_port.ip(), address.ip())?;
        let listener = listen(cluster_port).await?;
        try_port(&settings, address.ip()).await?;
        let runtime = engine(layout, &settings, ENGINE_PATIENCE).await?;
        let facts = facts(&settings, address)?;
        let record = record(&settings, address, runtime.kind());
        let request = BootstrapRequest {
            spec: options.spec,
            availability: options.availability,
            description: describe(&facts, runtime.as_ref()).await,
        };
        let config = manager_config(layout, &record);
        let (manager, identity) = first_manager(config, request, options.origin).await?;
        let record = NodeRecord {
            raft_id: Some(manager.raft().raft_id()),
            incarnation: manager.raft().incarnation(),
            votes: true,
            aws_cluster,
            ..record
        };
        let stop = CancellationToken::new();
        let started = async {
            check_pool(&settings, address.ip(), &manager.state()).await?;
            identity
                .save(&layout.certificates())
                .context("cannot save the node's certificate")?;
            layout.save(&record)?;
            serve_manager(&manager, listener, &stop);
            let parts = Parts {
                record,
                identities: manager.identities().clone(),
                runtime,
                facts,
                manager: Some(manager.clone()),
                balancer: None,
                lb_unit: settings.lb_unit,
                docker_socket: settings.docker_socket.clone(),
                stop: stop.clone(),
            };
            Self::start_new(layout, parts).await
        };
        let node = match started.await {
            Ok(node) => node,
            // No other node depends on this one yet.
            Err(error) => {
                stop.cancel();
                manager.shutdown().await;
                layout.wipe()?;
                return Err(error);
            }
        };
        tracing::info!(%address, node = %identity.node, "created a swarm");
        node.settle(SETTLE).await;
        Ok(node)
    }
}

async fn first_manager(
    config: ManagerConfig,
    request: BootstrapRequest,
    origin: Option<Box<Origin>>,
) -> Result<(Manager, Identity)> {
    let Some(origin) = origin else {
        return Ok(Manager::bootstrap(config, request).await?);
    };
    let Origin { backup, instance } = *origin;
    let (manager, identity) = Manager::from_backup(config, request, &backup, instance).await?;
    let mut leadership = manager.raft().watch_leadership();
    // The only voter elects itself within milliseconds. If it is late, the first request waits for it.
    let _ = timeout(SETTLE, leadership.wait_for(|now| now.is_self)).await;
    Ok((manager, identity))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use swarmlet_core::model::RuntimeKind;

    use super::*;
    use crate::record::StoredSettings;

    #[tokio::test]
    async fn an_error_leaves_no_node_and_a_free_port() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::new(dir.path().to_owned());
        let port = listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let address = port.local_addr().unwrap();
        drop(port);
        let settings = Settings {
            stored: StoredSettings {
                listen: address,
                ..StoredSettings::default()
            },
            runtime: RuntimeKind::Process,
            ..Settings::default()
        };
        let options = InitOptions {
            advertise: address.to_string(),
            availability: Availability::Active,
            spec: ClusterSpec::default(),
            origin: None,
        };
        // The record is written to this path first.
        fs::create_dir(dir.path().join("node.json.new")).unwrap();
        let created = Node::init(&layout, settings, options).await;
        let error = format!("{:#}", created.err().unwrap());
        assert!(error.contains("node.json"), "{error}");
        assert_eq!(layout.load().unwrap(), None);
        assert!(!dir.path().join("raft").exists());
        listen(address).await.unwrap();
    }

    #[tokio::test]
    async fn a_taken_port_for_containers_is_told_before_the_engine_is_asked() {
        let dir = tempfile::tempdir().unwrap();
        let taken = listen("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let relay = taken.local_addr().unwrap();
        let settings = Settings {
            stored: StoredSettings {
                listen: "127.0.0.1:0".parse().unwrap(),
                relay,
                ..StoredSettings::default()
            },
            ..Settings::default()
        };
        let options = InitOptions {
            // An address for documentation. Other hosts cannot reach containers behind a loopback address.
            advertise: "192.0.2.1".to_owned(),
            availability: Availability::Active,
            spec: ClusterSpec::default(),
            origin: None,
        };
        let layout = Layout::new(dir.path().to_owned());
        let created = Node::init(&layout, settings, options).await;
        let error = format!("{:#}", created.err().unwrap());
        let expected = format!("cannot listen on {relay} for containers of other nodes");
        assert!(error.starts_with(&expected), "{error}");
    }
}
