//! Forwards calls that only the leader can answer to the leader. The raw HTTP request is forwarded and no message is
//! decoded, so a new RPC needs only its row in [`swarmlet_proto::rpc`].
//!
//! The original caller's role was checked before. A header marks forwarded requests, so that they do not circulate
//! while two managers take each other for the leader. Other headers name the original caller. They are trusted only
//! from a node that the state knows as a manager: the certificate alone is not enough, because a demoted node keeps
//! its certificate for months.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State as Injected};
use axum::http::HeaderValue;
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::Response;
use bytes::Bytes;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tonic::Status;
use tower::ServiceExt;

use swarmlet_core::model::{NodeId, Role};
use swarmlet_core::state::State;
use swarmlet_proto::identity::PeerIdentity;
use swarmlet_proto::rpc::{Answerer, Effect, Rpc, STALE_KEY};
use swarmlet_proto::transport::Caller;

use crate::access::Refusal;
use crate::dialer::Dialer;
use crate::raft::{Leadership, ProposeError, Raft};
use crate::request;
use crate::status::{NOT_LEADER_KEY, no_leader};

/// Marks a forwarded request. Such a request is answered or refused, never forwarded again. The header is ignored
/// unless a manager sent it.
const FORWARDED: &str = "x-swarmlet-forwarded";

/// The original caller's address. The rate limit of joins needs it.
const SOURCE: &str = "x-swarmlet-source";

/// The original caller's identity, which the leader cannot see from a forwarded connection.
const NODE: &str = "x-swarmlet-node";
const ROLE: &str = "x-swarmlet-role";

/// How long a request waits for a leader. An election takes less time. Without a leader, a user should see the reason
/// within two seconds.
const LEADER_WAIT: Duration = Duration::from_millis(1700);

/// How long a request waits if an earlier request found no leader, and none has appeared since.
const LEADERLESS_WAIT: Duration = Duration::from_millis(100);

/// A request extension: the request may be answered from this manager's replica.
#[derive(Debug, Clone, Copy)]
struct MayBeStale;

/// How long the leader may take to start its answer. The leader's own proposals time out after 12 s.
const ANSWER_WAIT: Duration = Duration::from_secs(14);

/// The same limit for changes of the voters, where a new manager must first catch up.
const VOTER_WAIT: Duration = Duration::from_secs(120);

/// Pause before asking again after a manager answered that it is no longer the leader.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// State of the forwarding middleware.
#[derive(Clone)]
pub(crate) struct Forwarder {
    /// Provides the current leader.
    pub(crate) raft: Raft,
    /// Connects to the leader.
    pub(crate) dialer: Dialer,
    /// Whether an earlier request timed out while waiting for a leader.
    pub(crate) leaderless: Arc<AtomicBool>,
}

/// A request extension: another manager forwarded the request, so its headers are trusted.
#[derive(Debug, Clone, Copy)]
struct PassedOn;

/// Returns the original caller's address, also for a forwarded request.
pub(crate) fn source<T>(request: &tonic::Request<T>) -> Option<IpAddr> {
    let caller = request.extensions().get::<Caller>()?;
    let passed_on = request.extensions().get::<PassedOn>();
    let named = |_| request.metadata().get(SOURCE)?.to_str().ok()?.parse().ok();
    passed_on.and_then(named).or(Some(caller.address.ip()))
}

/// Returns the original caller's identity, also for a forwarded request.
///
/// [`Ca::renew`](swarmlet_proto::v1::ca_server::Ca::renew) needs it, because a forwarded request arrives with the
/// certificate of the manager that forwarded it.
pub(crate) fn caller<T>(request: &tonic::Request<T>) -> Option<PeerIdentity> {
    let direct = request.extensions().get::<PeerIdentity>()?;
    if request.extensions().get::<PassedOn>().is_none() {
        return Some(direct.clone());
    }
    let node = request.metadata().get(NODE)?.to_str().ok()?;
    let role = match request.metadata().get(ROLE)?.to_str().ok()? {
        "worker" => Role::Worker,
        "manager" => Role::Manager,
        _ => return None,
    };
    Some(PeerIdentity {
        node: NodeId::parse(node).ok()?,
        role,
        ..direct.clone()
    })
}

