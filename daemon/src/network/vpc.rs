//! The address blocks of the VPC of an EC2 instance. The host has a route only to its own subnet, so a network of
//! containers could hide another one, such as that of a database.

use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Result, ensure};
use http_body_util::{BodyExt, Limited};
use hyper::client::conn::http1::handshake;
use hyper::http::request::Builder;
use hyper::{Request, header::HOST};
use hyper_util::rt::TokioIo;
use swarmlet_core::model::Cidr;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

/// The instance metadata service (IMDSv2).
const SERVICE: &str = "169.254.169.254:80";

/// It answers within milliseconds, unless a firewall of the host blocks it.
const DEADLINE: Duration = Duration::from_secs(2);

/// The longest answer is a list of 50 blocks.
const MAX_BYTES: usize = 4096;

static BLOCKS: OnceLock<Vec<Cidr>> = OnceLock::new();

/// The blocks that [`learn`] has found.
pub(super) fn blocks() -> &'static [Cidr] {
    BLOCKS.get().map_or(&[], Vec::as_slice)
}

/// Asks for the blocks, unless they are known or this host is no EC2 instance.
pub(super) async fn learn() {
    if BLOCKS.get().is_some() || !is_ec2() {
        return;
    }
    match async { timeout(DEADLINE, ask(SERVICE)).await? }.await {
        Ok(blocks) => {
            BLOCKS.get_or_init(|| blocks);
        }
        Err(error) => {
            tracing::warn!(%error, "cannot read the VPC's address blocks: networks of containers may overlap them")
        }
    }
}

/// Nitro instances name their vendor, and Xen instances have a prefix in their UUID.
fn is_ec2() -> bool {
    let begins =
        |path, text| std::fs::read_to_string(path).is_ok_and(|found| found.starts_with(text));
    begins("/sys/class/dmi/id/sys_vendor", "Amazon EC2") || begins("/sys/hypervisor/uuid", "ec2")
}

async fn ask(service: &str) -> Result<Vec<Cidr>> {
    let login =
        Request::put("/latest/api/token").header("X-aws-ec2-metadata-token-ttl-seconds", 60);
    let token = send(service, login).await?;
    let get = |path: &str| {
        Request::get(format!("/latest/meta-data/{path}")).header("X-aws-ec2-metadata-token", &token)
    };
    let mac = send(service, get("mac")).await?;
    let blocks = send(
        service,
        get(&format!(
            "network/interfaces/macs/{mac}/vpc-ipv4-cidr-blocks"
        )),
    )
    .await?;
    Ok(blocks.lines().map(str::parse).collect::<Result<_, _>>()?)
}

async fn send(service: &str, request: Builder) -> Result<String> {
    let (mut sender, connection) =
        handshake(TokioIo::new(TcpStream::connect(service).await?)).await?;
    // Its errors also reach the request.
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let response = sender
        .send_request(request.header(HOST, service).body(String::new())?)
        .await?;
    ensure!(
        response.status().is_success(),
        "the metadata service answers {}",
        response.status()
    );
    let body = Limited::new(response.into_body(), MAX_BYTES)
        .collect()
        .await;
    let body = body.map_err(anyhow::Error::from_boxed)?.to_bytes();
    Ok(std::str::from_utf8(&body)?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use axum::extract::Request;
    use hyper::StatusCode;
    use tokio::net::TcpListener;

    use super::*;

    async fn metadata(request: Request) -> Result<&'static str, StatusCode> {
        let header = |name| request.headers().get(name);
        match (request.method().as_str(), request.uri().path()) {
            ("PUT", "/latest/api/token")
                if header("x-aws-ec2-metadata-token-ttl-seconds").is_some() =>
            {
                Ok("t")
            }
            _ if header("x-aws-ec2-metadata-token").is_none_or(|token| token != "t") => {
                Err(StatusCode::UNAUTHORIZED)
            }
            ("GET", "/latest/meta-data/mac") => Ok("0e:49"),
            ("GET", "/latest/meta-data/network/interfaces/macs/0e:49/vpc-ipv4-cidr-blocks") => {
                Ok("10.208.0.0/16\n100.64.0.0/16")
            }
            _ => Err(StatusCode::NOT_FOUND),
        }
    }

    async fn asked(router: axum::Router) -> Result<Vec<String>> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let service = listener.local_addr()?.to_string();
        tokio::spawn(axum::serve(listener, router).into_future());
        Ok(ask(&service).await?.iter().map(Cidr::to_string).collect())
    }

    #[tokio::test]
    async fn all_blocks_are_read_with_a_token() {
        let blocks = asked(axum::Router::new().fallback(metadata)).await;
        assert_eq!(blocks.unwrap(), ["10.208.0.0/16", "100.64.0.0/16"]);
        let error = asked(axum::Router::new()).await.unwrap_err();
        assert_eq!(
            error.to_string(),
            "the metadata service answers 404 Not Found"
        );
    }
}
