//! The service `Control`: the cluster API of the command line, answered by the leader.
//!
//! Every call reads a linearizable state or proposes commands to the log, so users see their own changes on every
//! manager. Clients send a change, not its result: [`services`] applies it to the current specification, and the change
//! is repeated if the service is changed at the same moment. [`images`] resolves tags to digests, [`nodes`] holds the
//! rules for nodes, and [`resolve`] finds objects by the identifier or name that a user typed.
//!
//! A change is an edit (`core::edit`), a number of tasks, or a whole new specification. Every client uses the same
//! call, so names, edits, credentials, digests, validation and conflicts have one implementation. A client that names
//! the version that it has read gets the status `ABORTED` instead of a repeated change.

mod certificates;
mod cluster;
mod copies;
mod deployments;
mod files;
mod images;
mod losses;
mod networks;
mod node_removal;
mod nodes;
mod plan;
mod ports;
mod releases;
pub(crate) mod resolve;
mod services;
mod specs;
mod stacks;
#[cfg(test)]
mod tests;
mod update;
mod verdicts;
mod volumes;
mod watch;

use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use futures_util::Stream;
use tonic::{Request, Response, Status};

use swarmlet_core::command::Command;
use swarmlet_core::model::released_texts::MANUAL_ROLLBACK;
use swarmlet_core::model::{NetworkId, NodeSpec, Role, Service, ServiceId, Task, Version};
use swarmlet_core::rebalance;
use swarmlet_core::schema::{self, Asked, Feature};
use swarmlet_core::state::State;
use swarmlet_core::untied_writers;
use swarmlet_proto::v1;
use swarmlet_proto::v1::control_server::Control;

use crate::ca::secret;
use crate::forward::readable;
use crate::leader::volatile::VolatileState;
use crate::propose::{Effect, Refused};
use crate::raft::Raft;
use crate::{managers, propose, random, status};
pub use images::ResolveImage;

/// Maximum number of attempts to change a service that others change at the same moment, usually a running update.
const MAX_ATTEMPTS: u32 = 5;

#[derive(Clone)]
pub(crate) struct ControlService {
    pub(crate) raft: Raft,
    /// What only the leader has in memory.
    pub(crate) volatile: Arc<VolatileState>,
    pub(crate) features: &'static [Feature],
    /// Set once the node's container engine is connected.
    pub(crate) resolve_image: Arc<OnceLock<ResolveImage>>,
    /// Held from the check of a new writer until the state has it. Pipelines deploy several stacks at once.
    pub(crate) admitting: Arc<tokio::sync::Mutex<()>>,
}

impl ControlService {
    async fn current(&self) -> Result<Arc<State>, Status> {
        let state = self.raft.linearizable().await;
        state.map_err(|error| status::of_proposal(&error))
    }

    async fn propose(&self, command: Command) -> Result<Version, Status> {
        Ok(propose::one(&self.raft, command).await?.version)
    }

    /// Proposes the command that `make` derives from the current state, if any. If the object changes before the command
    /// takes effect, tries again, unless the client expects a certain version.
    async fn change<T>(
        &self,
        expected: u64,
        make: impl Fn(&State) -> Result<(Option<Command>, T), Status>,
    ) -> Result<(Effect, T), Status> {
        let mut attempt = 1;
        loop {
            let state = self.current().await?;
            let (command, told) = make(&state)?;
            let Some(command) = command else {
                let (version, changed) = (state.version(), false);
                return Ok((Effect { version, changed }, told));
            };
            match propose::one(&self.raft, command).await {
                Err(Refused::OutOfSequence(_)) if expected == 0 && attempt < MAX_ATTEMPTS => {
                    attempt += 1;
                }
                result => return Ok((result?, told)),
            }
        }
    }
}

/// The version that a command requires: the one that the client has read, or else the current one.
fn expected(service: &Service, given: u64) -> Version {
    match given {
        0 => service.version,
        given => Version(given),
    }
}

