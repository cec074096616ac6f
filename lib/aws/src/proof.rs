//! Proves the identity of an instance to a manager. The instance signs an `sts:GetCallerIdentity` request, and the
//! manager sends it to STS. Neither needs an IAM permission.

use crate::client::{Call, Client, Proof};
use crate::error::{AwsError, Result};
use crate::signature::{hex, sha256};
use crate::xml::Xml;

pub(crate) const STS: (&str, &str) = ("sts", "2011-06-15");

/// What a proof is good for. A stolen proof is useless for any other cluster or key.
#[derive(Debug, Clone, Copy)]
pub struct Purpose<'a> {
    /// The name of the cluster.
    pub cluster: &'a str,
    /// The digest of its root certificate.
    pub root: [u8; 32],
    /// The certificate request, which contains the public key.
    pub csr: &'a [u8],
}

/// An instance, as STS knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// Twelve digits.
    pub account: String,
    /// The name of the IAM role, without its path.
    pub role: String,
    /// The name of the role's session. EC2 sets it to the id of the instance.
    pub instance: String,
}

impl Client {
    /// Asks who this instance is.
    pub async fn identity(&self) -> Result<Caller> {
        caller(&self.xml(question()).await?)
    }

    /// Signs the request with which a manager can check this instance.
    pub async fn prove(&self, purpose: Purpose<'_>) -> Result<Proof> {
        // The answer corrects a wrong clock. The manager could not do that.
        self.identity().await?;
        self.sign(&purpose.call()).await
    }

    /// Asks STS who has signed a proof for this purpose.
    pub async fn verify(&self, purpose: Purpose<'_>, proof: &Proof) -> Result<Caller> {
        // These values become part of the header that lists what is signed. They must not add another list.
        let parts = [&proof.stamp, &proof.key_id, &proof.signature];
        if !parts
            .iter()
            .flat_map(|part| part.bytes())
            .all(|byte| byte.is_ascii_alphanumeric())
        {
            return Err(AwsError::Request(
                "the signature has invalid characters".to_owned(),
            ));
        }
        caller(&Xml::parse(&self.send(&purpose.call(), proof).await?)?)
    }
}

impl Purpose<'_> {
    fn call(self) -> Call {
        let mut call = question();
        call.headers.extend([
            ("x-swarmlet-cluster", self.cluster.to_owned()),
            ("x-swarmlet-root", hex(&self.root)),
            ("x-swarmlet-key", sha256(self.csr)),
        ]);
        call
    }
}

fn question() -> Call {
    Call::query(STS, "GetCallerIdentity", &[])
}

fn caller(answer: &Xml) -> Result<Caller> {
    let arn = answer.one("GetCallerIdentityResult/Arn")?;
    match arn.split([':', '/']).collect::<Vec<_>>()[..] {
        ["arn", _, "sts", "", account, "assumed-role", role, instance]
            if instance.starts_with("i-") =>
        {
            Ok(Caller {
                account: account.to_owned(),
                role: role.to_owned(),
                instance: instance.to_owned(),
            })
        }
        _ => Err(AwsError::NoInstance(arn)),
    }
}
