//! Encodes and decodes log entries.

use bytes::Bytes;
use prost::Message;
use swarmlet_core::command::{Command, NewTask, Proposal};
use swarmlet_core::model::{
    DeploymentId, FileId, NetworkId, NodeId, ServiceId, TaskId, Timestamp, Version,
};

use super::Malformed;
use super::field::{Result, enumeration, id, list, messages, optional, required};
use crate::v1;
use crate::v1::command::Kind;

/// Encodes a log entry.
#[must_use]
pub fn encode_proposal(proposal: &Proposal) -> Bytes {
    let reasons = proposal.reasons.iter();
    let message = v1::Proposal {
        at_ms: proposal.at.0,
        commands: messages(&proposal.commands),
        format: crate::format::CURRENT,
        acts: messages(&proposal.acts),
        reasons: reasons
            // An entry has a few hundred commands.
            .filter_map(|(position, text)| Some((u32::try_from(*position).ok()?, text.clone())))
            .collect(),
    };
    message.encode_to_vec().into()
}

/// Decodes a log entry.
///
/// # Errors
/// [`Malformed::UnknownCommand`] if a newer program wrote the entry, otherwise as described there.
pub fn decode_proposal(bytes: &[u8]) -> Result<Proposal> {
    let message = v1::Proposal::decode(bytes).map_err(|source| Malformed::Bytes {
        what: "log entry",
        source,
    })?;
    // A kind that is missing in the .proto file is decoded as `None`.
    let kind = |(position, command): (usize, v1::Command)| {
        command.kind.ok_or(Malformed::UnknownCommand { position })
    };
    let kinds: Vec<Kind> = message
        .commands
        .into_iter()
        .enumerate()
        .map(kind)
        .collect::<Result<_>>()?;
    let reasons = message.reasons.into_iter();
    Ok(Proposal {
        at: Timestamp(message.at_ms),
        commands: list("commands", kinds)?,
        acts: list("acts", message.acts)?,
        reasons: reasons
            .filter_map(|(position, text)| Some((usize::try_from(position).ok()?, text)))
            .collect(),
    })
}

