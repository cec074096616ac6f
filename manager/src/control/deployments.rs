//! Starts deployments: a client's changes in one or several requests, or a rollback. `core::deployment` has the design.

use std::time::Duration;

use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use swarmlet_core::apply::Rejection;
use swarmlet_core::command::Command;
use swarmlet_core::deployment::{self, NoRollback};
use swarmlet_core::model::{
    Deployment, DeploymentId, ExpiryChange, FileId, FileKind, FileSpec, NewDeployment, Provenance,
    StackChange, Timestamp, cut, is_of,
};
use swarmlet_core::plan::{Change, stack_change};
use swarmlet_core::random::Random;
use swarmlet_core::schema;
use swarmlet_core::state::State;
use swarmlet_proto::rpc::USER_KEY;
use swarmlet_proto::server_certificate::check_port_secret;
use swarmlet_proto::v1;
use swarmlet_proto::v1::planned_change::Change as Request;

use super::{ControlService, MAX_ATTEMPTS, files, losses, plan, ports, required};
use crate::{propose, random, status};

/// The maximum length of a user's name in bytes. It is only shown.
const MAX_USER_BYTES: usize = 100;

/// The same for a message. A longer one is cut and not refused, because pipelines pass the messages of commits.
const MAX_MESSAGE_BYTES: usize = 500;

/// The digits of SHA-256, which is Git's longest hash.
const MAX_COMMIT_BYTES: usize = 64;

impl ControlService {
    /// Stages a part of a deployment, and starts the deployment with its last part. Returns the warnings.
    pub(super) async fn put_deployment(
        &self,
        request: v1::DeployRequest,
    ) -> Result<Vec<String>, Status> {
        let state = self.current().await?;
        available(&state)?;
        let id = deployment_id(&request.id)?;
        let (mut changes, mut warnings) = (Vec::new(), Vec::new());
        // The client has lost the answer, for example because the leader changed.
        if state.deployment(&id).is_some() {
            return Ok(warnings);
        }
        let staged = state
            .staged(&id)
            .into_iter()
            .flat_map(|staged| &staged.changes);
        let mut new_files = Vec::from_iter(staged.filter_map(|change| new_file(&state, change)));
        let mut checks_servers = false;
        for change in request.changes {
            let change = required(change.change, "change")?;
            checks_servers |= plan::refuses_second_server(&change);
            let keeps_data = plan::keeps_data(&change);
            let change = self.read_change(&state, change, &mut warnings).await?;
            new_files.extend(new_file(&state, &change));
            if keeps_data && let StackChange::PutService { spec, .. } = &change {
                losses::of_spec(&state, spec, &new_files, false)?;
            }
            if let StackChange::PutService { spec, .. } = &change {
                warnings.extend(losses::of_uploads(&state, spec, &new_files)?);
            }
            changes.push(change);
        }
        self.check_services(&state, &id, &request.stack, &changes)?;
        let check_servers = |state: &State| {
            let staged = state.staged(&id).into_iter().flat_map(|one| &one.changes);
            let all = staged.chain(&changes).filter(|_| checks_servers);
            losses::of_deployed_servers(state, all)
        };
        match request.start {
            Some(start) => {
                warnings.extend(uncovered_migration(
                    &state,
                    &id,
                    &request.stack,
                    &changes,
                    self.raft.now(),
                ));
                let new = new_deployment(
                    id.clone(),
                    request.stack,
                    request.position,
                    start,
                    self.raft.now(),
                );
                let make = |state: &State, _: &mut Random| {
                    check_servers(state).map(|()| (None, changes.clone()))
                };
                self.start(&new, make).await?;
            }
            None => {
                check_servers(&state)?;
                let staging = deployment::staging(&id, request.position, changes);
                let staged = self.commit(staging).await?;
                staged.map_err(|rejection| status::of_rejection(&rejection))?;
            }
        }
        Ok(warnings)
    }

    /// Starts a deployment that returns to an earlier one. Returns the warnings.
    pub(super) async fn roll_stack_back(
        &self,
        request: v1::RollbackStackRequest,
    ) -> Result<Vec<String>, Status> {
        let (id, start) = (
            deployment_id(&request.id)?,
            required(request.start.clone(), "start")?,
        );
        let new = new_deployment(id, request.stack.clone(), 0, start, self.raft.now());
        let mut warnings = Vec::new();
        self.start(&new, |state, random| {
            let rollback = Rollback::of(state, &request, random)?;
            warnings = rollback.warnings;
            Ok((Some(rollback.to), rollback.parts))
        })
        .await?;
        Ok(warnings)
    }

    /// The effects that [`Self::roll_stack_back`] would have.
    pub(super) async fn plan_rollback(
        &self,
        request: v1::RollbackStackRequest,
    ) -> Result<v1::PlanResponse, Status> {
        let (state, stack) = (self.current().await?, request.stack.clone());
        available(&state)?;
        let mut random = Random::new(random::seed().map_err(status::of_randomness)?);
        let Rollback {
            to,
            parts,
            warnings,
        } = Rollback::of(&state, &request, &mut random)?;
        let changes = vec![Change::StackRollback { stack, to, parts }];
        Ok(v1::PlanResponse {
            warnings,
            restores: Some(to),
            ..plan::work_out(state, changes, self.raft.now()).await?
        })
    }

