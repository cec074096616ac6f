//! A node with an agent, whose tasks and balancer are fakes.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use swarmlet_core::model::{ClusterId, NodeId, Resources, Role, Task, TaskState};
use swarmlet_proto::transport::IdentityStore;
use tokio::sync::watch;

use super::authority::Authority;
use super::manager::{Manager, Opened};
use crate::network::NoNetwork;
use crate::routing::{RoutedTable, SinkError, SinkReport, TableSink};
use crate::worker::fake::{self, FakeRuntime};
use crate::{Agent, AgentConfig, Watched};

pub(super) struct FakeSink {
    pub(super) applied: Mutex<Vec<u64>>,
    pub(super) last: watch::Sender<RoutedTable>,
    reports: watch::Sender<SinkReport>,
}

impl TableSink for FakeSink {
    fn apply(&self, table: RoutedTable) -> BoxFuture<'_, Result<(), SinkError>> {
        self.applied.lock().unwrap().push(table.version);
        self.reports
            .send_modify(|report| report.version = table.version);
        self.last.send_replace(table);
        async { Ok(()) }.boxed()
    }

    fn reports(&self) -> watch::Receiver<SinkReport> {
        self.reports.subscribe()
    }
}

pub(super) struct Node {
    pub(super) dir: tempfile::TempDir,
    pub(super) runtime: FakeRuntime,
    pub(super) sink: Arc<FakeSink>,
    pub(super) identities: IdentityStore,
}

impl Node {
    pub(super) fn new(authority: &Authority) -> Self {
        Self {
            dir: tempfile::tempdir().unwrap(),
            runtime: FakeRuntime::new(),
            sink: Arc::new(FakeSink {
                applied: Mutex::default(),
                last: watch::Sender::default(),
                reports: watch::channel(SinkReport::default()).0,
            }),
            identities: authority.node(1, Role::Worker),
        }
    }

    pub(super) fn config(&self, managers: &[SocketAddr]) -> AgentConfig {
        AgentConfig {
            data_dir: self.dir.path().join("agent"),
            docker_socket: "docker.sock".into(),
            node: NodeId::from_random(1),
            cluster: ClusterId::from_random(1),
            advertise: "127.0.0.1".parse().unwrap(),
            local: "127.0.0.1".parse().unwrap(),
            hostname: "host1".to_owned(),
            task_ports: (31_300, 31_399),
            daemon_ports: Vec::new(),
            reserve: Resources::default(),
            generic: crate::GenericResources::default(),
            watched: Watched::default(),
            managers: managers.to_vec(),
        }
    }

    pub(super) async fn start(&self, managers: &[SocketAddr]) -> Agent {
        Agent::start(
            self.config(managers),
            self.identities.clone(),
            Arc::new(self.runtime.clone()),
            self.sink.clone(),
            Arc::new(NoNetwork::new("")),
        )
        .await
        .unwrap()
    }
}

/// A node that has started its first session and runs a task.
pub(super) struct Begun {
    pub(super) authority: Authority,
    pub(super) manager: Manager,
    pub(super) node: Node,
    pub(super) agent: Agent,
    pub(super) task: Task,
    pub(super) session: Opened,
}

pub(super) async fn begun() -> Begun {
    let authority = Authority::new();
    let mut manager = Manager::start(&authority, 2).await;
    let node = Node::new(&authority);
    let agent = node.start(&[manager.address]).await;
    let task = fake::task(5, |_| {});
    let mut session = manager.welcomed(std::slice::from_ref(&task)).await;
    session.hears_status(&task, TaskState::Running).await;
    Begun {
        authority,
        manager,
        node,
        agent,
        task,
        session,
    }
}
