//! The cluster itself: its settings, its certificate authority and its join secrets.

use std::fmt;
use std::time::Duration;

use serde::Serialize;

use super::Cidr;
use super::host_scaling::{HostScaling, ScaleHosts};
use super::id::{ClusterId, NodeId};
use super::invalid::{InvalidSpec, invalid};
use super::node::Role;
use super::restoration::Returning;
use super::time::{Timestamp, Version, nanoseconds};

/// The cluster as it is stored in the replicated state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Cluster {
    /// Its identifier.
    #[serde(rename = "ID")]
    pub id: ClusterId,
    /// Index of the last change.
    pub version: Version,
    /// When it was created.
    pub created_at: Timestamp,
    /// Settings.
    pub spec: ClusterSpec,
    /// The authority that signs every node's certificate.
    #[serde(skip)]
    pub root_ca: RootCa,
    /// Identifies a worker's join token.
    #[serde(skip)]
    pub worker_secret: JoinSecret,
    /// Identifies a manager's join token.
    #[serde(skip)]
    pub manager_secret: JoinSecret,
    /// The schema version of the state in use. It rises only once every manager supports the newer version.
    pub schema: u32,
    /// The Raft id for the next manager.
    pub next_raft_id: u64,
    /// Zero at first. Each disaster recovery ([`recovery`](crate::recovery)) sets a greater number, so that a node
    /// with a smaller one has an outdated state.
    pub incarnation: u64,
    /// How many nodes were removed since schema 3. Each removal changes the key of the kernel path.
    #[serde(skip)]
    pub removals: u64,
    /// Whether a user has seen the key that opens the cluster's backups.
    #[serde(skip)]
    pub is_backup_key_shown: bool,
    /// Absent until a user replaces the first backup key, which is derived from the root key.
    #[serde(skip)]
    pub backup_key: Option<BackupKey>,
    /// Present after a restore on a new host, until all volumes of the backup set have returned.
    #[serde(skip)]
    pub returning: Option<Returning>,
    /// Absent until the leader has decided about the number of hosts.
    #[serde(skip)]
    pub host_scaling: Option<HostScaling>,
    /// The [`host_paths`](crate::host_paths) of removed services, oldest first.
    #[serde(skip)]
    pub unused_host_paths: Vec<super::HostPath>,
    /// Whether it is a [drill](crate::drill). This never changes.
    #[serde(skip)]
    pub is_drill: bool,
    /// The times of its disaster recoveries since version 0.7, oldest first. They tell its backups from those of other
    /// [writers](crate::backup_writers).
    #[serde(skip)]
    pub recoveries: Vec<Timestamp>,
}

impl Cluster {
    /// The newest schema version of the state that this program supports.
    pub const SCHEMA: u32 = 7;

    /// The schema of a state that has only seen log entries of format 1. That release called its schema 1, like the next
    /// one, but had other rules.
    pub const FORMAT_1: u32 = 0;

    /// What the key of the kernel path depends on. A restore takes `removals` back, but has a new incarnation. `None`
    /// while a manager may run a version whose key never changes.
    #[must_use]
    pub fn key_generation(&self) -> Option<[u64; 2]> {
        (self.schema >= 3).then_some([self.incarnation, self.removals])
    }

    /// The join secret for a role.
    #[must_use]
    pub fn join_secret(&self, role: Role) -> &JoinSecret {
        match role {
            Role::Worker => &self.worker_secret,
            Role::Manager => &self.manager_secret,
        }
    }
}

/// The manager that leads, as it recorded itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    /// The manager's node.
    pub node: NodeId,
    /// The Raft term in which it was elected.
    pub term: u64,
}

/// Settings of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ClusterSpec {
    /// Number of ended tasks that are kept for each slot as history.
    pub task_history_limit: u32,
    /// A node without a heartbeat for this long becomes `unknown`.
    #[serde(serialize_with = "nanoseconds")]
    pub node_unknown_after: Duration,
    /// A node that stays unknown for this long becomes `down`, and its tasks are replaced.
    #[serde(serialize_with = "nanoseconds")]
    pub node_replace_delay: Duration,
    /// The IPv4 block from which networks of containers get their subnets.
    pub address_pool: Cidr,
    /// The number of managers that the leader keeps; zero if users choose them.
    pub managers: u32,
    /// Present if `join --aws` has created the cluster.
    #[serde(rename = "AWS", skip_serializing_if = "Option::is_none")]
    pub aws: Option<AwsTrust>,
    /// Absent if the leader leaves the number of hosts alone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scale_hosts: Option<ScaleHosts>,
    /// How long a host must be spare before it leaves, if not for [`SHRINK_AFTER`](Self::SHRINK_AFTER).
    #[serde(
        skip_serializing_if = "Option::is_none",
        serialize_with = "nanoseconds"
    )]
    pub shrink_after: Option<Duration>,
    /// The networks outside the cluster that may read the metrics of nodes with public addresses. Absent in clusters of
    /// version 0.4 and earlier, where every client may.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metrics_allow: Option<Vec<Cidr>>,
    /// The networks outside the cluster that may connect to task ports.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub task_ports_allow: Vec<Cidr>,
}

