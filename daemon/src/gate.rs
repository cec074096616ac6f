//! Routes the calls of the local socket by the table of RPCs. On a manager, calls about the cluster go to the manager.
//! On other nodes, the reply explains why there is no manager, with Docker's message.

mod audit;
mod framing;
mod viewer;

use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::HeaderValue;
use axum::middleware::Next;
use axum::response::Response;
use swarmlet_proto::rpc::{Answerer, Effect, FULL_DISKS_KEY, Rpc, Socket, USER_KEY};
use swarmlet_proto::user::{User, UserRole};
use tonic::{Code, Status};
use tower::ServiceExt;

pub(crate) use self::audit::Recorder;
use crate::view::{Phase, Views};

/// The reply of a node that is in no swarm.
pub(crate) const INACTIVE: &str = "This node is not a swarm manager. Use \"swarmlet init\" or \
     \"swarmlet join\" to connect this node to swarm and try again.";

/// The reply of a worker.
pub(crate) const WORKER: &str = "This node is not a swarm manager. Worker nodes can't be used \
     to view or modify cluster state. Please run this command on a manager node or promote the \
     current node to a manager.";

/// Maximum time that a call waits for a node that is starting or changing its role. Longer than
/// these take, and no longer than a user waits for a reply without a leader.
pub(crate) const SETTLE_WAIT: Duration = Duration::from_millis(1700);

/// The middleware in front of the daemon's own services. It sees every call of the socket, and of Docker's API.
pub(crate) async fn route(
    State((recorder, views)): State<(Recorder, Views)>,
    mut request: Request,
    next: Next,
) -> Response {
    let user = request.extensions().get::<User>().cloned();
    let Some(user) = user.or_else(|| swarmlet_docker_api::USER.try_get().ok()) else {
        return Status::unauthenticated("the user of this call is unknown").into_http();
    };
    let name = HeaderValue::from_str(&user.name).unwrap_or(HeaderValue::from_static("unknown"));
    request.headers_mut().insert(USER_KEY, name);
    let rpc = Rpc::at(request.uri().path());
    if user.role == UserRole::Viewer {
        let phase = views.settled(SETTLE_WAIT).await;
        return match viewer::admit(&user, rpc, request, &phase, &recorder).await {
            Ok((rpc, request)) => {
                viewer::filter(rpc, answer(rpc, &views, request, next).await, views)
            }
            Err(status) => status.into_http(),
        };
    }
    match rpc.filter(|rpc| rpc.socket != Socket::Closed) {
        Some(rpc) if rpc.effect == Effect::Changes => {
            let (request, outcome) = recorder.watch(user, rpc, request);
            let response = answer(rpc, &views, request, next).await;
            // The receiver ends only with the daemon.
            let _ = outcome
                .send(Status::from_header_map(response.headers()).map_or(Code::Ok, |it| it.code()));
            response
        }
        Some(rpc) => answer(rpc, &views, request, next).await,
        // A newer command line recognizes an older daemon by this code.
        None => Status::unimplemented("").into_http(),
    }
}

async fn answer(rpc: &Rpc, views: &Views, request: Request, next: Next) -> Response {
    let mut response = match rpc.answerer {
        Answerer::Daemon => next.run(request).await,
        _ => control(views, request).await,
    };
    if let Some(warning) = full_disks(&views.now()) {
        response.headers_mut().insert(FULL_DISKS_KEY, warning);
    }
    response
}

fn full_disks(phase: &Phase) -> Option<HeaderValue> {
    let disks = phase.active()?.manager.as_ref()?.raft().full_disks()?;
    HeaderValue::from_str(&disks.to_string()).ok()
}

/// Forwards a call to the manager, or refuses it.
async fn control(views: &Views, request: Request) -> Response {
    match manager(&views.settled(SETTLE_WAIT).await) {
        Ok(routes) => {
            let answered = routes.into_axum_router().oneshot(request).await;
            match answered {
                Ok(response) => response,
                Err(never) => match never {},
            }
        }
        Err(status) => status.into_http::<Body>(),
    }
}

/// The services of the node's manager, or the reason why it has none.
pub(crate) fn manager(phase: &Phase) -> Result<tonic::service::Routes, Status> {
    match phase {
        Phase::Active(active) => match (active.expelled(), &active.manager) {
            (Some(expelled), _) => Err(Status::failed_precondition(expelled)),
            (None, Some(manager)) => Ok(manager.local_routes()),
            (None, None) => Err(Status::failed_precondition(WORKER)),
        },
        Phase::Inactive | Phase::Ending => Err(Status::failed_precondition(INACTIVE)),
        Phase::Waiting(reason) => Err(Status::unavailable(reason)),
        Phase::Starting => Err(Status::unavailable(
            "the daemon is starting its node: try again in a moment",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_call_waits_for_a_node_that_is_about_to_be_there() {
        let views = Views::new(Phase::Starting);
        let call = control(&views, Request::new(Body::empty()));
        let shown = async {
            tokio::task::yield_now().await;
            views.show(Phase::Inactive);
        };
        let (response, ()) = tokio::join!(call, shown);
        let status = Status::from_header_map(response.headers()).unwrap();
        assert_eq!(status.message(), INACTIVE);
    }
}
