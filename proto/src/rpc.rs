//! The table of RPCs: who may call each one, whether it changes anything, and whether it needs the leader.
//!
//! The access check of the cluster port, the local socket and the forwarding to the leader all follow this table. An
//! RPC without a row is refused. The tests of the manager's `access` compare the table with the .proto files.

use Answerer::{AnyManager, Daemon, Leader, LeaderDirectly, LeaderIfAny};
use Callers::{Anybody, Managers, Nobody, Nodes, NodesEvenExpired, Replicas};
use Effect::{Changes, Reads, Reveals};
use Socket::{Closed, Open};

/// The metadata key of an answer that a manager gave from its own replica, because it found no leader.
pub const STALE_KEY: &str = "x-swarmlet-stale";

const PATH_PREFIX: &str = "/swarmlet.v1.";

/// One row of [`RPCS`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rpc {
    /// `Service/Method`, as in the .proto files.
    pub name: &'static str,
    /// Who may call it on the cluster port.
    pub callers: Callers,
    /// Whether users may call it on the local socket.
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

/// Whether the local socket serves an RPC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Socket {
    /// Served to every user whom the socket's file permissions admit.
    Open,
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
    //  name                                cluster port      socket  effect   answerer
    row("Control/InspectCluster",           Managers,         Open,   Reads,   LeaderIfAny),
    row("Control/ListCertificates",         Managers,         Open,   Reads,   LeaderIfAny),
    row("Control/ListDeployments",          Managers,         Open,   Reads,   LeaderIfAny),
    row("Control/ListFiles",                Managers,         Open,   Reads,   LeaderIfAny),
    row("Control/ListNetworks",             Managers,         Open,   Reads,   LeaderIfAny),
    row("Control/ListNodes",                Managers,         Open,   Reads,   LeaderIfAny),
    row("Control/ListServices",             Managers,         Open,   Reads,   LeaderIfAny),
    row("Control/ListTasks",                Managers,         Open,   Reads,   LeaderIfAny),
    row("Control/ListVolumes",              Managers,         Open,   Reads,   LeaderIfAny),
    // Commands act on these answers. A stale state could report the success of a change that it does not contain.
    row("Control/Judge",                    Managers,         Open,   Reads,   Leader),
    row("Control/WatchService",             Managers,         Open,   Reads,   Leader),
    // These ask any registry in the leader's name. A plan also compares the caller's values with the stored ones.
    row("Control/Plan",                     Managers,         Open,   Reveals, Leader),
    row("Control/PlanStackRollback",        Managers,         Open,   Reveals, Leader),
    row("Control/ResolveImage",             Managers,         Open,   Reveals, Leader),
    // Returns a token, and can rotate it. Only the rotation needs the leader.
    row("Control/JoinToken",                Managers,         Open,   Changes, LeaderIfAny),
    row("Control/CreateFile",               Managers,         Open,   Changes, Leader),
    row("Control/CreateNetwork",            Managers,         Open,   Changes, Leader),
    row("Control/CreateService",            Managers,         Open,   Changes, Leader),
    row("Control/Deploy",                   Managers,         Open,   Changes, Leader),
    row("Control/RebalanceService",         Managers,         Open,   Changes, Leader),
    row("Control/RemoveFile",               Managers,         Open,   Changes, Leader),
    row("Control/RemoveNetwork",            Managers,         Open,   Changes, Leader),
    row("Control/RemoveNode",               Managers,         Open,   Changes, Leader),
    row("Control/RemoveService",            Managers,         Open,   Changes, Leader),
    row("Control/RemoveVolume",             Managers,         Open,   Changes, Leader),
    row("Control/RemoveVolumeCopy",         Managers,         Open,   Changes, Leader),
    row("Control/RenewCertificate",         Managers,         Open,   Changes, Leader),
    row("Control/RequireVolumes",           Managers,         Open,   Changes, Leader),
    row("Control/RollbackService",          Managers,         Open,   Changes, Leader),
    row("Control/RollbackStack",            Managers,         Open,   Changes, Leader),
    row("Control/SetAuthority",             Managers,         Open,   Changes, Leader),
    row("Control/UpdateCluster",            Managers,         Open,   Changes, Leader),
    row("Control/UpdateFile",               Managers,         Open,   Changes, Leader),
    row("Control/UpdateNode",               Managers,         Open,   Changes, Leader),
    row("Control/UpdateService",            Managers,         Open,   Changes, Leader),
    row("Control/UseVolume",                Managers,         Open,   Changes, Leader),
    row("OneOffs/CreateOneOff",             Managers,         Open,   Changes, Leader),
    row("Releases/PromoteService",          Managers,         Open,   Changes, Leader),

    row("Events/ReadEvents",                Managers,         Open,   Reads,   AnyManager),
    row("Logs/ReadLogs",                    Managers,         Open,   Reads,   AnyManager),
    row("Logs/AskAgents",                   Managers,         Closed, Changes, AnyManager),
    row("Logs/PublishLogs",                 Nodes,            Closed, Changes, AnyManager),
    row("Exec/Run",                         Managers,         Open,   Changes, AnyManager),
    row("Exec/AskAgent",                    Managers,         Closed, Changes, AnyManager),
    row("Exec/Serve",                       Nodes,            Closed, Changes, AnyManager),
    row("Notifications/InspectNotifier",    Managers,         Open,   Reads,   LeaderIfAny),
    row("Notifications/ListFindings",       Managers,         Open,   Reads,   LeaderIfAny),
    row("Notifications/SetNotifyUrl",       Managers,         Open,   Changes, Leader),
    row("Notifications/SetPingUrl",         Managers,         Open,   Changes, Leader),
    row("Notifications/TestNotifier",       Managers,         Open,   Changes, Leader),

    row("Images/ListImages",                Managers,         Open,   Reads,   LeaderIfAny),
    row("Images/OfferBlobs",                Managers,         Open,   Changes, Leader),
    row("Images/PruneImages",               Managers,         Open,   Changes, Leader),
    row("Images/PutImage",                  Managers,         Open,   Changes, Leader),
    row("Images/RecordCopy",                Managers,         Open,   Changes, Leader),
    row("Images/RemoveImage",               Managers,         Open,   Changes, Leader),
    row("BlobData/Download",                Managers,         Open,   Reveals, AnyManager),
    row("BlobData/Upload",                  Managers,         Open,   Changes, AnyManager),
    row("BlobData/Fetch",                   Nodes,            Open,   Changes, AnyManager),
    row("BlobData/HandOver",                Nodes,            Open,   Changes, AnyManager),
    row("Builds/Run",                       Nobody,           Open,   Changes, AnyManager),

    row("BackupSchedules/InspectBackups",   Managers,         Open,   Reads,   LeaderIfAny),
    // Lists any bucket or directory, with the manager's permissions.
    row("BackupSchedules/ListBackups",      Managers,         Open,   Reveals, LeaderIfAny),
    row("BackupSchedules/ConfigureBackups", Managers,         Open,   Changes, Leader),
    row("BackupSchedules/RequestBackup",    Managers,         Open,   Changes, Leader),
    row("VolumeData/BackUp",                Managers,         Open,   Changes, AnyManager),
    row("VolumeData/Recover",               Managers,         Open,   Changes, AnyManager),
    row("VolumeData/Relocate",              Managers,         Open,   Changes, AnyManager),
    row("VolumeData/Restore",               Managers,         Open,   Changes, AnyManager),
    row("VolumeData/ProposeOperation",      Managers,         Open,   Changes, LeaderDirectly),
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

    row("Local/Diagnose",                   Nobody,           Open,   Reads,   Daemon),
    row("Local/Info",                       Nobody,           Open,   Reads,   Daemon),
    row("Local/Init",                       Nobody,           Open,   Changes, Daemon),
    row("Local/Join",                       Nobody,           Open,   Changes, Daemon),
    row("Local/Leave",                      Nobody,           Open,   Changes, Daemon),
    row("LocalBalancer/BalancerStatus",     Nobody,           Open,   Reads,   Daemon),
    row("LocalBalancer/BalancerRestart",    Nobody,           Open,   Changes, Daemon),
    // Changes nothing, but the answer contains the key in use.
    row("LocalBackups/DrawBackupKey",       Nobody,           Open,   Changes, Daemon),
    row("LocalBackups/ListReturning",       Nobody,           Open,   Reads,   Daemon),
    row("LocalBackups/RestoreCluster",      Nobody,           Open,   Changes, Daemon),
    // Returns the whole state, or writes it to a bucket.
    row("LocalBackups/SaveCluster",         Nobody,           Open,   Changes, Daemon),
    // Returns the key, and records that a user has seen it.
    row("LocalBackups/ShowBackupKey",       Nobody,           Open,   Changes, Daemon),
    row("LocalBackups/UseBackupKey",        Nobody,           Open,   Changes, Daemon),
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
