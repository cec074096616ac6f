//! Signs and sends calls. Except for those of S3, they are `POST /`, with either JSON or a form.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{LazyLock, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::header::{AUTHORIZATION, DATE};
use hyper::{Request, Response};
use serde_json::Value;
use swarmlet_http_client::{HttpClient, OnlyReads};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;
use tokio::sync::OnceCell;

use crate::credentials::Source;
use crate::error::{AwsError, Result};
use crate::metadata::{Metadata, variable};
use crate::signature::{Signable, stamp};
use crate::xml::Xml;

/// Limit for one attempt. Calls take tenths of a second, and a spot notice leaves two minutes for several.
const DEADLINE: Duration = Duration::from_secs(5);

/// The longest pauses before further attempts. Callers that can wait for longer repeat the call themselves.
const PAUSES_MS: [u64; 3] = [250, 750, 2000];

/// A smaller difference between the clocks may be the time that the answer took. AWS tolerates five minutes.
const CLOCK_TOLERANCE_S: i64 = 30;

/// A client for one account and one default region.
pub struct Client {
    pub(crate) http: HttpClient,
    pub(crate) source: Source,
    region: OnceCell<String>,
    /// Replaces the addresses of all services.
    pub(crate) endpoint: Option<String>,
    /// How far the clock of AWS is ahead of this host's.
    ahead_s: AtomicI64,
    /// The roles that have refused a long session, and when.
    pub(crate) short_roles: Mutex<BTreeMap<String, Instant>>,
}

/// A call that is not signed yet.
pub(crate) struct Call {
    service: &'static str,
    action: &'static str,
    /// `None` for the client's region.
    pub(crate) region: Option<String>,
    pub(crate) headers: BTreeMap<&'static str, String>,
    body: String,
}