impl From<&Command> for v1::Command {
    // This function is long because it has one arm for each variant. If it were split, the compiler could no
    // longer check that none is missing.
    #[allow(clippy::too_many_lines)]
    fn from(command: &Command) -> Self {
        let kind = match command {
            Command::InitCluster { cluster, node } => Kind::InitCluster(v1::InitCluster {
                cluster: Some(cluster.as_ref().into()),
                node: Some(node.as_ref().into()),
            }),
            Command::UpdateCluster { expected, spec } => Kind::UpdateCluster(v1::UpdateCluster {
                expected: expected.0,
                spec: Some(spec.into()),
            }),
            Command::RotateJoinSecret { role, secret } => {
                Kind::RotateJoinSecret(v1::RotateJoinSecret {
                    role: v1::Role::from(*role).into(),
                    secret: Some(secret.into()),
                })
            }
            Command::ShowBackupKey => Kind::ShowBackupKey(v1::ShowBackupKey {}),
            Command::ScaleHosts { expected, scaling } => Kind::ScaleHosts(v1::SetHostScaling {
                expected: expected.0,
                scaling: scaling.as_ref().map(Into::into),
            }),
            Command::ReplaceBackupKey(key) => Kind::ReplaceBackupKey(key.into()),
            Command::Restore(restoration) => Kind::Restore(restoration.as_ref().into()),
            Command::RepeatSteps { id } => Kind::RepeatSteps(id.to_string()),
            Command::EndRepeat { id } => Kind::EndRepeat(id.to_string()),
            Command::EndReturn { volume } => Kind::EndReturn(volume.clone()),
            Command::Lead(leader) => Kind::Lead(leader.into()),
            &Command::RaiseSchema { schema } => Kind::RaiseSchema(v1::RaiseSchema { schema }),
            Command::AddNode { node } => Kind::AddNode(v1::AddNode {
                node: Some(node.as_ref().into()),
            }),
            Command::UpdateNode { id, expected, spec } => Kind::UpdateNode(v1::UpdateNode {
                id: id.to_string(),
                expected: expected.0,
                spec: Some(spec.into()),
            }),
            Command::DescribeNode { id, description } => Kind::DescribeNode(v1::DescribeNode {
                id: id.to_string(),
                description: Some(description.as_ref().into()),
            }),
            Command::ReportNode { id, state, message } => Kind::ReportNode(v1::ReportNode {
                id: id.to_string(),
                state: v1::NodeState::from(*state).into(),
                message: message.clone(),
            }),
            Command::ReportPorts { id, problems } => Kind::ReportPorts(v1::ReportPorts {
                id: id.to_string(),
                problems: messages(problems),
            }),
            Command::ReportProblems { id, problems } => Kind::ReportProblems(v1::ReportProblems {
                id: id.to_string(),
                problems: messages(problems),
            }),
            Command::SetManager { id, manager } => Kind::SetManager(v1::SetManager {
                id: id.to_string(),
                manager: manager.as_ref().map(Into::into),
            }),
            Command::RemoveNode { id } => Kind::RemoveNode(v1::RemoveNode { id: id.to_string() }),
            Command::CreateNetwork { id, spec } => Kind::CreateNetwork(v1::CreateNetwork {
                id: id.to_string(),
                spec: Some(spec.into()),
            }),
            Command::ChangeImages(what) => Kind::ChangeImages(what.as_ref().into()),
            Command::PutNotifier(new) => Kind::PutNotifier(new.as_ref().into()),
            Command::SetBackupSchedule { expected, schedule } => {
                Kind::SetBackupSchedule(v1::SetBackupSchedule {
                    expected: expected.0,
                    schedule: schedule.as_deref().map(Into::into),
                })
            }
            Command::SetAcmeAccount(account) => Kind::SetAcmeAccount(account.as_ref().into()),
            Command::PutCertificate {
                certificate,
                account,
            } => Kind::PutCertificate(v1::PutCertificate {
                certificate: Some(certificate.as_ref().into()),
                account: account.0,
            }),
            Command::ReportVolumes(report) => Kind::ReportVolumes(report.as_ref().into()),
            Command::UseVolume(copy) => Kind::UseVolume(copy.as_ref().into()),
            Command::RemoveVolumeCopy(copy) => Kind::RemoveVolumeCopy(copy.as_ref().into()),
            Command::RemoveVolume { name } => {
                Kind::RemoveVolume(v1::RemoveVolume { name: name.clone() })
            }
            Command::BeginOperation(new) => Kind::BeginOperation(new.as_ref().into()),
            Command::NoteBackup(note) => Kind::NoteBackup(note.as_ref().into()),
            Command::StepOperation(step) => Kind::StepOperation(step.into()),
            Command::RemoveNetwork { id } => {
                Kind::RemoveNetwork(v1::RemoveNetwork { id: id.to_string() })
            }
            Command::CreateFile {
                id,
                kind,
                spec,
                replace,
            } => Kind::CreateFile(v1::CreateFile {
                id: id.to_string(),
                kind: v1::FileKind::from(*kind).into(),
                spec: Some(spec.into()),
                replace: *replace,
            }),
            Command::LabelFile {
                id,
                expected,
                labels,
            } => Kind::LabelFile(v1::LabelFile {
                id: id.to_string(),
                expected: expected.0,
                labels: labels.clone(),
            }),
            Command::RemoveFile { id } => Kind::RemoveFile(v1::RemoveFile { id: id.to_string() }),
            Command::RetireFile { id } => Kind::RetireFile(v1::RetireFile { id: id.to_string() }),
            Command::CreateService { id, spec } => Kind::CreateService(v1::CreateService {
                id: id.to_string(),
                spec: Some(spec.as_ref().into()),
            }),
            Command::UpdateService { id, expected, spec } => {
                Kind::UpdateService(v1::UpdateService {
                    id: id.to_string(),
                    expected: expected.0,
                    spec: Some(spec.as_ref().into()),
                })
            }
            Command::RemoveService { id } => {
                Kind::RemoveService(v1::RemoveService { id: id.to_string() })
            }
            Command::RemoveAndRetainService { id } => {
                Kind::RemoveAndRetainService(v1::RemoveService { id: id.to_string() })
            }
            Command::DeleteService { id } => {
                Kind::DeleteService(v1::DeleteService { id: id.to_string() })
            }
            Command::RollbackService {
                id,
                expected,
                message,
            } => Kind::RollbackService(v1::RollbackService {
                id: id.to_string(),
                expected: expected.0,
                message: message.clone(),
            }),
            Command::SetUpdateStatus {
                id,
                expected,
                state,
                message,
            } => Kind::SetUpdateStatus(v1::SetUpdateStatus {
                id: id.to_string(),
                expected: expected.0,
                state: v1::UpdateState::from(*state).into(),
                message: message.clone(),
            }),
            Command::StageChange {
                id,
                position,
                change,
            } => Kind::StageChange(v1::StageChange {
                id: id.to_string(),
                position: *position,
                change: Some(change.as_ref().into()),
            }),
            Command::DiscardStaged { id } => Kind::DiscardStaged(id.to_string()),
            Command::StartDeployment(new) => Kind::StartDeployment(new.as_ref().into()),
            Command::EndDeployment(end) => Kind::EndDeployment(end.as_ref().into()),
            Command::StepStack(step) => Kind::StepStack(step.into()),
            Command::ForgetStack { stack } => Kind::ForgetStack(stack.clone()),
            Command::CreateTask { task } => Kind::CreateTask(task.as_ref().into()),
            Command::AssignTask { id, expected, node } => Kind::AssignTask(v1::AssignTask {
                id: id.to_string(),
                expected: expected.0,
                node_id: node.to_string(),
            }),
            Command::ExplainTask {
                id,
                expected,
                reason,
            } => Kind::ExplainTask(v1::ExplainTask {
                id: id.to_string(),
                expected: expected.0,
                reason: reason.clone(),
            }),
            Command::DrainTask { id } => Kind::DrainTask(v1::DrainTask { id: id.to_string() }),
            Command::SetDesired { id, desired } => Kind::SetDesired(v1::SetDesired {
                id: id.to_string(),
                desired: v1::TaskState::from(*desired).into(),
            }),
            Command::ReportTask { id, by, status } => Kind::ReportTask(v1::ReportTask {
                id: id.to_string(),
                by: by.as_ref().map(ToString::to_string),
                status: Some(status.as_ref().into()),
            }),
            Command::DeleteTask { id } => Kind::DeleteTask(v1::DeleteTask { id: id.to_string() }),
            Command::SetRole { id, expected, role } => Kind::SetRole(v1::SetRole {
                id: id.to_string(),
                expected: expected.0,
                role: v1::Role::from(*role).into(),
            }),
            Command::SetNotice { id, notice } => Kind::SetNotice(v1::SetNotice {
                id: id.to_string(),
                notice: notice.as_ref().map(Into::into),
            }),
            Command::SetInstance { id, instance, zone } => Kind::SetInstance(v1::SetInstance {
                id: id.to_string(),
                instance: instance.clone(),
                zone: zone.clone(),
            }),
            Command::Autoscale {
                id,
                expected,
                replicas,
                reason,
            } => Kind::Autoscale(v1::AutoscaleService {
                id: id.to_string(),
                expected: expected.0,
                replicas: *replicas,
                reason: reason.clone(),
            }),
            Command::StepJob(step) => Kind::StepJob(step.into()),
            Command::NotePrimary(note) => Kind::NotePrimary((&**note).into()),
            Command::ReleaseHostPath { id, path } => Kind::ReleaseHostPath(v1::ReleaseHostPath {
                id: id.to_string(),
                path: Some(path.as_ref().into()),
            }),
            Command::NoteFailedRequests { id, found } => {
                Kind::NoteFailedRequests(v1::NoteFailedRequests {
                    id: id.to_string(),
                    found: Some(found.as_ref().into()),
                })
            }
            Command::StepRelease(step) => Kind::StepRelease(step.as_ref().into()),
            Command::OpenGate { id, deployment } => Kind::OpenGate(v1::OpenGate {
                id: id.to_string(),
                deployment: deployment.to_string(),
            }),
            Command::HandOver { id, expected } => Kind::HandOver(v1::HandOver {
                id: id.to_string(),
                expected: expected.0,
            }),
            Command::NameVolume { id, owner, path } => Kind::NameVolume(v1::NameVolume {
                id: id.to_string(),
                owner: owner.clone(),
                path: path.clone(),
            }),
            Command::EndWait { id, expected } => Kind::EndWait(v1::EndWait {
                id: id.to_string(),
                expected: expected.0,
            }),
            Command::StartRebalance {
                id,
                expected,
                moves,
            } => Kind::StartRebalance(v1::StartRebalance {
                id: id.to_string(),
                expected: expected.0,
                moves: *moves,
            }),
            Command::EndRebalance { id } => {
                Kind::EndRebalance(v1::EndRebalance { id: id.to_string() })
            }
            Command::MoveTask { id, expected } => Kind::MoveTask(v1::MoveTask {
                id: id.to_string(),
                expected: expected.0,
            }),
            Command::KeepTask { id } => Kind::KeepTask(v1::KeepTask { id: id.to_string() }),
        };
        Self { kind: Some(kind) }
    }
}

