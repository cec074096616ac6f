//! Where the settings of a stack's service come from.

use std::collections::BTreeMap;

/// The label that names the stack of a service, a container, a network or a file, as in Docker.
pub const NAMESPACE_LABEL: &str = "com.docker.stack.namespace";

/// Whether something with these labels belongs to a stack.
#[must_use]
pub fn is_of(labels: &BTreeMap<String, String>, stack: &str) -> bool {
    labels.get(NAMESPACE_LABEL).is_some_and(|own| own == stack)
}

/// What `stack deploy` needs to tell a change by hand from a change of the file. Only the managers store it, and no
/// decision about tasks depends on it. [`edit`](crate::edit) keeps and reads it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Origins {
    /// The settings that were changed by hand since the last deployment, each with a digest of its deployed value.
    pub by_hand: BTreeMap<String, u64>,
    /// The settings that the file gave with one of the `x-FLAG` keys that version 0.1 did not read.
    pub from_file: Vec<String>,
}
