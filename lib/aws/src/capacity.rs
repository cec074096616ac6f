//! Reads and changes the size of an Auto Scaling group.

use swarmlet_core::hosts::{HostGroup, Order};

use crate::client::{Call, Client};
use crate::departure::HOOK;
use crate::error::{AwsError, Result};
use crate::instances::AUTO_SCALING;

/// The statuses of an instance refresh that has ended.
const ENDED: [&str; 5] = [
    "Successful",
    "Failed",
    "Cancelled",
    "RollbackFailed",
    "RollbackSuccessful",
];

impl Client {
    /// The group of an instance, with its limits and its members.
    pub async fn host_group(&self, instance: &str) -> Result<HostGroup> {
        let (group, answer) = self
            .describe_group(instance)
            .await?
            .ok_or_else(|| AwsError::NoGroup(instance.to_owned()))?;
        let number = |name: &str| {
            answer
                .one(&format!("AutoScalingGroups/member/{name}"))?
                .parse()
                .map_err(|_| AwsError::malformed(name))
        };
        let having = |field: &str, test: fn(&str) -> bool| {
            let all = answer
                .all("Instances/member/InstanceId")
                .into_iter()
                .zip(answer.all(&format!("Instances/member/{field}")));
            all.filter(|(_, value)| test(value))
                .map(|(id, _)| id)
                .collect()
        };
        // The newest refresh comes first, and only one runs at a time.
        let values = [
            ("AutoScalingGroupName", group.name.as_str()),
            ("MaxRecords", "1"),
        ];
        let refreshes = self
            .xml(Call::query(
                AUTO_SCALING,
                "DescribeInstanceRefreshes",
                &values,
            ))
            .await?;
        let hooks = self.hooks(&group).await?;
        Ok(HostGroup {
            name: group.name,
            min: number("MinSize")?,
            max: number("MaxSize")?,
            desired: number("DesiredCapacity")?,
            instances: having("LifecycleState", |it| {
                it == "InService" || it.starts_with("Pending")
            }),
            protected: having("ProtectedFromScaleIn", |it| it == "true"),
            is_refreshing: refreshes
                .all("InstanceRefreshes/member/Status")
                .iter()
                .any(|it| !ENDED.contains(&it.as_str())),
            has_hook: hooks.iter().any(|hook| hook == HOOK),
        })
    }

    /// Makes one attempt. If an answer is lost, a second termination could lower the capacity twice, and the group would
    /// then choose any host. The caller reads the group before it tries again.
    pub async fn scale(&self, group: &HostGroup, order: &Order) -> Result<()> {
        let call = match order {
            Order::Grow(capacity) => Call::query(
                AUTO_SCALING,
                "SetDesiredCapacity",
                &[
                    ("AutoScalingGroupName", &group.name),
                    ("DesiredCapacity", &capacity.to_string()),
                ],
            ),
            Order::Terminate(instance) => {
                let values = [
                    ("InstanceId", instance.as_str()),
                    ("ShouldDecrementDesiredCapacity", "true"),
                ];
                Call::query(AUTO_SCALING, "TerminateInstanceInAutoScalingGroup", &values)
            }
        };
        self.send(&call, &self.sign(&call).await?).await.map(drop)
    }
}
