//! A service: what to run, how many tasks, and which ports to publish.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use super::autoscale::{Autoscale, Scaling};
use super::container::{ContainerSpec, TaskSpec};
use super::dependency::Dependency;
use super::failed_requests::FailedRequests;
use super::file::FileKind;
use super::gate::Gate;
use super::id::{FileId, ServiceId};
use super::job_run::JobRuns;
use super::mode::ServiceMode;
use super::network::ServiceAddress;
use super::one_off::{OneOff, OneOffCommand};
use super::origins::Origins;
use super::ports::PortSpec;
use super::primary::PrimaryStatus;
use super::restarts::ServiceRestarts;
use super::route_option::RouteOption;
use super::settings::{LbConfig, PrimaryCheck, ReleaseConfig, Triggers, UpdateConfig};
use super::shared::Shared;
use super::time::{Timestamp, Version};
use super::tls::PortTls;
use super::update::{UpdateState, UpdateStatus};

/// A service as it is stored in the replicated state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Service {
    /// Its identifier.
    #[serde(rename = "ID")]
    pub id: ServiceId,
    /// Index of the last change, other than a record of failed requests, of restarts, of roles, of slot data or of the counts of a release.
    pub version: Version,
    /// When it was created.
    pub created_at: Timestamp,
    /// When it was last changed.
    pub updated_at: Timestamp,
    /// The user's specification.
    pub spec: ServiceSpec,
    /// Index of the last change that affects tasks, or of the last time that a paused update was continued. Tasks
    /// store this version, so that a change of the replica count alone replaces no task.
    pub spec_version: Version,
    /// The last earlier specification whose deployment completed; a rollback returns to it. The API omits it if
    /// there is none, as Docker does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_spec: Option<Box<ServiceSpec>>,
    /// Progress of the latest update; `None` if there was none.
    pub update_status: Option<UpdateStatus>,
    /// Progress of a rebalance; `None` if none is in progress.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rebalance: Option<Rebalance>,
    /// The autoscaler's last change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scaling: Option<Scaling>,
    /// The runs of a job with triggers.
    #[serde(skip_serializing_if = "JobRuns::is_empty")]
    pub runs: JobRuns,
    /// Its addresses for containers, one for each of its networks. Empty with [`EndpointMode::Dnsrr`](super::EndpointMode::Dnsrr).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<ServiceAddress>,
    /// Whether tasks of the current specification wait for the services that it depends on, or for its `pre_start` steps.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub waiting: bool,
    /// Present while a deployment holds back its change of this service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gate: Option<Gate>,
    /// The ingress ports that it keeps until it is ready for those of its specification.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub former_ports: Option<Vec<PortSpec>>,
    /// Whether it was created with start-first as its default: see [`update_order`](Self::update_order).
    #[serde(skip)]
    pub prefers_start_first: bool,
    /// Whether its tasks have [slot data](crate::slot_data). Updates then stop first by default.
    #[serde(skip)]
    pub has_slot_data: bool,
    /// Whether its volumes get backups without a mark. A service of version 0.6.0 has this from its next deployment on.
    #[serde(skip)]
    pub has_default_backups: bool,
    /// What the answers of its tasks have shown.
    #[serde(skip_serializing_if = "FailedRequests::is_empty")]
    pub failed_requests: FailedRequests,
    /// The roles of its tasks, if it has a primary check.
    #[serde(skip_serializing_if = "PrimaryStatus::is_empty")]
    pub primary: PrimaryStatus,
    /// Whether the service is being removed: its tasks stop, and it is deleted after the last one.
    pub removing: bool,
    /// Whether its record outlasts its removal while another service needs it: see [`removal`](crate::removal).
    #[serde(skip)]
    pub is_retained: bool,
    /// The volumes that were restored while its version did not work.
    #[serde(skip)]
    pub restored_volumes: Vec<RestoredVolume>,
    /// The latest [`spec_version`](Self::spec_version) that came from a rollback of its stack.
    #[serde(skip)]
    pub stack_rollback_version: Option<Version>,
    /// The paths in which its single writers have changed files: see [`host_paths`](crate::host_paths).
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub host_paths: Vec<super::HostPath>,
    /// Present after a restore on a new host, until its database has its [migrations](crate::scheduler::repeated_steps).
    #[serde(skip)]
    pub step_repeat: Option<StepRepeat>,
    /// How often its tasks were restarted.
    #[serde(skip)]
    pub restarts: ServiceRestarts,
}

/// How far the repetition of a service's steps, or of a migration service, has got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepRepeat {
    /// The service's databases are not back yet.
    Undecided,
    /// They were too old, and the steps have started again.
    Running,
}

/// A restore that may have changed the format of a service's data, as in a major upgrade of a database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoredVolume {
    /// The name of the volume.
    pub name: String,
    /// When the restore ended.
    pub at: Timestamp,
    /// The images of earlier versions, which have only seen the replaced data.
    pub earlier_images: Vec<String>,
}

impl Service {
    /// The settings of the latest update or rollback.
    #[must_use]
    pub fn update_config(&self) -> &UpdateConfig {
        match self.has_rolled_back() {
            true => &self.spec.rollback,
            false => &self.spec.update,
        }
    }

    /// Whether its latest change is a rollback, complete or not.
    pub(crate) fn has_rolled_back(&self) -> bool {
        matches!(
            self.update_status.as_ref().map(|status| status.state),
            Some(
                UpdateState::RollbackStarted
                    | UpdateState::RollbackPaused
                    | UpdateState::RollbackCompleted
            )
        )
    }

    /// Whether a deployment that has failed holds it back.
    pub(crate) fn has_closed_gate(&self) -> bool {
        self.gate.as_ref().is_some_and(|gate| gate.is_closed)
    }

