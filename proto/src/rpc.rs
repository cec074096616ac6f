//! The table of RPCs: who may call each one, whether it changes anything, and whether it needs the leader.
//!
//! The access check of the cluster port, the local socket and the forwarding to the leader all follow this table. An
//! RPC without a row is refused. The tests of the manager's `access` compare the table with the .proto files.

use Answerer::{AnyManager, Daemon, Leader, LeaderDirectly, LeaderIfAny};
use Callers::{Anybody, Managers, Nobody, Nodes, NodesEvenExpired, Replicas};
use Effect::{Changes, Reads, Reveals};
use Socket::{Admin, Closed, Viewer};

/// The metadata key of an answer that a manager gave from its own replica, because it found no leader.
pub const STALE_KEY: &str = "x-swarmlet-stale";

/// The metadata key of every answer on a manager's local socket while full disks stop all writes. Its value is the warning.
pub const FULL_DISKS_KEY: &str = "x-swarmlet-full-disks";

/// The metadata key with the name of a request's [user](crate::user). The daemon replaces what a client has sent.
pub const USER_KEY: &str = "x-swarmlet-user";

const PATH_PREFIX: &str = "/swarmlet.v1.";

/// One row of [`RPCS`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rpc {
    /// `Service/Method`, as in the .proto files.
    pub name: &'static str,
    /// Who may call it on the cluster port.
    pub callers: Callers,
    /// The role that a user needs on the local socket.
    pub socket: Socket,
    /// The most that a call can do, with any arguments.
    pub effect: Effect,
    /// Whether it needs a manager, or the leader.
    pub answerer: Answerer,
}

/// The callers that an RPC accepts on the cluster port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Callers {
    /// Anyone who can reach the port. The RPC itself requires a secret.
    Anybody,
    /// Every node of this cluster, even if its certificate has expired.
    NodesEvenExpired,
    /// Every node of this cluster.
    Nodes,
    /// Managers of this cluster, including those that Raft needs to make progress: a manager that is being demoted,
    /// that has an expired certificate, or that a lagging replica does not know yet.
    Replicas,
    /// Managers of this cluster.
    Managers,
    /// The RPC is not served on the cluster port.
    Nobody,
}

/// The users to whom the local socket serves an RPC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Socket {
    /// All users. A viewer gets only a [part](crate::viewer) of the answer.
    Viewer,
    /// Every user whom the socket's file permissions admit, unless the connection is that of a viewer.
    Admin,
    /// The RPC is only for calls between nodes.
    Closed,
}

/// What a caller can achieve with an RPC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Changes nothing, and returns no key, token or secret. Text that users wrote, such as specifications, configs
    /// and logs, is returned as it is.
    Reads,
    /// Changes nothing, but returns or confirms confidential data, or reads other systems with a manager's permissions.
    Reveals,
    /// Can change the cluster, a node, a container or another system. It may also return confidential data.
    Changes,
}

/// The process that answers an RPC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answerer {
    /// The daemon that is called, even if it is no manager.
    Daemon,
    /// The manager that is called. Its handler asks the leader where it must.
    AnyManager,
    /// As [`Leader`], but without a leader the manager answers from its replica, and sets [`STALE_KEY`].
    LeaderIfAny,
    /// The leader. Other managers forward the request, which must be a single message.
    Leader,
    /// The leader, which the caller must find. Other managers refuse the request.
    LeaderDirectly,
}

impl Rpc {
    /// Finds the row for the path of an HTTP request.
    #[must_use]
    pub fn at(path: &str) -> Option<&'static Self> {
        let name = path.strip_prefix(PATH_PREFIX)?;
        RPCS.iter().find(|rpc| rpc.name == name)
    }

    /// The path of its HTTP requests.
    #[must_use]
    pub fn path(&self) -> String {
        format!("{PATH_PREFIX}{}", self.name)
    }
}

