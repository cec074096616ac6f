//! The expiry of a stack that is being deployed. `core::stacks` has the design.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use swarmlet_core::model::{ExpiryChange, StackPhase};
use swarmlet_proto::v1;

use crate::client::{Client, ClientError, call, repeat};
use crate::values::shown_lifetime;
use crate::waiting::Wait;

/// How long a deployment waits for the deletion of an earlier stack of its name. Tasks drain and stop meanwhile.
const PATIENCE: Duration = Duration::from_secs(300);

const LOOK: Duration = Duration::from_millis(300);

/// What the deployment asks for. The lifetime of a preview is repeated: if it expires during the build, the new stack must
/// not become a permanent one.
///
/// # Errors
/// The stack cannot get an expiry.
pub(super) async fn expiry(
    stack: &str,
    given: Option<ExpiryChange>,
    client: &Client,
) -> Result<ExpiryChange> {
    match given {
        Some(expiry @ ExpiryChange::After(_)) => {
            let request = v1::ListStacksRequest {
                name: Some(stack.to_owned()),
                checks_expiry: true,
            };
            match repeat(async || call(client.control().list_stacks(request.clone())).await).await {
                Err(ClientError::Unsupported(_)) => bail!(
                    "--expires needs swarmlet 0.6 on every node, so nothing was deployed: upgrade the cluster"
                ),
                checked => checked?,
            };
            Ok(expiry)
        }
        Some(expiry) => Ok(expiry),
        None => {
            let known = repeat(async || client.stack(stack).await).await?.instance;
            let running = known.filter(|stack| stack.phase == StackPhase::Running);
            let expiry = running.and_then(|stack| stack.expiry);
            Ok(expiry.map_or(ExpiryChange::Renew, |expiry| {
                ExpiryChange::After(expiry.lifetime)
            }))
        }
    }
}

/// Waits while the leader deletes an earlier stack of this name. After the time limit, the leader refuses the deployment.
pub(super) async fn wait_for_name(stack: &str, client: &Client) -> Result<()> {
    let deadline = Instant::now() + PATIENCE;
    let _wait = Wait::at_most(
        PATIENCE,
        format!("the removal of the earlier stack {stack}"),
    );
    while Instant::now() < deadline {
        let known = repeat(async || client.stack(stack).await).await?.instance;
        if known.is_none_or(|stack| stack.phase != StackPhase::Deleting) {
            break;
        }
        tokio::time::sleep(LOOK).await;
    }
    Ok(())
}

/// Says what has become of the expiry.
pub(super) fn report(stack: &str, expiry: ExpiryChange) {
    match expiry {
        ExpiryChange::Renew => {}
        ExpiryChange::Lift => eprintln!("Stack {stack} does not expire."),
        ExpiryChange::After(lifetime) => eprintln!(
            "Stack {stack} is a preview: {} after its last deployment, it is removed with its volumes.",
            shown_lifetime(lifetime)
        ),
    }
}
