//! The values of secrets in Parameter Store and Secrets Manager. No error contains a part of a value.

use base64::prelude::*;
use serde_json::{Value, json};
use swarmlet_core::model::AwsSecret;

use crate::client::{Call, Client, text};
use crate::error::{AwsError, Result};
use crate::record::SSM;

const SECRETS_MANAGER: (&str, &str) = ("secretsmanager", "secretsmanager");

impl Client {
    /// Reads the current value, or one key of the JSON object in it.
    pub async fn secret(&self, source: AwsSecret<'_>, key: Option<&str>) -> Result<Vec<u8>> {
        let (mut call, pointer) = match source.is_parameter {
            true => (
                Call::json(
                    SSM,
                    "GetParameter",
                    &json!({"Name": source.id, "WithDecryption": true}),
                ),
                "/Parameter/Value",
            ),
            false => (
                Call::json(
                    SECRETS_MANAGER,
                    "GetSecretValue",
                    &json!({"SecretId": source.id}),
                ),
                "/SecretString",
            ),
        };
        let region = source.region.unwrap_or(self.region().await?);
        call.region = Some(region.to_owned());
        let answer = match self.json(call).await {
            Err(error)
                if error.is("ParameterNotFound") || error.is("ResourceNotFoundException") =>
            {
                let store = if source.is_parameter {
                    "Parameter Store"
                } else {
                    "Secrets Manager"
                };
                let other = if source.is_parameter {
                    " (for Secrets Manager, write /aws/reference/secretsmanager/NAME)"
                } else {
                    ""
                };
                return Err(AwsError::Secret(format!(
                    "{store} has no such name in {region}: create it, or correct the name{other}"
                )));
            }
            answer => answer?,
        };
        let whole = match answer["SecretBinary"].as_str() {
            Some(encoded) => BASE64_STANDARD
                .decode(encoded)
                .map_err(|_| AwsError::malformed("SecretBinary"))?,
            None => text(&answer, pointer)?.into(),
        };
        let value = match key {
            Some(key) => field(&whole, key).map_err(AwsError::Secret)?.into(),
            None => whole,
        };
        match value.is_empty() {
            true => Err(AwsError::Secret(
                "the secret's value is empty: store a value in AWS".to_owned(),
            )),
            false => Ok(value),
        }
    }
}

fn field(whole: &[u8], key: &str) -> std::result::Result<String, String> {
    let Ok(Value::Object(mut object)) = serde_json::from_slice(whole) else {
        return Err(format!(
            "the secret's value is not a JSON object: to use the whole value, remove the JSON key {key:?} from the \
             reference"
        ));
    };
    match object.remove(key) {
        Some(Value::String(text)) => Ok(text),
        Some(Value::Null) => Ok(String::new()),
        None => Err(format!(
            "the secret's JSON value has no key {key:?}: correct the key in the reference"
        )),
        Some(other) => Ok(other.to_string()),
    }
}
