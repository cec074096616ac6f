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

/// What a deployment does because its stack is a preview, or was one.
#[derive(Clone, Copy)]
pub(super) struct Preview {
    /// The lifetime of a preview is repeated: if it expires during the build, the new stack must not become a permanent one.
    pub(super) expiry: ExpiryChange,
    is_new: bool,
    /// The lifetime that it has so far.
    before: Option<Duration>,
    /// Whether its builds are named after their services, so that they move no tag of another stack.
    pub(super) renames_builds: bool,
}

impl Preview {
    /// # Errors
    /// The stack cannot get the expiry.
    pub(super) async fn of(
        stack: &str,
        given: Option<ExpiryChange>,
        client: &Client,
    ) -> Result<Self> {
        let is_asked = matches!(given, Some(ExpiryChange::After(_)));
        if is_asked {
            check_expiry(stack, client).await?;
        }
        let known = repeat(async || client.stack(stack).await).await?.instance;
        let known = known.filter(|stack| {
            stack.phase == StackPhase::Running || (stack.expiry.is_some() && !stack.is_deleted())
        });
        let before = known
            .as_ref()
            .and_then(|stack| Some(stack.expiry?.lifetime));
        Ok(Self {
            expiry: given
                .or(before.map(ExpiryChange::After))
                .unwrap_or_default(),
            is_new: known.is_none(),
            before,
            renames_builds: is_asked || known.is_some_and(|stack| stack.began_as_preview),
        })
    }

    pub(super) fn expires(self) -> bool {
        self.lifetime().is_some()
    }

    fn lifetime(self) -> Option<Duration> {
        match self.expiry {
            ExpiryChange::After(lifetime) => Some(lifetime),
            ExpiryChange::Renew | ExpiryChange::Lift => None,
        }
    }

    /// The line of a plan for another lifetime. A renewal is no change.
    pub(super) fn step(self, stack: &str) -> Option<v1::PlanStep> {
        let shown =
            |lifetime: Option<Duration>| Some(lifetime.map_or("never".to_owned(), shown_lifetime));
        (self.before != self.lifetime()).then(|| v1::PlanStep {
            action: if self.is_new { "create" } else { "update" }.to_owned(),
            kind: "stack".to_owned(),
            name: stack.to_owned(),
            differences: vec![v1::plan_step::Difference {
                field: "expires".to_owned(),
                old: shown(self.before).filter(|_| !self.is_new),
                new: shown(self.lifetime()),
            }],
            ..v1::PlanStep::default()
        })
    }
}

async fn check_expiry(stack: &str, client: &Client) -> Result<()> {
    let request = v1::ListStacksRequest {
        name: Some(stack.to_owned()),
        checks_expiry: true,
    };
    match repeat(async || call(client.control().list_stacks(request.clone())).await).await {
        Err(ClientError::Unsupported(_)) => bail!(
            "--expires needs swarmlet 0.6 on every node, so nothing was deployed: upgrade the cluster"
        ),
        checked => Ok(checked.map(drop)?),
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
