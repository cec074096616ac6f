//! Backups of the cluster's state.

mod sealed;

pub(crate) use sealed::{key, write};
