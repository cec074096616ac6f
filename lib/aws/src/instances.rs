//! What EC2 and Auto Scaling know about instances.

use std::net::IpAddr;

use crate::client::{Call, Client};
use crate::error::{AwsError, Result};
use crate::xml::Xml;

const EC2: (&str, &str) = ("ec2", "2016-11-15");
pub(crate) const AUTO_SCALING: (&str, &str) = ("autoscaling", "2011-01-01");

/// An Auto Scaling group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    /// Its name.
    pub name: String,
    /// Whether it replaces instances that a load balancer finds unhealthy.
    pub checks_targets: bool,
    /// Whether a process is suspended without which it replaces no unhealthy instance.
    pub keeps_unhealthy: bool,
    /// The ARNs of the attached target groups.
    pub target_groups: Vec<String>,
}

impl Client {
    /// Whether an instance is gone for good. EC2 forgets an instance about an hour after its termination.
    pub async fn is_terminated(&self, instance: &str) -> Result<bool> {
        let state = self.state_of(instance).await?;
        Ok(state.is_none_or(|state| state == "shutting-down" || state == "terminated"))
    }

    /// Whether an instance has been terminated completely. One that is shutting down may still write.
    pub async fn has_ended(&self, instance: &str) -> Result<bool> {
        let state = self.state_of(instance).await?;
        Ok(state.is_none_or(|state| state == "terminated"))
    }

    /// `None` if EC2 has forgotten the instance, or does not know it yet.
    pub(crate) async fn state_of(&self, instance: &str) -> Result<Option<String>> {
        match self.describe(instance).await {
            Err(error) if error.is("InvalidInstanceID.NotFound") => Ok(None),
            answer => Ok(answer?.all("instanceState/name").pop()),
        }
    }

    /// The zone of an instance; `None` if the instance does not have this address.
    pub async fn zone_of(&self, instance: &str, address: IpAddr) -> Result<Option<String>> {
        let answer = self.describe(instance).await?;
        let own = [answer.all("privateIpAddress"), answer.all("ipv6Address")].concat();
        let is_own = own
            .iter()
            .any(|own| own.parse() == Ok(address.to_canonical()));
        is_own
            .then(|| answer.one("placement/availabilityZone"))
            .transpose()
    }

    /// How many hops the metadata service reaches; `None` if it needs no token, so that the limit has no effect.
    pub async fn hop_limit(&self, instance: &str) -> Result<Option<u8>> {
        let answer = self.describe(instance).await?;
        let limit = answer
            .one("metadataOptions/httpPutResponseHopLimit")?
            .parse();
        let limit = limit.map_err(|_| AwsError::malformed("hop limit"))?;
        Ok((answer.one("metadataOptions/httpTokens")? == "required").then_some(limit))
    }

    /// The group of an instance, if it is in one.
    pub async fn group(&self, instance: &str) -> Result<Option<Group>> {
        Ok(self.describe_group(instance).await?.map(|(group, _)| group))
    }

    pub(crate) async fn describe_group(&self, instance: &str) -> Result<Option<(Group, Xml)>> {
        let values = [("InstanceIds.member.1", instance)];
        let answer = self
            .xml(Call::query(
                AUTO_SCALING,
                "DescribeAutoScalingInstances",
                &values,
            ))
            .await?;
        let Some(name) = answer.all("AutoScalingGroupName").pop() else {
            return Ok(None);
        };
        let values = [("AutoScalingGroupNames.member.1", name.as_str())];
        let answer = self
            .xml(Call::query(
                AUTO_SCALING,
                "DescribeAutoScalingGroups",
                &values,
            ))
            .await?;
        let group = Group {
            name,
            checks_targets: answer.one("HealthCheckType")?.contains("ELB"),
            keeps_unhealthy: answer.all("ProcessName").iter().any(|name| {
                matches!(
                    name.as_str(),
                    "HealthCheck" | "ReplaceUnhealthy" | "Terminate"
                )
            }),
            target_groups: answer.all("TargetGroupARNs/member"),
        };
        Ok(Some((group, answer)))
    }

    /// The names of a group's lifecycle hooks.
    pub async fn hooks(&self, group: &Group) -> Result<Vec<String>> {
        let values = [("AutoScalingGroupName", group.name.as_str())];
        let answer = self
            .xml(Call::query(AUTO_SCALING, "DescribeLifecycleHooks", &values))
            .await?;
        Ok(answer.all("LifecycleHookName"))
    }

    /// Lets a group continue with an instance. Returns whether it was waiting for this hook.
    pub async fn complete_hook(&self, group: &Group, hook: &str, instance: &str) -> Result<bool> {
        let values = [
            ("AutoScalingGroupName", group.name.as_str()),
            ("LifecycleHookName", hook),
            ("InstanceId", instance),
            // ABANDON would skip other hooks, and can keep the instance for ever.
            ("LifecycleActionResult", "CONTINUE"),
        ];
        match self
            .xml(Call::query(
                AUTO_SCALING,
                "CompleteLifecycleAction",
                &values,
            ))
            .await
        {
            // The group does not wait for this hook yet, or has none.
            Err(error) if error.is("ValidationError") => Ok(false),
            answer => answer.map(|_| true),
        }
    }

    async fn describe(&self, instance: &str) -> Result<Xml> {
        self.xml(Call::query(
            EC2,
            "DescribeInstances",
            &[("InstanceId.1", instance)],
        ))
        .await
    }
}
