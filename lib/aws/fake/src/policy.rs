//! Decides calls by the policies in docs/aws: by action, resource and condition.

use serde_json::Value;

use crate::account::{ACCOUNT, Account, GROUP};

const HOST: &str = include_str!("../../../../docs/aws/host-policy.json");
const MANAGER: &str = include_str!("../../../../docs/aws/manager-policy.json");
const RESTORE: &str = include_str!("../../../../docs/aws/restore-policy.json");
const CI: &str = include_str!("../../../../docs/aws/ci-policy.json");
const ADMIN: &str = include_str!("../../../../docs/aws/admin-policy.json");

impl Account {
    /// Instances with the role `host` are managers. The roles of tasks have no permissions.
    pub(crate) fn permits(&self, caller: &str, action: &str, region: &str, input: &Value) -> bool {
        let policies: &[&str] = match (caller, self.instances.get(caller)) {
            ("CI" | "AKIACI", _) => &[CI],
            ("AKIAADMIN", _) => &[ADMIN],
            (_, Some(instance)) if instance.role == "host" => &[HOST, MANAGER, RESTORE],
            (_, Some(_)) => &[HOST],
            (_, None) => &[],
        };
        let is_allowed = |resource: &String| {
            policies
                .iter()
                .any(|policy| allows(policy, action, resource, input))
        };
        action == "sts:GetCallerIdentity"
            || (!self.denied.contains(action)
                && resources(action, region, input).iter().all(is_allowed))
    }
}

pub(crate) fn allows(policy: &str, action: &str, resource: &str, input: &Value) -> bool {
    let policy: Value = serde_json::from_str(&policy.replace("ACCOUNT", ACCOUNT)).unwrap();
    policy["Statement"]
        .as_array()
        .unwrap()
        .iter()
        .any(|statement| {
            assert_eq!(statement["Effect"], "Allow");
            let conditions = statement["Condition"]
                .as_object()
                .into_iter()
                .flat_map(|all| all.values());
            let mut conditions = conditions.flat_map(|pairs| pairs.as_object().unwrap());
            covers(&statement["Action"], action)
                && covers(&statement["Resource"], resource)
                && conditions.all(|(key, wanted)| {
                    context(key, input).is_some_and(|value| covers(wanted, value))
                })
        })
}

fn context<'a>(key: &str, input: &'a Value) -> Option<&'a str> {
    match key {
        "aws:ResourceTag/swarmlet" | "ssm:resourceTag/swarmlet" => Some("prod"),
        "ssm:SessionDocumentAccessCheck" => Some("true"),
        "ec2:osuser" => input["InstanceOSUser"].as_str(),
        _ => None,
    }
}

/// A call needs its permission for each of these.
fn resources(action: &str, region: &str, input: &Value) -> Vec<String> {
    let text = |pointer| {
        input
            .pointer(pointer)
            .and_then(Value::as_str)
            .unwrap_or_default()
    };
    let arn = |service: &str, kind: &str, name: &str| match name.starts_with("arn:") {
        true => name.to_owned(),
        false => format!(
            "arn:aws:{service}:{region}:{ACCOUNT}:{kind}{}",
            name.trim_start_matches('/')
        ),
    };
    let instance = |pointer| arn("ec2", "instance/", text(pointer));
    let document = arn("ssm", "document/", text("/DocumentName"));
    match action.split_once(':').unwrap() {
        (_, "GetParameter" | "PutParameter") => vec![arn("ssm", "parameter/", text("/Name"))],
        (_, "GetSecretValue") => {
            vec![arn("secretsmanager", "secret:", text("/SecretId")) + "-AbCdEf"]
        }
        (_, "AssumeRole") => vec![text("/RoleArn").to_owned()],
        (_, "SendCommand") => vec![document, instance("/InstanceIds/0")],
        // The documents of AWS have no account.
        (_, "StartSession") => vec![document.replace(ACCOUNT, ""), instance("/Target")],
        (_, "SendSSHPublicKey") => vec![instance("/InstanceId")],
        (_, "DeregisterTargets") => vec![text("/TargetGroupArn").to_owned()],
        ("autoscaling", name) if !name.starts_with("Describe") => {
            let group = input["AutoScalingGroupName"].as_str().unwrap_or(GROUP);
            vec![arn(
                "autoscaling",
                "autoScalingGroup:1:autoScalingGroupName/",
                group,
            )]
        }
        _ => vec!["*".to_owned()],
    }
}

fn covers(patterns: &Value, text: &str) -> bool {
    match patterns {
        Value::Array(all) => all.iter().any(|one| covers(one, text)),
        one => is_like(one.as_str().unwrap(), text),
    }
}

fn is_like(pattern: &str, text: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else {
        return pattern == text;
    };
    text.strip_prefix(start).is_some_and(|text| {
        (0..=text.len())
            .filter_map(|at| text.get(at..))
            .any(|end| is_like(rest, end))
    })
}
