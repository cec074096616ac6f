//! Addresses, signs and repeats one request to a bucket.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base64::prelude::*;
use bytes::Bytes;
use hyper::header::AUTHORIZATION;
use hyper::{Method, Request, Response};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use crate::client::{Client, endpoint};
use crate::error::{AwsError, Result};
use crate::signature::{Signable, sha256, stamp};
use crate::xml::Xml;

/// Limit for one attempt without bulk data.
const DEADLINE: Duration = Duration::from_secs(10);

/// An attempt with bulk data gets the time that it needs at this rate, which a slow home connection has.
const SLOWEST_BYTES_PER_S: usize = 64 << 10;

/// The longest pauses before further attempts. They are longer than those of other calls, because a failure loses a
/// whole transfer.
const PAUSES_MS: [u64; 5] = [250, 500, 1000, 4000, 8000];

/// The same for a user who waits for the answer.
const SHORT_PAUSES_MS: [u64; 3] = [100, 200, 400];

/// A page of 1,000 encoded keys of the greatest length fits.
const LIST_BYTES: usize = 4 << 20;

/// Its servers name the region of every bucket, and compatible servers accept it by default.
const FIRST_REGION: &str = "us-east-1";

/// What a signature wants encoded in a query, and in a path.
const QUERY: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
const PATH: &AsciiSet = &QUERY.remove(b'/');

/// One bucket. Clones share what they learn about its region.
#[derive(Clone)]
pub(crate) struct Bucket {
    client: Arc<Client>,
    name: String,
    region: Arc<Mutex<Option<String>>>,
    pauses_ms: &'static [u64],
    /// How far the latest request has come, with all its attempts.
    transferred: Arc<AtomicU64>,
}

/// A request that is not signed yet.
pub(super) struct Call {
    method: Method,
    /// Empty for the bucket itself.
    key: String,
    /// What a policy must allow.
    permission: &'static str,
    query: BTreeMap<&'static str, String>,
    pub(super) headers: BTreeMap<&'static str, String>,
    pub(super) body: Bytes,
    /// The size of the data that the answer may have.
    pub(super) expected_bytes: usize,
    pub(super) deadline: Duration,
}

/// The hashes of a request's body.
struct Hashes {
    /// For the signature.
    sha256: String,
    /// A bucket with Object Lock refuses data without it.
    md5: String,
}

impl Hashes {
    fn of(body: &[u8]) -> Self {
        Self {
            sha256: sha256(body),
            md5: BASE64_STANDARD.encode(md5::compute(body).0),
        }
    }
}

impl Call {
    pub(super) fn new(method: Method, key: &str, permission: &'static str) -> Self {
        Self {
            method,
            key: key.to_owned(),
            permission,
            query: BTreeMap::new(),
            headers: BTreeMap::new(),
            body: Bytes::new(),
            expected_bytes: 0,
            deadline: DEADLINE,
        }
    }

    pub(super) fn with(mut self, name: &'static str, value: &str) -> Self {
        self.query.insert(name, value.to_owned());
        self
    }

    fn query(&self) -> String {
        let pairs = self.query.iter();
        let pairs =
            pairs.map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, QUERY)));
        pairs.collect::<Vec<_>>().join("&")
    }

    /// The error in an answer. S3 begins its answer to a `POST` before it knows the result.
    fn refusal(&self, response: &Response<Bytes>) -> Option<AwsError> {
        let status = response.status();
        if status.is_success() && self.method != Method::POST {
            return None;
        }
        let xml = Xml::parse(response.body());
        let was_cut_off = xml.is_err();
        let xml = xml.unwrap_or_default();
        let code = xml.one("Error/Code").ok();
        if status.is_success() && code.is_none() && !was_cut_off {
            return None;
        }
        let action = self.permission.to_owned();
        let message = xml
            .one("Error/Message")
            .unwrap_or_else(|_| "no details".to_owned());
        let code = code.unwrap_or_else(|| status.to_string());
        if code == "AccessDenied" {
            return Some(AwsError::Denied { action, message });
        }
        let is_transient = match status.is_success() {
            true => {
                was_cut_off
                    || ["InternalError", "ServiceUnavailable", "SlowDown"].contains(&code.as_str())
            }
            false => code == "RequestTimeout",
        };
        Some(AwsError::Refused {
            action,
            status: if is_transient { 500 } else { status.as_u16() },
            code,
            message,
        })
    }
}

impl Bucket {
    pub(crate) fn new(client: Arc<Client>, name: &str) -> Self {
        Self {
            client,
            name: name.to_owned(),
            region: Arc::default(),
            pauses_ms: &PAUSES_MS,
            transferred: Arc::default(),
        }
    }

    pub(crate) fn impatient(mut self) -> Self {
        self.pauses_ms = &SHORT_PAUSES_MS;
        self
    }

    pub(crate) fn counting(mut self, transferred: Arc<AtomicU64>) -> Self {
        self.transferred = transferred;
        self
    }

    /// Returns only answers that report a success.
    pub(super) async fn send(&self, call: &Call) -> Result<Response<Bytes>> {
        // The hash of a part takes long enough to delay the other tasks of this thread.
        let body = call.body.clone();
        let payload = tokio::task::spawn_blocking(move || Hashes::of(&body)).await;
        let payload = payload.map_err(|error| AwsError::Request(error.to_string()))?;
        self.transferred.store(0, Ordering::Relaxed);
        for longest_ms in self.pauses_ms {
            let region = self.region().await?;
            match self.attempt(call, &region, &payload).await {
                // The answer has corrected the region or the clock.
                Err(_) if self.region().await? != region => {}
                Err(error) if error.is("RequestTimeTooSkewed") => {}
                Err(error) if error.is_transient() => {
                    tracing::debug!(%error, bucket = self.name, "repeating a request to S3");
                    let pause_ms = RandomState::new().hash_one(()) % longest_ms;
                    tokio::time::sleep(Duration::from_millis(pause_ms)).await;
                }
                result => return result,
            }
        }
        self.attempt(call, &self.region().await?, &payload).await
    }

