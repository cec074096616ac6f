//! The instance metadata service, version 2.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::http::request::Builder;
use hyper::{Request, StatusCode, Uri};
use swarmlet_core::model::Cidr;
use swarmlet_http_client::{HttpClient, OnlyReads};
use tokio::net::lookup_host;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::error::{AwsError, Result};

const ADDRESS: &str = "http://169.254.169.254";

const USUAL_ADDRESSES: [SocketAddr; 2] = [
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(169, 254, 169, 254)), 80),
    SocketAddr::new(
        IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
        80,
    ),
];

/// The service answers within milliseconds, unless a firewall blocks it.
const DEADLINE: Duration = Duration::from_secs(2);

/// The longest life of a session token.
const TOKEN_SECONDS: u32 = 6 * 3600;

/// What an EC2 instance knows about itself. It needs no permissions.
#[derive(Clone)]
pub struct Metadata {
    url: String,
    token: Arc<Mutex<Option<String>>>,
}

impl Metadata {
    /// The service of this host; `None` outside EC2. The variables are those of the SDKs of AWS.
    #[must_use]
    pub fn find() -> Option<Self> {
        if variable("AWS_EC2_METADATA_DISABLED")
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
        {
            return None;
        }
        let given = variable("AWS_EC2_METADATA_SERVICE_ENDPOINT");
        given
            .as_deref()
            .or_else(|| is_ec2().then_some(ADDRESS))
            .map(Self::at)
    }

    /// Where a service may answer on this host: at the usual addresses, and at the configured endpoint.
    pub async fn socket_addresses() -> Vec<SocketAddr> {
        let mut addresses = USUAL_ADDRESSES.to_vec();
        let url = Self::find().and_then(|service| service.url.parse::<Uri>().ok());
        if let Some((url, host)) = url.as_ref().and_then(|url| Some((url, url.host()?))) {
            let usual_port = if url.scheme_str() == Some("https") {
                443
            } else {
                80
            };
            let name = format!("{host}:{}", url.port_u16().unwrap_or(usual_port));
            // A name without an address leads no container anywhere either.
            let found = timeout(DEADLINE, lookup_host(name)).await;
            addresses.extend(found.into_iter().flatten().flatten());
        }
        addresses.sort();
        addresses.dedup();
        addresses
    }

    pub(crate) fn at(url: &str) -> Self {
        Self {
            url: url.trim_end_matches('/').to_owned(),
            token: Arc::default(),
        }
    }

    /// The `NAME=VALUE` with which [`find`](Self::find) has the same result in a container as in this process.
    #[must_use]
    pub fn variable_for_containers() -> String {
        match Self::find() {
            Some(service) => format!("AWS_EC2_METADATA_SERVICE_ENDPOINT={}", service.url),
            None => "AWS_EC2_METADATA_DISABLED=true".to_owned(),
        }
    }

    /// Whether this process could get the credentials of the instance's role, by version 2 or version 1 of the service.
    /// It reads only the role's name.
    pub async fn offers_role(&self) -> bool {
        const ROLES: &str = "iam/security-credentials/";
        let without_token = Request::get(format!("{}/latest/meta-data/{ROLES}", self.url));
        let (second, first) = tokio::join!(self.required(ROLES), ask(without_token));
        second.or(first).is_ok_and(|role| !role.is_empty())
    }

    /// Such as `i-0123456789abcdef0`.
    pub async fn instance_id(&self) -> Result<String> {
        self.required("instance-id").await
    }

    /// Such as `eu-west-1a`.
    pub async fn zone(&self) -> Result<String> {
        self.required("placement/availability-zone").await
    }

    /// The private address of the first interface; `None` if the instance has only IPv6.
    pub async fn address(&self) -> Result<Option<String>> {
        self.get("local-ipv4").await
    }

    /// The IPv4 blocks of the whole VPC.
    pub async fn vpc_blocks(&self) -> Result<Vec<Cidr>> {
        let mac = self.required("mac").await?;
        let blocks = self
            .required(&format!(
                "network/interfaces/macs/{mac}/vpc-ipv4-cidr-blocks"
            ))
            .await?;
        let parse = |line: &str| {
            line.parse()
                .map_err(|_| AwsError::malformed("address block"))
        };
        blocks.lines().map(parse).collect()
    }

    pub(crate) async fn required(&self, path: &str) -> Result<String> {
        self.get(path)
            .await?
            .ok_or_else(|| AwsError::malformed(path))
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Option<String>> {
        let mut answer = self.get_once(path).await;
        if let Err(AwsError::Metadata(StatusCode::UNAUTHORIZED)) = answer {
            self.token.lock().await.take();
            answer = self.get_once(path).await;
        }
        match answer {
            Err(AwsError::Metadata(StatusCode::NOT_FOUND)) => Ok(None),
            answer => answer.map(Some),
        }
    }

    async fn get_once(&self, path: &str) -> Result<String> {
        let known = self.token.lock().await.clone();
        let token = match known {
            Some(token) => token,
            None => {
                let login = Request::put(format!("{}/latest/api/token", self.url));
                let token =
                    ask(login.header("x-aws-ec2-metadata-token-ttl-seconds", TOKEN_SECONDS))
                        .await?;
                self.token.lock().await.insert(token).clone()
            }
        };
        let request = Request::get(format!("{}/latest/meta-data/{path}", self.url));
        ask(request.header("x-aws-ec2-metadata-token", token)).await
    }
}

/// Asks a service of the local machine for a text.
pub(crate) async fn ask(request: Builder) -> Result<String> {
    let response = HttpClient::default()
        .send(request.extension(OnlyReads).body(Bytes::new())?, DEADLINE)
        .await?;
    match response.status() {
        StatusCode::OK => Ok(String::from_utf8_lossy(response.body()).trim().to_owned()),
        status => Err(AwsError::Metadata(status)),
    }
}

/// A variable of the environment, unless it is empty.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Nitro instances name their vendor, and Xen instances have a prefix in their UUID.
fn is_ec2() -> bool {
    let begins =
        |path, text| std::fs::read_to_string(path).is_ok_and(|found| found.starts_with(text));
    begins("/sys/class/dmi/id/sys_vendor", "Amazon EC2") || begins("/sys/hypervisor/uuid", "ec2")
}
