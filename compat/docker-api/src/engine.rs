//! Passes calls on to the node's engine. Each call uses a new connection.

use std::error::Error;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use hyper::StatusCode;
use hyper::client::conn::http1::Builder;
use hyper::header::{HOST, HeaderValue, VIA};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use swarmlet_proto::transport::tunnel;
use tokio::net::{TcpStream, UnixStream};
use tokio::time::{Instant, timeout};
use tokio_util::either::Either;

use crate::call::ApiVersion;
use crate::error::{ApiError, Result};
use crate::json::Checked;

/// Marks requests that have passed this socket.
const MARK: HeaderValue = HeaderValue::from_static("1.1 swarmlet");

/// Limit for answers that are combined with the swarm's. An engine that hangs must not block `docker stack deploy`.
const DEADLINE: Duration = Duration::from_secs(5);

/// A list of a thousand networks has a megabyte.
const MAX_ANSWER_BYTES: usize = 32 << 20;

/// The engine's version changes only with an upgrade.
const PING_LASTS: Duration = Duration::from_secs(10);

/// An engine that works answers a ping in a millisecond.
const PING_DEADLINE: Duration = Duration::from_secs(2);

pub(crate) struct Engine {
    /// `unix://PATH` or `tcp://HOST:PORT`.
    host: String,
    /// The headers of the last answer to a ping, and when the last attempt ended.
    ping: Mutex<(hyper::HeaderMap, Option<Instant>)>,
}

impl Engine {
    pub(crate) fn new(host: String) -> Self {
        Self {
            host,
            ping: Mutex::default(),
        }
    }

    /// Both bodies are streams without limits. After an upgrade, bytes pass in both directions.
    pub(crate) async fn pass(&self, mut request: Request) -> Result {
        let client = hyper::upgrade::on(&mut request);
        let mut response = self
            .send(request)
            .await
            .map_err(|error| self.failed(&error))?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            tokio::spawn(upgraded(client, hyper::upgrade::on(&mut response)));
        }
        Ok(response.map(Body::new))
    }

    /// The JSON of a successful answer. The engine's own errors keep their status and text.
    pub(crate) async fn json(&self, request: Request) -> Result<Value> {
        // A change takes as long as the engine needs.
        let limit = if request.method().is_safe() {
            DEADLINE
        } else {
            Duration::MAX
        };
        let ask = async {
            let (parts, body) = self.pass(request).await?.into_parts();
            let bytes = axum::body::to_bytes(body, MAX_ANSWER_BYTES)
                .await
                .map_err(|error| self.failed(&error))?;
            let value: Value =
                serde_json::from_slice(&bytes).map_err(|error| self.failed(&error))?;
            match parts.status.is_success() {
                true => Ok(value),
                false => Err(ApiError::new(parts.status, value["message"].text())),
            }
        };
        timeout(limit, ask)
            .await
            .map_err(|error| self.failed(&error))?
    }

    /// What the engine has last said about itself; empty if it has never answered.
    pub(crate) async fn ping(&self) -> hyper::HeaderMap {
        let lock = || self.ping.lock().unwrap_or_else(PoisonError::into_inner);
        let (mut headers, at) = lock().clone();
        if at.is_some_and(|at| at.elapsed() < PING_LASTS) {
            return headers;
        }
        let mut request = Request::default();
        *request.uri_mut() = hyper::Uri::from_static("/_ping");
        match timeout(PING_DEADLINE, self.pass(request)).await {
            Ok(Ok(response)) => headers = response.into_parts().0.headers,
            // A refused connection costs no time, and the engine may be there at the next call.
            Ok(Err(_)) => return headers,
            Err(_) => {}
        }
        *lock() = (headers.clone(), Some(Instant::now()));
        headers
    }

    /// The latest version that clients may use. The engine gets their paths, so it must understand it.
    pub(crate) async fn version(&self) -> ApiVersion {
        let headers = self.ping().await;
        let version = headers
            .get("api-version")
            .and_then(|value| ApiVersion::parse(value.to_str().ok()?));
        version.unwrap_or(ApiVersion::KNOWN)
    }

    async fn send(
        &self,
        mut request: Request,
    ) -> std::result::Result<hyper::Response<hyper::body::Incoming>, Box<dyn Error + Send + Sync>>
    {
        request.headers_mut().append(VIA, MARK);
        request
            .headers_mut()
            .entry(HOST)
            .or_insert(HeaderValue::from_static("docker"));
        let stream = match self.host.split_once("://").ok_or("invalid address")? {
            ("unix", path) => Either::Left(UnixStream::connect(path).await?),
            (_, address) => Either::Right(TcpStream::connect(address).await?),
        };
        let (mut sender, connection) = Builder::new().handshake(TokioIo::new(stream)).await?;
        // It ends with the request or with the answer's body, which also get its errors.
        tokio::spawn(connection.with_upgrades());
        Ok(sender.send_request(request).await?)
    }

    fn failed(&self, error: &dyn std::fmt::Display) -> ApiError {
        ApiError::new(
            StatusCode::BAD_GATEWAY,
            format!("the Docker engine at {} is unavailable: {error}", self.host),
        )
    }
}

/// Refuses a request that this socket has passed on to itself.
pub(crate) fn refuse_circle(request: &Request) -> Result<()> {
    match request.headers().get_all(VIA).iter().any(|via| via == MARK) {
        true => Err(ApiError::new(
            StatusCode::LOOP_DETECTED,
            "the daemon's DOCKER_HOST leads to swarmlet's own socket: set it to the engine's",
        )),
        false => Ok(()),
    }
}

async fn upgraded(client: OnUpgrade, engine: OnUpgrade) -> Option<()> {
    tunnel(
        TokioIo::new(client.await.ok()?),
        TokioIo::new(engine.await.ok()?),
    )
    .await
    .ok()
}