    async fn attempt(
        &self,
        call: &Call,
        region: &str,
        payload: &Hashes,
    ) -> Result<Response<Bytes>> {
        let credentials = self.client.source.read().await?;
        let (origin, path) = address(
            self.client.endpoint.as_deref(),
            region,
            &self.name,
            &call.key,
        )?;
        let query = call.query();
        let stamp = stamp(self.client.now());
        let mut headers = call.headers.clone();
        headers.insert(
            "host",
            origin.split('/').nth(2).unwrap_or_default().to_owned(),
        );
        headers.insert("x-amz-content-sha256", payload.sha256.clone());
        if call.method == Method::PUT {
            headers.insert("content-md5", payload.md5.clone());
        }
        headers.insert("x-amz-date", stamp.clone());
        if !credentials.token.is_empty() {
            headers.insert("x-amz-security-token", credentials.token.clone());
        }
        let signed = Signable {
            region: region.to_owned(),
            service: "s3",
            stamp,
            headers,
            body: String::new(),
        };
        let line = [call.method.as_str(), path.as_str(), query.as_str()];
        let signature = signed.signature_of(line, &payload.sha256, &credentials.secret_access_key);
        let separator = if query.is_empty() { "" } else { "?" };
        let mut request = Request::builder()
            .method(call.method.clone())
            .uri(format!("{origin}{path}{separator}{query}"))
            .header(
                AUTHORIZATION,
                signed.authorization(&credentials.access_key_id, &signature),
            );
        for (name, value) in signed.headers {
            request = request.header(name, value);
        }
        if call.method.is_safe() {
            request = request.extension(swarmlet_http_client::OnlyReads);
        }
        // S3 demands the length also of an empty body, which hyper leaves out.
        if call.method == Method::PUT || call.method == Method::POST {
            request = request.header("content-length", call.body.len());
        }
        let bulk_s = (call.body.len() + call.expected_bytes) / SLOWEST_BYTES_PER_S;
        let deadline = call.deadline + Duration::from_secs(bulk_s as u64);
        let request = request.body(call.body.clone())?;
        let limit_bytes = call.expected_bytes.max(LIST_BYTES);
        let response = self
            .client
            .http
            .send_counted(request, deadline, limit_bytes, self.transferred.clone())
            .await?;
        // The date of a long answer is that of its beginning.
        if response.status().is_client_error() {
            self.client.set_clock(&response);
        }
        let Some(error) = call.refusal(&response) else {
            return Ok(response);
        };
        if let Some(region) = named_region(&response) {
            *self.region.lock().unwrap_or_else(PoisonError::into_inner) = Some(region);
        }
        Err(error)
    }

    async fn region(&self) -> Result<String> {
        let learned = self
            .region
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        if let Some(region) = learned {
            return Ok(region);
        }
        match self.client.region().await {
            Err(AwsError::NoRegion) => Ok(FIRST_REGION.to_owned()),
            region => region.cloned(),
        }
    }
}

/// The region that a refusal names. It becomes part of a host name.
fn named_region(response: &Response<Bytes>) -> Option<String> {
    let header = response.headers().get("x-amz-bucket-region");
    let header = header
        .and_then(|value| value.to_str().ok())
        .map(str::to_owned);
    let region = header.or_else(|| Xml::parse(response.body()).ok()?.one("Error/Region").ok())?;
    let is_name = region
        .bytes()
        .all(|b| b.is_ascii_alphanumeric() || b == b'-');
    (is_name && !region.is_empty()).then_some(region)
}

/// The scheme with the host, and the encoded path. AWS wants the bucket in the host name, but its certificate does not
/// cover a name with dots. Other servers rarely have a host name for each bucket.
fn address(given: Option<&str>, region: &str, bucket: &str, key: &str) -> Result<(String, String)> {
    let url = given.map_or_else(|| endpoint("s3", region), str::to_owned);
    let Some((scheme @ ("http" | "https"), rest)) = url.trim_end_matches('/').split_once("://")
    else {
        return Err(AwsError::Request(format!(
            "the endpoint {url:?} must begin with https:// or http://"
        )));
    };
    let (host, base) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let key = utf8_percent_encode(key, PATH).to_string();
    if given.is_none() && !bucket.contains('.') {
        return Ok((format!("{scheme}://{bucket}.{host}"), format!("/{key}")));
    }
    let separator = if key.is_empty() { "" } else { "/" };
    Ok((
        format!("{scheme}://{host}"),
        format!("{base}/{bucket}{separator}{key}"),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bucket_is_in_the_host_name_only_at_aws() {
        for (given, bucket, key, expected) in [
            (
                None,
                "shop",
                "a b/ü+",
                "https://shop.s3.eu-west-1.amazonaws.com/a%20b/%C3%BC%2B",
            ),
            (None, "shop", "", "https://shop.s3.eu-west-1.amazonaws.com/"),
            (None, "a.b", "c", "https://s3.eu-west-1.amazonaws.com/a.b/c"),
            (
                Some("http://[::1]:9000/"),
                "shop",
                "",
                "http://[::1]:9000/shop",
            ),
            (
                Some("https://example.com/s3"),
                "shop",
                "c",
                "https://example.com/s3/shop/c",
            ),
        ] {
            let (origin, path) = address(given, "eu-west-1", bucket, key).unwrap();
            assert_eq!(origin + &path, expected);
        }
        assert!(address(Some("example.com:9000"), "eu-west-1", "shop", "").is_err());
    }
}
