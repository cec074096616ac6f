//! Changes a node's role from worker to manager or back, while its tasks and connections
//! continue.
//!
//! The desired role arrives through the session. The node requests a certificate for this role,
//! saves it, and is created again from its files. Agent and balancer are the same as after any
//! start.
//!
//! A manager can also lose its place among the voters and still be wanted as a manager: if it was
//! off while it was demoted and promoted again, or if it was told to leave and the others removed
//! it too late. It then becomes a manager again in the same way.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use swarmlet_agent::Connection;
use swarmlet_core::model::Role;
use swarmlet_proto::identity::Identity;

use crate::daemon::Daemon;
use crate::layout::Layout;
use crate::node::Node;
use crate::node::manager::listen;
use crate::record::NodeRecord;
use crate::renew;
use crate::view::{Active, Phase};

/// Pause after a failed attempt. A manager that becomes a worker is first removed from the
/// voters, which takes an election if it was the leader.
const RETRY: Duration = Duration::from_millis(500);

/// Resolves with the desired role once the node must change to reach it. Never resolves for a node
/// in no cluster.
pub(crate) async fn wanted(phase: &Phase) -> Role {
    let Some(active) = phase.active() else {
        return std::future::pending().await;
    };
    let mut connected = active.agent.connected();
    loop {
        let change = change(&connected.borrow_and_update(), raft_id(active));
        if let Some(role) = change {
            return role;
        }
        if connected.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// The Raft id of the node's manager, if it has one.
fn raft_id(active: &Active) -> Option<u64> {
    let manager = active.manager.as_ref();
    manager.map(|manager| manager.raft().raft_id())
}

/// Returns the role to change to. `raft_id` is that of the node's manager.
fn change(told: &Connection, raft_id: Option<u64>) -> Option<Role> {
    let wanted = told.spec.as_ref()?.role;
    let is_current = match (wanted, raft_id) {
        (Role::Worker, own) => own.is_none(),
        (Role::Manager, None) => false,
        (Role::Manager, own) => told.raft_id.is_none() || told.raft_id == own,
    };
    (!is_current).then_some(wanted)
}

impl Daemon {
    /// Changes the node's role. If that fails, leaves the node unchanged and waits for a moment.
    ///
    /// # Errors
    /// The node was stopped and cannot be started again. The next start of the daemon continues
    /// the change.
    pub(crate) async fn change_role(&self, role: Role) -> Result<()> {
        let mut node = self.node.lock().await;
        let Some(phase) = node.as_ref().map(Node::view) else {
            return Ok(());
        };
        let Some(active) = phase.active() else {
            return Ok(());
        };
        let (identity, record) = match certified(&self.layout, active, role).await {
            Ok(certified) => certified,
            Err(error) => {
                tracing::info!(%role, reason = format!("{error:#}"), "the node cannot change its role yet");
                drop(node);
                tokio::time::sleep(RETRY).await;
                return Ok(());
            }
        };
        tracing::info!(%role, "changing the role of the node");
        self.views.show(Phase::Starting);
        let balancer = match node.take() {
            Some(old) => Some(old.stop().await),
            None => None,
        };
        let mut steps = steps(role).into_iter();
        let taken = steps.try_for_each(|step| step.take(&self.layout, &identity, &record));
        if let Err(error) = &taken {
            let error = format!("{error:#}");
            tracing::error!(error, %role, "cannot change the role of the node yet");
            tokio::time::sleep(RETRY).await;
        }
        // After an error, the node starts in the role that its files have, and tries again.
        let record = self.layout.load()?.context("the node's record is gone")?;
        let restored = self.restore(record, balancer).await?;
        self.views.show(restored.view());
        *node = Some(restored);
        Ok(())
    }
}

/// The changes on disk for a new role. After a crash between two steps, the node starts in its
/// old or its new role, receives the desired role, and begins the change again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    KeepRecordOfWorker,
    ForgetVotes,
    KeepCertificate,
    KeepRecord,
}

/// The steps, in order.
fn steps(role: Role) -> Vec<Step> {
    match role {
        // Votes from an earlier time as a manager would be mistaken for current ones. A record that
        // marks the node as a voter requires the log, so such a record is replaced first.
        Role::Manager => vec![
            Step::KeepRecordOfWorker,
            Step::ForgetVotes,
            Step::KeepCertificate,
            Step::KeepRecord,
        ],
        Role::Worker => vec![Step::KeepCertificate, Step::KeepRecord, Step::ForgetVotes],
    }
}

impl Step {
    fn take(self, layout: &Layout, identity: &Identity, record: &NodeRecord) -> Result<()> {
        match self {
            Self::ForgetVotes => layout.forget_votes(),
            Self::KeepCertificate => layout.renew_identity(identity),
            Self::KeepRecord => layout.save(record),
            Self::KeepRecordOfWorker => layout.save(&NodeRecord {
                raft_id: None,
                votes: false,
                ..record.clone()
            }),
        }
    }
}

/// Requests a certificate for the role and creates the node's new record. Any manager can sign;
/// this node's own manager may already have been removed from the voters.
async fn certified(layout: &Layout, active: &Active, role: Role) -> Result<(Identity, NodeRecord)> {
    let record = layout.load()?.context("the node has left its swarm")?;
    if role == Role::Manager && active.manager.is_none() {
        // Checked first, because a manager's daemon cannot start without this port.
        drop(listen(record.settings.listen).await?);
    }
    // The current managers come first: those that the node has joined may have been replaced long ago.
    let mut managers = renew::candidates(
        active.agent.connected().borrow().manager,
        active.agent.managers(),
    );
    managers.sort_by_key(|&address| address == record.advertise);
    let mut reason = anyhow::anyhow!("no manager is known");
    for manager in managers {
        match renew::ask(manager, &active.identities, Some(record.advertise)).await {
            // The managers' list was older than the node's manager.
            Ok(renewed) if role == Role::Manager && Some(renewed.raft_id) == raft_id(active) => {
                bail!("the node is this manager already")
            }
            // The leader has answered, so other managers would say the same.
            Ok(renewed) => return read(renewed, &record, role),
            Err(error) => reason = error.context(format!("the manager at {manager}")),
        }
    }
    Err(reason)
}

fn read(
    renewed: renew::Renewed,
    record: &NodeRecord,
    role: Role,
) -> Result<(Identity, NodeRecord)> {
    let renew::Renewed {
        identity,
        raft_id,
        managers,
        incarnation,
    } = renewed;
    if identity.role != role {
        bail!("the node's role is still {}", identity.role);
    }
    let record = NodeRecord {
        raft_id: (role == Role::Manager).then_some(raft_id),
        votes: false,
        incarnation,
        managers: managers
            .into_iter()
            .filter(|&address| address != record.advertise)
            .collect(),
        ..record.clone()
    };
    Ok((identity, record))
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddr};

    use swarmlet_agent::runtime;
    use swarmlet_core::model::{Availability, ClusterSpec, NodeSpec, RuntimeKind};
    use swarmlet_manager::{BootstrapRequest, Manager};
    use swarmlet_proto::transport::IdentityStore;

    use super::*;
    use crate::node::machine::facts;
    use crate::node::manager::{manager_config, open_manager};
    use crate::record::{StoredRuntime, StoredSettings};
    use crate::settings::Settings;

    fn record(raft_id: Option<u64>, votes: bool) -> NodeRecord {
        NodeRecord {
            advertise: SocketAddr::from((Ipv4Addr::LOCALHOST, 1)),
            external: false,
            interface: None,
            aws_cluster: None,
            raft_id,
            votes,
            incarnation: 0,
            leaving: None,
            managers: Vec::new(),
            runtime: StoredRuntime::Process,
            settings: StoredSettings::default(),
        }
    }

    /// Creates the files of a node that has been a manager.
    async fn manager_on_disk(layout: &Layout) -> Identity {
        let voter = record(Some(1), true);
        let facts = facts(&Settings::default(), voter.advertise).unwrap();
        let runtime = runtime::open(RuntimeKind::Process, None).unwrap();
        let request = BootstrapRequest {
            spec: ClusterSpec::default(),
            availability: Availability::Active,
            description: swarmlet_agent::describe(&facts, runtime.as_ref()).await,
        };
        let made = Manager::bootstrap(manager_config(layout, &voter), request).await;
        let (manager, identity) = made.unwrap();
        manager.shutdown().await;
        identity
    }

    #[test]
    fn a_node_changes_its_role_until_it_is_what_the_managers_list() {
        #[track_caller]
        fn check(wanted: Role, listed: Option<u64>, own: Option<u64>, expected: Option<Role>) {
            let told = Connection {
                spec: Some(NodeSpec {
                    role: wanted,
                    availability: Availability::Active,
                    labels: Default::default(),
                }),
                raft_id: listed,
                ..Connection::default()
            };
            assert_eq!(change(&told, own), expected);
        }
        let (worker, manager) = (Role::Worker, Role::Manager);
        check(worker, Some(0), None, None);
        check(worker, Some(3), Some(3), Some(worker));
        check(manager, Some(0), None, Some(manager));
        check(manager, Some(3), Some(3), None);
        check(manager, None, Some(3), None);
        // It was demoted and promoted again while it was off.
        check(manager, Some(0), Some(3), Some(manager));
        check(manager, Some(4), Some(3), Some(manager));
        assert_eq!(change(&Connection::default(), Some(3)), None);
    }

    #[tokio::test]
    async fn a_change_of_role_that_is_cut_off_leaves_a_node_that_starts() {
        let voter = || record(Some(1), true);
        let worker = || record(None, false);
        for (role, before, after) in [
            (Role::Worker, voter(), worker()),
            (Role::Manager, worker(), record(Some(2), false)),
            // It has lost its place among the voters, and gets another one.
            (Role::Manager, voter(), record(Some(2), false)),
        ] {
            for taken in 0..=steps(role).len() {
                let dir = tempfile::tempdir().unwrap();
                let layout = Layout::new(dir.path().to_owned());
                let identity = manager_on_disk(&layout).await;
                identity.save(&layout.certificates()).unwrap();
                layout.save(&before).unwrap();
                for step in steps(role).into_iter().take(taken) {
                    step.take(&layout, &identity, &after).unwrap();
                }
                let found = layout.load().unwrap().unwrap();
                let identities = IdentityStore::new(identity).unwrap();
                let opened = open_manager(&layout, &found, &identities).await;
                let manager = opened.unwrap_or_else(|error| {
                    panic!("to a {role}, cut off after {taken} steps: {error:#}")
                });
                if let Some(manager) = manager {
                    manager.shutdown().await;
                }
            }
        }
    }
}
