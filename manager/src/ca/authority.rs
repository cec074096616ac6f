//! The cluster's certificate authority: creates the root certificate once, and signs node certificates with it.
//!
//! Only the public key of a signing request is used. The certificate authority sets the subject, the names and the
//! validity, so a node cannot request any rights.

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256,
};
use rustls::pki_types::{CertificateDer, CertificateSigningRequestDer, PrivatePkcs8KeyDer};
use time::{Duration, OffsetDateTime};

use swarmlet_core::model::{ClusterId, NodeId, Role, RootCa};

/// Validity of the root certificate, the same as in Docker Swarm.
const ROOT_VALIDITY: Duration = Duration::days(20 * 365);

/// Validity of a node certificate, the same as in Docker Swarm.
const NODE_VALIDITY: Duration = Duration::days(90);

/// Certificates are valid from this long before their creation, because the clocks of the nodes may differ by
/// minutes.
const BACKDATED: Duration = Duration::hours(1);

/// Size limit of a signing request. A request for a P-256 key has about 300 bytes.
const MAX_CSR_BYTES: usize = 16 * 1024;

/// Why a certificate could not be created.
#[derive(Debug, thiserror::Error)]
pub enum CaError {
    /// The signing request is invalid, too large, or not signed with its own key.
    #[error("invalid certificate signing request")]
    Request(#[source] Option<rcgen::Error>),
    /// swarmlet does not support the type of the key in the request.
    #[error("the key in the certificate signing request is not an ECDSA P-256 key")]
    Algorithm,
    /// The root certificate in the state is damaged, or the system provides no random bytes.
    #[error("cannot sign with the cluster's root key")]
    Root(#[source] rcgen::Error),
}

/// The node that a certificate is for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Subject<'a> {
    /// The node; `CN` in the certificate.
    pub(crate) node: &'a NodeId,
    /// The node's cluster; `O` in the certificate.
    pub(crate) cluster: &'a ClusterId,
    /// The node's role; `OU` in the certificate.
    pub(crate) role: Role,
}

/// Creates the root certificate of a new cluster.
pub(crate) fn new_root(cluster: &ClusterId, now: OffsetDateTime) -> Result<RootCa, CaError> {
    named_root("swarmlet-ca", cluster, now)
}

pub(crate) fn named_root(
    name: &str,
    cluster: &ClusterId,
    now: OffsetDateTime,
) -> Result<RootCa, CaError> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(CaError::Root)?;
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params
        .distinguished_name
        .push(DnType::OrganizationName, cluster.as_str());
    params.not_before = now - BACKDATED;
    params.not_after = now + ROOT_VALIDITY;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let certificate = params.self_signed(&key).map_err(CaError::Root)?;
    Ok(RootCa {
        certificate: certificate.der().to_vec(),
        key: key.serialize_der(),
    })
}

/// Signs the public key of a request (PKCS #10 in DER). Returns the certificate in DER.
pub(crate) fn sign(
    root: &RootCa,
    csr: &[u8],
    subject: Subject<'_>,
    now: OffsetDateTime,
) -> Result<Vec<u8>, CaError> {
    if csr.len() > MAX_CSR_BYTES {
        return Err(CaError::Request(None));
    }
    let mut request =
        CertificateSigningRequestParams::from_der(&CertificateSigningRequestDer::from(csr))
            .map_err(|error| CaError::Request(Some(error)))?;
    if rcgen::PublicKeyData::algorithm(&request.public_key) != &PKCS_ECDSA_P256_SHA256 {
        return Err(CaError::Algorithm);
    }
    request.params = node_params(subject, now)?;
    let certificate = request.signed_by(&issuer(root)?).map_err(CaError::Root)?;
    Ok(certificate.der().to_vec())
}

fn node_params(subject: Subject<'_>, now: OffsetDateTime) -> Result<CertificateParams, CaError> {
    let unit = format!("swarmlet-{}", subject.role);
    // The role is also a DNS name, so that a client can require that the server is a manager.
    let mut params = CertificateParams::new(vec![unit.clone(), subject.node.to_string()])
        .map_err(CaError::Root)?;
    params.distinguished_name = DistinguishedName::new();
    let name = &mut params.distinguished_name;
    name.push(DnType::CommonName, subject.node.as_str());
    name.push(DnType::OrganizationalUnitName, unit);
    name.push(DnType::OrganizationName, subject.cluster.as_str());
    params.not_before = now - BACKDATED;
    params.not_after = now + NODE_VALIDITY;
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

fn issuer(root: &RootCa) -> Result<Issuer<'static, KeyPair>, CaError> {
    let key = KeyPair::from_pkcs8_der_and_sign_algo(
        &PrivatePkcs8KeyDer::from(root.key.as_slice()),
        &PKCS_ECDSA_P256_SHA256,
    )
    .map_err(CaError::Root)?;
    Issuer::from_ca_cert_der(&CertificateDer::from(root.certificate.as_slice()), key)
        .map_err(CaError::Root)
}
