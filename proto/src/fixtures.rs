//! A certificate authority for tests.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use swarmlet_core::model::{ClusterId, NodeId, Role};
use time::OffsetDateTime;
use zeroize::Zeroizing;

use crate::identity::{Identity, role_name};
use crate::transport::IdentityStore;

pub const CLUSTER: u128 = 1;

pub struct Authority {
    pub certificate: Vec<u8>,
    issuer: Issuer<'static, KeyPair>,
}

/// What a test may want to differ from the usual.
pub struct Leaf {
    pub node: u128,
    pub cluster: u128,
    pub role: Role,
    pub from: Duration,
    pub until: time::Duration,
}

impl Leaf {
    pub fn of(node: u128, role: Role) -> Self {
        Self {
            node,
            cluster: CLUSTER,
            role,
            from: Duration::from_secs(3600),
            until: time::Duration::hours(1),
        }
    }
}

impl Default for Authority {
    fn default() -> Self {
        Self::new()
    }
}

impl Authority {
    pub fn new() -> Self {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        params
            .distinguished_name
            .push(DnType::CommonName, "swarmlet-ca");
        let certificate = params.self_signed(&key).unwrap().der().to_vec();
        Self {
            certificate,
            issuer: Issuer::new(params, key),
        }
    }

    pub fn sign(&self, leaf: &Leaf) -> Identity {
        let key = KeyPair::generate().unwrap();
        let certificate = self.certificate(leaf, &key);
        let der = Zeroizing::new(key.serialize_der());
        Identity::new(certificate, der, self.certificate.clone()).unwrap()
    }

    pub fn node(&self, node: u128, role: Role) -> IdentityStore {
        IdentityStore::new(self.sign(&Leaf::of(node, role))).unwrap()
    }

    pub fn certificate(&self, leaf: &Leaf, key: &KeyPair) -> Vec<u8> {
        let node = NodeId::from_random(leaf.node).to_string();
        let role = role_name(leaf.role);
        let mut params = CertificateParams::new([role.to_owned(), node.clone()]).unwrap();
        let name = &mut params.distinguished_name;
        name.push(DnType::CommonName, node);
        name.push(DnType::OrganizationalUnitName, role);
        let cluster = ClusterId::from_random(leaf.cluster).to_string();
        name.push(DnType::OrganizationName, cluster);
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let now = OffsetDateTime::now_utc();
        params.not_before = now - leaf.from;
        params.not_after = now + leaf.until;
        params.signed_by(key, &self.issuer).unwrap().der().to_vec()
    }
}