type Answer<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Control for ControlService {
    async fn inspect_cluster(
        &self,
        request: Request<v1::InspectClusterRequest>,
    ) -> Answer<v1::InspectClusterResponse> {
        cluster::shown(&*readable(&self.raft, &request).await?).map(Response::new)
    }

    async fn update_cluster(
        &self,
        request: Request<v1::UpdateClusterRequest>,
    ) -> Answer<v1::UpdateClusterResponse> {
        self.change_cluster(request.get_ref())
            .await
            .map(Response::new)
    }

    async fn list_nodes(
        &self,
        request: Request<v1::ListNodesRequest>,
    ) -> Answer<v1::ListNodesResponse> {
        let state = readable(&self.raft, &request).await?;
        let nodes: Vec<_> = match &request.get_ref().name {
            None => state.nodes().collect(),
            Some(name) => vec![resolve::node(&state, name)?],
        };
        Ok(Response::new(v1::ListNodesResponse {
            version: state.version().0,
            nodes: nodes::shown(&nodes, &self.raft, &self.volatile),
        }))
    }

    async fn update_node(
        &self,
        request: Request<v1::UpdateNodeRequest>,
    ) -> Answer<v1::UpdateNodeResponse> {
        let request = request.into_inner();
        let state = self.current().await?;
        let node = resolve::node(&state, &request.id)?;
        let spec: NodeSpec = required(request.spec, "spec")?.try_into()?;
        losses::of_node(&state, &request.id, node, &spec)?;
        nodes::may_become(&state, node, spec.role, &self.raft).await?;
        schema::check(&state, self.features, Asked::Node(&spec))
            .map_err(|error| status::of_feature(&error))?;
        let command = Command::UpdateNode {
            id: node.id.clone(),
            expected: Version(request.expected),
            spec,
        };
        let version = self.propose(command).await?.0;
        let warnings = untied_writers::between(&state, &self.raft.state());
        Ok(Response::new(v1::UpdateNodeResponse { version, warnings }))
    }

    async fn remove_node(
        &self,
        request: Request<v1::RemoveNodeRequest>,
    ) -> Answer<v1::RemoveNodeResponse> {
        let request = request.into_inner();
        self.remove_node_in_steps(&request).await.map(Response::new)
    }

    async fn create_service(
        &self,
        request: Request<v1::CreateServiceRequest>,
    ) -> Answer<v1::CreateServiceResponse> {
        let (state, allows_data_loss) = (self.current().await?, request.get_ref().allow_data_loss);
        let (spec, warnings) = self.new_service(&state, request.into_inner()).await?;
        ports::check_secrets(&state, &spec, &[], self.raft.now())?;
        let _admitting = self.admitting.lock().await;
        losses::of_spec(&self.raft.state(), &spec, &[], true)?;
        losses::of_servers(&self.raft.state(), &spec, allows_data_loss)?;
        let id = ServiceId::from_random(random::bits().map_err(status::of_randomness)?);
        let command = Command::CreateService {
            id: id.clone(),
            spec: Box::new(spec),
        };
        let version = self.propose(command).await?.0;
        Ok(Response::new(v1::CreateServiceResponse {
            id: id.to_string(),
            version,
            warnings,
        }))
    }

    async fn update_service(
        &self,
        request: Request<v1::UpdateServiceRequest>,
    ) -> Answer<v1::UpdateServiceResponse> {
        self.update(request.into_inner()).await.map(Response::new)
    }

    async fn resolve_image(
        &self,
        request: Request<v1::ResolveImageRequest>,
    ) -> Answer<v1::ImageAnswer> {
        let state = self.raft.state();
        let answer = images::answer(&self.resolve_image, &state, request.into_inner());
        Ok(Response::new(answer.await))
    }

    async fn rollback_service(
        &self,
        request: Request<v1::RollbackServiceRequest>,
    ) -> Answer<v1::RollbackServiceResponse> {
        let request = request.into_inner();
        let make = |state: &State| {
            let service = resolve::service(state, &request.id)?;
            let command = Command::RollbackService {
                id: service.id.clone(),
                expected: expected(service, request.expected),
                message: MANUAL_ROLLBACK.to_owned(),
            };
            let (previous, kept) =
                swarmlet_core::safe_rollback::earlier_version(state, service).unzip();
            let previous = previous.as_ref();
            let mut warnings = specs::check_rollback(state, service, &request)?;
            warnings.extend(kept.flatten());
            warnings.extend(ports::access_warnings(state, previous));
            warnings.extend(ports::opened_routes(state, previous));
            Ok((Some(command), (service.id.to_string(), warnings)))
        };
        let _admitting = self.admitting.lock().await;
        let (effect, (id, warnings)) = self.change(request.expected, make).await?;
        Ok(Response::new(v1::RollbackServiceResponse {
            version: effect.version.0,
            id,
            warnings,
        }))
    }

    async fn rebalance_service(
        &self,
        request: Request<v1::RebalanceServiceRequest>,
    ) -> Answer<v1::RebalanceServiceResponse> {
        let make = |state: &State| {
            let service = resolve::service(state, &request.get_ref().id)?;
            specs::check_rebalance(state, service)?;
            let (command, moves) = rebalance::start(state, &service.id).unzip();
            let name = service.spec.name.clone();
            Ok((command, (service.id.to_string(), name, moves.unwrap_or(0))))
        };
        let (effect, (id, name, moves)) = self.change(0, make).await?;
        Ok(Response::new(v1::RebalanceServiceResponse {
            version: effect.version.0,
            moves,
            id,
            name,
        }))
    }

    async fn remove_service(
        &self,
        request: Request<v1::RemoveServiceRequest>,
    ) -> Answer<v1::RemoveServiceResponse> {
        let state = self.current().await?;
        let command = ports::removal(&state, request.get_ref())?;
        let version = self.propose(command).await?.0;
        Ok(Response::new(v1::RemoveServiceResponse { version }))
    }

    async fn list_services(
        &self,
        request: Request<v1::ListServicesRequest>,
    ) -> Answer<v1::ListServicesResponse> {
        let state = readable(&self.raft, &request).await?;
        Ok(Response::new(v1::ListServicesResponse {
            version: state.version().0,
            // A service that is being removed is not listed. Its remaining tasks are still listed on their nodes.
            // One-off jobs are not listed either: `stack deploy --prune` of any client would remove them.
            services: match &request.get_ref().name {
                None => state
                    .services()
                    .filter(|service| !service.removing && service.spec.one_off.is_none())
                    .map(services::shown)
                    .collect(),
                Some(name) => vec![services::shown(resolve::service(&state, name)?)],
            },
        }))
    }

    async fn deploy(&self, request: Request<v1::DeployRequest>) -> Answer<v1::DeployResponse> {
        let (metadata, _, mut request) = request.into_parts();
        deployments::verify_user(&metadata, request.start.as_mut());
        let warnings = self.put_deployment(request).await?;
        Ok(Response::new(v1::DeployResponse { warnings }))
    }

    async fn rollback_stack(
        &self,
        request: Request<v1::RollbackStackRequest>,
    ) -> Answer<v1::DeployResponse> {
        let (metadata, _, mut request) = request.into_parts();
        deployments::verify_user(&metadata, request.start.as_mut());
        let warnings = self.roll_stack_back(request).await?;
        Ok(Response::new(v1::DeployResponse { warnings }))
    }

    async fn plan_stack_rollback(
        &self,
        request: Request<v1::RollbackStackRequest>,
    ) -> Answer<v1::PlanResponse> {
        self.plan_rollback(request.into_inner())
            .await
            .map(Response::new)
    }

    async fn list_deployments(
        &self,
        request: Request<v1::ListDeploymentsRequest>,
    ) -> Answer<v1::ListDeploymentsResponse> {
        let state = readable(&self.raft, &request).await?;
        let deployments = verdicts::list(&state, request.get_ref().stack.as_deref());
        Ok(Response::new(v1::ListDeploymentsResponse { deployments }))
    }

    async fn judge(&self, request: Request<v1::JudgeRequest>) -> Answer<v1::JudgeResponse> {
        let state = readable(&self.raft, &request).await?;
        let (request, now) = (request.into_inner(), self.raft.now());
        verdicts::judge(&state, &self.volatile, request, now).map(Response::new)
    }

    async fn create_network(
        &self,
        request: Request<v1::CreateNetworkRequest>,
    ) -> Answer<v1::CreateNetworkResponse> {
        let state = self.current().await?;
        let spec = networks::validated(&state, self.features, request.into_inner())?;
        let id = NetworkId::from_random(random::bits().map_err(status::of_randomness)?);
        let command = Command::CreateNetwork {
            id: id.clone(),
            spec,
        };
        let version = self.propose(command).await?.0;
        Ok(Response::new(v1::CreateNetworkResponse {
            id: id.to_string(),
            version,
        }))
    }

    async fn remove_network(
        &self,
        request: Request<v1::RemoveNetworkRequest>,
    ) -> Answer<v1::RemoveNetworkResponse> {
        let state = self.current().await?;
        let id = resolve::network(&state, &request.get_ref().id)?.id.clone();
        let version = self.propose(Command::RemoveNetwork { id }).await?.0;
        Ok(Response::new(v1::RemoveNetworkResponse { version }))
    }

    async fn list_networks(
        &self,
        request: Request<v1::ListNetworksRequest>,
    ) -> Answer<v1::ListNetworksResponse> {
        let state = readable(&self.raft, &request).await?;
        Ok(Response::new(v1::ListNetworksResponse {
            version: state.version().0,
            networks: match &request.get_ref().name {
                None => state.networks().map(Into::into).collect(),
                Some(name) => vec![resolve::network(&state, name)?.into()],
            },
        }))
    }

    async fn create_file(
        &self,
        request: Request<v1::CreateFileRequest>,
    ) -> Answer<v1::CreateFileResponse> {
        Ok(Response::new(self.put_file(request.into_inner()).await?))
    }

    async fn update_file(
        &self,
        request: Request<v1::UpdateFileRequest>,
    ) -> Answer<v1::UpdateFileResponse> {
        let state = self.current().await?;
        self.propose(files::labelling(&state, request.into_inner())?)
            .await?;
        Ok(Response::new(v1::UpdateFileResponse {}))
    }

    async fn remove_file(
        &self,
        request: Request<v1::RemoveFileRequest>,
    ) -> Answer<v1::RemoveFileResponse> {
        let state = self.current().await?;
        let command = files::removal(&state, request.get_ref())?;
        let effect = propose::one(&self.raft, command).await?;
        Ok(Response::new(v1::RemoveFileResponse {
            version: effect.version.0,
            changed: effect.changed,
        }))
    }

    async fn list_files(
        &self,
        request: Request<v1::ListFilesRequest>,
    ) -> Answer<v1::ListFilesResponse> {
        let state = readable(&self.raft, &request).await?;
        let kind = files::kind(request.get_ref().kind())?;
        Ok(Response::new(v1::ListFilesResponse {
            version: state.version().0,
            files: files::list(&state, kind, request.get_ref().name.as_ref())?,
        }))
    }

    async fn list_volumes(
        &self,
        request: Request<v1::ListVolumesRequest>,
    ) -> Answer<v1::ListVolumesResponse> {
        let state = readable(&self.raft, &request).await?;
        let name = request.get_ref().name.as_ref();
        let active = state.operations().filter(|it| it.is_active());
        let (operations, loads): (Vec<_>, Vec<_>) = active.partition(|it| it.kind.stops_tasks());
        Ok(Response::new(v1::ListVolumesResponse {
            backup_advice: name.and_then(|it| swarmlet_core::volumes::backup_advice(&state, it)),
            version: state.version().0,
            volumes: match &request.get_ref().name {
                None => state
                    .volumes()
                    .map(|volume| volumes::shown(&state, volume))
                    .collect(),
                Some(name) => vec![volumes::shown(&state, volumes::named(&state, name)?)],
            },
            node_volumes: match request.get_ref().name {
                None => state.all_node_volumes().map(Into::into).collect(),
                Some(_) => Vec::new(),
            },
            operations: operations.into_iter().map(Into::into).collect(),
            loads: loads.into_iter().map(Into::into).collect(),
        }))
    }

    async fn remove_volume(
        &self,
        request: Request<v1::RemoveVolumeRequest>,
    ) -> Answer<v1::RemoveVolumeResponse> {
        let state = self.current().await?;
        let name = request.into_inner().name;
        losses::check(&state, swarmlet_core::losses::Request::GiveUpVolume(&name))?;
        let hostname = volumes::holders(&state, &name);
        let version = self.propose(Command::RemoveVolume { name }).await?.0;
        Ok(Response::new(v1::RemoveVolumeResponse {
            version,
            hostname,
            warnings: untied_writers::between(&state, &self.raft.state()),
        }))
    }

    async fn use_volume(
        &self,
        request: Request<v1::VolumeCopyRequest>,
    ) -> Answer<v1::VolumeCopyResponse> {
        let changed = self.change_copy(request.get_ref(), Command::UseVolume);
        changed.await.map(Response::new)
    }

    async fn remove_volume_copy(
        &self,
        request: Request<v1::VolumeCopyRequest>,
    ) -> Answer<v1::VolumeCopyResponse> {
        let changed = self.change_copy(request.get_ref(), Command::RemoveVolumeCopy);
        changed.await.map(Response::new)
    }

    async fn require_volumes(
        &self,
        request: Request<v1::RequireVolumesRequest>,
    ) -> Answer<v1::RequireVolumesResponse> {
        self.require(request.get_ref()).await?;
        Ok(Response::new(v1::RequireVolumesResponse {}))
    }

    async fn list_stacks(
        &self,
        request: Request<v1::ListStacksRequest>,
    ) -> Answer<v1::ListStacksResponse> {
        let state = readable(&self.raft, &request).await?;
        stacks::list(&state, request.get_ref(), self.raft.now()).map(Response::new)
    }

    async fn delete_stack(
        &self,
        request: Request<v1::DeleteStackRequest>,
    ) -> Answer<v1::DeleteStackResponse> {
        let state = self.current().await?;
        if let Some(command) = stacks::deletion(&state, request.get_ref(), self.raft.now())? {
            self.propose(command).await?;
        }
        Ok(Response::new(v1::DeleteStackResponse {}))
    }

    async fn assess_losses(
        &self,
        request: Request<v1::AssessLossesRequest>,
    ) -> Answer<v1::AssessLossesResponse> {
        let state = readable(&self.raft, &request).await?;
        swarmlet_proto::losses::assess(&state, request.get_ref()).map(Response::new)
    }

    async fn list_certificates(
        &self,
        request: Request<v1::ListCertificatesRequest>,
    ) -> Answer<v1::ListCertificatesResponse> {
        let state = readable(&self.raft, &request).await?;
        Ok(Response::new(certificates::list(&state, self.raft.now())))
    }

    async fn renew_certificate(
        &self,
        request: Request<v1::RenewCertificateRequest>,
    ) -> Answer<v1::RenewCertificateResponse> {
        let name = &request.get_ref().name;
        let make = |state: &State| Ok((certificates::renewal(state, name, self.raft.now())?, ()));
        self.change(0, make).await?;
        Ok(Response::new(v1::RenewCertificateResponse {}))
    }

    async fn set_authority(
        &self,
        request: Request<v1::SetAuthorityRequest>,
    ) -> Answer<v1::SetAuthorityResponse> {
        self.choose_authority(request.into_inner()).await?;
        Ok(Response::new(v1::SetAuthorityResponse {}))
    }

    async fn list_tasks(
        &self,
        request: Request<v1::ListTasksRequest>,
    ) -> Answer<v1::ListTasksResponse> {
        let state = readable(&self.raft, &request).await?;
        let request = request.get_ref();
        let service = match request.service_id.as_str() {
            "" => None,
            name => Some(&resolve::service(&state, name)?.id),
        };
        let node = match request.node_id.as_str() {
            "" => None,
            name => Some(&resolve::node(&state, name)?.id),
        };
        let matches = |task: &&Task| {
            service.is_none_or(|service| task.service == *service)
                && node.is_none_or(|node| task.node.as_ref() == Some(node))
        };
        let (tasks, specs) = services::tasks_shown(state.tasks().filter(matches));
        Ok(Response::new(v1::ListTasksResponse {
            version: state.version().0,
            tasks,
            specs,
        }))
    }

    type WatchServiceStream =
        Pin<Box<dyn Stream<Item = Result<v1::WatchServiceResponse, Status>> + Send>>;

    async fn watch_service(
        &self,
        request: Request<v1::WatchServiceRequest>,
    ) -> Answer<Self::WatchServiceStream> {
        let state = self.current().await?;
        let id = resolve::service(&state, &request.get_ref().service_id)?
            .id
            .clone();
        let stream = watch::watch(self.raft.clone(), id);
        Ok(Response::new(Box::pin(stream)))
    }

    async fn plan(&self, request: Request<v1::PlanRequest>) -> Answer<v1::PlanResponse> {
        let state = self.current().await?;
        let request = request.into_inner();
        let only_check = request.only_check;
        let (changes, warnings) = plan::changes(&state, self, request).await?;
        let now = self.raft.now();
        let plan = match only_check {
            true => plan::check(&state, &changes, now)?,
            false => plan::work_out(state, changes, now).await?,
        };
        Ok(Response::new(v1::PlanResponse { warnings, ..plan }))
    }

    async fn join_token(
        &self,
        request: Request<v1::JoinTokenRequest>,
    ) -> Answer<v1::JoinTokenResponse> {
        let role = match request.get_ref().role.as_str() {
            "worker" => Role::Worker,
            "manager" => Role::Manager,
            other => {
                return Err(Status::invalid_argument(format!(
                    "unknown role {other:?}: expected worker or manager"
                )));
            }
        };
        let rotate = request.get_ref().rotate;
        let mut state = match rotate {
            true => self.current().await?,
            false => readable(&self.raft, &request).await?,
        };
        if rotate {
            let root = &state.cluster().ok_or_else(status::not_leader)?.root_ca;
            let secret = secret::rotate(root, role).map_err(status::of_randomness)?;
            let version = self
                .propose(Command::RotateJoinSecret { role, secret })
                .await?;
            tracing::info!(%role, %version, "join token rotated");
            state = self.current().await?;
        }
        let cluster = state.cluster().ok_or_else(status::not_leader)?;
        Ok(Response::new(v1::JoinTokenResponse {
            token: secret::token(cluster, role).to_string(),
            addresses: nodes::leader_first(managers::addresses(&state), &self.raft),
        }))
    }
}

fn required<T>(field: Option<T>, name: &str) -> Result<T, Status> {
    field.ok_or_else(|| Status::invalid_argument(format!("the request has no {name}")))
}