/// Which EC2 instances may join without a token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct AwsTrust {
    /// The name in `join --aws NAME`.
    pub name: String,
    /// The account of all roles.
    pub account: String,
    /// Names of IAM roles whose instances may become managers.
    pub manager_roles: Vec<String>,
    /// Names of IAM roles whose instances stay workers.
    pub worker_roles: Vec<String>,
}

impl AwsTrust {
    /// The roles that may join.
    pub fn roles(&self) -> impl Iterator<Item = &String> {
        self.manager_roles.iter().chain(&self.worker_roles)
    }
}

impl ClusterSpec {
    /// The pool of clusters that name none. Docker, Kubernetes and VPCs rarely use this block.
    pub const DEFAULT_ADDRESS_POOL: &str = "10.208.0.0/12";

    /// Load often returns after a lull, and a new host needs minutes.
    pub const SHRINK_AFTER: Duration = Duration::from_secs(15 * 60);

    /// Checks the settings that users can change.
    ///
    /// # Errors
    /// [`InvalidSpec`] with the first problem found.
    pub fn validate(&self) -> Result<(), InvalidSpec> {
        let pool = self.address_pool;
        if !super::Network::fits_in(pool) {
            return invalid(format!(
                "invalid address pool {pool}: expected an IPv4 block of /20 or larger"
            ));
        }
        // An even number survives no more failures than the odd number below it.
        if ![0, 1, 3, 5, 7].contains(&self.managers) {
            return invalid(format!(
                "invalid number of managers {}: expected 1, 3, 5 or 7, or 0 to choose them by hand",
                self.managers
            ));
        }
        if self.scale_hosts.is_some() && self.aws.is_none() {
            return invalid(
                "--scale-hosts needs a cluster that `join --aws` has created: see docs/guides/aws.md"
                    .to_owned(),
            );
        }
        if let Some(time) = self.shrink_after.filter(|time| time.as_secs() < 30) {
            return invalid(format!(
                "--shrink-after {time:?} is too short to measure the hosts: at least 30s"
            ));
        }
        let is_name = |role: &str| {
            (1..=64).contains(&role.len())
                && role
                    .bytes()
                    .all(|b| b.is_ascii_alphanumeric() || b"+=,.@_-".contains(&b))
        };
        match self
            .aws
            .iter()
            .flat_map(AwsTrust::roles)
            .find(|role| !is_name(role))
        {
            Some(role) => invalid(format!(
                "invalid IAM role {role:?}: expected its name, without ARN or path"
            )),
            None => Ok(()),
        }
    }
}

impl Default for ClusterSpec {
    fn default() -> Self {
        Self {
            task_history_limit: 5,
            managers: 0,
            aws: None,
            scale_hosts: None,
            shrink_after: None,
            metrics_allow: None,
            task_ports_allow: Vec::new(),
            node_unknown_after: Duration::from_secs(4),
            node_replace_delay: Duration::from_secs(3),
            address_pool: Self::DEFAULT_ADDRESS_POOL
                .parse()
                .expect("the constant is a CIDR block"),
        }
    }
}

/// The root certificate and its key.
#[derive(Clone, PartialEq, Eq)]
pub struct RootCa {
    /// Certificate in DER.
    pub certificate: Vec<u8>,
    /// Private key, PKCS #8 in DER. It is part of the replicated state because every manager signs certificates.
    pub key: Vec<u8>,
}

impl fmt::Debug for RootCa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RootCa(…)")
    }
}

/// The key that seals new backups.
#[derive(Clone, PartialEq, Eq)]
pub struct BackupKey {
    /// As users see it. It ends with the text of the key that it has replaced.
    pub text: String,
}

impl fmt::Debug for BackupKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BackupKey(…)")
    }
}

/// The stored part of a join token: enough to verify the token's secret, but not to reveal it.
///
/// The secret is derived from the root key, the role and `salt`. Every manager can therefore show the token again,
/// although only a hash is stored. A rotation replaces the salt.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinSecret {
    /// Random bytes, replaced at each rotation.
    pub salt: [u8; 16],
    /// SHA-256 of the secret.
    pub sha256: [u8; 32],
}

impl fmt::Debug for JoinSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinSecret(…)")
    }
}
