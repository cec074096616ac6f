//! The service for the command line's requests to this machine's daemon: `Local` of local.proto.

use std::sync::Arc;

use axum::middleware::from_fn_with_state;
use swarmlet_core::model::{Availability, ClusterSpec, InvalidAvailability};
use swarmlet_lb::status::PortError;
use swarmlet_manager::Manager;
use swarmlet_manager::raft::state_hash;
use swarmlet_proto::v1;
use swarmlet_proto::v1::local_balancer_server::LocalBalancerServer;
use swarmlet_proto::v1::local_server::{Local, LocalServer};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use crate::admission::{Credential, JoinOptions};
use crate::balancer::Condition;
use crate::daemon::{Daemon, INACTIVE};
use crate::gate;
use crate::local_balancer::LocalBalancerService;
use crate::node::InitOptions;
use crate::record::Leaving;
use crate::view::Active;

/// All services on the local socket.
pub(crate) fn routes(daemon: Arc<Daemon>) -> Routes {
    let views = daemon.views.clone();
    let balancer = LocalBalancerService {
        views: views.clone(),
    };
    let backups = crate::backups::server(daemon.clone());
    let local = LocalServer::new(LocalService { daemon })
        .max_decoding_message_size(swarmlet_proto::REQUEST_LIMIT_BYTES);
    Routes::new(local)
        .add_service(backups)
        .add_service(LocalBalancerServer::new(balancer))
        .into_axum_router()
        .layer(from_fn_with_state(
            (gate::Recorder::start(views.clone()), views),
            gate::route,
        ))
        .into()
}

struct LocalService {
    daemon: Arc<Daemon>,
}

#[tonic::async_trait]
impl Local for LocalService {
    async fn info(
        &self,
        _: Request<v1::InfoRequest>,
    ) -> Result<Response<v1::InfoResponse>, Status> {
        let phase = self.daemon.views.now();
        let active = phase.active();
        let text = |get: &dyn Fn(&Active) -> String| active.map(get).unwrap_or_default();
        Ok(Response::new(v1::InfoResponse {
            state: phase.name().to_owned(),
            node_id: text(&|active| active.node.to_string()),
            cluster_id: text(&|active| active.cluster.to_string()),
            role: text(&|active| active.role.to_string()),
            address: text(&|active| active.address.to_string()),
            runtime: text(&|active| active.runtime.to_string()),
            pid: std::process::id(),
            knows_users: true,
            has_leader: active.and_then(Active::has_leader),
            program_version: env!("CARGO_PKG_VERSION").to_owned(),
            data_dir: self.daemon.layout.root().display().to_string(),
            raft: active
                .and_then(|active| active.manager.as_ref())
                .map(raft_info),
        }))
    }

    async fn diagnose(
        &self,
        _: Request<v1::DiagnoseRequest>,
    ) -> Result<Response<v1::DiagnoseResponse>, Status> {
        let phase = self.daemon.views.now();
        if let Some(reason) = phase.waits_for() {
            return Err(Status::unavailable(reason));
        }
        let Some(active) = phase.active() else {
            return Err(Status::failed_precondition(INACTIVE));
        };
        let session = active.agent.connected().borrow().clone();
        let condition = active.balancer.condition().borrow().clone();
        let port_errors = match &condition {
            Condition::Up(errors) => errors.as_slice(),
            Condition::Down => &[],
        };
        let text = |error: &PortError| format!("port {}: {}", error.listen, error.reason);
        Ok(Response::new(v1::DiagnoseResponse {
            manager: session
                .manager
                .map(|manager| manager.to_string())
                .unwrap_or_default(),
            session_error: session.error.clone().unwrap_or_default(),
            expelled: active.expelled().unwrap_or_default(),
            balancer: condition != Condition::Down,
            port_errors: port_errors.iter().map(text).collect(),
            problems: active
                .agent
                .problems()
                .borrow()
                .iter()
                .map(Into::into)
                .collect(),
        }))
    }

    async fn init(
        &self,
        request: Request<v1::InitRequest>,
    ) -> Result<Response<v1::InitResponse>, Status> {
        let request = request.into_inner();
        let daemon = self.daemon.clone();
        if request.force_new_cluster {
            let advertise = request.advertise_addr;
            let answer = spawned(async move { daemon.go_on_alone(advertise).await }).await?;
            return Ok(Response::new(answer));
        }
        let options = InitOptions {
            advertise: request.advertise_addr,
            availability: availability(&request.availability)?,
            origin: None,
            spec: match request.spec {
                Some(spec) => ClusterSpec::try_from(spec)?,
                None => ClusterSpec::default(),
            },
        };
        // Runs in a separate task, so that a disconnected command line does not leave a
        // half-created node.
        let answer = spawned(async move { daemon.init(options).await }).await?;
        Ok(Response::new(answer))
    }

    async fn join(
        &self,
        request: Request<v1::LocalJoinRequest>,
    ) -> Result<Response<v1::LocalJoinResponse>, Status> {
        let request = request.into_inner();
        let options = JoinOptions {
            credential: credential(&request).map_err(Status::invalid_argument)?,
            remotes: request.remotes,
            advertise: request.advertise_addr,
            availability: availability(&request.availability)?,
        };
        let daemon = self.daemon.clone();
        let answer = spawned(async move { daemon.join(options).await }).await?;
        Ok(Response::new(answer))
    }

    async fn start_task(
        &self,
        request: Request<v1::StartTaskRequest>,
    ) -> Result<Response<v1::StartTaskResponse>, Status> {
        let phase = self.daemon.views.now();
        let active = phase
            .active()
            .ok_or_else(|| Status::failed_precondition(INACTIVE))?;
        let started = active.agent.start_task(&request.get_ref().name).await;
        started.map_err(|error| Status::failed_precondition(error.to_string()))?;
        Ok(Response::new(v1::StartTaskResponse {}))
    }

    async fn leave(
        &self,
        request: Request<v1::LeaveRequest>,
    ) -> Result<Response<v1::LeaveResponse>, Status> {
        let how = match request.into_inner().force {
            true => Leaving::Forced,
            false => Leaving::Asked,
        };
        let daemon = self.daemon.clone();
        let left = spawned(async move { daemon.leave(how).await }).await?;
        Ok(Response::new(left))
    }
}

fn credential(request: &v1::LocalJoinRequest) -> Result<Credential, String> {
    let Some(name) = &request.aws_cluster else {
        return request
            .token
            .parse()
            .map(Credential::Token)
            .map_err(|error| error.to_string());
    };
    let root = request.root_digest.as_slice().try_into();
    Ok(Credential::Aws(
        name.parse()?,
        root.map_err(|_| "the digest of the root must have 32 bytes")?,
    ))
}

/// The replication state of a manager.
fn raft_info(manager: &Manager) -> v1::RaftInfo {
    let state = manager.state();
    let hash = state_hash(&state);
    v1::RaftInfo {
        term: manager.raft().watch_leadership().borrow().term,
        applied_index: state.version().0,
        state_sha256: hash.iter().map(|byte| format!("{byte:02x}")).collect(),
    }
}

async fn spawned<T: Send + 'static>(
    work: impl Future<Output = Result<T, Status>> + Send + 'static,
) -> Result<T, Status> {
    match tokio::spawn(work).await {
        Ok(result) => result,
        Err(error) => Err(Status::internal(format!("the daemon failed: {error}"))),
    }
}

fn availability(text: &str) -> Result<Availability, Status> {
    text.parse()
        .map_err(|error: InvalidAvailability| Status::invalid_argument(error.to_string()))
}
