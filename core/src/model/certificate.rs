//! Certificates of published names that the cluster orders by ACME (RFC 8555).

use std::time::Duration;

use super::file::Content;
use super::time::{Timestamp, Version};

/// A certificate authority that speaks ACME.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcmeAuthority {
    /// The URL of its directory.
    pub directory: String,
    /// Certificates in PEM that identify its server. If this is empty, the roots of the leader's host apply.
    pub roots: String,
}

impl AcmeAuthority {
    /// The directory of the default authority.
    pub const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

    /// The directory for trials. It has higher rate limits, and browsers do not trust its certificates.
    pub const LETS_ENCRYPT_STAGING: &str = "https://acme-staging-v02.api.letsencrypt.org/directory";
}

impl Default for AcmeAuthority {
    fn default() -> Self {
        Self {
            directory: Self::LETS_ENCRYPT.to_owned(),
            roots: String::new(),
        }
    }
}

/// The cluster's account at an authority. The key alone identifies it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcmeAccount {
    /// Index of the last change.
    pub version: Version,
    /// Where certificates are ordered.
    pub authority: AcmeAuthority,
    /// The private key, PKCS #8 in DER.
    pub key: Content,
}

/// Everything that the cluster knows about the certificate of one name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Certificate {
    /// The server name.
    pub name: String,
    /// Index of the last change; zero for a record that is not stored yet.
    pub version: Version,
    /// The certificate that balancers serve.
    pub issued: Option<IssuedCertificate>,
    /// The order in progress.
    pub order: Option<AcmeOrder>,
    /// What has failed since the last certificate was issued.
    pub failure: Option<AcmeFailure>,
    /// Whether the next order tries HTTP-01 first, because TLS-ALPN-01 was the last challenge to fail.
    pub prefers_http: bool,
}

/// A certificate from an authority.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuedCertificate {
    /// The chain and the private key, in PEM.
    pub pem: Content,
    /// The directory of the authority.
    pub directory: String,
    /// The begin of its validity.
    pub not_before: Timestamp,
    /// The end of its validity.
    pub not_after: Timestamp,
    /// When the cluster received it.
    pub obtained_at: Timestamp,
    /// When to order the next one.
    pub renew_at: Timestamp,
    /// When to ask the authority for the time to renew (ARI, RFC 9773).
    pub ask_at: Timestamp,
}

impl IssuedCertificate {
    pub(crate) fn lifetime(&self) -> Duration {
        self.not_after.since(self.not_before)
    }
}

/// What a leader needs to continue an order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcmeOrder {
    /// The order's URL at the authority.
    pub url: String,
    /// The private key of the ordered certificate, in PEM.
    pub key: Content,
    /// The certificate that answers the challenge (RFC 8737) with its key, in PEM. Empty if the authority has
    /// validated the name before, or if the order uses HTTP-01.
    pub challenge: Content,
    /// The answer to HTTP-01 (RFC 8555, 8.3), which begins with the token and a dot. Empty for other orders.
    pub key_authorization: String,
    /// Routing tables of this version or later contain the challenge. `apply` sets it.
    pub shown: Version,
}

/// Failed attempts to get a certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AcmeFailure {
    /// Why the last attempt failed.
    pub reason: String,
    /// Number of orders that the authority has refused. These count against its rate limits.
    pub refusals: u32,
    /// Number of attempts without a verdict, since the last refusal.
    pub interruptions: u32,
    /// When to try again.
    pub retry_at: Timestamp,
}
