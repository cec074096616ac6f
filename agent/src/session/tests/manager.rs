//! A scripted manager.

use std::net::SocketAddr;
use std::time::Duration;

use swarmlet_core::endpoints::Table;
use swarmlet_core::model::{NodeId, Role, Task, TaskState, Version};
use swarmlet_proto::expelled::expelled;
use swarmlet_proto::identity::PeerIdentity;
use swarmlet_proto::transport::serve;
use swarmlet_proto::v1;
use swarmlet_proto::v1::agent_message::Kind as Said;
use swarmlet_proto::v1::dispatcher_server::{Dispatcher, DispatcherServer};
use swarmlet_proto::v1::manager_message::Kind;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

use super::authority::Authority;

/// Far longer than any test takes on a busy machine.
const LIMIT: Duration = Duration::from_secs(30);

/// What an agent sent in one session, and a channel to answer.
pub(super) struct Opened {
    pub(super) said: mpsc::Receiver<Said>,
    answer: mpsc::Sender<Result<v1::ManagerMessage, Status>>,
}

pub(super) struct FakeDispatcher(mpsc::Sender<Opened>);

#[tonic::async_trait]
impl Dispatcher for FakeDispatcher {
    type SessionStream = ReceiverStream<Result<v1::ManagerMessage, Status>>;

    async fn session(
        &self,
        request: Request<Streaming<v1::AgentMessage>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let peer = request.extensions().get::<PeerIdentity>().unwrap();
        assert_eq!(peer.node, NodeId::from_random(1));
        let mut inbound = request.into_inner();
        let (sender, said) = mpsc::channel(1024);
        let (answer, answers) = mpsc::channel(64);
        tokio::spawn(async move {
            while let Ok(Some(message)) = inbound.message().await {
                if sender.send(message.kind.unwrap()).await.is_err() {
                    return;
                }
            }
        });
        self.0.send(Opened { said, answer }).await.unwrap();
        Ok(Response::new(ReceiverStream::new(answers)))
    }
}

pub(super) struct Manager {
    pub(super) address: SocketAddr,
    pub(super) sessions: mpsc::Receiver<Opened>,
    _stop: oneshot::Sender<()>,
}

impl Manager {
    pub(super) async fn start(authority: &Authority, node: u128) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (sender, sessions) = mpsc::channel(16);
        let routes = Routes::new(DispatcherServer::new(FakeDispatcher(sender)));
        let identities = authority.node(node, Role::Manager);
        let (stop, stopped) = oneshot::channel::<()>();
        tokio::spawn(serve(listener, identities, routes, async {
            // The end of the test drops the sender, which stops the task as well.
            stopped.await.ok();
        }));
        Self {
            address,
            sessions,
            _stop: stop,
        }
    }

    pub(super) async fn session(&mut self) -> Opened {
        limited("a session", self.sessions.recv()).await.unwrap()
    }

    /// Refuses every further session, because the node was removed.
    pub(super) async fn expel(&mut self) {
        loop {
            let session = self.session().await;
            let refusal = Err(expelled("it was removed"));
            session.answer.send(refusal).await.unwrap();
        }
    }

    /// Opens a session up to its first complete set of assignments.
    pub(super) async fn welcomed(&mut self, tasks: &[Task]) -> Opened {
        self.welcomed_at(0, tasks).await
    }

    /// The same, with the version that a quorum has confirmed.
    pub(super) async fn welcomed_at(&mut self, version: u64, tasks: &[Task]) -> Opened {
        let mut session = self.session().await;
        let Some(Said::Hello(hello)) = limited("hello", session.said.recv()).await else {
            panic!("no hello");
        };
        assert_eq!(hello.description.unwrap().hostname, "host1");
        let welcome = v1::Welcome {
            heartbeat_ms: 50,
            spec: None,
            incarnation: 0,
            version,
        };
        session.send(Kind::Welcome(welcome)).await;
        let assignments = v1::Assignments {
            version: 1,
            complete: true,
            update: tasks.iter().map(v1::Task::from).collect(),
            ..v1::Assignments::default()
        };
        session.send(Kind::Assignments(assignments)).await;
        session
    }
}

impl Opened {
    pub(super) async fn send(&self, kind: Kind) {
        let message = v1::ManagerMessage { kind: Some(kind) };
        self.answer.send(Ok(message)).await.unwrap();
    }

    /// Waits for a message that `pick` accepts.
    pub(super) async fn hears<T>(
        &mut self,
        what: &str,
        mut pick: impl FnMut(Said) -> Option<T>,
    ) -> T {
        limited(what, async {
            loop {
                let said = self.said.recv().await.expect("the session ended");
                if let Some(found) = pick(said) {
                    return found;
                }
            }
        })
        .await
    }

    pub(super) async fn hears_status(&mut self, task: &Task, state: TaskState) {
        let wanted = v1::TaskState::from(state) as i32;
        self.hears("a status", |said| match said {
            Said::Statuses(batch) => batch
                .reports
                .iter()
                .any(|report| {
                    report.task_id == task.id.as_str()
                        && report.status.as_ref().unwrap().state == wanted
                })
                .then_some(()),
            _ => None,
        })
        .await;
    }

    pub(super) async fn hears_version(&mut self, version: u64) {
        self.hears("an acknowledgement", |said| match said {
            Said::Table(report) => (report.version == version).then_some(()),
            _ => None,
        })
        .await;
    }
}

pub(super) fn table(version: u64) -> Kind {
    let table = Table {
        version: Version(version),
        ..Table::default()
    };
    Kind::Table(v1::EndpointTable::from(&table))
}

pub(super) async fn limited<T>(what: &str, future: impl Future<Output = T>) -> T {
    timeout(LIMIT, future)
        .await
        .unwrap_or_else(|_| panic!("{what} did not come"))
}
