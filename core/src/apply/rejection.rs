//! Reasons for refusing a command, with Docker's texts where Docker has them.

use crate::model::{
    Cidr, FileId, FileKind, NetworkId, NoAddress, NodeId, OperationKind, ServiceId, TaskId,
    TaskState, UpdateState,
};

/// The error of a command that was refused. Such a command does not change the state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The first command was not `InitCluster`.
    #[error("there is no cluster yet")]
    NoCluster,
    /// A second `InitCluster`.
    #[error("the cluster already exists")]
    ClusterExists,
    /// The object has changed since the proposer read it.
    #[error("update out of sequence")]
    OutOfSequence,
    /// The node does not exist.
    #[error("node {0} not found")]
    NodeNotFound(NodeId),
    /// The service does not exist, or it is being removed.
    #[error("service {0} not found")]
    ServiceNotFound(ServiceId),
    /// An image has a blob without a holder.
    #[error("the cluster does not have blob {} of the image: push the image again", .0.short())]
    BlobMissing(crate::model::Digest),
    /// The task does not exist.
    #[error("task {0} not found")]
    TaskNotFound(TaskId),
    /// The node's identifier is already in use.
    #[error("node {0} already exists")]
    NodeExists(NodeId),
    /// An EC2 instance counts once.
    #[error(
        "instance {instance} is already node {hostname}: if that node no longer exists, run `swarmlet node rm --force {node}` on a manager"
    )]
    InstanceTaken {
        /// The id of the instance.
        instance: String,
        /// The name of its node.
        hostname: String,
        /// The ID of that node.
        node: NodeId,
    },
    /// The service's identifier is already in use.
    #[error("service {0} already exists")]
    ServiceExists(ServiceId),
    /// The task's identifier is already in use.
    #[error("task {0} already exists")]
    TaskExists(TaskId),
    /// The command would leave the cluster without a manager.
    #[error("attempting to demote the last manager of the swarm")]
    LastManager,
    /// Another service has the same name.
    #[error("name conflicts with an existing object: service {0} already exists")]
    NameTaken(String),
    /// The network does not exist.
    #[error("network {0} not found")]
    NetworkNotFound(NetworkId),
    /// Another network has the same name; Docker's text.
    #[error("network with name {0} already exists")]
    NetworkNameTaken(String),
    /// A service or a task uses the network.
    #[error(
        "network {name} is in use by service {service}: remove the service, or disconnect it with `swarmlet service \
         update --network-rm {name} {service}`"
    )]
    NetworkInUse {
        /// The network's name.
        name: String,
        /// The name of a service that uses it.
        service: String,
    },
    /// The last tasks of a service have not left the network yet.
    #[error(
        "tasks of service {service} are still leaving network {name}: try again in a few seconds"
    )]
    NetworkNotLeft {
        /// The network's name.
        name: String,
        /// The name of the service.
        service: String,
    },
    /// The network `default` must exist.
    #[error("network default cannot be removed: services without --network use it")]
    DefaultNetwork,
    /// Something else uses addresses of the requested subnet.
    #[error("subnet {subnet} overlaps {other}: choose another one with --subnet")]
    SubnetInUse {
        /// The requested subnet.
        subnet: Cidr,
        /// What uses it.
        other: String,
    },
    /// The whole pool is in use.
    #[error(
        "no free subnet in the address pool {0}: pass --subnet; to use another pool, run `swarmlet cluster update \
         --default-addr-pool CIDR`"
    )]
    NoFreeSubnet(Cidr),
    /// Internal networks have no way in from outside.
    #[error(
        "service {0} cannot publish ports: all of its networks are internal; add another network with --network"
    )]
    InternalPort(String),
    /// A network does not exist or is full.
    #[error(transparent)]
    NoAddress(#[from] NoAddress),
    /// The version of a secret or a config does not exist.
    #[error("secret or config {0} not found")]
    FileNotFound(FileId),
    /// A service names a secret or a config that does not exist.
    #[error("{kind} {name} not found: create it with `swarmlet {kind} create {name} FILE`")]
    NoFile {
        /// The kind.
        kind: FileKind,
        /// The name.
        name: String,
    },
    /// A service refers to a version that was removed.
    #[error("{kind} {name} was removed after the service had used it: update the service instead")]
    FileRemoved {
        /// The kind.
        kind: FileKind,
        /// The name.
        name: String,
    },
    /// There is a secret or a config with this name; Docker's text.
    #[error("{kind} {name} already exists")]
    FileNameTaken {
        /// The kind.
        kind: FileKind,
        /// The name.
        name: String,
    },
    /// A service or a task uses the secret or config.
    #[error(
        "{kind} {name} is in use by service {service}: remove the service, or detach the {kind} with `swarmlet \
         service update --{kind}-rm {name} {service}`"
    )]
    FileInUse {
        /// The kind.
        kind: FileKind,
        /// The name.
        name: String,
        /// The name of a service that uses it.
        service: String,
    },
    /// The state would become too large.
    #[error(
        "secrets and configs are limited to {0} MiB in total: remove unused secrets with `swarmlet secret rm NAME`; \
         remove unused configs with `swarmlet config rm NAME`"
    )]
    FilesFull(usize),
    /// No node has data of the volume.
    #[error("no such volume: {0}")]
    VolumeNotFound(String),
    /// The volume has an active operation.
    #[error("a {kind} of volume {name} is in progress: try again when it has finished")]
    VolumeBusy {
        /// The volume's name.
        name: String,
        /// What the operation does.
        kind: OperationKind,
    },
    /// The target still has the data of an earlier operation on these volumes.
    #[error(
        "the node is still cleaning up after an earlier restore or move of {0}: try again; if that lasts, `swarmlet doctor` shows why"
    )]
    OperationUntidy(String),
    /// The copy is the one that tasks use.
    #[error(
        "this copy of volume {0} is the one that tasks use, not an old one: to find old copies, run `swarmlet volume ls \
         --copies`; to delete the current data for good, first run `swarmlet volume rm {0}`"
    )]
    CopyInUse(String),
    /// A user has asked the node to remove the copy.
    #[error(
        "this copy of volume {0} is being removed: choose another one from `swarmlet volume ls --copies`"
    )]
    CopyBeingRemoved(String),
    /// A task may have the volume mounted.
    #[error(
        "volume {name} is in use by task {task}: stop the service first with `swarmlet service scale {service}=0`; \
         to remove the service instead, run `swarmlet service rm {service}`"
    )]
    VolumeInUse {
        /// The volume's name.
        name: String,
        /// The name of a task that uses it.
        task: String,
        /// The name of the task's service.
        service: String,
    },
    /// Another service publishes the same port.
    #[error("port '{port}' is already in use by service '{name}' ({service})")]
    PortInUse {
        /// The port.
        port: u16,
        /// The other service's name.
        name: String,
        /// The other service's identifier.
        service: ServiceId,
    },
    /// Another service has the same port, and only one of both reads HTTP on it, or ends TLS.
    #[error(
        "port {port} is already in use by service {service}: to share it, publish it in both services with \
         tls=NAME; for plain HTTP, use host=NAME or path=/PREFIX in both"
    )]
    PortNotShared {
        /// The port.
        port: u16,
        /// The other service's name.
        service: String,
    },
    /// Another service has the same server name on the same port.
    #[error(
        "{name} on port {port} is already published by service {service}: choose another name, or remove it there"
    )]
    ServerNameInUse {
        /// The port.
        port: u16,
        /// The server name.
        name: String,
        /// The other service's name.
        service: String,
    },
    /// Another service has the same name and path on the same port.
    #[error(
        "route {route} on port {port} is already published by service {service}: choose another name or path, or \
         remove it there"
    )]
    RouteInUse {
        /// The port.
        port: u16,
        /// The name and the path.
        route: String,
        /// The other service's name.
        service: String,
    },
    /// Another service takes the certificate of a server name from another source.
    #[error(
        "service {service} publishes {name} with another certificate: give both the same cert=SECRET, or none"
    )]
    OtherCertificate {
        /// The server name.
        name: String,
        /// The other service's name.
        service: String,
    },
    /// One service guards a name for which another one passes TLS through.
    #[error("{0}")]
    GuardBypassed(String),
    /// A secret is the certificate of a published port.
    #[error(
        "secret {name} is the certificate of a port of service {service}: remove the service, or publish the port \
         with another certificate"
    )]
    CertificateInUse {
        /// The secret's name.
        name: String,
        /// The service's name.
        service: String,
    },
    /// A guard uses the secret. The fields are the names of the secret and of the service.
    #[error(
        "secret {0} holds the basic-auth passwords of service {1}: remove the service, or publish the port with \
         another secret in basic-auth"
    )]
    PasswordsInUse(String, String),
    /// All ports for automatic assignment are in use.
    #[error("no free port in 30000-32767: specify a published port")]
    NoFreePort,
    /// Another port asks for a number that the cluster has chosen.
    #[error(
        "port {port} was chosen for target port {target} of service {service}, and another port now asks for it: give \
         that port another number, or specify a published port for target port {target}"
    )]
    ChosenPortTaken {
        /// The published port.
        port: u16,
        /// The port inside the container.
        target: u16,
        /// The name of the service.
        service: String,
    },
    /// A service cannot be renamed.
    #[error("renaming services is not supported")]
    Rename,
    /// A service cannot change its mode.
    #[error("service mode change is not allowed")]
    ModeChange,
    /// No earlier deployment of the service completed.
    #[error("service {0} does not have a previous spec: {1}")]
    NoPreviousSpec(String, NothingBefore),
    /// No update is in progress that could end with this state.
    #[error("the update of service {0} cannot change to state {1}")]
    NotUpdating(String, UpdateState),
    /// An update of the service is already in progress.
    #[error("service {0} is being updated: rebalance it when the update is over")]
    Updating(String),
    /// The task cannot move: its service is not being rebalanced, or the task is outdated or does not run.
    #[error("task {0} cannot be moved")]
    StaysHere(TaskId),
    /// The service cannot be deleted: it still has tasks, or its removal was not requested.
    #[error("service {0} cannot be deleted: it is not being removed, or it still has tasks")]
    ServiceInUse(ServiceId),
    /// The schema cannot be raised: a manager does not support it, or it is not newer than the one in use.
    #[error("schema {schema} cannot be used: {reason}")]
    Schema {
        /// The requested schema.
        schema: u32,
        /// The reason.
        reason: String,
    },
    /// The node cannot become a manager: its program does not support the schema in use.
    #[error(
        "{hostname} cannot be a manager: its swarmlet supports schema {known} of the cluster \
         state, but schema {in_use} is in use: upgrade swarmlet on that node first"
    )]
    OldManager {
        /// The node's host name.
        hostname: String,
        /// The newest schema that its program knows.
        known: u32,
        /// The schema in use.
        in_use: u32,
    },
    /// The Raft id is or was used by another manager.
    #[error("manager number {0} was already assigned")]
    RaftIdTaken(u64),
    /// A new task has an invalid initial state, or does not match its service's specification.
    #[error("malformed task {0}: {1}")]
    MalformedTask(TaskId, &'static str),
    /// The slot already has another task.
    #[error("slot {1} of service {0} is taken")]
    SlotTaken(ServiceId, u32),
    /// The task has already been placed, or no longer needs a node.
    #[error("task {0} is not waiting for a node")]
    NotPending(TaskId),
    /// The node can no longer hold the task.
    #[error("task {task} does not fit node {node}: {reason}")]
    DoesNotFit {
        /// The task.
        task: TaskId,
        /// The node.
        node: NodeId,
        /// The reason.
        reason: String,
    },
    /// Desired states never go backwards.
    #[error("task {task} cannot go back from desired state {from} to {to}")]
    Backwards {
        /// The task.
        task: TaskId,
        /// The current desired state.
        from: TaskState,
        /// The requested desired state.
        to: TaskState,
    },
    /// The reporter is not responsible for the task, or cannot know the reported state.
    #[error("task {task}: {by} may not report state {state}")]
    NotTheirs {
        /// The task.
        task: TaskId,
        /// The reported state.
        state: TaskState,
        /// The reporter.
        by: String,
    },
    /// The task cannot be deleted before it has ended.
    #[error("task {0} has not ended")]
    TaskLive(TaskId),
    /// Staged changes have expired, or were displaced by those of other deployments.
    #[error(
        "a part of the deployment was lost before it started, and nothing has changed: deploy again"
    )]
    NotStaged,
    /// Two commands on one stack have overlapped.
    #[error(
        "nothing was deployed, because a newer command by {user} started deployment {number} of stack {stack}: \
         before you deploy again, run `swarmlet stack history {stack}`"
    )]
    Overtaken {
        /// The name of the stack.
        stack: String,
        /// The deployment of the later command.
        number: u32,
        /// Who gave that command.
        user: String,
    },
    /// The leader still removes an earlier stack of this name.
    #[error(
        "stack {0} is still being removed, so nothing was deployed: deploy again when its tasks have stopped; if that \
         takes long, run `swarmlet doctor`"
    )]
    StackBeingDeleted(String),
    /// The deletion of a stack would make a backup fail, and then delete its data.
    #[error(
        "a backup of volume {volume} is running, so stack {stack} was not removed: repeat the command when it has finished"
    )]
    BackupRunning {
        /// The stack's name.
        stack: String,
        /// The volume's name.
        volume: String,
    },
    /// A typing error must not schedule the end of a stack.
    #[error(
        "stack {0} already exists and does not expire, and only a new stack can get an expiry: choose another name with \
         -p, or deploy without --expires"
    )]
    PermanentStack(String),
    /// A deployment is too large.
    #[error(
        "a deployment can have at most {0} services, networks, secrets and configs: split the stack"
    )]
    TooManyChanges(u32),
    /// One service of a deployment was refused, and with it the whole deployment.
    #[error("service {service}: {cause}")]
    OfService {
        /// The service's name.
        service: String,
        /// Why it was refused.
        cause: Box<Rejection>,
    },
}

