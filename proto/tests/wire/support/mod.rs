//! A service for tests that says who calls.

// Each test file is a program of its own and uses a part of this.
#![allow(dead_code, missing_docs, unreachable_pub)]

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;

use swarmlet_core::model::Role;
use swarmlet_proto::identity::PeerIdentity;
use swarmlet_proto::transport::{Caller, IdentityStore, channel, serve};
use swarmlet_proto::v1;
use swarmlet_proto::v1::raft_client::RaftClient;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio_stream::{Stream, StreamExt};
use tonic::service::Routes;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

/// A server on a free port of loopback; it ends with the test.
pub struct TestServer {
    pub address: SocketAddr,
    pub identities: IdentityStore,
    stop: Option<oneshot::Sender<()>>,
    pub done: JoinHandle<Result<(), swarmlet_proto::transport::ServeError>>,
}

impl TestServer {
    pub async fn start(identities: IdentityStore) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (stop, stopped) = oneshot::channel::<()>();
        let served = serve(listener, identities.clone(), routes(), async {
            // The test's end drops the sender: that is a stop as well.
            stopped.await.ok();
        });
        Self {
            address,
            identities,
            stop: Some(stop),
            done: tokio::spawn(served),
        }
    }

    pub fn stop(&mut self) {
        drop(self.stop.take());
    }

    pub fn channel(&self, identities: &IdentityStore) -> Channel {
        channel(self.address, identities, Role::Manager)
    }
}

pub fn routes() -> Routes {
    let mut routes = Routes::builder();
    routes.add_service(v1::raft_server::RaftServer::new(WhoCalls));
    routes.add_service(v1::dispatcher_server::DispatcherServer::new(WhoCalls));
    routes.routes()
}

/// Asks the server who it thinks is calling.
pub async fn who_am_i(channel: Channel) -> Result<String, Status> {
    let request = v1::RaftMessage::default();
    let answer = RaftClient::new(channel).append(request).await?;
    Ok(String::from_utf8(answer.into_inner().body.to_vec()).unwrap())
}

struct WhoCalls;

#[tonic::async_trait]
impl v1::raft_server::Raft for WhoCalls {
    async fn append(
        &self,
        request: Request<v1::RaftMessage>,
    ) -> Result<Response<v1::RaftMessage>, Status> {
        let identity = request.extensions().get::<PeerIdentity>();
        let caller = request.extensions().get::<Caller>();
        // Both extensions say the same; on the local socket there is none.
        assert_eq!(identity, caller.and_then(|caller| caller.identity.as_ref()));
        let text = match (identity, caller) {
            (Some(peer), _) => format!("{} {}", peer.role, peer.node),
            (None, Some(caller)) => format!("nobody at {}", caller.address.ip()),
            (None, None) => "somebody on this machine".to_owned(),
        };
        let body = text.into_bytes().into();
        Ok(Response::new(v1::RaftMessage {
            slack_ms: 0,
            body,
            time_ms: None,
        }))
    }

    async fn pre_vote(
        &self,
        _: Request<v1::RaftMessage>,
    ) -> Result<Response<v1::RaftMessage>, Status> {
        Err(Status::unimplemented("not for this test"))
    }

    async fn compare(
        &self,
        _: Request<v1::RaftMessage>,
    ) -> Result<Response<v1::RaftMessage>, Status> {
        Err(Status::unimplemented("not for this test"))
    }

    async fn take_over(
        &self,
        _: Request<v1::RaftMessage>,
    ) -> Result<Response<v1::RaftMessage>, Status> {
        Err(Status::unimplemented("not for this test"))
    }

    async fn vote(&self, _: Request<v1::RaftMessage>) -> Result<Response<v1::RaftMessage>, Status> {
        Err(Status::unimplemented("not for this test"))
    }

    async fn snapshot(
        &self,
        _: Request<v1::RaftMessage>,
    ) -> Result<Response<v1::RaftMessage>, Status> {
        Err(Status::unimplemented("not for this test"))
    }
}

#[tonic::async_trait]
impl v1::dispatcher_server::Dispatcher for WhoCalls {
    type SessionStream =
        Pin<Box<dyn Stream<Item = Result<v1::ManagerMessage, Status>> + Send + 'static>>;

    /// Greets once and then stays open for ever.
    async fn session(
        &self,
        _: Request<Streaming<v1::AgentMessage>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let welcome = v1::ManagerMessage { kind: None };
        let stream = tokio_stream::once(Ok(welcome)).chain(tokio_stream::pending());
        Ok(Response::new(Box::pin(stream)))
    }
}

/// A session that has received its greeting.
pub async fn open_session(channel: Channel) -> Streaming<v1::ManagerMessage> {
    let mut client = v1::dispatcher_client::DispatcherClient::new(channel);
    let outgoing = tokio_stream::pending::<v1::AgentMessage>();
    let mut session = client.session(outgoing).await.unwrap().into_inner();
    within(session.message()).await.unwrap().unwrap();
    session
}

/// Waits, but not for ever.
pub async fn within<T>(future: impl Future<Output = T>) -> T {
    let deadline = Duration::from_secs(20);
    tokio::time::timeout(deadline, future)
        .await
        .expect("it took longer than 20 s")
}
