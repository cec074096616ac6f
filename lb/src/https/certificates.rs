//! The certificates and challenges of the table, parsed.

use std::{collections::HashMap, sync::Arc};

use rustls::{
    crypto::ring::sign::any_supported_type,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    sign::{CertifiedKey, SingleCertAndKey},
};

use super::names::Names;
use crate::table::{Certificate, Table};

/// Everything that handshakes can show, and the key authorizations for HTTP-01.
#[derive(Default)]
pub(super) struct Certificates {
    pub(super) regular: Store,
    pub(super) challenges: Store,
    pub(super) http_challenges: Names<String>,
}

/// Certificates of one kind.
#[derive(Default)]
pub(super) struct Store {
    by_name: Names<Arc<SingleCertAndKey>>,
    /// Includes unusable texts, so that each text is parsed and reported once.
    by_pem: HashMap<Arc<str>, Option<Arc<SingleCertAndKey>>>,
}

/// Why a certificate is unusable. The parser's own errors are left out, because they can quote
/// lines of the key.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(crate) enum Flaw {
    #[error("no valid certificate in PEM format")]
    Chain,
    #[error("no unencrypted private key in PEM format")]
    Key,
    #[error(
        "unsupported private key: use ECDSA P-256 or P-384, Ed25519, or RSA with 2048 to 4096 bits"
    )]
    Algorithm,
    #[error("the private key does not belong to the first certificate")]
    Mismatch,
}

impl Certificates {
    pub(super) fn updated(&self, table: &Table) -> Self {
        let mut http_challenges = Names::default();
        for (name, answer) in &table.http_challenges {
            http_challenges.insert(std::slice::from_ref(name), answer);
        }
        Self {
            http_challenges,
            regular: self.regular.updated(&table.certificates, check),
            // The check refuses the critical extension of a challenge.
            challenges: self.challenges.updated(&table.challenges, parse),
        }
    }
}

impl Store {
    pub(super) fn find(&self, name: &str) -> Option<Arc<SingleCertAndKey>> {
        self.by_name.find(name).cloned()
    }

    fn updated(
        &self,
        listed: &[Certificate],
        read: fn(&str) -> Result<CertifiedKey, Flaw>,
    ) -> Self {
        let mut next = Self::default();
        for Certificate { names, pem } in listed {
            let (pem, parsed) = match self.by_pem.get_key_value(pem.as_str()) {
                Some((pem, parsed)) => (Arc::clone(pem), parsed.clone()),
                None => {
                    let parsed = read(pem).inspect_err(|error| {
                        tracing::error!(?names, %error, "cannot use a certificate");
                    });
                    (
                        pem.as_str().into(),
                        parsed.ok().map(|key| Arc::new(key.into())),
                    )
                }
            };
            if let Some(parsed) = &parsed {
                next.by_name.insert(names, parsed);
            }
            next.by_pem.insert(pem, parsed);
        }
        next
    }
}

/// Parses a chain and a key, and checks that they belong together.
pub(crate) fn check(pem: &str) -> Result<CertifiedKey, Flaw> {
    let parsed = parse(pem)?;
    match parsed.keys_match() {
        Ok(()) => Ok(parsed),
        Err(rustls::Error::InconsistentKeys(_)) => Err(Flaw::Mismatch),
        Err(_) => Err(Flaw::Chain),
    }
}

fn parse(pem: &str) -> Result<CertifiedKey, Flaw> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let chain = chain.ok().filter(|chain| !chain.is_empty());
    let chain = chain.ok_or(Flaw::Chain)?;
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|_| Flaw::Key)?;
    let key = any_supported_type(&key).map_err(|_| Flaw::Algorithm)?;
    Ok(CertifiedKey::new(chain, key))
}
