//! Checks that the leader delivers its notifications.

use std::time::Duration;

use swarmlet_proto::v1;

use super::Finding;
use crate::client::{Client, ClientError, call_within};
use crate::output::counted;

const SUBJECT: &str = "notify";

/// The managers have just answered another request.
const DEADLINE: Duration = Duration::from_secs(5);

/// `None` while notifications are off.
pub(super) async fn look(client: &Client) -> Option<Finding> {
    let mut notifications = client.notifications();
    let request = notifications.inspect_notifier(v1::NotifierRequest {});
    let finding = match call_within(DEADLINE, request).await {
        Ok(status) => judge(&status)?,
        // A leader of an earlier version has no notifications.
        Err(ClientError::Unsupported(_)) => return None,
        Err(error) => {
            let found = format!("cannot tell whether notifications are delivered: {error}");
            Finding::warning(SUBJECT, found, "try again in a moment")
        }
    };
    Some(finding.elsewhere())
}

fn judge(status: &v1::NotifierStatus) -> Option<Finding> {
    let (error, waiting, lost) = (&status.error, status.waiting, status.lost);
    status.is_on.then(|| match (error.is_empty(), lost) {
        (true, 0) => Finding::ok(SUBJECT, "notifications are on"),
        (true, _) => Finding::warning(
            SUBJECT,
            format!("{} could not be delivered", counted(lost as usize, "notification")),
            "read `swarmlet events`; the next notification ends this warning",
        ),
        (false, _) => Finding::problem(
            SUBJECT,
            format!("notifications are not delivered ({waiting} waiting, {lost} given up): {error}"),
            "repair the receiver or set another URL, then run `swarmlet cluster update --notify-test`",
        ),
    })
}
