//! TLS on a published port.

use std::net::IpAddr;

use serde::Serialize;

use super::id::FileId;
use super::invalid::{InvalidSpec, invalid};

/// The maximum number of names of one port. Each one may cause an order at the authority.
pub(super) const MAX_NAMES: usize = 100;

/// The limits of DNS (RFC 1035).
const MAX_NAME: usize = 253;
const MAX_LABEL: usize = 63;

/// How the balancer ends TLS on a port.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct PortTls {
    /// The server names that lead to the service. `*.example.com` stands for one label.
    pub names: Vec<String>,
    /// Whether the decrypted bytes are forwarded unchanged, instead of being read as HTTP.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub raw: bool,
    /// The secret with the certificate chain and its key. Without one, the cluster orders certificates by ACME.
    #[serde(rename = "SecretName", skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// The version of the secret. `None` means the current one, which [`apply`](crate::apply) fills in.
    #[serde(rename = "SecretID", skip_serializing_if = "Option::is_none")]
    pub secret_id: Option<FileId>,
}

impl PortTls {
    /// The port on which browsers and certificate authorities expect TLS.
    pub const HTTPS_PORT: u16 = 443;

    /// The port that redirects to [`HTTPS_PORT`](Self::HTTPS_PORT) unless a service publishes it.
    pub const HTTP_PORT: u16 = 80;

    /// A server name in its normal form: lower case, without the dot of the root.
    #[must_use]
    pub fn normal_name(name: &str) -> String {
        name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase()
    }

    pub(super) fn normalize(&mut self) {
        for name in &mut self.names {
            *name = Self::normal_name(name);
        }
        self.names.sort();
        self.names.dedup();
        if self.secret.is_none() {
            self.secret_id = None;
        }
    }

    /// With `passthrough`, the task has the certificate.
    pub(super) fn validate(&self, passthrough: bool) -> Result<(), InvalidSpec> {
        if !(1..=MAX_NAMES).contains(&self.names.len()) {
            return invalid(format!(
                "a port with TLS has {} names: expected 1 to {MAX_NAMES}, as in tls=shop.example.com",
                self.names.len()
            ));
        }
        for name in &self.names {
            if let Some(flaw) = Self::flaw(name, passthrough || self.secret.is_some()) {
                return invalid(format!("invalid server name {name:?}: {flaw}"));
            }
        }
        Ok(())
    }

    fn flaw(name: &str, has_certificate: bool) -> Option<&'static str> {
        let domain = name.strip_prefix("*.").unwrap_or(name);
        if name.parse::<IpAddr>().is_ok() {
            Some("clients send no server name for an IP address: use a DNS name")
        } else if !name.is_ascii() {
            Some("write the name in punycode (xn--…)")
        } else if !is_name(name) {
            Some("expected a DNS name, such as shop.example.com")
        } else if has_certificate {
            None
        } else if domain != name {
            Some("a wildcard needs your own certificate: add cert=SECRET, or list the names")
        } else if !name.contains('.') {
            Some(
                "a certificate authority needs a fully qualified name, such as shop.example.com: use the full name, \
                 or add cert=SECRET",
            )
        } else {
            None
        }
    }

    /// A name that the other one has too, or that matches or is matched by one of its names.
    pub(super) fn overlapping_name(&self, other: &Self) -> Option<&String> {
        let matches = |pattern: &str, name: &str| {
            let domain = name.split_once('.').map(|(_, domain)| domain);
            pattern == name || (domain.is_some() && pattern.strip_prefix("*.") == domain)
        };
        let theirs = || other.names.iter().map(|name| Self::normal_name(name));
        self.names.iter().find(|own| {
            let own = Self::normal_name(own);
            theirs().any(|name| matches(&own, &name) || matches(&name, &own))
        })
    }

    /// A name that both have.
    pub(super) fn shared_name(&self, other: &Self) -> Option<&String> {
        self.names.iter().find(|name| other.names.contains(name))
    }
}

/// Whether this is a name from DNS, or a wildcard.
pub(super) fn is_name(name: &str) -> bool {
    let domain = name.strip_prefix("*.").unwrap_or(name);
    name.len() <= MAX_NAME && domain.split('.').all(is_label)
}

fn is_label(label: &str) -> bool {
    (1..=MAX_LABEL).contains(&label.len())
        && label.trim_matches('-') == label
        && label
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || b == b'-')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tls(names: &[&str], secret: Option<&str>) -> PortTls {
        PortTls {
            names: names.iter().map(ToString::to_string).collect(),
            secret: secret.map(str::to_owned),
            ..PortTls::default()
        }
    }

    #[test]
    fn names_are_checked() {
        let longest = format!("{0}.{0}.{0}.{1}", "a".repeat(63), "b".repeat(61));
        for (name, secret, expected) in [
            ("shop-1.example.com", None, ""),
            (&longest, None, ""),
            ("*.example.com", Some("own"), ""),
            ("localhost", Some("own"), ""),
            ("*.example.com", None, "a wildcard needs"),
            ("localhost", None, "fully qualified name"),
            ("10.0.0.1", Some("own"), "IP address"),
            ("bücher.example", None, "punycode"),
            ("https://example.com", None, "expected a DNS name"),
            ("a..example", None, "expected a DNS name"),
            ("-a.example", None, "expected a DNS name"),
            ("a.*.example", Some("own"), "expected a DNS name"),
            (&format!("{longest}b"), None, "expected a DNS name"),
            (
                &format!("{}.com", "a".repeat(64)),
                None,
                "expected a DNS name",
            ),
        ] {
            let error = tls(&[name], secret).validate(false).err();
            let error = error.map(|error| error.to_string()).unwrap_or_default();
            assert_eq!(error.is_empty(), expected.is_empty(), "{name}: {error}");
            assert!(error.contains(expected), "{name}: {error}");
        }
        assert!(tls(&[], None).validate(false).is_err());
        assert!(tls(&["a.example"; 101], None).validate(false).is_err());
    }

    #[test]
    fn order_and_case_of_names_mean_nothing() {
        let mut given = tls(&["WWW.example.com.", "example.com", "Example.com"], None);
        given.secret_id = Some(FileId::from_random(1));
        given.normalize();
        assert_eq!(given, tls(&["example.com", "www.example.com"], None));
    }
}
