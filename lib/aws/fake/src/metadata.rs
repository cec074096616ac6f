//! The metadata service in version 2, and the credentials of a container.

use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use serde_json::json;

use crate::Shared;

pub(crate) async fn token(
    State(account): State<Shared>,
    headers: HeaderMap,
) -> Result<String, StatusCode> {
    headers
        .get("x-aws-ec2-metadata-token-ttl-seconds")
        .ok_or(StatusCode::BAD_REQUEST)?;
    Ok(account.lock().unwrap().token_generation.to_string())
}

pub(crate) async fn read(
    State(account): State<Shared>,
    Path((id, path)): Path<(String, String)>,
    headers: HeaderMap,
) -> Result<String, StatusCode> {
    let account = account.lock().unwrap();
    let token = headers.get("x-aws-ec2-metadata-token");
    token
        .filter(|token| **token == account.token_generation.to_string())
        .ok_or(StatusCode::UNAUTHORIZED)?;
    let instance = &account.instances[&id];
    match (
        instance.metadata.get(path.as_str()),
        path.strip_prefix("iam/security-credentials/"),
    ) {
        (Some(text), _) => Ok(text.clone()),
        (_, Some("")) => Ok(instance.role.clone()),
        (_, Some(role)) if role == instance.role => Ok(credentials(&id.replace("i-", "ASIA"))),
        _ => Err(StatusCode::NOT_FOUND),
    }
}

pub(crate) async fn ci_credentials() -> String {
    credentials("CI")
}

fn credentials(key: &str) -> String {
    json!({"AccessKeyId": key, "SecretAccessKey": format!("secret/{key}"), "Token": format!("token+{key}=")}).to_string()
}
