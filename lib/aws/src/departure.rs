//! Takes a terminating instance out of its load balancers, and then lets its Auto Scaling group continue.
//!
//! ```text
//! deregister ─▶ every target is unused ─▶ behind a Network Load Balancer: two minutes have passed ─▶ complete the hook
//! ```

use std::time::{Duration, Instant};

use swarmlet_core::model::Notice;

use crate::client::{Call, Client};
use crate::error::Result;
use crate::instances::{AUTO_SCALING, Group};

const ELB: (&str, &str) = ("elasticloadbalancing", "2015-12-01");

/// An Auto Scaling group still lists a target group that was deleted.
const GONE: &str = "TargetGroupNotFound";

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
    /// Whether a load balancer was not told.
    has_failed: bool,
}

impl Departure {
    /// Deregisters an instance. `None` if it is in no Auto Scaling group.
    ///
    /// A target group that is gone, or that the policy does not cover, does not hold up the others.
    pub async fn begin(
        client: &Client,
        instance: &str,
        notice: &Notice,
        now: Instant,
    ) -> Result<Option<Self>> {
        let Some(mut group) = client.group(instance).await? else {
            return Ok(None);
        };
        let listed = std::mem::take(&mut group.target_groups);
        let mut departure = Self {
            instance: instance.to_owned(),
            group,
            busy_until: now,
            has_failed: false,
        };
        for arn in listed {
            match client.xml(departure.about("DeregisterTargets", &arn)).await {
                Err(error) if error.is_transient() => return Err(error),
                Err(error) if error.is(GONE) => continue,
                Err(error) if !error.is("InvalidTarget") && !Self::is_by_group(notice) => {
                    tracing::warn!(arn, %error, "cannot leave a target group");
                    departure.has_failed = true;
                }
                _ => {}
            }
            match is_application_balancer(client, &arn).await {
                Err(error) if error.is_transient() => return Err(error),
                Err(error) if error.is(GONE) => continue,
                Ok(true) => {}
                Ok(false) | Err(_) => departure.busy_until = now + NLB_LAG,
            }
            departure.group.target_groups.push(arn);
        }
        Ok(Some(departure))
    }

    /// Whether a termination comes from the Auto Scaling group, which then deregisters the instance itself. It does not do
    /// so before a spot interruption.
    #[must_use]
    pub fn is_by_group(notice: &Notice) -> bool {
        notice.deadline.is_none()
    }

    /// Whether there are load balancers, and all were told. Otherwise they learn of the departure from the health page.
    #[must_use]
    pub fn has_deregistered(&self) -> bool {
        !self.group.target_groups.is_empty() && !self.has_failed
    }

    /// Completes the lifecycle action if the load balancers no longer use the instance. Returns whether it did.
    pub async fn complete(&self, client: &Client, now: Instant) -> Result<bool> {
        if now < self.busy_until {
            return Ok(false);
        }
        for arn in &self.group.target_groups {
            let answer = match client.xml(self.about("DescribeTargetHealth", arn)).await {
                Err(error) if error.is(GONE) => continue,
                answer => answer?,
            };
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

    /// Restarts the timeout of the hook. Returns whether the group was waiting for the hook.
    pub async fn extend(&self, client: &Client) -> Result<bool> {
        let values = [
            ("AutoScalingGroupName", self.group.name.as_str()),
            ("LifecycleHookName", HOOK),
            ("InstanceId", self.instance.as_str()),
        ];
        let call = Call::query(AUTO_SCALING, "RecordLifecycleActionHeartbeat", &values);
        match client.xml(call).await {
            Err(error) if error.is("ValidationError") => Ok(false),
            answer => answer.map(|_| true),
        }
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

async fn is_application_balancer(client: &Client, target_group: &str) -> Result<bool> {
    let input = [("TargetGroupArns.member.1", target_group)];
    let answer = client
        .xml(Call::query(ELB, "DescribeTargetGroups", &input))
        .await?;
    Ok(answer.one("member/Protocol")?.starts_with("HTTP"))
}
