//! Every change that can happen to the replicated state.
//!
//! Commands carry ids and times, so that every replica reaches the same result. A command also names the version
//! of the object that its proposer saw. [`apply`](crate::apply) refuses the command if the object has changed
//! since.

use std::collections::BTreeMap;

use crate::model::{
    AcmeAccount, Act, BackupNote, BackupSchedule, Certificate, Cluster, ClusterSpec, DeploymentEnd,
    DeploymentId, FileId, FileKind, FileSpec, JoinSecret, Leader, ManagerInfo, NetworkId,
    NetworkSpec, NewDeployment, Node, NodeDescription, NodeId, NodeSpec, NodeState, Notice,
    Operation, OperationStep, PortProblem, Problem, RestartHistory, Role, ServiceId, ServiceSpec,
    StackChange, TaskId, TaskState, TaskStatus, Timestamp, UpdateState, Version, VolumeCopy,
    VolumeReport,
};
use crate::model::{BackupKey, Restoration};

/// The content of one log entry: commands that were collected for a few milliseconds, because writing one to disk
/// costs as much as writing a hundred. Each command succeeds or fails independently.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposal {
    /// The time by the [cluster's clock](crate::clock); every object that changes gets this timestamp.
    pub at: Timestamp,
    /// The commands, in the order in which they apply.
    pub commands: Vec<Command>,
    /// Why deciders proposed commands, by the positions of the commands. `apply` does not read this; it is for
    /// [events](crate::events).
    pub reasons: BTreeMap<usize, String>,
    /// What users have done. Only events contain this as well, so an older manager may ignore it.
    pub acts: Vec<Act>,
}

impl Proposal {
    /// A proposal without reasons.
    #[must_use]
    pub fn new(at: Timestamp, commands: Vec<Command>) -> Self {
        Self {
            at,
            commands,
            reasons: BTreeMap::new(),
            acts: Vec::new(),
        }
    }

    /// Adds the commands of another proposal after the existing ones.
    pub fn append(&mut self, other: Self) {
        let first = self.commands.len();
        let reasons = other.reasons.into_iter();
        self.reasons
            .extend(reasons.map(|(position, text)| (first + position, text)));
        self.commands.extend(other.commands);
        self.acts.extend(other.acts);
    }
}