    /// Starts a deployment with the last changes that `make` returns, and with the deployment that they restore. Tries
    /// again if another deployment gets its number first.
    async fn start(
        &self,
        new: &NewDeployment,
        mut make: impl FnMut(&State, &mut Random) -> Result<(Option<u32>, Vec<StackChange>), Status>,
    ) -> Result<(), Status> {
        let mut attempt = 1;
        loop {
            let Err(refusal) = self.try_start(new, &mut make).await else {
                return Ok(());
            };
            let repeats = refusal.code() == Code::Aborted && attempt < MAX_ATTEMPTS;
            // Without a leader, the client repeats its request, and needs what it has staged.
            let needs_staged = new.changes > 0 && (repeats || refusal.code() == Code::Unavailable);
            if !needs_staged && self.raft.state().staged(&new.id).is_some() {
                let id = new.id.clone();
                // The refusal matters more, and staged changes also expire.
                let _ = self.propose(Command::DiscardStaged { id }).await;
            }
            if !repeats {
                return Err(refusal);
            }
            attempt += 1;
        }
    }

    async fn try_start(
        &self,
        new: &NewDeployment,
        make: &mut impl FnMut(&State, &mut Random) -> Result<(Option<u32>, Vec<StackChange>), Status>,
    ) -> Result<(), Status> {
        let _admitting = self.admitting.lock().await;
        let state = self.current().await?;
        available(&state)?;
        if state.deployment(&new.id).is_some() {
            return Ok(());
        }
        let mut random = Random::new(random::seed().map_err(status::of_randomness)?);
        super::stacks::check_expiry(&state, &new.stack, new.expiry)?;
        let (restores, changes) = make(&state, &mut random)?;
        // Another stack may have started since the changes were read.
        let staged = state
            .staged(&new.id)
            .into_iter()
            .flat_map(|staged| &staged.changes);
        for change in staged.chain(&changes) {
            if let StackChange::PutService { spec, .. } = change {
                if matches!(new.expiry, ExpiryChange::After(_)) {
                    losses::of_preview(&state, spec)?;
                }
                losses::of_spec(&state, spec, &[], true)?;
            }
        }
        let new = NewDeployment {
            restores,
            ..new.clone()
        };
        let refused = |rejection| status::of_rejection(&rejection);
        let commands = deployment::start(&state, new, changes, self.raft.now(), &mut random);
        self.commit(commands.map_err(refused)?)
            .await?
            .map_err(refused)
    }

    /// Proposes commands in order. The inner result is that of the last one, which depends on all others.
    async fn commit(&self, commands: Vec<Command>) -> Result<Result<(), Rejection>, Status> {
        let mut last = Ok(());
        let decisions = commands.into_iter().map(Into::into).collect();
        propose::in_order(&self.raft, decisions, |_, result| {
            last = result.map(drop).map_err(Rejection::clone);
        })
        .await
        .map_err(|error| status::of_proposal(&error))?;
        Ok(last)
    }

    /// Reads a change, and checks it by the same rules as a single request.
    async fn read_change(
        &self,
        state: &State,
        request: Request,
        warnings: &mut Vec<String>,
    ) -> Result<StackChange, Status> {
        let mut random = Random::new(random::seed().map_err(status::of_randomness)?);
        if let Request::CreateFile(request) = request {
            let kind = files::kind(request.kind())?;
            let spec = files::complete(kind, request.spec).await?;
            swarmlet_core::placeholders::admit_file(state, &spec)
                .map_err(|error| status::of_feature(&error))?;
            let id = FileId::from_random(random.next_u128());
            return Ok(StackChange::PutFile { id, kind, spec });
        }
        let change = plan::in_deployment(state, plan::one(state, self, request, warnings).await?);
        if let Change::UpdateService { spec, .. } = &change {
            warnings.extend(ports::warnings(state, spec));
        }
        let other = "a deployment changes only services, networks, secrets and configs";
        stack_change(change, &mut random).ok_or_else(|| Status::invalid_argument(other))
    }

    /// Checks that services belong to the stack, and that their secrets fit the ports.
    fn check_services(
        &self,
        state: &State,
        id: &DeploymentId,
        stack: &str,
        changes: &[StackChange],
    ) -> Result<(), Status> {
        let staged = state.staged(id).into_iter().flat_map(|one| &one.changes);
        let secrets: Vec<&FileSpec> = staged
            .chain(changes)
            .filter_map(|change| match change {
                StackChange::PutFile {
                    kind: FileKind::Secret,
                    spec,
                    ..
                } => Some(spec),
                _ => None,
            })
            .collect();
        let new_files: Vec<String> = secrets.iter().map(|it| it.name.clone()).collect();
        for change in changes {
            let StackChange::PutService { spec, .. } = change else {
                continue;
            };
            if !is_of(&spec.labels, stack) {
                let text = format!("service {} lacks the label of stack {stack}", spec.name);
                return Err(Status::invalid_argument(text));
            }
            ports::check_secrets(state, spec, &new_files, self.raft.now())?;
            for secret in &secrets {
                check_port_secret(spec, secret, self.raft.now())
                    .map_err(|error| status::of_spec(&error))?;
            }
        }
        Ok(())
    }
}

