//! A node that joins as a manager, cut off after each of its steps.

use std::fs;
use std::net::SocketAddr;

use swarmlet_agent::runtime;
use swarmlet_core::model::{Availability, ClusterSpec, ErrorKind, Role, RuntimeKind};
use swarmlet_manager::BootstrapRequest;
use swarmlet_proto::error_kind;
use swarmlet_proto::v1;
use swarmlet_proto::v1::control_client::ControlClient;
use tempfile::TempDir;

use super::*;
use crate::node::manager::manager_config;
use crate::record::StoredSettings;

const ANY_PORT: &str = "127.0.0.1:0";

fn new_record(advertise: SocketAddr) -> NodeRecord {
    record(&Settings::default(), advertise, RuntimeKind::Process)
}

async fn port(address: &str) -> (TcpListener, SocketAddr) {
    let listener = listen(address.parse().unwrap()).await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// A cluster's first manager, and the address at which a second one joins again and again.
struct Cluster {
    first: Manager,
    address: SocketAddr,
    newcomer: SocketAddr,
    dir: TempDir,
}

impl Cluster {
    async fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (listener, address) = port(ANY_PORT).await;
        let runtime = runtime::open(RuntimeKind::Process, None).unwrap();
        let facts = facts(&Settings::default(), address).unwrap();
        let request = BootstrapRequest {
            spec: ClusterSpec::default(),
            availability: Availability::Active,
            description: describe(&facts, runtime.as_ref()).await,
        };
        let config = manager_config(&Layout::new(dir.path().join("first")), &new_record(address));
        let (first, _) = Manager::bootstrap(config, request).await.unwrap();
        serve_manager(&first, listener, &CancellationToken::new());
        let (_, newcomer) = port(ANY_PORT).await;
        Self {
            first,
            address,
            newcomer,
            dir,
        }
    }

    /// The second node's files.
    fn layout(&self) -> Layout {
        Layout::new(self.dir.path().join("second"))
    }

    async fn join_options(&self, advertise: &str) -> JoinOptions {
        let request = v1::JoinTokenRequest {
            role: Role::Manager.to_string(),
            rotate: false,
        };
        let mut control = ControlClient::new(self.first.local_routes());
        let answer = control.join_token(request).await.unwrap().into_inner();
        JoinOptions {
            credential: admission::Credential::Token(answer.token.parse().unwrap()),
            remotes: vec![self.address.to_string()],
            advertise: advertise.to_owned(),
            availability: Availability::Active,
        }
    }

    /// Asks the managers to admit the second node as a manager.
    async fn admit(&self, advertise: &str, settings: &Settings) -> Result<admission::Joined> {
        let options = self.join_options(advertise).await;
        let runtime = runtime::open(RuntimeKind::Process, None).unwrap();
        let facts = facts(settings, settings.stored.listen).unwrap();
        let description = describe(&facts, runtime.as_ref()).await;
        admission::join(&options, settings, &description, None).await
    }

    /// Lets the managers admit the second node, which then takes some of its steps.
    async fn newcomer(&self, steps: &[Step]) -> Newcomer {
        let layout = self.layout();
        layout.create().unwrap();
        layout.wipe().unwrap();
        let (listener, at) = port(&self.newcomer.to_string()).await;
        let settings = Settings {
            stored: StoredSettings {
                listen: at,
                ..StoredSettings::default()
            },
            runtime: RuntimeKind::Process,
            ..Settings::default()
        };
        let joined = self.admit(&at.to_string(), &settings).await.unwrap();
        let record = NodeRecord {
            raft_id: joined.raft_id,
            managers: joined.managers,
            ..new_record(at)
        };
        let mut newcomer = Newcomer::new(&layout, joined.identity, record, Some(listener)).unwrap();
        for &step in steps {
            newcomer.take(step).await.unwrap();
        }
        newcomer
    }

    fn voters(&self) -> usize {
        self.first.raft().voters().len()
    }

    /// Ends the second node like a crash, and starts it from its files as the daemon does. Returns
    /// whether it was there.
    async fn starts_again(&self, crashed: Newcomer) -> bool {
        crashed.stop.cancel();
        if let Some(manager) = &crashed.manager {
            manager.shutdown().await;
        }
        drop(crashed);
        let layout = self.layout();
        let Some(record) = layout.load().unwrap() else {
            return false;
        };
        let identity = Identity::load(&layout.certificates()).unwrap().unwrap();
        let identities = IdentityStore::new(identity).unwrap();
        let manager = open_manager(&layout, &record, &identities).await.unwrap();
        let manager = manager.unwrap();
        let (listener, _) = port(&self.newcomer.to_string()).await;
        let stop = CancellationToken::new();
        serve_manager(&manager, listener, &stop);
        if !record.votes {
            let voting = become_voter(&layout, &manager, &record.managers);
            voting.await.unwrap();
        }
        assert!(layout.load().unwrap().unwrap().votes);
        assert_eq!(self.voters(), 2);
        leave_voters(&manager, &record.managers).await.unwrap();
        stop.cancel();
        manager.shutdown().await;
        true
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_after_any_step_leaves_no_voter_behind() {
    let cluster = Cluster::new().await;
    for taken in 0..=STEPS.len() {
        let newcomer = cluster.newcomer(&STEPS[..taken]).await;
        assert_eq!(cluster.voters(), if taken == STEPS.len() { 2 } else { 1 });
        newcomer.undo().await;
        assert_eq!(cluster.voters(), 1, "after {taken} steps");
        assert_eq!(cluster.layout().load().unwrap(), None);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_after_any_step_leaves_a_node_that_becomes_a_voter_or_no_node() {
    let cluster = Cluster::new().await;
    for taken in 0..=STEPS.len() {
        let newcomer = cluster.newcomer(&STEPS[..taken]).await;
        let is_member = STEPS[..taken].contains(&Step::KeepRecord);
        assert_eq!(cluster.starts_again(newcomer).await, is_member, "{taken}");
        assert_eq!(cluster.voters(), 1, "after {taken} steps");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_whose_disk_is_full_remains_a_voter() {
    let cluster = Cluster::new().await;
    let mut newcomer = cluster.newcomer(&STEPS[..3]).await;
    // The record is written to this path first.
    let obstacle = cluster.layout().root().join("node.json.new");
    fs::create_dir(&obstacle).unwrap();
    newcomer.take(Step::Vote).await.unwrap();
    assert!(!cluster.layout().load().unwrap().unwrap().votes);
    fs::remove_dir(&obstacle).unwrap();
    assert!(cluster.starts_again(newcomer).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_may_be_a_voter_keeps_its_files() {
    let cluster = Cluster::new().await;
    let mut newcomer = cluster.newcomer(&STEPS[..3]).await;
    let before = newcomer.record.clone();
    // No manager can confirm that the node is no voter.
    newcomer.record.managers.clear();
    newcomer.undo().await;
    assert_eq!(cluster.layout().load().unwrap(), Some(before));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_taken_port_for_containers_is_told_before_the_managers_are_asked() {
    let cluster = Cluster::new().await;
    let (_taken, relay) = port(ANY_PORT).await;
    let settings = Settings {
        stored: StoredSettings {
            relay,
            ..StoredSettings::default()
        },
        ..Settings::default()
    };
    // An address for documentation. Other hosts cannot reach containers behind a loopback address.
    let refused = cluster.admit("192.0.2.1", &settings).await;
    let error = format!("{:#}", refused.err().unwrap());
    let expected = format!("cannot listen on {relay} for containers of other nodes");
    assert!(error.starts_with(&expected), "{error}");
    assert_eq!(cluster.first.state().nodes().count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_taken_cluster_port_keeps_its_kind_through_the_refusal_of_a_manager() {
    let cluster = Cluster::new().await;
    let (_taken, address) = port(ANY_PORT).await;
    let settings = Settings {
        stored: StoredSettings {
            listen: address,
            ..StoredSettings::default()
        },
        runtime: RuntimeKind::Process,
        ..Settings::default()
    };
    let (layout, options) = (
        cluster.layout(),
        cluster.join_options(&address.to_string()).await,
    );
    layout.create().unwrap();
    let joined = Node::join(&layout, settings, options).await;
    let status = crate::daemon::refused(&joined.err().unwrap());
    assert!(status.metadata().contains_key(error_kind::KEY), "{status}");
    assert_eq!(
        error_kind::of(&status),
        Some(ErrorKind::ClusterPortUnavailable)
    );
}