impl Call {
    /// A call of a service with the JSON protocol, given as its name and the prefix of its targets.
    pub(crate) fn json(
        (service, prefix): (&'static str, &str),
        action: &'static str,
        body: &Value,
    ) -> Self {
        let headers = [
            ("content-type", "application/x-amz-json-1.1".to_owned()),
            ("x-amz-target", format!("{prefix}.{action}")),
        ];
        Self {
            service,
            action,
            region: None,
            headers: headers.into(),
            body: body.to_string(),
        }
    }

    /// A call of a service with the query protocol, given as its name and its version.
    pub(crate) fn query(
        (service, version): (&'static str, &str),
        action: &'static str,
        values: &[(&str, &str)],
    ) -> Self {
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.extend_pairs([("Action", action), ("Version", version)])
            .extend_pairs(values);
        let headers = [(
            "content-type",
            "application/x-www-form-urlencoded".to_owned(),
        )];
        Self {
            service,
            action,
            region: None,
            headers: headers.into(),
            body: form.finish(),
        }
    }
}

impl Client {
    /// The client with the role of this EC2 instance, and its metadata; `None` outside EC2.
    #[must_use]
    pub fn of_instance() -> Option<(&'static Self, &'static Metadata)> {
        static INSTANCE: LazyLock<Option<(Client, Metadata)>> = LazyLock::new(|| {
            let metadata = Metadata::find()?;
            let source = Source::Instance(metadata.clone());
            Some((
                Client::new(source, None, variable("AWS_ENDPOINT_URL")),
                metadata,
            ))
        });
        INSTANCE
            .as_ref()
            .map(|(client, metadata)| (client, metadata))
    }

    /// The client of a CI job: with the credentials in its environment, of its container, or of its instance.
    pub fn from_environment() -> Result<Self> {
        let source = Source::find().ok_or(AwsError::NoCredentials)?;
        let region = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
        Ok(Self::new(source, region, variable("AWS_ENDPOINT_URL")))
    }

    pub(crate) fn new(source: Source, region: Option<String>, endpoint: Option<String>) -> Self {
        Self {
            http: HttpClient::default(),
            source,
            region: OnceCell::new_with(region),
            endpoint,
            ahead_s: AtomicI64::new(0),
            short_roles: Mutex::default(),
        }
    }

    /// The time by the clock of AWS, as far as its answers have shown it.
    #[must_use]
    pub fn now(&self) -> OffsetDateTime {
        OffsetDateTime::now_utc().saturating_add(time::Duration::seconds(
            self.ahead_s.load(Ordering::Relaxed),
        ))
    }

    pub(crate) async fn json(&self, call: Call) -> Result<Value> {
        serde_json::from_slice(&self.call(&call).await?).map_err(|_| AwsError::malformed("JSON"))
    }

    pub(crate) async fn xml(&self, call: Call) -> Result<Xml> {
        Xml::parse(&self.call(&call).await?)
    }

    async fn call(&self, call: &Call) -> Result<Bytes> {
        let attempt = || async { self.send(call, &self.sign(call).await?).await };
        for longest_ms in PAUSES_MS {
            let ahead_s = self.ahead_s.load(Ordering::Relaxed);
            match attempt().await {
                // The answer has corrected the clock.
                Err(_) if ahead_s != self.ahead_s.load(Ordering::Relaxed) => {}
                Err(error) if error.is_transient() => {
                    let pause_ms = RandomState::new().hash_one(()) % longest_ms;
                    tokio::time::sleep(Duration::from_millis(pause_ms)).await;
                }
                result => return result,
            }
        }
        attempt().await
    }

    pub(crate) async fn sign(&self, call: &Call) -> Result<Proof> {
        let credentials = self.source.read().await?;
        let stamp = stamp(self.now());
        let (_, request) = self.prepare(call, &stamp, &credentials.token).await?;
        Ok(Proof {
            signature: request.signature(&credentials.secret_access_key),
            key_id: credentials.access_key_id,
            token: credentials.token,
            stamp,
        })
    }

    pub(crate) async fn send(&self, call: &Call, proof: &Proof) -> Result<Bytes> {
        let (url, signed) = self.prepare(call, &proof.stamp, &proof.token).await?;
        let mut request = Request::post(url).header(
            AUTHORIZATION,
            signed.authorization(&proof.key_id, &proof.signature),
        );
        for (name, value) in signed.headers {
            request = request.header(name, value);
        }
        if ["Describe", "Get"]
            .iter()
            .any(|verb| call.action.starts_with(verb))
        {
            request = request.extension(OnlyReads);
        }
        let response = self
            .http
            .send(request.body(signed.body.into())?, DEADLINE)
            .await?;
        self.set_clock(&response);
        match response.status().is_success() {
            true => Ok(response.into_body()),
            false => Err(refusal(call, &response)),
        }
    }

    /// The URL and the content of a request.
    async fn prepare(&self, call: &Call, stamp: &str, token: &str) -> Result<(String, Signable)> {
        let region = match &call.region {
            Some(region) => region.clone(),
            None => self.region().await?.clone(),
        };
        let url = self
            .endpoint
            .clone()
            .unwrap_or_else(|| endpoint(call.service, &region));
        let mut headers = call.headers.clone();
        headers.insert("host", url.split('/').nth(2).unwrap_or_default().to_owned());
        headers.insert("x-amz-date", stamp.to_owned());
        if !token.is_empty() {
            headers.insert("x-amz-security-token", token.to_owned());
        }
        Ok((
            url,
            Signable {
                region,
                service: call.service,
                stamp: stamp.to_owned(),
                headers,
                body: call.body.clone(),
            },
        ))
    }

    pub(crate) async fn region(&self) -> Result<&String> {
        let ask = || async {
            match &self.source {
                Source::Instance(metadata) => metadata.required("placement/region").await,
                _ => Err(AwsError::NoRegion),
            }
        };
        self.region.get_or_try_init(ask).await
    }

    pub(crate) fn set_clock(&self, response: &Response<Bytes>) {
        let date = response
            .headers()
            .get(DATE)
            .and_then(|date| date.to_str().ok());
        if let Some(date) = date.and_then(|date| OffsetDateTime::parse(date, &Rfc2822).ok())
            && (date - self.now()).whole_seconds().abs() > CLOCK_TOLERANCE_S
        {
            let ahead_s = (date - OffsetDateTime::now_utc()).whole_seconds();
            tracing::warn!(
                ahead_s,
                "the clock of AWS differs from this host's: signing with the time of AWS"
            );
            self.ahead_s.store(ahead_s, Ordering::Relaxed);
        }
    }
}

/// The signature of one call. It lets another host send this call, and no other, for a few minutes.
pub struct Proof {
    /// The time of the signature.
    pub stamp: String,
    /// The public part of the credentials.
    pub key_id: String,
    /// The session token, which is useless without the secret key.
    pub token: String,
    /// In hexadecimal digits.
    pub signature: String,
}

pub(crate) fn endpoint(service: &str, region: &str) -> String {
    let prefix = if service == "ecr" { "api." } else { "" };
    let domain = match region.split('-').next() {
        Some("cn") => "amazonaws.com.cn",
        Some("eusc") => "amazonaws.eu",
        _ => "amazonaws.com",
    };
    format!("https://{prefix}{service}.{region}.{domain}/")
}

fn refusal(call: &Call, response: &Response<Bytes>) -> AwsError {
    // A proxy on the way may answer in neither format.
    let json: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    let xml = Xml::parse(response.body()).unwrap_or_default();
    let value = |names: [&str; 2]| {
        let found = names.iter().find_map(|name| json[name].as_str());
        found.map(str::to_owned).or_else(|| xml.one(names[1]).ok())
    };
    let code = value(["__type", "Code"]).unwrap_or_else(|| response.status().to_string());
    let message = value(["message", "Message"]).unwrap_or_else(|| "no details".to_owned());
    let action = format!("{}:{}", call.service, call.action);
    match code.rsplit('#').next().unwrap_or_default() {
        "AccessDenied" | "AccessDeniedException" | "UnauthorizedOperation" => {
            // SSM and Secrets Manager pass on the refusals of KMS.
            let is_of_key = call.action.starts_with("Get")
                && (message.contains("kms:Decrypt") || message.contains("KMS"));
            let action = if is_of_key {
                "kms:Decrypt".to_owned()
            } else {
                action
            };
            AwsError::Denied { action, message }
        }
        code => AwsError::Refused {
            action,
            status: response.status().as_u16(),
            code: code.to_owned(),
            message,
        },
    }
}

/// The text at a JSON pointer.
pub(crate) fn text<'a>(answer: &'a Value, pointer: &str) -> Result<&'a str> {
    let found = answer.pointer(pointer).and_then(Value::as_str);
    found.ok_or_else(|| AwsError::malformed(pointer))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_depend_on_the_partition() {
        assert_eq!(
            endpoint("sts", "eu-west-1"),
            "https://sts.eu-west-1.amazonaws.com/"
        );
        assert_eq!(
            endpoint("ecr", "cn-north-1"),
            "https://api.ecr.cn-north-1.amazonaws.com.cn/"
        );
        assert_eq!(
            endpoint("ssm", "eusc-de-east-1"),
            "https://ssm.eusc-de-east-1.amazonaws.eu/"
        );
    }
}
