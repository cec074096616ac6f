//! A node's identity: its certificate and key, on disk and as other nodes see it.
//!
//! Every certificate of a cluster has `CN` = node id, `OU` = [`role_name`] and `O` = cluster id. Its DNS names are
//! the role's name and the node id, so that a client can require a server with a certain role.

mod file;

use std::fmt;
use std::num::NonZeroU64;

use rustls::crypto::ring::default_provider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::sign::CertifiedKey;
use swarmlet_core::model::{ClusterId, NodeId, Role, Timestamp};
use x509_parser::prelude::{FromDer, X509Certificate, X509Name};
use x509_parser::x509::AttributeTypeAndValue;
use zeroize::Zeroizing;

/// The common name of the root certificate of a [drill](swarmlet_core::drill).
pub const DRILL_ROOT: &str = "swarmlet-drill-ca";

/// The name of a role in certificates. Clients use it as the server name.
#[must_use]
pub fn role_name(role: Role) -> &'static str {
    match role {
        Role::Worker => "swarmlet-worker",
        Role::Manager => "swarmlet-manager",
    }
}

/// A node's certificate, its key, and the root certificate that it trusts.
///
/// `node`, `cluster`, `role` and the validity are read from the certificate, so that they always match it.
#[derive(Clone)]
pub struct Identity {
    /// The node.
    pub node: NodeId,
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its role.
    pub role: Role,
    /// When its certificate becomes valid.
    pub not_before: Timestamp,
    /// When its certificate expires.
    pub not_after: Timestamp,
    /// The certificate in DER.
    pub certificate: CertificateDer<'static>,
    /// Its private key, PKCS #8 in DER.
    pub key: Zeroizing<Vec<u8>>,
    /// The cluster's root certificate in DER.
    pub root: CertificateDer<'static>,
}

/// Another node, as its verified certificate identifies it.
///
/// Servers of this crate attach it to each request as an extension if the caller has a certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerIdentity {
    /// The node.
    pub node: NodeId,
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its role.
    pub role: Role,
    /// When its certificate expires. Connections that use it end at the same time. The certificate may already
    /// have expired: see [`GRACE`](crate::tls::GRACE).
    pub not_after: Timestamp,
}

/// A new key, and the request for its certificate.
pub struct NewKey {
    /// Private key, PKCS #8 in DER.
    pub key: Zeroizing<Vec<u8>>,
    /// PKCS #10 request in DER. Only its public key is used.
    pub csr: Vec<u8>,
}

/// The errors of an identity.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A certificate cannot be read, or lacks a name that every certificate of a cluster has.
    #[error("unusable certificate: {0}")]
    Certificate(String),
    /// The private key cannot be read or belongs to another certificate.
    #[error("unusable private key")]
    Key(#[source] rustls::Error),
    /// A key could not be created.
    #[error("cannot generate a key and its certificate request")]
    Request(#[source] rcgen::Error),
    /// The file exists, but does not contain one certificate, one key and one root.
    #[error("{path} is damaged: {reason}")]
    Damaged {
        /// Path of the file.
        path: String,
        /// The problem.
        reason: String,
    },
    /// A later release has written the file.
    #[error("cannot read {path}")]
    Newer {
        /// Path of the file.
        path: String,
        /// Its format.
        source: crate::format::NewerFormat,
    },
    /// An operation of the file system failed.
    #[error("cannot {action} {path}")]
    Io {
        /// The operation.
        action: &'static str,
        /// The path that it was applied to.
        path: String,
        /// The system's error.
        #[source]
        source: std::io::Error,
    },
}

/// Creates a key pair and a request for its certificate.
///
/// # Errors
/// [`IdentityError::Request`] if the system's random number generator fails.
pub fn new_key_and_csr() -> Result<NewKey, IdentityError> {
    // Explicit, because the library's default can change with an update: a handshake with a P-384 key takes much
    // longer.
    let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
        .map_err(IdentityError::Request)?;
    let csr = rcgen::CertificateParams::default()
        .serialize_request(&pair)
        .map_err(IdentityError::Request)?;
    Ok(NewKey {
        key: Zeroizing::new(pair.serialize_der()),
        csr: csr.der().to_vec(),
    })
}

// === impl Identity ===

impl Identity {
    /// Combines the certificates from the authority with the node's own key.
    ///
    /// This function does not check whether the root signed the certificate. Both sides of each TLS handshake do
    /// that anyway.
    ///
    /// # Errors
    /// [`IdentityError::Certificate`] or [`IdentityError::Key`] if one of them cannot be read, or if the key does
    /// not match the certificate.
    pub fn new(
        certificate: impl Into<Vec<u8>>,
        key: Zeroizing<Vec<u8>>,
        root: impl Into<Vec<u8>>,
    ) -> Result<Self, IdentityError> {
        let certificate = CertificateDer::from(certificate.into());
        let root = CertificateDer::from(root.into());
        parse(&root)?;
        let subject = Subject::read(&parse(&certificate)?)?;
        let identity = Self {
            node: subject.node,
            cluster: subject.cluster,
            role: subject.role,
            not_before: subject.not_before,
            not_after: subject.not_after,
            certificate,
            key,
            root,
        };
        identity.check_key().map_err(IdentityError::Key)?;
        Ok(identity)
    }

    /// A number for the node's [drill](swarmlet_core::drill); `None` in any other cluster.
    #[must_use]
    pub fn drill(&self) -> Option<NonZeroU64> {
        let root = parse(&self.root).ok()?;
        let name = only("common name", root.subject(), X509Name::iter_common_name).ok()?;
        let digest = crate::token::ca_digest(&self.root);
        NonZeroU64::new(u64::from_le_bytes(*digest.first_chunk()?) | 1)
            .filter(|_| name == DRILL_ROOT)
    }

    /// Checks that the key is usable and matches the certificate.
    fn check_key(&self) -> Result<(), rustls::Error> {
        let chain = vec![self.certificate.clone()];
        CertifiedKey::from_der(chain, self.private_key(), &default_provider()).map(drop)
    }

    /// The private key in the TLS library's format.
    pub(crate) fn private_key(&self) -> PrivateKeyDer<'static> {
        PrivatePkcs8KeyDer::from(self.key.to_vec()).into()
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity")
            .field("node", &self.node)
            .field("cluster", &self.cluster)
            .field("role", &self.role)
            .finish_non_exhaustive()
    }
}

