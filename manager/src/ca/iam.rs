//! Admits EC2 instances by their IAM roles.

use std::net::IpAddr;
use std::time::Duration;

use swarmlet_aws::{AwsError, Caller, Client, Proof, Purpose};
use swarmlet_core::model::Cluster;
use swarmlet_proto::token::ca_digest;
use swarmlet_proto::v1;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::Status;

/// A manager that forwards the request waits for 10 s.
const DEADLINE: Duration = Duration::from_secs(7);

/// Anyone who reaches the port can cause a request to STS, so their number is limited.
static AT_ONCE: Semaphore = Semaphore::const_new(16);

/// Returns the instance that has signed a certificate request, and its zone.
///
/// # Errors
/// `unauthenticated` if the cluster does not trust the caller.
pub(super) async fn verify(
    cluster: &Cluster,
    proof: v1::AwsProof,
    csr: &[u8],
    source: IpAddr,
) -> Result<(Caller, String), Status> {
    let trust = cluster.spec.aws.as_ref();
    let trust = trust.ok_or_else(|| {
        Status::unauthenticated("this cluster was not created by `join --aws`: join with a token")
    })?;
    let (client, _) = Client::of_instance().ok_or_else(|| {
        Status::failed_precondition(
            "the leader is not an EC2 instance, so it cannot verify hosts that join with \
             --aws: join with a token; or demote the leader with `swarmlet node demote \
             NODE`",
        )
    })?;
    let purpose = Purpose {
        cluster: &trust.name,
        root: ca_digest(&cluster.root_ca.certificate),
        csr,
    };
    let v1::AwsProof {
        stamp,
        key_id,
        token,
        signature,
    } = proof;
    let checks = async {
        let _turn = AT_ONCE.acquire().await;
        let caller = client
            .verify(
                purpose,
                &Proof {
                    stamp,
                    key_id,
                    token,
                    signature,
                },
            )
            .await
            .map_err(refused)?;
        let Caller {
            account,
            role,
            instance,
        } = &caller;
        if *account != trust.account {
            return Err(Status::unauthenticated(format!(
                "the cluster accepts no instances of account {account}"
            )));
        }
        if !trust.roles().any(|listed| listed == role) {
            return Err(Status::unauthenticated(format!(
                "the cluster does not list the IAM role {role}: on a manager, run `swarmlet cluster update \
                 --worker-role-add {role}`"
            )));
        }
        // A user who may assume the role can choose any id, and stolen credentials work from any host.
        match client.zone_of(instance, source).await.map_err(refused)? {
            Some(zone) => Ok((caller, zone)),
            None => Err(Status::unauthenticated(format!(
                "{source} is not an address of instance {instance}"
            ))),
        }
    };
    let late = |_| Status::unavailable("AWS is unreachable from the leader");
    timeout(DEADLINE, checks).await.map_err(late)?
}

fn refused(error: AwsError) -> Status {
    let text = format!("the leader cannot verify the instance: {error}");
    match error.is_transient() {
        true => Status::unavailable(text),
        false => Status::unauthenticated(text),
    }
}
