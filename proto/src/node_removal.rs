//! The removal of a node may take longer than one call, because its single writers stop first. Clients then call again.

use tonic::Status;
use tonic::metadata::MetadataValue;

/// The metadata key that marks the status of a removal that continues.
const PENDING: &str = "swarmlet-removal-pending";

/// The answer to a call whose time is over. Clients of version 0.3 show `text` as an error.
#[must_use]
pub fn pending(text: String) -> Status {
    let mut status = Status::aborted(text);
    let yes = MetadataValue::from_static("1");
    status.metadata_mut().insert(PENDING, yes);
    status
}

/// Whether the client is to call again, with `continues`. The leader limits the wait for each task.
#[must_use]
pub fn is_pending(status: &Status) -> bool {
    status.metadata().contains_key(PENDING)
}
