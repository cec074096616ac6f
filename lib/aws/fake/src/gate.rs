//! Checks the signature, the time and the permission of each call.

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::IntoResponse;
use ring::{digest, hmac};
use serde_json::{Value, json};
use time::PrimitiveDateTime;
use time::format_description::well_known::Rfc2822;
use time::macros::format_description;

use crate::Shared;
use crate::account::Account;

/// How far the time of a signature may be off.
const TOLERANCE: time::Duration = time::Duration::minutes(5);

pub(crate) async fn call(
    State(account): State<Shared>,
    headers: HeaderMap,
    body: String,
) -> impl IntoResponse {
    let mut account = account.lock().unwrap();
    let (status, body) = match answer(&mut account, &headers, &body) {
        Ok(body) => (200, body),
        Err((status, code)) if headers.contains_key("x-amz-target") => (
            status,
            json!({"__type": format!("com.amazon#{code}"), "message": "it's refused"}).to_string(),
        ),
        Err((status, code)) => (
            status,
            format!(
                "<Response><Error><Code>{code}</Code><Message>it&apos;s refused</Message></Error></Response>"
            ),
        ),
    };
    (
        StatusCode::from_u16(status).unwrap(),
        [(header::DATE, date(&account))],
        body,
    )
}

fn answer(
    account: &mut Account,
    headers: &HeaderMap,
    body: &str,
) -> Result<String, (u16, &'static str)> {
    account.failures.pop().map_or(Ok(()), Err)?;
    let [key, _, region, service, _] =
        signer_of(headers, ["POST", "/", ""], &hash(body.as_bytes()))
            .ok_or((403, "SignatureDoesNotMatch"))?;
    if !is_timely(account, headers) {
        return Err((400, "RequestExpired"));
    }
    let form: Value = form_urlencoded::parse(body.as_bytes()).collect();
    let (name, input) = match headers.get("x-amz-target") {
        Some(target) => (
            target.to_str().unwrap().rsplit('.').next(),
            serde_json::from_str(body).unwrap(),
        ),
        None => (form["Action"].as_str(), form.clone()),
    };
    let action = format!("{service}:{}", name.unwrap());
    let caller = key.replace("ASIA", "i-");
    if !account.permits(&caller, &action, region, &input) {
        return Err((403, "AccessDenied"));
    }
    account.calls.push(format!("{region} {action}"));
    let answer = account.carry_out(&action, &caller, &input);
    let target = headers.get("x-amz-target").map(|it| it.to_str().unwrap());
    account.transcript.insert(
        json!({"action": action, "target": target, "input": input, "answer": answer.as_ref().ok()})
            .to_string(),
    );
    answer.map_err(|code| (400, code))
}

/// The value of the header `Date`.
pub(crate) fn date(account: &Account) -> String {
    let date = account.now().format(&Rfc2822).unwrap();
    date.replace("+0000", "GMT")
}

pub(crate) fn is_timely(account: &Account, headers: &HeaderMap) -> bool {
    let format = format_description!("[year][month][day]T[hour][minute][second]Z");
    let signed_at =
        PrimitiveDateTime::parse(headers["x-amz-date"].to_str().unwrap(), format).unwrap();
    (signed_at.assume_utc() - account.now()).abs() <= TOLERANCE
}

pub(crate) fn hash(bytes: &[u8]) -> String {
    hex(digest::digest(&digest::SHA256, bytes).as_ref())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The parts of the credential, if the signature is right. The secret of each key is `secret/KEY`.
pub(crate) fn signer_of<'a>(
    headers: &'a HeaderMap,
    [method, path, query]: [&str; 3],
    payload: &str,
) -> Option<[&'a str; 5]> {
    let header = |name: &str| headers.get(name)?.to_str().ok();
    let field = |name| {
        header("authorization")?
            .split([' ', ','])
            .find_map(|part| part.strip_prefix(name))
    };
    let parts: [&str; 5] = Vec::from_iter(field("Credential=")?.split('/'))
        .try_into()
        .ok()?;
    let names = field("SignedHeaders=")?;
    let lines: Option<String> = names
        .split(';')
        .map(|name| Some(format!("{name}:{}\n", header(name)?)))
        .collect();
    let request = [method, path, query, &lines?, names, payload].join("\n");
    let text = [
        "AWS4-HMAC-SHA256",
        header("x-amz-date")?,
        &parts[1..].join("/"),
        &hash(request.as_bytes()),
    ]
    .join("\n");
    let sign = |key: Vec<u8>, data: &str| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), data.as_bytes())
            .as_ref()
            .to_vec()
    };
    let key = parts[1..]
        .iter()
        .copied()
        .fold(format!("AWS4secret/{}", parts[0]).into(), sign);
    // Permanent keys have no token.
    let has_token = parts[0].starts_with("AKIA")
        || header("x-amz-security-token")? == format!("token+{}=", parts[0]);
    (has_token && field("Signature=")? == hex(&sign(key, &text))).then_some(parts)
}