impl TryFrom<Kind> for Command {
    type Error = Malformed;

    // Long for the same reason as above.
    #[allow(clippy::too_many_lines)]
    fn try_from(kind: Kind) -> Result<Self> {
        Ok(match kind {
            Kind::InitCluster(m) => Self::InitCluster {
                cluster: Box::new(required("cluster", m.cluster)?),
                node: Box::new(required("node", m.node)?),
            },
            Kind::UpdateCluster(m) => Self::UpdateCluster {
                expected: Version(m.expected),
                spec: required("spec", m.spec)?,
            },
            Kind::RotateJoinSecret(m) => Self::RotateJoinSecret {
                role: enumeration::<v1::Role, _>("role", m.role)?,
                secret: required("secret", m.secret)?,
            },
            Kind::ShowBackupKey(_) => Self::ShowBackupKey,
            Kind::ScaleHosts(m) => Self::ScaleHosts {
                expected: Version(m.expected),
                scaling: m.scaling.map(TryInto::try_into).transpose()?,
            },
            Kind::ReplaceBackupKey(m) => Self::ReplaceBackupKey(m.try_into()?),
            Kind::Restore(m) => Self::Restore(Box::new(m.try_into()?)),
            Kind::RepeatSteps(text) => Self::RepeatSteps {
                id: id("id", &text, ServiceId::parse)?,
            },
            Kind::EndRepeat(text) => Self::EndRepeat {
                id: id("id", &text, ServiceId::parse)?,
            },
            Kind::EndReturn(volume) => Self::EndReturn { volume },
            Kind::Lead(m) => Self::Lead(m.try_into()?),
            Kind::RaiseSchema(m) => Self::RaiseSchema { schema: m.schema },
            Kind::AddNode(m) => Self::AddNode {
                node: Box::new(required("node", m.node)?),
            },
            Kind::UpdateNode(m) => Self::UpdateNode {
                id: node(&m.id)?,
                expected: Version(m.expected),
                spec: required("spec", m.spec)?,
            },
            Kind::DescribeNode(m) => Self::DescribeNode {
                id: node(&m.id)?,
                description: Box::new(required("description", m.description)?),
            },
            Kind::ReportNode(m) => Self::ReportNode {
                id: node(&m.id)?,
                state: enumeration::<v1::NodeState, _>("state", m.state)?,
                message: m.message,
            },
            Kind::ReportPorts(m) => Self::ReportPorts {
                id: node(&m.id)?,
                problems: list("problems", m.problems)?,
            },
            Kind::ReportProblems(m) => Self::ReportProblems {
                id: node(&m.id)?,
                problems: list("problems", m.problems)?,
            },
            Kind::SetManager(m) => Self::SetManager {
                id: node(&m.id)?,
                manager: optional("manager", m.manager)?,
            },
            Kind::RemoveNode(m) => Self::RemoveNode { id: node(&m.id)? },
            Kind::StageChange(m) => Self::StageChange {
                id: id("id", &m.id, DeploymentId::parse)?,
                position: m.position,
                change: Box::new(required("change", m.change)?),
            },
            Kind::DiscardStaged(text) => Self::DiscardStaged {
                id: id("id", &text, DeploymentId::parse)?,
            },
            Kind::StartDeployment(m) => Self::StartDeployment(Box::new(m.try_into()?)),
            Kind::EndDeployment(m) => Self::EndDeployment(Box::new(m.try_into()?)),
            Kind::StepStack(step) => Self::StepStack(step.try_into()?),
            Kind::ForgetStack(stack) => Self::ForgetStack { stack },
            Kind::CreateNetwork(m) => Self::CreateNetwork {
                id: id("id", &m.id, NetworkId::parse)?,
                spec: required("spec", m.spec)?,
            },
            Kind::ChangeImages(m) => Self::ChangeImages(Box::new(m.try_into()?)),
            Kind::PutNotifier(m) => Self::PutNotifier(Box::new(m.try_into()?)),
            Kind::SetBackupSchedule(m) => Self::SetBackupSchedule {
                expected: Version(m.expected),
                schedule: optional("schedule", m.schedule)?.map(Box::new),
            },
            Kind::SetAcmeAccount(m) => Self::SetAcmeAccount(Box::new(m.try_into()?)),
            Kind::PutCertificate(m) => Self::PutCertificate {
                certificate: Box::new(required("certificate", m.certificate)?),
                account: Version(m.account),
            },
            Kind::ReportVolumes(m) => Self::ReportVolumes(Box::new(m.try_into()?)),
            Kind::UseVolume(m) => Self::UseVolume(Box::new(m.try_into()?)),
            Kind::RemoveVolumeCopy(m) => Self::RemoveVolumeCopy(Box::new(m.try_into()?)),
            Kind::RemoveVolume(m) => Self::RemoveVolume { name: m.name },
            Kind::BeginOperation(m) => Self::BeginOperation(Box::new(m.try_into()?)),
            Kind::NoteBackup(m) => Self::NoteBackup(Box::new(m.try_into()?)),
            Kind::StepOperation(m) => Self::StepOperation(m.try_into()?),
            Kind::RemoveNetwork(m) => Self::RemoveNetwork {
                id: id("id", &m.id, NetworkId::parse)?,
            },
            Kind::CreateFile(m) => Self::CreateFile {
                id: id("id", &m.id, FileId::parse)?,
                kind: enumeration::<v1::FileKind, _>("kind", m.kind)?,
                spec: required("spec", m.spec)?,
                replace: m.replace,
            },
            Kind::LabelFile(m) => Self::LabelFile {
                id: id("id", &m.id, FileId::parse)?,
                expected: Version(m.expected),
                labels: m.labels,
            },
            Kind::RemoveFile(m) => Self::RemoveFile {
                id: id("id", &m.id, FileId::parse)?,
            },
            Kind::RetireFile(m) => Self::RetireFile {
                id: id("id", &m.id, FileId::parse)?,
            },
            Kind::CreateService(m) => Self::CreateService {
                id: service(&m.id)?,
                spec: Box::new(required("spec", m.spec)?),
            },
            Kind::UpdateService(m) => Self::UpdateService {
                id: service(&m.id)?,
                expected: Version(m.expected),
                spec: Box::new(required("spec", m.spec)?),
            },
            Kind::RemoveService(m) => Self::RemoveService {
                id: service(&m.id)?,
            },
            Kind::RemoveAndRetainService(m) => Self::RemoveAndRetainService {
                id: service(&m.id)?,
            },
            Kind::DeleteService(m) => Self::DeleteService {
                id: service(&m.id)?,
            },
            Kind::RollbackService(m) => Self::RollbackService {
                id: service(&m.id)?,
                expected: Version(m.expected),
                message: m.message,
            },
            Kind::SetUpdateStatus(m) => Self::SetUpdateStatus {
                id: service(&m.id)?,
                expected: Version(m.expected),
                state: enumeration::<v1::UpdateState, _>("state", m.state)?,
                message: m.message,
            },
            Kind::CreateTask(m) => Self::CreateTask {
                task: Box::new(m.try_into()?),
            },
            Kind::AssignTask(m) => Self::AssignTask {
                id: task(&m.id)?,
                expected: Version(m.expected),
                node: id("node_id", &m.node_id, NodeId::parse)?,
            },
            Kind::ExplainTask(m) => Self::ExplainTask {
                id: task(&m.id)?,
                expected: Version(m.expected),
                reason: m.reason,
            },
            Kind::DrainTask(m) => Self::DrainTask { id: task(&m.id)? },
            Kind::SetDesired(m) => Self::SetDesired {
                id: task(&m.id)?,
                desired: enumeration::<v1::TaskState, _>("desired", m.desired)?,
            },
            Kind::ReportTask(m) => Self::ReportTask {
                id: task(&m.id)?,
                by: m
                    .by
                    .as_deref()
                    .map(|text| id("by", text, NodeId::parse))
                    .transpose()?,
                status: Box::new(required("status", m.status)?),
            },
            Kind::DeleteTask(m) => Self::DeleteTask { id: task(&m.id)? },
            Kind::SetRole(m) => Self::SetRole {
                id: node(&m.id)?,
                expected: Version(m.expected),
                role: enumeration::<v1::Role, _>("role", m.role)?,
            },
            Kind::SetNotice(m) => Self::SetNotice {
                id: node(&m.id)?,
                notice: optional("notice", m.notice)?,
            },
            Kind::SetInstance(m) => Self::SetInstance {
                id: node(&m.id)?,
                instance: m.instance,
                zone: m.zone,
            },
            Kind::Autoscale(m) => Self::Autoscale {
                id: service(&m.id)?,
                expected: Version(m.expected),
                replicas: m.replicas,
                reason: m.reason,
            },
            Kind::StepJob(m) => Self::StepJob(m.try_into()?),
            Kind::NotePrimary(m) => Self::NotePrimary(Box::new(m.try_into()?)),
            Kind::ReleaseHostPath(m) => Self::ReleaseHostPath {
                id: id("id", &m.id, ServiceId::parse)?,
                path: Box::new(required("path", m.path)?),
            },
            Kind::NoteFailedRequests(m) => Self::NoteFailedRequests {
                id: id("id", &m.id, ServiceId::parse)?,
                found: Box::new(required("found", m.found)?),
            },
            Kind::StepRelease(m) => Self::StepRelease(Box::new(m.try_into()?)),
            Kind::OpenGate(m) => Self::OpenGate {
                id: service(&m.id)?,
                deployment: super::field::Field::decode("deployment", m.deployment)?,
            },
            Kind::HandOver(m) => Self::HandOver {
                id: service(&m.id)?,
                expected: Version(m.expected),
            },
            Kind::NameVolume(m) => Self::NameVolume {
                id: service(&m.id)?,
                owner: m.owner,
                path: m.path,
            },
            Kind::EndWait(m) => Self::EndWait {
                id: service(&m.id)?,
                expected: Version(m.expected),
            },
            Kind::StartRebalance(m) => Self::StartRebalance {
                id: service(&m.id)?,
                expected: Version(m.expected),
                moves: m.moves,
            },
            Kind::EndRebalance(m) => Self::EndRebalance {
                id: service(&m.id)?,
            },
            Kind::MoveTask(m) => Self::MoveTask {
                id: task(&m.id)?,
                expected: Version(m.expected),
            },
            Kind::KeepTask(m) => Self::KeepTask { id: task(&m.id)? },
        })
    }
}