/// One change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Creates the cluster with its first node. It is the first command of every log.
    InitCluster {
        /// The cluster; `apply` sets its version.
        cluster: Box<Cluster>,
        /// Its first manager.
        node: Box<Node>,
    },
    /// Changes the cluster's settings.
    UpdateCluster {
        /// The version that the proposer saw.
        expected: Version,
        /// The new settings.
        spec: ClusterSpec,
    },
    /// Replaces a join secret. Nodes that joined with the old secret stay in the cluster.
    RotateJoinSecret {
        /// The role whose secret is replaced.
        role: Role,
        /// The new secret.
        secret: JoinSecret,
    },
    /// Records that a user has seen the backup key.
    ShowBackupKey,
    /// Replaces the backup key with one that contains it, and that a user has seen.
    ReplaceBackupKey(BackupKey),
    /// Records a decision about the number of hosts.
    ScaleHosts {
        /// The version of the cluster that the leader saw.
        expected: Version,
        /// `None` once scaling is off.
        scaling: Option<crate::model::HostScaling>,
    },
    /// Applies all staged changes that return the cluster to a backup, or none.
    Restore(Box<Restoration>),
    /// Records that a volume no longer waits for its data from a backup set.
    EndReturn {
        /// The volume's name.
        volume: String,
    },
    /// Runs the [migrations](crate::scheduler::repeated_steps) of a service again, for a database that was restored.
    RepeatSteps {
        /// The service with steps, or the migration service.
        id: ServiceId,
    },
    /// Records that the restored database of a service has its migrations.
    EndRepeat {
        /// The service with steps, or the migration service.
        id: ServiceId,
    },
    /// Records the newest backup of a volume.
    NoteBackup(Box<BackupNote>),
    /// Records which manager leads.
    Lead(Leader),
    /// Starts using a newer schema of the state.
    RaiseSchema {
        /// The new version; refused unless every manager supports it.
        schema: u32,
    },

    /// Adds a node whose certificate has been signed.
    AddNode {
        /// The node.
        node: Box<Node>,
    },
    /// Changes a node's specification.
    UpdateNode {
        /// The node.
        id: NodeId,
        /// The version that the proposer saw.
        expected: Version,
        /// The new specification.
        spec: NodeSpec,
    },
    /// Promotes or demotes a node by the leader's decision. Unlike a user's, it does not change the eligibility.
    SetRole {
        /// The node.
        id: NodeId,
        /// The version that the proposer saw.
        expected: Version,
        /// The new role.
        role: Role,
    },
    /// Records a notice, and imposes its availability.
    SetNotice {
        /// The node.
        id: NodeId,
        /// `None` restores the earlier availability.
        notice: Option<Notice>,
    },
    /// Records the EC2 instance of a node that has not joined by its IAM role.
    SetInstance {
        /// The node.
        id: NodeId,
        /// The id of the instance.
        instance: String,
        /// The value of the label `zone`.
        zone: String,
    },
    /// Records a node's description of itself.
    DescribeNode {
        /// The node.
        id: NodeId,
        /// The new description.
        description: Box<NodeDescription>,
    },
    /// Records a node's status.
    ReportNode {
        /// The node.
        id: NodeId,
        /// The new state.
        state: NodeState,
        /// The reason for the state.
        message: String,
    },
    /// Records which published ports a node cannot serve; an empty list clears them.
    ReportPorts {
        /// The node.
        id: NodeId,
        /// The ports, each with a reason.
        problems: Vec<PortProblem>,
    },
    /// Records a node's problems; an empty list clears them.
    ReportProblems {
        /// The node.
        id: NodeId,
        /// The complete list of problems.
        problems: Vec<Problem>,
    },
    /// Records that a node has become a voter, or is no longer one. `Some` also raises the cluster's
    /// `next_raft_id` above the given id.
    SetManager {
        /// The node.
        id: NodeId,
        /// Its Raft id and address, or `None` if it is no longer a voter.
        manager: Option<ManagerInfo>,
    },
    /// Removes a node; its tasks become orphaned.
    RemoveNode {
        /// The node.
        id: NodeId,
    },

    /// Creates a network of containers.
    CreateNetwork {
        /// Its identifier.
        id: NetworkId,
        /// The user's specification; `apply` chooses the subnet if there is none.
        spec: NetworkSpec,
    },
    /// Removes a network that no service uses.
    RemoveNetwork {
        /// The network.
        id: NetworkId,
    },

    /// Creates a secret or a config.
    CreateFile {
        /// The identifier of the new version.
        id: FileId,
        /// Whether it is secret.
        kind: FileKind,
        /// The user's specification.
        spec: FileSpec,
        /// Whether it may replace the current version of this name. An equal one stays.
        replace: bool,
    },
    /// Replaces the labels of a secret or a config.
    LabelFile {
        /// The version of its content.
        id: FileId,
        /// The version that the client has read.
        expected: Version,
        /// All labels.
        labels: BTreeMap<String, String>,
    },
    /// Removes a secret or a config that no service uses.
    RemoveFile {
        /// The version.
        id: FileId,
    },
    /// Marks a secret or a config as replaced, although it has no successor. It is removed once no service can return to
    /// it. Does nothing while a service's specification refers to it.
    RetireFile {
        /// The version.
        id: FileId,
    },

    /// Changes the stored images or the holders of their blobs.
    ChangeImages(Box<crate::model::ImageChange>),

    /// Records how the volumes of a node have changed.
    ReportVolumes(Box<VolumeReport>),
    /// Makes a copy of a volume the one that tasks use.
    UseVolume(Box<VolumeCopy>),
    /// Asks a node to remove a copy of a volume that is not the recorded one.
    RemoveVolumeCopy(Box<VolumeCopy>),
    /// Forgets which node has the data of a volume, and gives all its copies up. The next task with it starts with an
    /// empty volume, on a node without a copy.
    RemoveVolume {
        /// The volume's name.
        name: String,
    },

    /// Replaces the settings and the progress of scheduled backups.
    SetBackupSchedule {
        /// The version that the proposer saw; zero if there was no schedule.
        expected: Version,
        /// `None` ends scheduled backups.
        schedule: Option<Box<BackupSchedule>>,
    },
    /// Begins a backup, a restore or a move; `apply` sets its phase and its times.
    BeginOperation(Box<Operation>),
    /// Advances such an operation.
    StepOperation(OperationStep),

    /// Sets the account, and ends all orders and pauses. Its version is the one that the proposer saw; zero if there
    /// was no account.
    SetAcmeAccount(Box<AcmeAccount>),
    /// Replaces the state of notifications, if it still has the given version. An empty URL removes it.
    PutNotifier(Box<crate::model::Notifier>),
    /// Replaces the record of a server name. A record without certificate, order and failure is removed.
    PutCertificate {
        /// The new record, with the version that the proposer saw.
        certificate: Box<Certificate>,
        /// The version of the account that the proposer used.
        account: Version,
    },

    /// Creates a service.
    CreateService {
        /// Its identifier.
        id: ServiceId,
        /// The user's specification; `apply` chooses the published ports that are zero.
        spec: Box<ServiceSpec>,
    },
    /// Changes a service's specification.
    UpdateService {
        /// The service.
        id: ServiceId,
        /// The version that the proposer saw.
        expected: Version,
        /// The complete new specification.
        spec: Box<ServiceSpec>,
    },
    /// Lets the tasks of a service start without the files of a [host path](crate::host_paths).
    ReleaseHostPath {
        /// The service.
        id: ServiceId,
        /// The record that the proposer saw.
        path: Box<crate::model::HostPath>,
    },
    /// Changes the number of a service's tasks by the autoscaler's decision.
    Autoscale {
        /// The service.
        id: ServiceId,
        /// The version that the proposer saw.
        expected: Version,
        /// The new number.
        replicas: u32,
        /// The reason, for `service ps`.
        reason: String,
    },
    /// Rolls a service back to the last specification whose deployment completed.
    RollbackService {
        /// The service.
        id: ServiceId,
        /// The version that the proposer saw.
        expected: Version,
        /// The reason for the rollback.
        message: String,
    },
    /// Ends an update, successfully or not.
    SetUpdateStatus {
        /// The service.
        id: ServiceId,
        /// The version that the proposer saw.
        expected: Version,
        /// The final state.
        state: UpdateState,
        /// The reason.
        message: String,
    },
    /// Records the counts of a canary or of a blue-green update, or begins its next phase.
    StepRelease(Box<crate::model::ReleaseStep>),
    /// Records what the answers of its tasks say about a service.
    NoteFailedRequests {
        /// The service.
        id: ServiceId,
        /// It replaces the earlier record.
        found: Box<crate::model::FailedRequests>,
    },
    /// Records the roles in a service with a primary check.
    NotePrimary(Box<crate::model::PrimaryNote>),
    /// Ends the wait of a service whose dependencies are ready.
    EndWait {
        /// The service.
        id: ServiceId,
        /// [`Service::spec_version`](crate::model::Service::spec_version) as the proposer saw it.
        expected: Version,
    },
    /// Makes the change of a service that a deployment has held back.
    OpenGate {
        /// The service.
        id: ServiceId,
        /// The deployment, which must still run.
        deployment: DeploymentId,
    },
    /// Gives a service the ports of its specification, and ends its former ones.
    HandOver {
        /// The service.
        id: ServiceId,
        /// Its version as the proposer saw it.
        expected: Version,
    },
    /// Gives each slot of a database a named volume for its slot data, without replacing a task.
    NameVolume {
        /// The service.
        id: ServiceId,
        /// The name of the service, or of its sidecar.
        owner: String,
        /// The path in that container.
        path: String,
    },
    /// Starts or ends a run of a job with triggers, or records a due time that starts none.
    StepJob(crate::model::JobStep),
    /// Starts a rebalance: tasks of a service move to nodes that have fewer of them.
    StartRebalance {
        /// The service.
        id: ServiceId,
        /// The version that the proposer saw.
        expected: Version,
        /// The maximum number of tasks that may move.
        moves: u32,
    },
    /// Ends a rebalance, complete or not.
    EndRebalance {
        /// The service.
        id: ServiceId,
    },
    /// Marks a service for removal. It is deleted once its tasks have stopped.
    RemoveService {
        /// The service.
        id: ServiceId,
    },
    /// Removes a service, and [retains](crate::model::Service::is_retained) its record. It needs schema 5.
    RemoveAndRetainService {
        /// The service.
        id: ServiceId,
    },
    /// Deletes a service that has no tasks left.
    DeleteService {
        /// The service.
        id: ServiceId,
    },

    /// Adds a change to a deployment that has not started.
    StageChange {
        /// The deployment.
        id: DeploymentId,
        /// The number of changes before this one.
        position: u32,
        /// The change.
        change: Box<StackChange>,
    },
    /// Drops the changes of a deployment that will not start.
    DiscardStaged {
        /// The deployment.
        id: DeploymentId,
    },
    /// Applies all staged changes of a deployment, or none.
    StartDeployment(Box<NewDeployment>),
    /// Records the verdict on a deployment.
    EndDeployment(Box<DeploymentEnd>),
    /// Removes the deployments of a stack that has no service any more.
    ForgetStack {
        /// The stack's name.
        stack: String,
    },
    /// Counts down the expiry of a stack, or advances its deletion. It needs schema 6.
    StepStack(crate::model::StackStep),

    /// Creates a task.
    CreateTask {
        /// The task.
        task: Box<NewTask>,
    },
    /// Binds a task to a node. Volumes that no task had before belong to this node from now on.
    AssignTask {
        /// The task.
        id: TaskId,
        /// The version that the scheduler saw.
        expected: Version,
        /// The node that the scheduler chose.
        node: NodeId,
    },
    /// Records why a task is pending.
    ExplainTask {
        /// The task.
        id: TaskId,
        /// The version that the scheduler saw.
        expected: Version,
        /// The reason.
        reason: String,
    },
    /// Removes a task from every balancer, because the task is to stop.
    DrainTask {
        /// The task.
        id: TaskId,
    },
    /// Marks a task to be replaced by an equal task on another node.
    MoveTask {
        /// The task.
        id: TaskId,
        /// The version that the proposer saw.
        expected: Version,
    },
    /// Cancels a move: the task stays on its node.
    KeepTask {
        /// The task.
        id: TaskId,
    },
    /// Advances a task's desired state; it never goes backwards.
    SetDesired {
        /// The task.
        id: TaskId,
        /// The new desired state.
        desired: TaskState,
    },
    /// Records a task's observed status; it never goes backwards.
    ReportTask {
        /// The task.
        id: TaskId,
        /// The observer: the task's node, or `None` for the leader if the node is gone for good.
        by: Option<NodeId>,
        /// The observed status.
        status: Box<TaskStatus>,
    },
    /// Deletes a task that has ended.
    DeleteTask {
        /// The task.
        id: TaskId,
    },
}

/// A task to be created. It does not contain the task's specification: `apply` copies that from the service, so
/// that a thousand tasks do not write the same specification into the log a thousand times.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewTask {
    /// Its identifier.
    pub id: TaskId,
    /// The service that it belongs to.
    pub service: ServiceId,
    /// [`Service::spec_version`](crate::model::Service::spec_version) as the proposer saw it.
    pub spec_version: Version,
    /// Its slot.
    pub slot: u32,
    /// The node that the task is bound to from the start, if its service runs one task per node.
    pub home: Option<NodeId>,
    /// The live members that the proposer saw in the slot. If the slot has any other member, it was filled in the
    /// meantime, and the task is refused.
    pub replaces: Vec<TaskId>,
    /// `Ready` to only prepare the task, `Running` to start it.
    pub desired: TaskState,
    /// The reason for creating it.
    pub message: String,
    /// The slot's restarts so far, and the earliest start time.
    pub restart: RestartHistory,
}

impl NewTask {
    /// The part of the task's name after the service's name; see [`Task::place`](crate::model::Task::place).
    #[must_use]
    pub fn place(&self) -> String {
        match &self.home {
            Some(node) => node.to_string(),
            None => self.slot.to_string(),
        }
    }
}
