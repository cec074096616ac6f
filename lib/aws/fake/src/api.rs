//! The calls. Answers contain only the fields that swarmlet reads; the test with moto checks their places.

use std::time::Instant;

use base64::prelude::*;
use serde_json::{Value, json};

use crate::account::{Account, Invocation};
use crate::group::DELETED;

const DOCUMENT: &str = include_str!("../../../../docs/aws/deploy-document.json");

const RESTORE_POLICY: &str = include_str!("../../../../docs/aws/restore-policy.json");

/// The KMS key of a `SecureString` that names none.
const DEFAULT_KEY: &str = "alias/aws/ssm";

/// The body, or an error code.
pub(crate) type Answer = Result<String, &'static str>;

impl Account {
    pub(crate) fn carry_out(&mut self, action: &str, caller: &str, input: &Value) -> Answer {
        let text = |name: &str| input[name].as_str().ok_or("MissingParameter");
        match action.split_once(':').unwrap() {
            ("ssm", action) => {
                self.check_kms(action, caller, input)?;
                self.ssm(action, input).map(|answer| answer.to_string())
            }
            ("autoscaling", action) => self.group(action, input),
            (_, "GetCallerIdentity") => self.identity(caller),
            (_, "AssumeRole") => self.assume_role(caller, input),
            (_, "GetSecretValue") => {
                let name = text("SecretId")?
                    .rsplit(':')
                    .next()
                    .unwrap()
                    .trim_end_matches("-AbCdEf");
                Ok(json!({"SecretString": self.secrets.get(name).ok_or("ResourceNotFoundException")?}).to_string())
            }
            (_, "SendSSHPublicKey") => Ok(json!({"Success": true}).to_string()),
            (_, "GetAuthorizationToken") => {
                let token = BASE64_STANDARD.encode(format!("AWS:{}", self.ecr_password));
                let end = self.now().unix_timestamp() + 12 * 3600;
                Ok(
                    json!({"authorizationData": [{"authorizationToken": token, "expiresAt": end}]})
                        .to_string(),
                )
            }
            (_, "DescribeInstances") => {
                let instance = self
                    .instances
                    .get(text("InstanceId.1")?)
                    .ok_or("InvalidInstanceID.NotFound")?;
                xml(&[
                    (
                        "instanceState/name",
                        if instance.terminated {
                            "terminated"
                        } else {
                            "running"
                        },
                    ),
                    ("privateIpAddress", &instance.metadata["local-ipv4"]),
                    (
                        "placement/availabilityZone",
                        &instance.metadata["placement/availability-zone"],
                    ),
                    ("metadataOptions/httpTokens", "required"),
                    (
                        "metadataOptions/httpPutResponseHopLimit",
                        if self.misconfigured { "2" } else { "1" },
                    ),
                ])
            }
            ("elasticloadbalancing", _) if input.to_string().contains(DELETED) => {
                Err("TargetGroupNotFound")
            }
            (_, "DescribeTargetGroups") => xml(&[(
                "member/Protocol",
                if self.network_balancer { "TCP" } else { "HTTP" },
            )]),
            (_, "DeregisterTargets") => {
                self.instance(text("Targets.member.1.Id")?)
                    .deregistered
                    .get_or_insert_with(Instant::now);
                xml(&[])
            }
            (_, "DescribeTargetHealth") => {
                let state = format!("{:?}", self.target(text("Targets.member.1.Id")?));
                xml(&[("TargetHealth/State", &state.to_lowercase())])
            }
            _ => Err("InvalidAction"),
        }
    }