impl From<&NewTask> for v1::CreateTask {
    fn from(task: &NewTask) -> Self {
        Self {
            id: task.id.to_string(),
            service_id: task.service.to_string(),
            spec_version: task.spec_version.0,
            slot: task.slot,
            home_node_id: task.home.as_ref().map(ToString::to_string),
            replaces: task.replaces.iter().map(ToString::to_string).collect(),
            desired: v1::TaskState::from(task.desired).into(),
            message: task.message.clone(),
            restart: Some((&task.restart).into()),
        }
    }
}

impl TryFrom<v1::CreateTask> for NewTask {
    type Error = Malformed;

    fn try_from(message: v1::CreateTask) -> Result<Self> {
        let home = message.home_node_id.as_deref();
        let replaces = message.replaces.iter();
        Ok(Self {
            id: task(&message.id)?,
            service: id("service_id", &message.service_id, ServiceId::parse)?,
            spec_version: Version(message.spec_version),
            slot: message.slot,
            home: home
                .map(|text| id("home_node_id", text, NodeId::parse))
                .transpose()?,
            replaces: replaces
                .map(|text| id("replaces", text, TaskId::parse))
                .collect::<Result<_>>()?,
            desired: enumeration::<v1::TaskState, _>("desired", message.desired)?,
            message: message.message,
            restart: required("restart", message.restart)?,
        })
    }
}

fn node(text: &str) -> Result<NodeId> {
    id("id", text, NodeId::parse)
}

fn service(text: &str) -> Result<ServiceId> {
    id("id", text, ServiceId::parse)
}

fn task(text: &str) -> Result<TaskId> {
    id("id", text, TaskId::parse)
}
