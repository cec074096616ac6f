//! Reads the certificate of a published name: a chain and its private key in one PEM text.

use std::ops::Range;

use rustls::crypto::ring::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use swarmlet_core::model::{FileSpec, InvalidSpec, PortTls, ServiceSpec, Timestamp};
use x509_parser::extensions::GeneralName;
use x509_parser::time::ASN1Time;

/// Every routing table contains the text. A chain of four large certificates with its key has 12 KiB.
const MAX_BYTES: usize = 32 << 10;

/// The first certificate of a chain that comes with its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leaf {
    /// When it is valid.
    pub valid: Range<Timestamp>,
    /// The certificate itself.
    pub der: CertificateDer<'static>,
    names: Vec<String>,
}

/// Why a balancer could not serve a certificate. No error contains a part of the key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unusable {
    /// The text exceeds the limit.
    #[error("it is larger than {} KiB: expected only one chain and its key", MAX_BYTES >> 10)]
    TooLarge,
    /// The text has no readable certificate.
    #[error(
        "it contains no certificate in PEM: expected chain and key, as from `cat fullchain.pem privkey.pem`"
    )]
    NoCertificate,
    /// rustls refuses the first certificate.
    #[error(
        "its first certificate is not supported: expected X.509 version 3, without unknown critical extensions"
    )]
    UnsupportedCertificate,
    /// The text has no readable key.
    #[error(
        "it contains no unencrypted private key in PEM: expected chain and key, as from `cat fullchain.pem privkey.pem`"
    )]
    NoKey,
    /// The key's algorithm or size is not supported.
    #[error(
        "its key is not supported: use RSA with 2048 to 4096 bits, ECDSA with P-256 or P-384, or Ed25519"
    )]
    UnsupportedKey,
    /// The key belongs to another certificate.
    #[error(
        "its key does not belong to its first certificate: put the server's certificate before the CA certificates"
    )]
    OtherKey,
    /// A name is not among the subject alternative names.
    #[error("it is not valid for {0}: its subject alternative names are [{1}]")]
    OtherName(String, String),
    /// The validity has ended.
    #[error("it expired at {0}")]
    Expired(Timestamp),
}

/// A secret cannot be the certificate of a port.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("secret {name} cannot be used for TLS: {flaw}")]
pub struct UnusableSecret {
    name: String,
    flaw: Unusable,
}

/// Checks a secret that is not stored yet against the ports of a service that use it, as passwords or as a certificate.
///
/// # Errors
/// The balancers could not use it.
pub fn check_port_secret(
    service: &ServiceSpec,
    secret: &FileSpec,
    now: Timestamp,
) -> Result<(), InvalidSpec> {
    if service
        .password_secrets()
        .any(|(name, _)| name == secret.name)
    {
        swarmlet_core::guards::check_passwords(secret)?;
    }
    for tls in service
        .tls()
        .filter(|tls| tls.secret.as_ref() == Some(&secret.name))
    {
        Leaf::check_secret(secret, &tls.names, now)
            .map_err(|error| InvalidSpec(error.to_string()))?;
    }
    Ok(())
}

impl Leaf {
    /// Reads a chain and its key.
    ///
    /// # Errors
    /// One of them is missing or unsupported, or they do not belong together.
    pub fn read(pem: &[u8]) -> Result<Self, Unusable> {
        if pem.len() > MAX_BYTES {
            return Err(Unusable::TooLarge);
        }
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
        let chain = chain.map_err(|_| Unusable::NoCertificate)?;
        let leaf = chain
            .first()
            .and_then(Self::parse)
            .ok_or(Unusable::NoCertificate)?;
        let key = PrivateKeyDer::from_pem_slice(pem).map_err(|_| Unusable::NoKey)?;
        let key = default_provider().key_provider.load_private_key(key);
        let key = CertifiedKey::new(chain, key.map_err(|_| Unusable::UnsupportedKey)?);
        match key.keys_match() {
            Err(rustls::Error::InconsistentKeys(_)) => Err(Unusable::OtherKey),
            Err(_) => Err(Unusable::UnsupportedCertificate),
            Ok(()) => Ok(leaf),
        }
    }