/// Every RPC of the .proto files.
#[rustfmt::skip]
pub static RPCS: &[Rpc] = &[
    //  name                                cluster port      role    effect   answerer
    row("Control/InspectCluster",           Managers,         Viewer, Reads,   LeaderIfAny),
    row("Control/ListCertificates",         Managers,         Viewer, Reads,   LeaderIfAny),
    row("Control/ListDeployments",          Managers,         Viewer, Reads,   LeaderIfAny),
    row("Control/ListFiles",                Managers,         Viewer, Reads,   LeaderIfAny),
    row("Control/ListNetworks",             Managers,         Viewer, Reads,   LeaderIfAny),
    row("Control/ListNodes",                Managers,         Viewer, Reads,   LeaderIfAny),
    row("Control/ListServices",             Managers,         Viewer, Reads,   LeaderIfAny),
    row("Control/ListStacks",               Managers,         Viewer, Reads,   LeaderIfAny),
    row("Control/ListTasks",                Managers,         Viewer, Reads,   LeaderIfAny),
    row("Control/ListVolumes",              Managers,         Viewer, Reads,   LeaderIfAny),
    // Commands act on these answers. A stale state could report the success of a change that it does not contain.
    row("Control/Judge",                    Managers,         Admin,  Reads,   Leader),
    row("Control/WatchService",             Managers,         Admin,  Reads,   Leader),
    // These ask any registry in the leader's name. A plan also compares the caller's values with the stored ones.
    row("Control/Plan",                     Managers,         Admin,  Reveals, Leader),
    row("Control/PlanStackRollback",        Managers,         Admin,  Reveals, Leader),
    row("Control/ResolveImage",             Managers,         Admin,  Reveals, Leader),
    // Returns a token, and can rotate it. Only the rotation needs the leader.
    row("Control/JoinToken",                Managers,         Admin,  Changes, LeaderIfAny),
    row("Control/CreateFile",               Managers,         Admin,  Changes, Leader),
    row("Control/CreateNetwork",            Managers,         Admin,  Changes, Leader),
    row("Control/CreateService",            Managers,         Admin,  Changes, Leader),
    row("Control/DeleteStack",              Managers,         Admin,  Changes, Leader),
    row("Control/Deploy",                   Managers,         Admin,  Changes, Leader),
    row("Control/RebalanceService",         Managers,         Admin,  Changes, Leader),
    row("Control/RemoveFile",               Managers,         Admin,  Changes, Leader),
    row("Control/RemoveNetwork",            Managers,         Admin,  Changes, Leader),
    row("Control/RemoveNode",               Managers,         Admin,  Changes, Leader),
    row("Control/RemoveService",            Managers,         Admin,  Changes, Leader),
    row("Control/AssessLosses",             Managers,         Admin,  Reads,   LeaderIfAny),
    row("Control/RemoveVolume",             Managers,         Admin,  Changes, Leader),
    row("Control/RemoveVolumeCopy",         Managers,         Admin,  Changes, Leader),
    row("Control/RenewCertificate",         Managers,         Admin,  Changes, Leader),
    row("Control/RequireVolumes",           Managers,         Admin,  Changes, Leader),
    row("Control/RollbackService",          Managers,         Admin,  Changes, Leader),
    row("Control/RollbackStack",            Managers,         Admin,  Changes, Leader),
    row("Control/SetAuthority",             Managers,         Admin,  Changes, Leader),
    row("Control/UpdateCluster",            Managers,         Admin,  Changes, Leader),
    row("Control/UpdateFile",               Managers,         Admin,  Changes, Leader),
    row("Control/UpdateNode",               Managers,         Admin,  Changes, Leader),
    row("Control/UpdateService",            Managers,         Admin,  Changes, Leader),
    row("Control/UseVolume",                Managers,         Admin,  Changes, Leader),
    row("OneOffs/CreateOneOff",             Managers,         Admin,  Changes, Leader),
    row("Releases/PromoteService",          Managers,         Admin,  Changes, Leader),

    row("Events/ReadEvents",                Managers,         Viewer, Reads,   AnyManager),
    row("Events/RecordActs",                Managers,         Closed, Changes, Leader),
    row("Usage/ReadHistory",                Managers,         Viewer, Reads,   LeaderIfAny),
    row("Usage/ReadUsage",                  Managers,         Viewer, Reads,   LeaderIfAny),
    row("Logs/ReadLogs",                    Managers,         Viewer, Reads,   AnyManager),
    row("Logs/AskAgents",                   Managers,         Closed, Changes, AnyManager),
    row("Logs/PublishLogs",                 Nodes,            Closed, Changes, AnyManager),
    row("Exec/Run",                         Managers,         Admin,  Changes, AnyManager),
    row("Exec/AskAgent",                    Managers,         Closed, Changes, AnyManager),
    row("Exec/Serve",                       Nodes,            Closed, Changes, AnyManager),
    row("Notifications/InspectNotifier",    Managers,         Viewer, Reads,   LeaderIfAny),
    row("Notifications/ListFindings",       Managers,         Viewer, Reads,   LeaderIfAny),
    row("Notifications/SetNotifyUrl",       Managers,         Admin,  Changes, Leader),
    row("Notifications/SetPingUrl",         Managers,         Admin,  Changes, Leader),
    row("Notifications/TestNotifier",       Managers,         Admin,  Changes, Leader),

    row("Images/ListImages",                Managers,         Viewer, Reads,   LeaderIfAny),
    row("Images/OfferBlobs",                Managers,         Admin,  Changes, Leader),
    row("Images/PruneImages",               Managers,         Admin,  Changes, Leader),
    row("Images/PutImage",                  Managers,         Admin,  Changes, Leader),
    row("Images/RecordCopy",                Managers,         Admin,  Changes, Leader),
    row("Images/RemoveImage",               Managers,         Admin,  Changes, Leader),
    row("BlobData/Download",                Managers,         Admin,  Reveals, AnyManager),
    row("BlobData/Upload",                  Managers,         Admin,  Changes, AnyManager),
    row("BlobData/Fetch",                   Nodes,            Admin,  Changes, AnyManager),
    row("BlobData/HandOver",                Nodes,            Admin,  Changes, AnyManager),
    row("Builds/Run",                       Nobody,           Admin,  Changes, AnyManager),

    row("BackupSchedules/InspectBackups",   Managers,         Viewer, Reads,   LeaderIfAny),
    // Lists any bucket or directory, with the manager's permissions.
    row("BackupSchedules/ListBackups",      Managers,         Admin,  Reveals, LeaderIfAny),
    row("BackupSchedules/ConfigureBackups", Managers,         Admin,  Changes, Leader),
    row("BackupSchedules/RemoveBackupSet",  Managers,         Admin,  Changes, Leader),
    row("BackupSchedules/RequestBackup",    Managers,         Admin,  Changes, Leader),
    row("BackupSchedules/TryBucket",        Managers,         Admin,  Changes, Leader),
    row("VolumeData/BackUp",                Managers,         Admin,  Changes, AnyManager),
    row("VolumeData/BackUpLive",            Managers,         Admin,  Changes, AnyManager),
    row("VolumeData/Recover",               Managers,         Admin,  Changes, AnyManager),
    row("VolumeData/Relocate",              Managers,         Admin,  Changes, AnyManager),
    row("VolumeData/Restore",               Managers,         Admin,  Changes, AnyManager),
    row("VolumeData/Retrieve",              Managers,         Admin,  Changes, AnyManager),
    row("VolumeData/Rewind",                Managers,         Admin,  Changes, AnyManager),
    row("VolumeData/ProposeOperation",      Managers,         Admin,  Changes, LeaderDirectly),
    row("Restores/ProposeRestore",          Managers,         Closed, Changes, LeaderDirectly),

    row("Ca/Check",                         Anybody,          Closed, Reveals, Leader),
    row("Ca/Join",                          Anybody,          Closed, Changes, Leader),
    row("Ca/Renew",                         NodesEvenExpired, Closed, Changes, Leader),
    row("Dispatcher/Session",               Nodes,            Closed, Changes, AnyManager),
    row("TaskRoles/AssumeRole",             Nodes,            Closed, Reveals, AnyManager),
    row("Cleanup/FindNeeds",                Nodes,            Closed, Reads,   Leader),
    row("Notices/Announce",                 Nodes,            Closed, Changes, Leader),
    row("Bulk/Invite",                      Managers,         Closed, Changes, AnyManager),
    row("Bulk/Serve",                       Nodes,            Closed, Changes, AnyManager),

    row("Peer/AddVoter",                    Managers,         Closed, Changes, Leader),
    row("Peer/RemoveVoter",                 Managers,         Closed, Changes, Leader),
    row("Peer/ReadVersion",                 Managers,         Closed, Changes, LeaderDirectly),
    row("Peer/Report",                      Managers,         Closed, Changes, LeaderDirectly),
    row("Raft/PreVote",                     Replicas,         Closed, Reads,   AnyManager),
    row("Raft/Compare",                     Replicas,         Closed, Reveals, AnyManager),
    row("Raft/Append",                      Replicas,         Closed, Changes, AnyManager),
    row("Raft/Snapshot",                    Replicas,         Closed, Changes, AnyManager),
    row("Raft/TakeOver",                    Replicas,         Closed, Changes, AnyManager),
    row("Raft/Vote",                        Replicas,         Closed, Changes, AnyManager),

    row("Local/Diagnose",                   Nobody,           Admin,  Reads,   Daemon),
    row("Local/Info",                       Nobody,           Viewer, Reads,   Daemon),
    row("Local/Init",                       Nobody,           Admin,  Changes, Daemon),
    row("Local/Join",                       Nobody,           Admin,  Changes, Daemon),
    row("Local/Leave",                      Nobody,           Admin,  Changes, Daemon),
    row("Local/StartTask",                  Nobody,           Admin,  Changes, Daemon),
    row("LocalBalancer/BalancerStatus",     Nobody,           Viewer, Reads,   Daemon),
    row("LocalBalancer/BalancerRestart",    Nobody,           Admin,  Changes, Daemon),
    // Changes nothing, but the answer contains the key in use.
    row("LocalBackups/DrawBackupKey",       Nobody,           Admin,  Changes, Daemon),
    row("LocalBackups/ListReturning",       Nobody,           Admin,  Reads,   Daemon),
    row("LocalBackups/RestoreCluster",      Nobody,           Admin,  Changes, Daemon),
    // Returns the whole state, or writes it to a bucket.
    row("LocalBackups/SaveCluster",         Nobody,           Admin,  Changes, Daemon),
    // Returns the key, and records that a user has seen it.
    row("LocalBackups/ShowBackupKey",       Nobody,           Admin,  Changes, Daemon),
    row("LocalBackups/UseBackupKey",        Nobody,           Admin,  Changes, Daemon),
];

const fn row(
    name: &'static str,
    callers: Callers,
    socket: Socket,
    effect: Effect,
    answerer: Answerer,
) -> Rpc {
    Rpc {
        name,
        callers,
        socket,
        effect,
        answerer,
    }
}
