//! Takes a terminating instance out of its load balancers, and then lets its Auto Scaling group continue.
//!
//! ```text
//! deregister ─▶ every target is unused ─▶ behind a Network Load Balancer: two minutes have passed ─▶ complete the hook
//! ```

use std::time::{Duration, Instant};

use crate::client::{Call, Client};
use crate::error::Result;
use crate::instances::Group;

const ELB: (&str, &str) = ("elasticloadbalancing", "2015-12-01");

/// The name of the termination hook that swarmlet completes. Other hooks belong to other programs.
pub const HOOK: &str = "swarmlet";

/// A Network Load Balancer sends new connections to a deregistered target for about this long, even if it reports `unused`.
/// Source: <https://github.com/aws/containers-roadmap/issues/470>
const NLB_LAG: Duration = Duration::from_secs(120);

/// An instance that is deregistered from the target groups of its Auto Scaling group.
#[derive(Debug)]
pub struct Departure {
    instance: String,
    group: Group,
    /// New connections may arrive until then.
    busy_until: Instant,
    has_deregistered: bool,
}

impl Departure {
    /// Deregisters an instance. `None` if it is in no Auto Scaling group.
    pub async fn begin(client: &Client, instance: &str, now: Instant) -> Result<Option<Self>> {
        let Some(group) = client.group(instance).await? else {
            return Ok(None);
        };
        let mut departure = Self {
            instance: instance.to_owned(),
            has_deregistered: !group.target_groups.is_empty(),
            group,
            busy_until: now,
        };
        for arn in &departure.group.target_groups {
            // The group itself does this before a termination, but not before a spot interruption.
            match client.xml(departure.about("DeregisterTargets", arn)).await {
                Err(error) if error.is_transient() => return Err(error),
                // A target group that the policy does not cover must not hold up the others.
                Err(error) if !error.is("InvalidTarget") => {
                    tracing::warn!(arn, %error, "cannot leave a target group");
                    departure.has_deregistered = false;
                }
                _ => {}
            }
            let call = Call::query(
                ELB,
                "DescribeTargetGroups",
                &[("TargetGroupArns.member.1", arn)],
            );
            if !client
                .xml(call)
                .await?
                .one("member/Protocol")?
                .starts_with("HTTP")
            {
                departure.busy_until = now + NLB_LAG;
            }
        }
        Ok(Some(departure))
    }

    /// Whether there are load balancers, and all were told. Otherwise they learn of the departure from the health page.
    #[must_use]
    pub fn has_deregistered(&self) -> bool {
        self.has_deregistered
    }

    /// Completes the lifecycle action if the load balancers no longer use the instance. Returns whether it did.
    pub async fn complete(&self, client: &Client, now: Instant) -> Result<bool> {
        if now < self.busy_until {
            return Ok(false);
        }
        for arn in &self.group.target_groups {
            let answer = client.xml(self.about("DescribeTargetHealth", arn)).await?;
            if answer
                .all("TargetHealth/State")
                .iter()
                .any(|state| state != "unused")
            {
                return Ok(false);
            }
        }
        client
            .complete_hook(&self.group, HOOK, &self.instance)
            .await
    }

    fn about(&self, action: &'static str, target_group: &str) -> Call {
        Call::query(
            ELB,
            action,
            &[
                ("TargetGroupArn", target_group),
                ("Targets.member.1.Id", &self.instance),
            ],
        )
    }
}
