//! A connection to the cluster that moves to another manager when its host goes down.

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use swarmlet_core::model::Role;
use swarmlet_core::reboot::ClusterView;
use swarmlet_core::state::State;

use crate::client::{Client, take_stale};
use crate::commands::up::distinct;
use crate::commands::{backup_schedule, copies};
use crate::remote::{SshHost, Target, connect};

pub(super) struct Connection {
    cluster: String,
    socket: PathBuf,
    /// The hosts to reboot may all be workers, so those of the context follow them.
    hosts: Vec<SshHost>,
    client: Option<Client>,
}

impl Connection {
    pub(super) fn new(cluster: &str, hosts: &[SshHost], target: &Target) -> Result<Self> {
        let hosts = [hosts, &target.chosen_hosts()?].concat();
        Ok(Self {
            cluster: cluster.to_owned(),
            socket: target.socket.clone(),
            hosts: distinct(&hosts).into_iter().cloned().collect(),
            client: None,
        })
    }

    /// Prefers other hosts from now on. `ssh` would need 30 s to notice that this one is gone.
    pub(super) fn avoid(&mut self, host: &SshHost) {
        self.hosts.sort_by_key(|other| other == host);
        self.client = None;
    }

    /// After an error, the next call connects again.
    pub(super) async fn view(&mut self) -> Result<(ClusterView, Client)> {
        let client = match self.client.take() {
            Some(client) => client,
            None => self.connect().await?,
        };
        let view = read_view(&client).await;
        ensure!(!take_stale(), "the managers have no leader");
        Ok((view?, self.client.insert(client).clone()))
    }

    async fn connect(&mut self) -> Result<Client> {
        if let Ok(local) = Client::connect(&self.socket).await
            && self.check(&local).await.is_ok()
        {
            return Ok(local);
        }
        let client = connect(&self.hosts).await?;
        // The next attempt begins with another host, in case this one is of no use.
        self.hosts.rotate_left(1);
        self.check(&client).await?;
        Ok(client)
    }

    async fn check(&self, client: &Client) -> Result<()> {
        let info = client.info().await?;
        ensure!(
            info.cluster_id == self.cluster && info.role == Role::Manager.to_string(),
            "found no manager of the hosts' cluster: pass one with --host"
        );
        Ok(())
    }
}

async fn read_view(client: &Client) -> Result<ClusterView> {
    // Nodes come first: tasks that were read before a drain or a boot must not be judged by the node's later state.
    let nodes = client.nodes().await?;
    let (data, services, tasks, deployments) = tokio::try_join!(
        copies::state(client),
        client.services(),
        client.tasks("", ""),
        client.deployments(None)
    )?;
    let schedule = backup_schedule::inspect(client).await?;
    let with_status = |wanted: &'static str| {
        let found = nodes.iter().filter(move |(_, status)| status == wanted);
        found.map(|(node, _)| node.id.clone())
    };
    let leader = with_status("leader")
        .next()
        .context("the managers have no leader")?;
    let voters = with_status("reachable").chain([leader.clone()]).collect();
    let nodes = nodes.into_iter().map(|(node, _)| node).collect();
    let deployments = deployments.into_iter().map(|(deployment, _)| deployment);
    let state = State::restore(data.version(), None, nodes, Vec::new(), services, tasks)
        .with_backup_schedule(schedule.map(|(schedule, _)| schedule))
        .with_volumes(data.volumes().cloned().collect())
        .with_operations(data.operations().cloned().collect())
        .with_deployments(deployments.collect(), Vec::new());
    Ok(ClusterView {
        state,
        leader,
        voters,
    })
}
