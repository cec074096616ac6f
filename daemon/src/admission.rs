//! Requests membership of a cluster. Asks one manager after the other until one of them signs this node's
//! certificate. The digest in the token authenticates the managers.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use swarmlet_aws::{Client, ClusterName, Proof, Purpose};
use swarmlet_core::model::{Availability, NodeDescription, Role};
use swarmlet_proto::identity::{Identity, NewKey, new_key_and_csr};
use swarmlet_proto::token::JoinToken;
use swarmlet_proto::transport::{JoinError, pinned_channel};
use swarmlet_proto::v1;
use swarmlet_proto::v1::ca_client::CaClient;
use tonic::Code;

use crate::advertise::{advertise, check_listens};
use crate::network::try_port;
use crate::resolve::resolve;
use crate::settings::Settings;

/// Deadline for a manager to sign; it may have to wait for an election.
const SIGN_DEADLINE: Duration = Duration::from_secs(15);

/// The parameters of `join`.
pub(crate) struct JoinOptions {
    pub(crate) credential: Credential,
    pub(crate) remotes: Vec<String>,
    pub(crate) advertise: String,
    pub(crate) availability: Availability,
}

/// How the node and the managers recognise each other.
pub(crate) enum Credential {
    Token(JoinToken),
    /// The IAM role of this instance, and the digest of the root from the cluster's parameter.
    Aws(ClusterName, [u8; 32]),
}

impl Credential {
    fn root(&self) -> [u8; 32] {
        match self {
            Self::Token(token) => token.ca_digest,
            Self::Aws(_, root) => *root,
        }
    }

    pub(crate) fn aws_cluster(&self) -> Option<ClusterName> {
        match self {
            Self::Token(_) => None,
            Self::Aws(name, _) => Some(name.clone()),
        }
    }

    /// The secret, or the proof for a certificate request.
    async fn present(&self, csr: &[u8]) -> Result<(String, Option<v1::AwsProof>)> {
        let cluster = match self {
            Self::Token(token) => return Ok((token.secret.to_string(), None)),
            Self::Aws(name, _) => &name.to_string(),
        };
        let (client, _) =
            Client::of_instance().context("the daemon finds no instance metadata service")?;
        let Proof {
            stamp,
            key_id,
            token,
            signature,
        } = client
            .prove(Purpose {
                cluster,
                root: self.root(),
                csr,
            })
            .await?;
        Ok((
            String::new(),
            Some(v1::AwsProof {
                stamp,
                key_id,
                token,
                signature,
            }),
        ))
    }
}

/// Result of joining.
pub(crate) struct Joined {
    pub(crate) identity: Identity,
    pub(crate) advertise: SocketAddr,
    pub(crate) raft_id: Option<u64>,
    pub(crate) managers: Vec<SocketAddr>,
    pub(crate) incarnation: u64,
}

/// Requests membership. This also determines the address in `description`. `obstacle` is the reason
/// why this node could not be a manager.
///
/// # Errors
/// A refusal, immediately and with its reason. If no manager could be reached, the reason for each
/// address.
pub(crate) async fn join(
    options: &JoinOptions,
    settings: &Settings,
    description: &NodeDescription,
    obstacle: Option<String>,
) -> Result<Joined> {
    let obstacle = obstacle.unwrap_or_default();
    let mut failures: Vec<String> = Vec::new();
    for remote in &options.remotes {
        let addresses = match resolve(remote).await {
            Ok(addresses) => addresses,
            Err(error) => {
                failures.push(format!("{error}; {}", error.remedy()));
                continue;
            }
        };
        for address in addresses {
            match ask(options, address, settings, description, &obstacle).await {
                Ok(joined) => return Ok(joined),
                Err(Failure::Final(error)) => return Err(error),
                Err(Failure::Elsewhere(error)) => failures.push(format!("{error:#}")),
            }
        }
    }
    bail!("{}", failures.join("; "))
}

/// Why a request to one manager failed.
enum Failure {
    /// Other managers would give the same answer.
    Final(anyhow::Error),
    /// Another manager may be able to help.
    Elsewhere(anyhow::Error),
}

async fn ask(
    options: &JoinOptions,
    address: SocketAddr,
    settings: &Settings,
    description: &NodeDescription,
    obstacle: &str,
) -> Result<Joined, Failure> {
    let listen = settings.stored.listen;
    let own = advertise(&options.advertise, listen, Some(address)).map_err(Failure::Final)?;
    if own == address {
        return Err(Failure::Elsewhere(anyhow::anyhow!(
            "{address} is this node's own address: use the address of a manager of the swarm"
        )));
    }
    let tried = try_port(settings, own.ip()).await;
    tried.map_err(Failure::Final)?;
    let channel = pinned_channel(address, options.credential.root())
        .await
        .map_err(|error| match error {
            // In the parameter, the address of a former manager may belong to a host of another cluster by now.
            JoinError::WrongDigest { .. } if options.credential.aws_cluster().is_none() => {
                Failure::Final(error.into())
            }
            other => Failure::Elsewhere(other.into()),
        })?;
    let key = new_key_and_csr().map_err(|error| Failure::Final(error.into()))?;
    let (secret, aws) = options
        .credential
        .present(&key.csr)
        .await
        .map_err(Failure::Final)?;
    let request = v1::JoinRequest {
        secret,
        aws,
        csr: key.csr.clone(),
        address: own.to_string(),
        availability: options.availability.to_string(),
        obstacle_to_manager: check_listens(listen.ip(), own.ip())
            .map_or_else(|error| error.to_string(), |()| obstacle.to_owned()),
        description: Some(v1::NodeDescription {
            address: own.ip().to_string(),
            ..description.into()
        }),
    };
    let mut client = CaClient::new(channel);
    let answer = match tokio::time::timeout(SIGN_DEADLINE, client.join(request)).await {
        Ok(Ok(answer)) => answer.into_inner(),
        Ok(Err(status)) => {
            let error = anyhow::anyhow!("{}", status.message());
            return Err(match status.code() {
                Code::Unavailable | Code::Unknown | Code::DeadlineExceeded | Code::Cancelled => {
                    Failure::Elsewhere(error.context(format!(
                        "the manager at {address} cannot process the request"
                    )))
                }
                _ => Failure::Final(error),
            });
        }
        Err(_) => {
            return Err(Failure::Elsewhere(anyhow::anyhow!(
                "the manager at {address} did not respond within {} s",
                SIGN_DEADLINE.as_secs()
            )));
        }
    };
    read(answer, key, own).map_err(Failure::Final)
}

fn read(answer: v1::JoinResponse, key: NewKey, advertise: SocketAddr) -> Result<Joined> {
    let identity = Identity::new(answer.certificate, key.key, answer.root)
        .context("invalid response from the manager")?;
    let managers = answer
        .managers
        .iter()
        .map(|manager| manager.address.parse())
        .collect::<Result<Vec<SocketAddr>, _>>()
        .context("invalid response from the manager")?;
    let raft_id = (identity.role == Role::Manager).then_some(answer.raft_id);
    Ok(Joined {
        identity,
        advertise,
        raft_id,
        managers,
        incarnation: answer.incarnation,
    })
}
