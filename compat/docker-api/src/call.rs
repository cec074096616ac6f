//! One request, and the usual forms of its answer.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use hyper::StatusCode;
use hyper::header::{CONTENT_TYPE, HeaderValue, WARNING};
use percent_encoding::percent_decode_str;
use serde_json::Value;
use tokio::time::timeout;

use crate::error::{ApiError, JSON, Result};
use crate::filters::Filters;
use crate::json::Shape;

/// The largest config has 1.4 MB in base64.
const MAX_BODY_BYTES: usize = 2 << 20;

/// A body stays in memory until it is complete.
const BODY_DEADLINE: Duration = Duration::from_secs(30);

/// A version of Docker's API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ApiVersion(pub(crate) u32, pub(crate) u32);

pub(crate) struct Call {
    pub(crate) request: Request,
    /// The version in the path.
    pub(crate) version: Option<ApiVersion>,
    /// Decoded, without the version and the first slash.
    pub(crate) path: String,
    query: BTreeMap<String, String>,
    /// About settings that have no effect.
    pub(crate) warnings: Vec<String>,
}

impl Call {
    pub(crate) fn new(request: Request) -> Self {
        let path = percent_decode_str(request.uri().path()).decode_utf8_lossy();
        let path = path.trim_start_matches('/');
        let versioned = path.strip_prefix('v').and_then(|rest| rest.split_once('/'));
        let (version, rest) = versioned
            .and_then(|(version, rest)| Some((ApiVersion::parse(version)?, rest)))
            .unzip();
        let query = form_urlencoded::parse(request.uri().query().unwrap_or_default().as_bytes());
        Self {
            version,
            path: rest.unwrap_or(path).to_owned(),
            query: query.into_owned().collect(),
            request,
            warnings: Vec::new(),
        }
    }

    /// Whether the client speaks a version before 1.`minor`.
    pub(crate) fn is_before(&self, minor: u32) -> bool {
        self.version
            .is_some_and(|version| version < ApiVersion(1, minor))
    }

    /// A parameter; empty if it is absent.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.query.get(name).map_or("", String::as_str)
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        self.request
            .headers()
            .get(name)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
    }

    pub(crate) fn flag(&self, name: &str) -> bool {
        !["", "0", "no", "false", "none"].contains(&self.text(name).trim().to_lowercase().as_str())
    }

    pub(crate) fn filters(&self) -> Result<Filters> {
        Filters::parse(self.text("filters"))
    }

    /// A time since 1970, given as `SECONDS[.FRACTION]`.
    pub(crate) fn moment(&self, name: &str) -> Result<Option<Duration>> {
        let text = self.text(name);
        let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
        match (seconds.parse::<u32>(), format!("{fraction:0<9.9}").parse()) {
            _ if text.is_empty() => Ok(None),
            (Ok(seconds), Ok(nanoseconds)) => Ok(Some(Duration::new(seconds.into(), nanoseconds))),
            _ => Err(ApiError::invalid(format!(
                "invalid {name} {text:?}: expected seconds since 1970"
            ))),
        }
    }

    /// The version of the object that the client has read.
    pub(crate) fn expected(&self, kind: &str) -> Result<u64> {
        match self.text("version").parse() {
            // For the control API, zero would mean any version.
            Ok(0) => Err(ApiError::out_of_sequence()),
            Ok(version) => Ok(version),
            Err(error) => Err(ApiError::invalid(format!(
                "invalid {kind} version '{}': {error}",
                self.text("version")
            ))),
        }
    }

    /// The body in its canonical form.
    pub(crate) async fn body(&mut self, shape: Shape) -> Result<Value> {
        let bytes = self.bytes().await?;
        let kind = self.header("content-type");
        let value = match kind
            .split(';')
            .next()
            .unwrap_or_default()
            .trim()
            .eq_ignore_ascii_case(JSON)
        {
            _ if bytes.is_empty() => Value::Null,
            true => serde_json::from_slice(&bytes)
                .map_err(|error| ApiError::invalid(format!("invalid JSON: {error}")))?,
            false => {
                return Err(ApiError::invalid(format!(
                    "unsupported Content-Type header ({kind}): must be '{JSON}'"
                )));
            }
        };
        shape.read(&value, &mut self.warnings)
    }

    /// The request keeps its body, so that it can still go to the engine.
    async fn bytes(&mut self) -> Result<Bytes> {
        let reading = axum::body::to_bytes(std::mem::take(self.request.body_mut()), MAX_BODY_BYTES);
        let late = |_| {
            ApiError::new(
                StatusCode::REQUEST_TIMEOUT,
                format!("the body was not complete within {BODY_DEADLINE:?}"),
            )
        };
        let broken = |error| {
            ApiError::invalid(format!(
                "cannot read a body of at most {MAX_BODY_BYTES} bytes: {error}"
            ))
        };
        let bytes = timeout(BODY_DEADLINE, reading)
            .await
            .map_err(late)?
            .map_err(broken)?;
        *self.request.body_mut() = Body::from(bytes.clone());
        Ok(bytes)
    }

    /// Adds the warnings to an answer that has no field for them. Few clients show the header, so they are logged as well.
    pub(crate) fn warned(&self, answer: impl IntoResponse) -> Response {
        let mut response = answer.into_response();
        for warning in &self.warnings {
            tracing::warn!(
                path = self.path,
                warning,
                "a Docker client has sent a setting without effect"
            );
            if let Ok(value) = HeaderValue::try_from(format!("299 swarmlet {warning:?}")) {
                response.headers_mut().append(WARNING, value);
            }
        }
        response
    }
}

pub(crate) fn ok(value: impl Into<Value>) -> Result {
    Ok(([(CONTENT_TYPE, JSON)], format!("{}\n", value.into())).into_response())
}

pub(crate) fn created(value: Value) -> Result {
    Ok((StatusCode::CREATED, ok(value)?).into_response())
}

impl ApiVersion {
    /// The first one with swarms.
    pub(crate) const MIN: Self = Self(1, 24);

    /// The latest one that this crate knows. It counts while no engine has answered.
    pub(crate) const KNOWN: Self = Self(1, 51);

    /// Accepts digits and dots in any order, like the engine's routes.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split('.').map(|number| number.parse().unwrap_or(0));
        let is_version = !text.is_empty()
            && text
                .bytes()
                .all(|byte| byte.is_ascii_digit() || byte == b'.');
        is_version.then(|| Self(numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)))
    }
}

impl fmt::Display for ApiVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.0, self.1)
    }
}
