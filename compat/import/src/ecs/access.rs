//! IAM: what the task role and the execution role did on ECS, and the policies that take over.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use swarmlet_core::model::{AwsSecret, RoleArn};

use crate::field::Field;
use crate::yaml::Mapping;

/// A longer text is no partition, region or account. Each resource of a policy would repeat it.
const MAX_ARN_PART_BYTES: usize = 64;

/// The permissions that the imported services need.
#[derive(Debug, Default)]
pub(super) struct Access {
    /// The first of each that the files name.
    pub(super) region: Option<String>,
    account: Option<String>,
    partition: Option<String>,
    /// The resources for each list of actions.
    grants: BTreeMap<&'static str, BTreeSet<String>>,
    task_roles: BTreeSet<String>,
    execution_roles: BTreeSet<String>,
}

impl Access {
    pub(super) fn new<'a>(inputs: impl Iterator<Item = Field<'a>>) -> Self {
        let mut access = Self::default();
        for input in inputs {
            // ECS has written these, while a secret or a variable may name another account.
            for key in [
                "taskDefinition/taskDefinitionArn",
                "taskDefinitionArn",
                "executionRoleArn",
                "taskRoleArn",
            ] {
                access.learn("", input.get(key).peek());
            }
            access.learn("", input.peek());
        }
        access
    }

    fn learn(&mut self, key: &str, value: &Value) {
        let (partition, region, account) = match value {
            Value::Array(items) => return items.iter().for_each(|item| self.learn(key, item)),
            Value::Object(entries) => {
                return entries
                    .iter()
                    .for_each(|(key, value)| self.learn(key, value));
            }
            Value::String(region) if key == "awslogs-region" => ("", region.as_str(), ""),
            Value::String(text) => match text.splitn(6, ':').collect::<Vec<_>>()[..] {
                ["arn", partition, _, region, account, _] => (partition, region, account),
                _ => return,
            },
            _ => return,
        };
        for (known, text) in [
            (&mut self.partition, partition),
            (&mut self.region, region),
            (&mut self.account, account),
        ] {
            if (1..=MAX_ARN_PART_BYTES).contains(&text.len())
                && text
                    .chars()
                    .all(|char| char.is_ascii_alphanumeric() || char == '-')
            {
                known.get_or_insert_with(|| text.to_owned());
            }
        }
    }

    fn arn(&self, service: &str, region: &str, resource: &str) -> String {
        let (partition, account) = (self.partition.as_deref(), self.account.as_deref());
        format!(
            "arn:{}:{service}:{region}:{}:{resource}",
            partition.unwrap_or("aws"),
            account.unwrap_or("ACCOUNT")
        )
    }

    fn grant(&mut self, actions: &'static str, resource: String) {
        self.grants.entry(actions).or_default().insert(resource);
    }

    pub(super) fn task_role(&mut self, field: &Field<'_>, out: &mut Mapping) {
        let Some(role) = field.text() else { return };
        let arn = if role.starts_with("arn:") {
            role.to_owned()
        } else {
            self.arn("iam", "", &format!("role/{role}"))
        };
        if RoleArn::parse(&arn).is_none() {
            return out.warn(format!(
                "taskRoleArn {role} is not imported: add x-aws-role with the whole ARN of the role"
            ));
        }
        out.set("x-aws-role", arn.as_str());
        self.grant("sts:AssumeRole", arn.clone());
        self.task_roles.insert(arn);
    }

    pub(super) fn execution_role(&mut self, field: &Field<'_>) {
        self.execution_roles.extend(field.text().map(str::to_owned));
    }

    /// The definition of a secret with this `valueFrom`. An ARN of Secrets Manager may end in `:KEY:STAGE:VERSION`.
    pub(super) fn secret(&mut self, source: &str) -> Mapping {
        let mut out = Mapping::default();
        let mut parts: Vec<&str> = source.split(':').collect();
        let is_of_manager = parts.get(2) == Some(&"secretsmanager");
        let selectors = if is_of_manager {
            parts.split_off(parts.len().min(7))
        } else {
            Vec::new()
        };
        if selectors
            .iter()
            .skip(1)
            .any(|version| !["", "AWSCURRENT"].contains(version))
        {
            out.warn(format!(
                "valueFrom {source} names a version, but swarmlet always reads the secret's current version"
            ));
        }
        let source = parts.join(":");
        match AwsSecret::parse(&source) {
            Ok(AwsSecret {
                id,
                is_parameter: true,
                region,
                ..
            }) => {
                let name = id.split(':').next().unwrap_or(id).trim_start_matches('/');
                let arn = if region.is_some() {
                    parts[..6].join(":")
                } else {
                    self.arn("ssm", "*", &format!("parameter/{name}"))
                };
                self.grant("ssm:GetParameter", arn);
            }
            Ok(AwsSecret { id, region, .. }) => {
                let arn = if region.is_some() {
                    id.to_owned()
                } else {
                    self.arn("secretsmanager", "*", &format!("secret:{id}"))
                };
                // The whole ARN ends in six random characters, which a task definition may leave out.
                self.grant("secretsmanager:GetSecretValue", format!("{arn}-??????"));
                self.grant("secretsmanager:GetSecretValue", arn);
            }
            Err(error) => out.warn(format!("valueFrom: {error}")),
        }
        out.set("x-aws", source);
        out.set(
            "x-key",
            selectors.first().copied().filter(|key| !key.is_empty()),
        );
        out
    }

    pub(super) fn image(&mut self, image: &str) {
        let (registry, rest) = image.split_once('/').unwrap_or_default();
        if let [account, "dkr", "ecr", region, ..] = registry.split('.').collect::<Vec<_>>()[..] {
            let (partition, name) = (
                self.partition.as_deref().unwrap_or("aws"),
                rest.split([':', '@']).next().unwrap_or(rest),
            );
            let repository = format!("arn:{partition}:ecr:{region}:{account}:repository/{name}");
            self.grant(
                "ecr:BatchCheckLayerAvailability ecr:BatchGetImage ecr:GetDownloadUrlForLayer",
                repository,
            );
            self.grant("ecr:GetAuthorizationToken", "*".to_owned());
        }
    }

    pub(super) fn log_group(&mut self, options: &Field<'_>) {
        let Some(group) = options.get("awslogs-group").text() else {
            return;
        };
        let arn = self.arn(
            "logs",
            options.get("awslogs-region").text().unwrap_or("*"),
            &format!("log-group:{group}:*"),
        );
        if options.get("awslogs-create-group").is_on() {
            self.grant("logs:CreateLogGroup", arn.clone());
        }
        self.grant("logs:CreateLogStream logs:PutLogEvents", arn);
    }

    /// The policies, each with the place to which it belongs.
    pub(super) fn notes(&self, host_role: &str) -> Vec<String> {
        let mut notes = Vec::new();
        if !self.grants.is_empty() {
            let statement = |(actions, resources): (&&str, _)| json!({"Effect": "Allow", "Action": Vec::from_iter(actions.split(' ')), "Resource": resources});
            let policy = json!({"Version": "2012-10-17", "Statement": Value::from_iter(self.grants.iter().map(statement))});
            let has_secrets = self.grants.keys().any(|actions| {
                actions.contains(":GetSecretValue") || actions.contains(":GetParameter")
            });
            let keys = if has_secrets {
                " For a secret with your own KMS key, also allow kms:Decrypt."
            } else {
                ""
            };
            notes.push(format!("add this policy to {host_role}, the role of the hosts (--host-role names another one).{keys}\n{policy:#}"));
        }
        if !self.task_roles.is_empty() {
            let statement = json!({
                "Effect": "Allow", "Action": "sts:AssumeRole", "Principal": {"AWS": self.arn("iam", "", "root")},
                "Condition": {"ArnEquals": {"aws:PrincipalArn": self.arn("iam", "", &format!("role/{host_role}"))}},
            });
            let roles = Vec::from_iter(self.task_roles.iter().map(String::as_str)).join(" and ");
            notes.push(format!("add this statement to the trust policy of {roles}. It keeps working for ECS.\n{statement:#}"));
        }
        let unused = self.execution_roles.iter();
        notes.extend(unused.map(|role| format!("executionRoleArn {role} is not used: the hosts' role pulls images, reads secrets and writes logs")));
        notes
    }
}