/// Why a service has no previous specification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NothingBefore {
    /// Jobs cannot be rolled back.
    #[error("a job cannot be rolled back: run it again with `service update`")]
    Job,
    /// A rollback is already in progress.
    #[error("a rollback is already in progress")]
    RollingBack,
    /// The service was already rolled back from a version whose deployment did not complete.
    #[error(
        "the version before the last rollback never completed: change the service with `service \
         update`"
    )]
    RolledBack,
    /// No other version was ever deployed.
    #[error(
        "no earlier version of the service completed: change the service with `service update`"
    )]
    Nothing,
}

/// The category of a rejection. A single function maps it to an RPC status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RejectionKind {
    /// The object does not exist.
    NotFound,
    /// Another object has the same name or identifier.
    AlreadyExists,
    /// The proposer has read an older version. It should read the object again and retry.
    OutOfSequence,
    /// The current state does not allow the command.
    FailedPrecondition,
    /// The request can never succeed.
    Invalid,
}

impl Rejection {
    /// Names the service whose change was refused.
    pub(super) fn of_service(self, name: &str) -> Self {
        Self::OfService {
            service: name.to_owned(),
            cause: Box::new(self),
        }
    }

    /// The category of the rejection.
    #[must_use]
    pub fn kind(&self) -> RejectionKind {
        match self {
            Self::NodeNotFound(_)
            | Self::ServiceNotFound(_)
            | Self::TaskNotFound(_)
            | Self::NetworkNotFound(_)
            | Self::FileNotFound(_)
            | Self::NoFile { .. }
            | Self::VolumeNotFound(_)
            | Self::NoAddress(NoAddress::NotFound(_)) => RejectionKind::NotFound,
            Self::ClusterExists
            | Self::NodeExists(_)
            | Self::InstanceTaken { .. }
            | Self::ServiceExists(_)
            | Self::TaskExists(_)
            | Self::NameTaken(_)
            | Self::NetworkNameTaken(_)
            | Self::FileNameTaken { .. } => RejectionKind::AlreadyExists,
            Self::OutOfSequence | Self::RaftIdTaken(_) | Self::BackupRunning { .. } => {
                RejectionKind::OutOfSequence
            }
            Self::Rename | Self::ModeChange | Self::MalformedTask(..) | Self::NotTheirs { .. } => {
                RejectionKind::Invalid
            }
            Self::NoCluster
            | Self::LastManager
            | Self::PortInUse { .. }
            | Self::PortNotShared { .. }
            | Self::ServerNameInUse { .. }
            | Self::RouteInUse { .. }
            | Self::OtherCertificate { .. }
            | Self::GuardBypassed(_)
            | Self::CertificateInUse { .. }
            | Self::PasswordsInUse(..)
            | Self::NoFreePort
            | Self::ChosenPortTaken { .. }
            | Self::NetworkInUse { .. }
            | Self::NetworkNotLeft { .. }
            | Self::FileInUse { .. }
            | Self::FileRemoved { .. }
            | Self::FilesFull(_)
            | Self::BlobMissing(_)
            | Self::DefaultNetwork
            | Self::VolumeInUse { .. }
            | Self::VolumeBusy { .. }
            | Self::OperationUntidy(_)
            | Self::CopyInUse(_)
            | Self::CopyBeingRemoved(_)
            | Self::SubnetInUse { .. }
            | Self::NoFreeSubnet(_)
            | Self::NoAddress(NoAddress::Full { .. })
            | Self::InternalPort(_)
            | Self::ServiceInUse(_)
            | Self::NoPreviousSpec(..)
            | Self::NotUpdating(..)
            | Self::Updating(_)
            | Self::StaysHere(_)
            | Self::Schema { .. }
            | Self::OldManager { .. }
            | Self::SlotTaken(..)
            | Self::NotPending(_)
            | Self::DoesNotFit { .. }
            | Self::Backwards { .. }
            | Self::NotStaged
            | Self::Overtaken { .. }
            | Self::StackBeingDeleted(_)
            | Self::PermanentStack(_)
            | Self::TooManyChanges(_)
            | Self::TaskLive(_) => RejectionKind::FailedPrecondition,
            Self::OfService { cause, .. } => cause.kind(),
        }
    }
}