    /// Only the role `host` has the policy for restores. Every role may use the default key of SSM.
    fn check_kms(&self, action: &str, caller: &str, input: &Value) -> Result<(), &'static str> {
        let (key, needed) = match action {
            "PutParameter" if input["Tier"] == "Standard" => {
                (input["KeyId"].as_str(), "kms:Encrypt")
            }
            "PutParameter" => (input["KeyId"].as_str(), "kms:GenerateDataKey"),
            "GetParameter" => {
                let key = input["Name"]
                    .as_str()
                    .and_then(|name| self.kms_keys.get(name));
                (key.map(String::as_str), "kms:Decrypt")
            }
            _ => return Ok(()),
        };
        let Some(key) = key.filter(|key| *key != DEFAULT_KEY) else {
            return Ok(());
        };
        let names = |text: &str| RESTORE_POLICY.contains(&format!("\"{text}\""));
        let has_policy = self
            .instances
            .get(caller)
            .is_some_and(|it| it.role == "host");
        match has_policy && names(key) && names(needed) && !self.denied.contains(needed) {
            true => Ok(()),
            false => Err("AccessDeniedException"),
        }
    }

    fn put_parameter(
        &mut self,
        name: &str,
        value: &str,
        input: &Value,
    ) -> Result<Value, &'static str> {
        if self.parameters.contains_key(name) && input["Overwrite"] != true {
            return Err("ParameterAlreadyExists");
        }
        let is_standard = input["Tier"] == "Standard";
        let limit_bytes = if is_standard { 4096 } else { 8192 };
        if value.len() > limit_bytes || (is_standard && self.advanced.contains(name)) {
            return Err("ValidationException");
        }
        if !is_standard {
            self.advanced.insert(name.to_owned());
        }
        if input["Type"] == "SecureString" {
            let key = input["KeyId"].as_str().unwrap_or(DEFAULT_KEY);
            self.kms_keys.insert(name.to_owned(), key.to_owned());
        }
        let now_s = self.now().unix_timestamp();
        self.written_s.insert(name.to_owned(), now_s);
        self.parameters.insert(name.to_owned(), value.to_owned());
        Ok(json!({}))
    }

    fn ssm(&mut self, action: &str, input: &Value) -> Result<Value, &'static str> {
        let text = |pointer| {
            input
                .pointer(pointer)
                .and_then(Value::as_str)
                .ok_or("ValidationException")
        };
        match action {
            "GetParameter" if self.early_reads > 0 => {
                self.early_reads -= 1;
                Err("ParameterNotFound")
            }
            "GetParameter"
                if self.kms_keys.contains_key(text("/Name")?)
                    && input["WithDecryption"] != true =>
            {
                Ok(json!({"Parameter": {"Value": "encrypted"}}))
            }
            "GetParameter" => {
                let name = text("/Name")?.rsplit(":parameter").next().unwrap();
                let value = self.parameters.get(name).ok_or("ParameterNotFound")?;
                let written_s = self.written_s.get(name).unwrap_or(&0);
                Ok(json!({"Parameter": {"Value": value, "LastModifiedDate": written_s}}))
            }
            "PutParameter" => self.put_parameter(text("/Name")?, text("/Value")?, input),
            "SendCommand" if text("/DocumentName")? != "swarmlet-deploy" => {
                Err("AccessDeniedException")
            }
            "SendCommand" if self.instances[text("/InstanceIds/0")?].terminated => {
                Err("InvalidInstanceId")
            }
            "SendCommand" => {
                let document: Value = serde_json::from_str(DOCUMENT).unwrap();
                let script = document["mainSteps"][0]["inputs"]["runCommand"][0]
                    .as_str()
                    .unwrap();
                let script = script
                    .replace("{{ Service }}", text("/Parameters/Service/0")?)
                    .replace("{{ Image }}", text("/Parameters/Image/0")?);
                self.invocations.push(Invocation {
                    instance: text("/InstanceIds/0")?.to_owned(),
                    script,
                    result: None,
                    visible: false,
                });
                Ok(json!({"Command": {"CommandId": format!("{:036}", self.invocations.len() - 1)}}))
            }
            "StartSession" => {
                let instance = self
                    .instances
                    .get(text("/Target")?)
                    .filter(|it| !it.terminated)
                    .ok_or("TargetNotConnected")?;
                Ok(
                    json!({"SessionId": "admin-1", "TokenValue": "token", "StreamUrl": instance.metadata["local-ipv4"]}),
                )
            }
            "CancelCommand" => Ok(json!({})),
            "GetCommandInvocation" => {
                let invocation =
                    &mut self.invocations[text("/CommandId")?.parse::<usize>().unwrap()];
                if !std::mem::replace(&mut invocation.visible, true) {
                    return Err("InvocationDoesNotExist");
                }
                if self.instances[&invocation.instance].ssm_silent {
                    return Ok(
                        json!({"Status": "InProgress", "StatusDetails": "Delayed", "ResponseCode": -1}),
                    );
                }
                let Some((code, stdout, stderr)) = &invocation.result else {
                    return Ok(json!({"Status": "InProgress", "ResponseCode": -1}));
                };
                let status = if *code == 0 { "Success" } else { "Failed" };
                Ok(json!({
                    "Status": status, "StatusDetails": status, "ResponseCode": code,
                    "StandardOutputContent": stdout, "StandardErrorContent": stderr,
                }))
            }
            _ => Err("InvalidAction"),
        }
    }
}

pub(crate) fn xml(values: &[(&str, &str)]) -> Answer {
    let element = |(path, text): &(&str, &str)| {
        path.rsplit('/').fold((*text).to_owned(), |inner, name| {
            format!("<{name}>{inner}</{name}>")
        })
    };
    Ok(format!(
        "<Response>{}</Response>",
        values.iter().map(element).collect::<String>()
    ))
}