/// Returns the state for an RPC of [`Answerer::LeaderIfAny`]: the latest one, or this replica's state if the managers
/// have no leader. The answer then says that it may be stale.
pub(crate) async fn readable<T>(
    raft: &Raft,
    request: &tonic::Request<T>,
) -> Result<Arc<State>, Status> {
    if request.extensions().get::<MayBeStale>().is_some() {
        return Ok(raft.state());
    }
    match raft.linearizable().await {
        // The user must be able to look for the cause, and gets a warning with the answer.
        Err(ProposeError::DisksFull(_)) => Ok(raft.state()),
        state => state.map_err(|error| crate::status::of_read(&error)),
    }
}

/// The middleware between the access check and the services.
pub(crate) async fn forward(
    Injected(forwarder): Injected<Forwarder>,
    mut request: Request,
    next: Next,
) -> Response {
    let is_for_leader =
        |rpc: &&Rpc| matches!(rpc.answerer, Answerer::Leader | Answerer::LeaderIfAny);
    let Some(rpc) = Rpc::at(request.uri().path()).filter(is_for_leader) else {
        return next.run(request).await;
    };
    let peer = request.extensions().get::<PeerIdentity>();
    if let Some(peer) = peer.filter(|peer| peer.role == Role::Manager)
        && request.headers().contains_key(FORWARDED)
    {
        if !forwarder.leadership().is_self {
            return crate::status::not_leader().into_http();
        }
        if let Err(refusal) = may_pass_on(peer, &forwarder.raft.state()) {
            return Status::from(refusal).into_http();
        }
        request.extensions_mut().insert(PassedOn);
        return next.run(request).await;
    }
    let (parts, body) = request.into_parts();
    // All of these calls are unary. So the whole body can be kept and sent again if a manager answers that it is no
    // longer the leader.
    match request::read(&parts, body).await {
        Ok(body) => forwarder.answer(rpc, parts, body, next).await,
        Err(refused) => refused.into_http(),
    }
}

/// Checks whether a node with a manager's certificate may forward calls of other nodes.
///
/// # Errors
/// The node is no longer a manager. The call may be its own. But a demoted manager that has not heard of its demotion
/// still forwards calls of others, and the leader would answer them as if they came from that manager.
fn may_pass_on(peer: &PeerIdentity, state: &State) -> Result<(), Refusal> {
    match state.node(&peer.node) {
        Some(node) if node.manager.is_some() => Ok(()),
        _ => Err(Refusal::NotManager(peer.node.to_string())),
    }
}

impl Forwarder {
    fn leadership(&self) -> Leadership {
        *self.raft.watch_leadership().borrow()
    }

    /// Gets the answer from the leader. Without a leader, this replica answers if the row allows it.
    async fn answer(&self, rpc: &Rpc, parts: Parts, body: Bytes, next: Next) -> Response {
        if let Some(response) = self.ask_leader(rpc, &parts, &body, &next).await {
            return response;
        }
        if rpc.answerer != Answerer::LeaderIfAny {
            return no_leader().into_http();
        }
        let mut request = Request::from_parts(parts, Body::from(body));
        request.extensions_mut().insert(MayBeStale);
        let mut response = next.run(request).await;
        response
            .headers_mut()
            .insert(STALE_KEY, HeaderValue::from_static("1"));
        response
    }

