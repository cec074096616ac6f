//! HTTPS requests to the authority.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use hyper::header::RETRY_AFTER;
use hyper::{Request, Response, StatusCode, Uri};
use instant_acme::{BodyWrapper, BytesResponse, Problem};
use swarmlet_core::model::AcmeAuthority;
use swarmlet_http_client::HttpClient;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;

use super::error::{AcmeError, detail};

/// Limit for a whole request. An authority may sign a certificate before it answers.
const DEADLINE: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub(super) struct Http(HttpClient);

impl Http {
    pub(super) fn new(authority: &AcmeAuthority) -> Result<Self, AcmeError> {
        // The library panics on an invalid URL.
        let url = &authority.directory;
        check(&url.parse().map_err(|_| AcmeError::Url(url.clone()))?)?;
        Ok(Self(match authority.roots.as_str() {
            "" => HttpClient::default(),
            roots => HttpClient::trusting(roots).ok_or(AcmeError::InvalidRoots)?,
        }))
    }

    async fn send(self, request: Request<BodyWrapper<Bytes>>) -> Result<BytesResponse, AcmeError> {
        check(request.uri())?;
        let (parts, body) = request.into_parts();
        let Ok(body) = body.collect().await;
        let response = self
            .0
            .send(Request::from_parts(parts, body.to_bytes()), DEADLINE)
            .await?;
        if let Some(error) = failure(&response, OffsetDateTime::now_utc()) {
            return Err(error);
        }
        let (parts, body) = response.into_parts();
        let body = Box::new(body);
        Ok(BytesResponse { parts, body })
    }
}

impl instant_acme::HttpClient for Http {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, instant_acme::Error>> {
        let sent = self.clone().send(request);
        Box::pin(async {
            sent.await
                .map_err(|error| instant_acme::Error::Other(error.into()))
        })
    }
}

fn check(url: &Uri) -> Result<(), AcmeError> {
    match (url.scheme_str(), url.host()) {
        (Some("https"), Some(_)) => Ok(()),
        _ => Err(AcmeError::Url(url.to_string())),
    }
}

/// The errors that the library would report without their status or their `Retry-After`.
fn failure(response: &Response<Bytes>, now: OffsetDateTime) -> Option<AcmeError> {
    let status = response.status();
    let reason = || {
        let problem = serde_json::from_slice::<Problem>(response.body());
        problem.map_or_else(|_| format!("HTTP {status}"), |problem| detail(&problem))
    };
    if status == StatusCode::NOT_FOUND {
        // Authorities forget old orders, and some then send no problem document.
        return Some(AcmeError::NotFound(reason()));
    }
    let asked = || {
        let text = response.headers().get(RETRY_AFTER)?.to_str().ok()?;
        let until = || {
            (OffsetDateTime::parse(text, &Rfc2822).ok()? - now)
                .try_into()
                .ok()
        };
        text.parse().ok().map(Duration::from_secs).or_else(until)
    };
    (status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS).then(|| {
        AcmeError::Unavailable {
            reason: reason(),
            retry_after: asked().unwrap_or_default(),
        }
    })
}

#[cfg(test)]
mod tests {
    use swarmlet_core::certificates::Setback;

    use super::*;

    #[test]
    fn a_busy_authority_says_when_to_come_back() {
        let check = |status: u16, retry_after: &str| {
            let response = Response::builder()
                .status(status)
                .header(RETRY_AFTER, retry_after);
            let error = failure(
                &response.body(Bytes::new()).unwrap(),
                OffsetDateTime::UNIX_EPOCH,
            );
            error.map(|error| error.setback())
        };
        let wait = |seconds| Some(Setback::Interrupted(Duration::from_secs(seconds)));
        assert_eq!(check(429, "120"), wait(120));
        assert_eq!(check(503, "Thu, 01 Jan 1970 01:00:00 GMT"), wait(3600));
        assert_eq!(check(500, "soon"), wait(0));
        assert_eq!(check(404, "1"), Some(Setback::NotFound));
        assert_eq!(check(400, "1"), None);
        assert_eq!(check(200, "1"), None);
    }
}