    /// Whether an update or a rollback is replacing tasks.
    #[must_use]
    pub fn is_updating(&self) -> bool {
        self.update_status
            .as_ref()
            .is_some_and(UpdateStatus::is_active)
    }
}

/// A rebalance of a service: tasks move to nodes that have fewer of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Rebalance {
    /// When it was requested.
    pub started_at: Timestamp,
    /// Number of tasks that may still move. It is limited from the start, so that the rebalance always ends.
    pub moves_left: u32,
}

/// A service specification: what the user asks for.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceSpec {
    /// Name, unique in the cluster.
    pub name: String,
    /// Labels of the service.
    pub labels: BTreeMap<String, String>,
    /// The number of tasks, and whether they run to completion.
    pub mode: ServiceMode,
    /// Present if the leader chooses the number of tasks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub autoscale: Option<Autoscale>,
    /// When a job runs.
    #[serde(skip_serializing_if = "Triggers::is_empty")]
    pub triggers: Triggers,
    /// What each task runs.
    #[serde(rename = "TaskTemplate")]
    pub task: Shared<TaskSpec>,
    /// Ports that the service publishes.
    pub ports: Vec<PortSpec>,
    /// The services that must be ready before tasks of this specification start.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub depends_on: Vec<Dependency>,
    /// Commands that must complete, in this order, before tasks of this specification start.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pre_start: Vec<OneOffCommand>,
    /// Present if this is a job that runs one command for another service. Only the leader sets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub one_off: Option<OneOff>,
    /// How connections are balanced.
    #[serde(flatten)]
    pub lb: LbConfig,
    /// If it is not empty, only the task that passes this check gets connections.
    #[serde(skip_serializing_if = "PrimaryCheck::is_empty")]
    pub primary: PrimaryCheck,
    /// How updates replace tasks.
    #[serde(
        rename = "UpdateConfig",
        skip_serializing_if = "UpdateConfig::is_empty"
    )]
    pub update: UpdateConfig,
    /// Whether updates begin with a canary, or are blue-green.
    #[serde(
        rename = "ReleaseConfig",
        skip_serializing_if = "ReleaseConfig::is_empty"
    )]
    pub release: ReleaseConfig,
    /// How a rollback replaces tasks. A rollback cannot be rolled back, so its failure action is to pause or to
    /// continue.
    #[serde(
        rename = "RollbackConfig",
        skip_serializing_if = "UpdateConfig::is_empty"
    )]
    pub rollback: UpdateConfig,
    /// How a client of Docker's API has written this specification. Only that API reads it, and no decision depends on it.
    #[serde(skip)]
    pub docker_form: String,
    /// Which settings were changed by hand, if the service belongs to a stack.
    #[serde(skip)]
    pub origins: Origins,
}

impl ServiceSpec {
    /// Drain timeout of a service that specifies none.
    pub const DEFAULT_DRAIN_TIMEOUT: Duration = super::settings::DRAIN_TIMEOUT;

    /// The TLS settings of all ports on which the balancers terminate TLS.
    pub fn tls(&self) -> impl Iterator<Item = &PortTls> {
        self.ports
            .iter()
            .filter_map(|port| port.options.terminated_tls())
    }

    /// The secrets and configs of containers and ports, each with its name and its version.
    pub fn files(&self) -> impl Iterator<Item = (FileKind, &str, Option<&FileId>)> {
        let mounted = self.task.containers.iter().flat_map(ContainerSpec::files);
        let of_ports = self
            .port_secrets()
            .map(|(name, id)| (FileKind::Secret, name, id));
        mounted
            .map(|(kind, file)| (kind, file.name.as_str(), file.id.as_ref()))
            .chain(of_ports)
    }

    /// The name and the version of each secret of `basic-auth`.
    pub fn password_secrets(&self) -> impl Iterator<Item = (&str, Option<&FileId>)> {
        let routes = self.ports.iter().flat_map(|port| &port.options.route);
        routes.filter_map(|it| {
            Some((
                it.option(RouteOption::BASIC_AUTH)?,
                it.basic_auth_id.as_ref(),
            ))
        })
    }

    /// The same for all secrets that balancers need.
    pub(crate) fn port_secrets(&self) -> impl Iterator<Item = (&str, Option<&FileId>)> {
        let certificates = self
            .tls()
            .filter_map(|tls| Some((tls.secret.as_deref()?, tls.secret_id.as_ref())));
        certificates.chain(self.password_secrets())
    }

    pub(crate) fn port_secrets_mut(&mut self) -> impl Iterator<Item = (&str, &mut Option<FileId>)> {
        self.ports.iter_mut().flat_map(|port| {
            let (tls, route) = (port.options.tls.as_mut(), port.options.route.as_mut());
            let certificate = tls.and_then(|it| Some((it.secret.as_deref()?, &mut it.secret_id)));
            let passwords = route.and_then(|it| {
                let name = it.options.get(RouteOption::BASIC_AUTH.key)?;
                Some((name.as_str(), &mut it.basic_auth_id))
            });
            certificate.into_iter().chain(passwords)
        })
    }

    /// The same specification with all defaults filled in. Specifications that are equal in this form ask for the
    /// same.
    #[must_use]
    pub fn in_effect(&self) -> Self {
        Self {
            task: self.task.in_effect(&self.ports).into(),
            docker_form: String::new(),
            origins: Origins::default(),
            triggers: match self.is_triggered() {
                true => self.triggers.in_effect(),
                false => self.triggers.clone(),
            },
            lb: self.lb.in_effect(),
            update: self.update.in_effect(),
            release: self.release.in_effect(),
            rollback: self.rollback.in_effect(),
            ..self.clone()
        }
    }
}