    /// Asks the current leader until one answers; `None` if there is no leader.
    async fn ask_leader(
        &self,
        rpc: &Rpc,
        parts: &Parts,
        body: &Bytes,
        next: &Next,
    ) -> Option<Response> {
        let wait = if self.leaderless.load(Ordering::Relaxed) {
            LEADERLESS_WAIT
        } else {
            LEADER_WAIT
        };
        let deadline = Instant::now() + wait;
        loop {
            let Some(leadership) = self.leader(deadline).await else {
                self.leaderless.store(true, Ordering::Relaxed);
                return None;
            };
            let mut request = Request::from_parts(parts.clone(), Body::from(body.clone()));
            let response = match leadership.leader {
                _ if leadership.is_self => next.clone().run(request).await,
                Some(leader) => {
                    mark(&mut request);
                    let lost = self.lost(deadline);
                    match self.send(rpc, leader.address, request, lost).await {
                        Ok(response) => response,
                        Err(Unsent::Lost) => {
                            self.leaderless.store(true, Ordering::Relaxed);
                            return None;
                        }
                        Err(Unsent::Retry) => crate::status::not_leader().into_http(),
                        Err(Unsent::Failed(status)) => return Some(status.into_http()),
                    }
                }
                None => crate::status::not_leader().into_http(),
            };
            // A manager that answers "not the leader" has changed nothing, so asking again is safe.
            if !response.headers().contains_key(NOT_LEADER_KEY) {
                self.leaderless.store(false, Ordering::Relaxed);
                return Some(response);
            }
            if Instant::now() + RETRY_PAUSE >= deadline {
                return None;
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn leader(&self, deadline: Instant) -> Option<Leadership> {
        let mut leadership = self.raft.watch_leadership();
        let known = leadership.wait_for(|now| now.is_self || now.leader.is_some());
        match timeout_at(deadline, known).await {
            Ok(Ok(known)) => Some(*known),
            // The deadline passed, or Raft stopped.
            Ok(Err(_)) | Err(_) => None,
        }
    }

    /// Resolves when this manager no longer knows a leader, but not before the deadline. A leader that is cut off
    /// does not answer, and its connection takes seconds to fail.
    async fn lost(&self, deadline: Instant) {
        let mut leadership = self.raft.watch_leadership();
        sleep_until(deadline).await;
        // An error means that Raft has stopped. Then there is no leader either.
        let _ = leadership.wait_for(|now| now.leader.is_none()).await;
    }

    async fn send(
        &self,
        rpc: &Rpc,
        address: std::net::SocketAddr,
        request: Request,
        lost: impl Future<Output = ()>,
    ) -> Result<Response, Unsent> {
        let changes_voters = rpc.name.starts_with("Peer/");
        let wait = if changes_voters {
            VOTER_WAIT
        } else {
            ANSWER_WAIT
        };
        let channel = self.dialer.channel(address);
        let sent = channel.oneshot(request.map(tonic::body::Body::new));
        let sent = tokio::select! {
            sent = timeout(wait, sent) => sent,
            // Calls that change the voters come from a node's own program, which can wait.
            () = lost, if !changes_voters => return Err(Unsent::Lost),
        };
        match sent {
            Ok(Ok(response)) => Ok(response.map(Body::new)),
            Ok(Err(error)) => {
                let status = Status::from_error(Box::new(error));
                tracing::debug!(%address, %status, "cannot reach the leader");
                if rpc.effect != Effect::Changes || never_connected(&status) {
                    return Err(Unsent::Retry);
                }
                Err(Unsent::Failed(Status::unavailable(
                    "the connection to the leader broke; whether the change was made is unknown",
                )))
            }
            Err(_) => Err(Unsent::Failed(Status::deadline_exceeded(
                "the leader did not respond; whether the change was made is unknown",
            ))),
        }
    }
}

/// Why the leader gave no answer.
enum Unsent {
    /// The request had no effect: no connection was established, or the RPC changes nothing.
    Retry,
    /// The request may or may not have had an effect.
    Failed(Status),
    /// The request may or may not have had an effect, and the leader is gone.
    Lost,
}

/// Adds the headers that mark the request as forwarded and name the original caller. Removes any such headers that
/// the caller sent.
fn mark(request: &mut Request) {
    let extensions = request.extensions();
    let source = extensions
        .get::<Caller>()
        .map(|caller| caller.address.ip().to_string());
    let peer = extensions.get::<PeerIdentity>();
    let (node, role) = (
        peer.map(|peer| peer.node.to_string()),
        peer.map(|peer| peer.role.to_string()),
    );
    let headers = request.headers_mut();
    for (name, value) in [(SOURCE, source), (NODE, node), (ROLE, role)] {
        headers.remove(name);
        if let Some(value) = value.and_then(|text| HeaderValue::from_str(&text).ok()) {
            headers.insert(name, value);
        }
    }
    headers.insert(FORWARDED, HeaderValue::from_static("1"));
}

/// Whether a connection was refused or timed out before it carried any data.
fn never_connected(status: &Status) -> bool {
    let mut cause = std::error::Error::source(status);
    while let Some(error) = cause {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    false
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use tonic::transport::Endpoint;

    use super::*;

    /// Sends a request to an address and returns the result of [`never_connected`] for the failure.
    async fn check(address: std::net::SocketAddr) -> bool {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
        let request = Request::new(Body::empty()).map(tonic::body::Body::new);
        let error = endpoint.connect_lazy().oneshot(request).await.unwrap_err();
        never_connected(&Status::from_error(Box::new(error)))
    }

    #[tokio::test]
    async fn only_a_connection_that_never_was_makes_asking_again_safe() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let taken = std::thread::spawn(move || {
            // Accepts the connection and closes it: a request may have been read.
            drop(listener.accept().unwrap());
        });
        assert!(!check(address).await);
        taken.join().unwrap();
        assert!(check(address).await);
    }
}
