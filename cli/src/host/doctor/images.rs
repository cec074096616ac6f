//! Checks the copies of stored images.

use std::time::Duration;

use swarmlet_proto::v1;

use super::Finding;
use crate::client::{Client, call_within};

/// Deadline for the leader, which has the answer in memory.
const DEADLINE: Duration = Duration::from_secs(3);

/// Finds nothing if the leader is too old or does not answer: other checks report that.
pub(super) async fn look(client: &Client) -> Vec<Finding> {
    let listed = call_within(
        DEADLINE,
        client.images().list_images(v1::ListImagesRequest {}),
    )
    .await;
    let problems = listed.unwrap_or_default().problems;
    let finding = |problem: &String| {
        let (found, remedy) = problem.split_once(": ").unwrap_or((problem, ""));
        Finding::problem("images", found, remedy)
    };
    problems.iter().map(finding).collect()
}
