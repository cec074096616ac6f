//! What users ask of AWS through the managers: roles of tasks, secrets, and the number of hosts.

pub(crate) mod group;
pub(crate) mod roles;

use std::time::Duration;

use swarmlet_aws::{AwsError, Client, Metadata};
use tokio::time::timeout;
use tonic::Status;

/// Less than a follower waits for the leader, so that the user learns the reason.
const USER_WAIT: Duration = Duration::from_secs(4);

/// The client with this manager's role. `feature` is what needs it.
pub(crate) fn client(feature: &str) -> Result<(&'static Client, &'static Metadata), Status> {
    Client::of_instance().ok_or_else(|| {
        Status::failed_precondition(format!(
            "{feature} needs managers that are EC2 instances: see docs/guides/aws.md"
        ))
    })
}

/// Limits a call for which a user waits.
pub(crate) async fn in_time<T>(
    service: &str,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let silent = |_| {
        Status::failed_precondition(format!(
            "{service} is unreachable from the leader: check the leader's route to AWS, and try again"
        ))
    };
    timeout(USER_WAIT, call).await.map_err(silent)?
}

/// Not `Unavailable` for an error that may pass, because clients take that code for a missing leader.
pub(crate) fn status(error: &AwsError) -> Status {
    match error.is_transient() {
        true => Status::resource_exhausted(error.to_string()),
        false => Status::failed_precondition(error.to_string()),
    }
}