    /// Checks that the certificate is valid for all these names.
    ///
    /// # Errors
    /// A name is missing, or the certificate has expired.
    pub fn check(&self, names: &[String], now: Timestamp) -> Result<(), Unusable> {
        if let Some(name) = names.iter().find(|name| !self.covers(name)) {
            return Err(Unusable::OtherName(name.clone(), self.names.join(", ")));
        }
        if self.valid.end <= now {
            return Err(Unusable::Expired(self.valid.end));
        }
        Ok(())
    }

    /// Reads and checks the content of a secret.
    ///
    /// # Errors
    /// Those of [`read`](Self::read) and [`check`](Self::check).
    pub fn check_secret(
        secret: &FileSpec,
        names: &[String],
        now: Timestamp,
    ) -> Result<(), UnusableSecret> {
        let checked = Self::read(&secret.content.0).and_then(|leaf| leaf.check(names, now));
        checked.map_err(|flaw| UnusableSecret {
            name: secret.name.clone(),
            flaw,
        })
    }

    fn covers(&self, name: &str) -> bool {
        let name = PortTls::normal_name(name);
        let wildcard = name
            .split_once('.')
            .map(|(_, domain)| format!("*.{domain}"));
        self.names.contains(&name) || wildcard.is_some_and(|name| self.names.contains(&name))
    }

    fn parse(der: &CertificateDer<'static>) -> Option<Self> {
        let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
        let alternative = parsed.subject_alternative_name().ok()?;
        let names = alternative
            .iter()
            .flat_map(|found| &found.value.general_names);
        let names = names.filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(PortTls::normal_name(name)),
            _ => None,
        });
        let time = |at: ASN1Time| Timestamp(u64::try_from(at.timestamp()).unwrap_or(0) * 1000);
        let validity = parsed.validity();
        Some(Self {
            valid: time(validity.not_before)..time(validity.not_after),
            der: der.clone(),
            names: names.collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn made() -> (String, String) {
        let names = ["Example.com".to_owned(), "*.example.com".to_owned()];
        let made = rcgen::generate_simple_self_signed(names).unwrap();
        (made.cert.pem(), made.signing_key.serialize_pem())
    }

    #[test]
    fn chain_and_key_must_belong_together() {
        let ((certificate, key), (other, _)) = (made(), made());
        let error = |parts: &[&str]| Leaf::read(parts.concat().as_bytes()).err();
        assert_eq!(error(&[&certificate, &other, &key]), None);
        assert_eq!(
            error(&[&key.replace('\n', "\r\n"), "a comment\n", &certificate]),
            None
        );
        assert_eq!(
            error(&[&other, &certificate, &key]),
            Some(Unusable::OtherKey)
        );
        assert_eq!(error(&[&certificate]), Some(Unusable::NoKey));
        assert_eq!(error(&[&key]), Some(Unusable::NoCertificate));
        assert_eq!(
            error(&[&certificate.repeat(100), &key]),
            Some(Unusable::TooLarge)
        );
    }

    #[test]
    fn a_wildcard_covers_one_label() {
        let (certificate, key) = made();
        let leaf = Leaf::read((certificate + &key).as_bytes()).unwrap();
        let check = |name: &str, now| leaf.check(&[name.to_owned()], now);
        for name in ["example.com", "Shop.example.com", "*.example.com"] {
            assert_eq!(check(name, leaf.valid.start), Ok(()), "{name}");
        }
        for name in ["a.b.example.com", "*.b.example.com", "example.org"] {
            assert!(
                matches!(check(name, leaf.valid.start), Err(Unusable::OtherName(..))),
                "{name}"
            );
        }
        let end = leaf.valid.end;
        assert_eq!(check("example.com", end), Err(Unusable::Expired(end)));
    }
}
