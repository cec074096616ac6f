//! Keys, certificate requests, and the certificates that answer challenges.

use rcgen::{
    CertificateParams, CustomExtension, DistinguishedName, Error, KeyPair, PKCS_ECDSA_P256_SHA256,
};
use swarmlet_core::model::Content;

/// A new private key in PEM.
pub(super) fn new_key() -> Result<Content, Error> {
    Ok(Content(generate()?.serialize_pem().into_bytes()))
}

/// A certificate request in DER.
pub(super) fn request(name: &str, key: &Content) -> Result<Vec<u8>, Error> {
    let key = KeyPair::from_pem(&String::from_utf8_lossy(&key.0))?;
    let mut params = CertificateParams::new([name.to_owned()])?;
    // Authorities refuse rcgen's default for the common name, and the server name may be too long for one.
    params.distinguished_name = DistinguishedName::new();
    Ok(params.serialize_request(&key)?.der().to_vec())
}

/// A certificate with the SHA-256 of the key authorization (RFC 8737, 3), and its key, in PEM.
pub(super) fn challenge(name: &str, digest: &[u8]) -> Result<Content, Error> {
    let key = generate()?;
    let mut params = CertificateParams::new([name.to_owned()])?;
    params.custom_extensions = vec![CustomExtension::new_acme_identifier(digest)];
    let pem = params.self_signed(&key)?.pem() + &key.serialize_pem();
    Ok(Content(pem.into_bytes()))
}

/// Every client and authority supports P-256, and it signs ten times faster than P-384 or RSA.
fn generate() -> Result<KeyPair, Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}
