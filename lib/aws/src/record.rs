//! The SSM parameter by which hosts and CI jobs find a cluster.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use serde_json::json;
use swarmlet_core::state::State;

use crate::client::{Call, Client, text};
use crate::error::{AwsError, Result};
use crate::signature::{hex, sha256};

pub(crate) const SSM: (&str, &str) = ("ssm", "AmazonSSM");

/// Long enough for any name that people type.
const MAX_NAME: usize = 63;

/// The name of a cluster within an account and a region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterName(String);

/// The content of the parameter. None of it is secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRecord {
    /// SHA-256 of the root certificate, in hexadecimal digits.
    root: String,
    incarnation: u64,
    /// Those without a notice come first.
    pub managers: Vec<RecordedManager>,
}

/// How to reach a manager.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedManager {
    /// For other nodes.
    pub address: SocketAddr,
    /// For SSM; `None` for a host outside EC2.
    pub instance: Option<String>,
}

impl Client {
    /// Reads the parameter; `None` if it does not exist.
    pub async fn find_cluster(&self, name: &ClusterName) -> Result<Option<ClusterRecord>> {
        let call = Call::json(SSM, "GetParameter", &json!({"Name": name.parameter()}));
        let answer = match self.json(call).await {
            Err(error) if error.is("ParameterNotFound") => return Ok(None),
            answer => answer?,
        };
        let record = serde_json::from_str(text(&answer, "/Parameter/Value")?);
        record
            .map(Some)
            .map_err(|_| AwsError::ForeignParameter(name.parameter()))
    }

    /// Creates the parameter unless it exists. Of several hosts, exactly one succeeds. A repeated attempt cannot tell
    /// which one, so the caller reads the parameter afterwards.
    pub async fn claim_cluster(&self, name: &ClusterName, record: &ClusterRecord) -> Result<()> {
        match self.json(put(name, record, false)).await {
            Err(error) if error.is("ParameterAlreadyExists") => Ok(()),
            answer => answer.map(drop),
        }
    }

    /// Brings the parameter up to date, unless it belongs to another cluster or to a later incarnation of this one.
    pub async fn publish_cluster(&self, name: &ClusterName, record: &ClusterRecord) -> Result<()> {
        let overwrite = match self.find_cluster(name).await? {
            Some(found) if found == *record => return Ok(()),
            Some(found)
                if !found.is_same_cluster(record) || found.incarnation > record.incarnation =>
            {
                return Err(AwsError::OtherCluster(name.parameter()));
            }
            found => found.is_some(),
        };
        self.json(put(name, record, overwrite)).await.map(drop)
    }
}

fn put(name: &ClusterName, record: &ClusterRecord, overwrite: bool) -> Call {
    let value = json!(record).to_string();
    let body =
        json!({"Name": name.parameter(), "Type": "String", "Value": value, "Overwrite": overwrite});
    Call::json(SSM, "PutParameter", &body)
}

impl ClusterRecord {
    /// The record of a new cluster.
    #[must_use]
    pub fn first(root: [u8; 32], manager: RecordedManager) -> Self {
        Self {
            root: hex(&root),
            incarnation: 0,
            managers: vec![manager],
        }
    }

    /// The name and the record of a cluster; `None` unless `join --aws` has created it.
    #[must_use]
    pub fn of(state: &State) -> Option<(ClusterName, Self)> {
        let cluster = state.cluster()?;
        let name = ClusterName(cluster.spec.aws.as_ref()?.name.clone());
        let mut nodes: Vec<_> = state
            .nodes()
            .filter_map(|node| Some((node, node.manager.as_ref()?)))
            .collect();
        nodes.sort_by_key(|(node, manager)| {
            (
                !node.is_ready(),
                node.lifecycle.notice.is_some(),
                manager.raft_id,
            )
        });
        let managers = nodes.iter().map(|(node, manager)| RecordedManager {
            address: manager.address,
            instance: node.lifecycle.instance.clone(),
        });
        let record = Self {
            root: sha256(&cluster.root_ca.certificate),
            incarnation: cluster.incarnation,
            managers: managers.collect(),
        };
        Some((name, record))
    }

    /// The digest that authenticates the managers.
    pub fn root(&self) -> Result<[u8; 32]> {
        let byte = |digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok();
        let bytes: Option<Vec<u8>> = self.root.as_bytes().chunks(2).map(byte).collect();
        bytes
            .and_then(|bytes| bytes.try_into().ok())
            .ok_or_else(|| AwsError::malformed("digest of the cluster's root"))
    }

    /// Names this incarnation of this cluster in the path of a parameter.
    pub(crate) fn epoch(&self) -> String {
        let root: String = self.root.chars().take(16).collect();
        format!("{root}-{}", self.incarnation)
    }

    /// Whether both have the same root.
    #[must_use]
    pub fn is_same_cluster(&self, other: &Self) -> bool {
        self.root == other.root
    }

    /// The ids of the managers' instances.
    #[must_use]
    pub fn instances(&self) -> Vec<&str> {
        self.managers
            .iter()
            .filter_map(|manager| manager.instance.as_deref())
            .collect()
    }
}

impl ClusterName {
    /// The path of its parameter.
    #[must_use]
    pub fn parameter(&self) -> String {
        format!("/swarmlet/{self}")
    }
}

impl FromStr for ClusterName {
    type Err = String;

    fn from_str(text: &str) -> std::result::Result<Self, String> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if (1..=MAX_NAME).contains(&text.len()) && text.bytes().all(is_allowed) {
            return Ok(Self(text.to_owned()));
        }
        Err(format!(
            "invalid cluster name {text:?}: expected 1 to {MAX_NAME} letters, digits, '-', '_' or '.'"
        ))
    }
}

impl fmt::Display for ClusterName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
