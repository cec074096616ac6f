//! What the state and the log contain about restores. [`restore`](crate::restore) has the design.

use super::certificate::{AcmeAccount, Certificate};
use super::id::{DeploymentId, NodeId};
use super::stack::StackInstance;
use super::stored_image::SavedBlobs;
use super::volume::Volume;

/// What returns a running cluster to a backup, apart from the staged changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restoration {
    /// The identifier under which the changes were staged.
    pub id: DeploymentId,
    /// The number of staged changes.
    pub changes: u32,
    /// Records of volumes. Each one is added unless the cluster has a record of this name.
    pub volumes: Vec<Volume>,
    /// Added unless the cluster has an account.
    pub account: Option<AcmeAccount>,
    /// Each one is added unless the cluster has a record of this name.
    pub certificates: Vec<Certificate>,
    /// The blobs that the leader then fetches. Empty before schema 3.
    pub blobs: Vec<SavedBlobs>,
    /// The instances of the backup's stacks. Empty before schema 6.
    pub stacks: Vec<StackInstance>,
}

/// The volumes that a cluster still has to fetch from the backup set from which it was restored on a new host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Returning {
    /// The location of the set, or the prefix of several. The newest backup of each volume there is used.
    pub set: String,
    /// Never empty.
    pub volumes: Vec<LostVolume>,
}

/// A volume whose data is in a backup set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostVolume {
    /// Its name.
    pub name: String,
    /// The node that had the data. Once the volume's record names another node, the backup is outdated.
    pub node: NodeId,
}