// === impl PeerIdentity ===

impl PeerIdentity {
    /// Reads the peer's identity from its certificate chain, which starts with its own certificate. The chain must
    /// already have been verified.
    ///
    /// # Errors
    /// [`IdentityError::Certificate`] unless the first certificate names exactly one node,
    /// cluster and role.
    pub fn from_certificates(chain: &[CertificateDer<'_>]) -> Result<Self, IdentityError> {
        let first = chain
            .first()
            .ok_or_else(|| IdentityError::Certificate("the chain is empty".to_owned()))?;
        let subject = Subject::read(&parse(first)?)?;
        Ok(Self {
            node: subject.node,
            cluster: subject.cluster,
            role: subject.role,
            not_after: subject.not_after,
        })
    }
}

/// The subject of a node's certificate.
struct Subject {
    node: NodeId,
    cluster: ClusterId,
    role: Role,
    not_before: Timestamp,
    not_after: Timestamp,
}

impl Subject {
    fn read(certificate: &X509Certificate<'_>) -> Result<Self, IdentityError> {
        let bad = |reason: String| IdentityError::Certificate(reason);
        let name = certificate.subject();
        let node = only("common name", name, X509Name::iter_common_name)?;
        let cluster = only("organization", name, X509Name::iter_organization)?;
        let role = only(
            "organizational unit",
            name,
            X509Name::iter_organizational_unit,
        )?;
        Ok(Self {
            node: NodeId::parse(node).map_err(|error| bad(format!("common name: {error}")))?,
            cluster: ClusterId::parse(cluster)
                .map_err(|error| bad(format!("organization: {error}")))?,
            role: [Role::Worker, Role::Manager]
                .into_iter()
                .find(|&known| role_name(known) == role)
                .ok_or_else(|| bad(format!("unknown role {role:?}")))?,
            not_before: moment(certificate.validity().not_before.timestamp()),
            not_after: moment(certificate.validity().not_after.timestamp()),
        })
    }
}

fn parse<'a>(der: &'a CertificateDer<'_>) -> Result<X509Certificate<'a>, IdentityError> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        Ok(_) => Err(IdentityError::Certificate(
            "extra bytes after its end".to_owned(),
        )),
        Err(error) => Err(IdentityError::Certificate(error.to_string())),
    }
}

/// The value of an attribute that must occur exactly once. If there were two, different programs could use
/// different ones.
fn only<'a, I>(
    what: &str,
    name: &'a X509Name<'a>,
    attributes: impl FnOnce(&'a X509Name<'a>) -> I,
) -> Result<&'a str, IdentityError>
where
    I: Iterator<Item = &'a AttributeTypeAndValue<'a>>,
{
    let bad = |reason: String| IdentityError::Certificate(reason);
    let mut attributes = attributes(name);
    let (Some(first), None) = (attributes.next(), attributes.next()) else {
        return Err(bad(format!("it must have exactly one {what}")));
    };
    first
        .as_str()
        .map_err(|error| bad(format!("{what}: {error}")))
}

/// Converts seconds since 1970 to a timestamp. Earlier dates become 1970.
fn moment(seconds: i64) -> Timestamp {
    Timestamp(u64::try_from(seconds).unwrap_or(0).saturating_mul(1000))
}