/// The warnings if a continuous backup cannot undo the migration of a deployment with these last changes.
fn uncovered_migration(
    state: &State,
    id: &DeploymentId,
    stack: &str,
    changes: &[StackChange],
    now: Timestamp,
) -> Vec<String> {
    let staged = state.staged(id).into_iter().flat_map(|one| &one.changes);
    let wanted = staged.chain(changes).filter_map(|change| match change {
        StackChange::PutService { spec, .. } => Some(&**spec),
        _ => None,
    });
    Vec::from_iter(swarmlet_core::wal::uncovered_migration(
        state,
        stack,
        &Vec::from_iter(wanted),
        now,
    ))
}

/// The name of the secret or config to which a change gives another content.
fn new_file(state: &State, change: &StackChange) -> Option<String> {
    let StackChange::PutFile { kind, spec, .. } = change else {
        return None;
    };
    let current = state.file_named(*kind, &spec.name);
    current
        .is_none_or(|file| !file.spec.has_content_of(spec))
        .then(|| spec.name.clone())
}

/// What a rollback and its dry run have in common.
struct Rollback {
    to: u32,
    parts: Vec<StackChange>,
    warnings: Vec<String>,
}

impl Rollback {
    fn of(
        state: &State,
        request: &v1::RollbackStackRequest,
        random: &mut Random,
    ) -> Result<Self, Status> {
        let target = deployment::target(state, &request.stack, request.to).map_err(of_rollback)?;
        let (to, parts) = (target.number, deployment::rollback(state, target, random));
        let lost = deployment::rollback_warnings(state, &parts).into_iter();
        let lost = lost.chain(deployment::limited_by_rollback(state, target));
        let mut warnings: Vec<String> = lost.map(|text| format!("warning: {text}")).collect();
        warnings.extend(deployment::protected_in_rollback(state, target));
        for part in &parts {
            if let StackChange::PutService { spec, .. } = part {
                warnings.extend(losses::of_spec(state, spec, &[], request.allow_data_loss)?);
                warnings.extend(ports::warnings(state, spec));
            }
        }
        Ok(Self {
            to,
            parts,
            warnings,
        })
    }
}

/// Refuses deployments while a manager would not understand them. Clients then change one service after the other, as
/// they do with a leader that does not know the request.
fn available(state: &State) -> Result<(), Status> {
    match schema::has_deployments(state) {
        true => Ok(()),
        false => Err(Status::unimplemented(
            "deployments need version 0.2 of swarmlet on every manager",
        )),
    }
}

pub(super) fn deployment_id(text: &str) -> Result<DeploymentId, Status> {
    DeploymentId::parse(text).map_err(|error| Status::invalid_argument(error.to_string()))
}

/// Puts the user that the host has verified before the one that the client names, unless they agree. The latter stays,
/// because a team may share one account.
pub(super) fn verify_user(metadata: &MetadataMap, start: Option<&mut v1::DeploymentStart>) {
    if let (Some(Ok(verified)), Some(start)) = (metadata.get(USER_KEY).map(|it| it.to_str()), start)
        && start.user.split('@').next() != Some(verified)
    {
        start.user = format!("{verified} ({})", start.user);
    }
}

fn new_deployment(
    id: DeploymentId,
    stack: String,
    staged: u32,
    start: v1::DeploymentStart,
    now: Timestamp,
) -> NewDeployment {
    let given = start.provenance.unwrap_or_default();
    NewDeployment {
        id,
        stack,
        number: 0,
        user: match start.user.is_empty() {
            true => "unknown".to_owned(),
            false => cut(start.user, MAX_USER_BYTES),
        },
        provenance: Provenance {
            commit: cut(given.commit, MAX_COMMIT_BYTES),
            is_dirty: given.is_dirty,
            message: cut(given.message, MAX_MESSAGE_BYTES),
            // The command of an older client counts from its arrival.
            began_at: Some(given.began_at_ms.map_or(now, Timestamp).min(now)),
        },
        changes: staged.min(Deployment::MAX_CHANGES),
        restores: None,
        rolls_back: start.rolls_back,
        patience: Duration::from_nanos(start.patience_ns),
        expiry: swarmlet_proto::expiry_change(start.lifetime_ns),
    }
}

fn of_rollback(refusal: NoRollback) -> Status {
    match refusal {
        NoRollback::Refused(rejection) => status::of_rejection(&rejection),
        NoRollback::NoHistory(_) | NoRollback::NotFound(..) => {
            Status::not_found(refusal.to_string())
        }
        _ => Status::failed_precondition(refusal.to_string()),
    }
}
