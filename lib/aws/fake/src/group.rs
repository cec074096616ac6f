//! The calls of Auto Scaling. A test starts and ends the instances.

use serde_json::Value;

use crate::account::{Account, GROUP, Instance, LIFECYCLE, Target};
use crate::api::{Answer, xml};

const TARGETS: &str =
    "arn:aws:elasticloadbalancing:eu-west-1:123456789012:targetgroup/swarmlet-prod/1a";
pub(crate) const DELETED: &str =
    "arn:aws:elasticloadbalancing:eu-west-1:123456789012:targetgroup/swarmlet-prod/2b";

impl Account {
    pub(crate) fn group(&mut self, action: &str, input: &Value) -> Answer {
        let (check, hook) = if self.misconfigured {
            ("ELB", "other")
        } else {
            ("EC2", "swarmlet")
        };
        match action {
            "DescribeAutoScalingInstances" => xml(&[("AutoScalingGroupName", GROUP)]),
            "DescribeAutoScalingGroups" => self.describe_group(check),
            "DescribeInstanceRefreshes" => xml(&[(
                "InstanceRefreshes/member/Status",
                if self.is_refreshing {
                    "InProgress"
                } else {
                    "Successful"
                },
            )]),
            "SetDesiredCapacity" => {
                self.resize(input["DesiredCapacity"].as_str().unwrap().parse().unwrap())
            }
            "TerminateInstanceInAutoScalingGroup" => {
                let answer = self.resize(
                    self.capacity[1] - u32::from(input["ShouldDecrementDesiredCapacity"] == "true"),
                )?;
                self.scale_in(input["InstanceId"].as_str().unwrap());
                Ok(answer)
            }
            "DescribeLifecycleHooks" => xml(&[
                ("LifecycleHookName", hook),
                ("LifecycleHookName", "swarmlet-join"),
            ]),
            "CompleteLifecycleAction" if input["LifecycleHookName"] == "swarmlet-join" => {
                self.instance(input["InstanceId"].as_str().unwrap())
                    .in_service = true;
                xml(&[])
            }
            "RecordLifecycleActionHeartbeat" => {
                let instance = self.instance(input["InstanceId"].as_str().unwrap());
                match instance.metadata[LIFECYCLE] == "Terminated"
                    && input["LifecycleHookName"] == hook
                {
                    true => xml(&[]),
                    false => Err("ValidationError"),
                }
            }
            "CompleteLifecycleAction" => {
                let id = input["InstanceId"].as_str().unwrap();
                let waits = self.target(id) == Target::Unused
                    && self.instances[id].metadata[LIFECYCLE] == "Terminated";
                if !waits
                    || input["LifecycleHookName"] != hook
                    || input["LifecycleActionResult"] != "CONTINUE"
                {
                    return Err("ValidationError");
                }
                self.instance(id).completed = true;
                xml(&[])
            }
            _ => Err("InvalidAction"),
        }
    }

    fn describe_group(&self, check: &str) -> Answer {
        let [min, desired, max] = self.capacity.map(|count| count.to_string());
        let mut fields = vec![
            ("HealthCheckType", check),
            ("AutoScalingGroups/member/MinSize", &min),
            ("AutoScalingGroups/member/DesiredCapacity", &desired),
            ("AutoScalingGroups/member/MaxSize", &max),
        ];
        fields.extend(
            self.deleted_target_group
                .then_some(("TargetGroupARNs/member", DELETED)),
        );
        fields.push(("TargetGroupARNs/member", TARGETS));
        let suspended = self.suspended.iter();
        fields.extend(suspended.map(|name| ("SuspendedProcesses/member/ProcessName", *name)));
        for (id, instance) in self.instances.iter().filter(|(_, it)| !it.terminated) {
            fields.extend([
                ("Instances/member/InstanceId", id.as_str()),
                ("Instances/member/LifecycleState", instance.state()),
                ("Instances/member/ProtectedFromScaleIn", "false"),
            ]);
        }
        xml(&fields)
    }

    fn resize(&mut self, desired: u32) -> Answer {
        let [min, _, max] = self.capacity;
        if !(min..=max).contains(&desired) {
            return Err("ValidationError");
        }
        self.capacity = [min, desired, max];
        xml(&[])
    }
}

impl Instance {
    fn state(&self) -> &'static str {
        match (self.metadata[LIFECYCLE].as_str(), self.in_service) {
            ("Terminated", _) => "Terminating:Wait",
            (_, true) => "InService",
            (_, false) => "Pending:Wait",
        }
    }
}
