//! The parts of a table for ports that end TLS.

use std::{
    collections::{HashMap, HashSet},
    fmt,
};

use serde::{Deserialize, Serialize};

use super::{ListenAddress, Listener, Table, TableError};

/// Makes a listener end TLS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tls {
    /// The server names, in lower case. In `*.example.com`, the star matches one label. An exact
    /// name has precedence.
    pub names: Vec<String>,
    /// Forwards the decrypted bytes unchanged, instead of HTTP requests.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub raw: bool,
}

/// A certificate with its private key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certificate {
    /// The server names that get this certificate, written like [`Tls::names`].
    pub names: Vec<String>,
    /// The chain and the private key (PKCS#8, PKCS#1 or SEC1) in any order. The first certificate
    /// is the leaf.
    pub pem: String,
}

/// A port for plain HTTP that redirects to HTTPS.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redirect {
    /// If this port cannot be bound, the status shows the reason, but there is no port error.
    pub listen: ListenAddress,
    /// A port with TLS. Requests for its names are redirected, and its `accept_proxy` applies.
    pub to: ListenAddress,
}

/// Leaves out the private key.
impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificate")
            .field("names", &self.names)
            .finish_non_exhaustive()
    }
}

impl Listener {
    /// The server names; none without TLS.
    #[must_use]
    pub fn names(&self) -> &[String] {
        self.tls.as_ref().map_or(&[], |tls| &tls.names)
    }
}

impl Table {
    /// Checks that each connection belongs to exactly one listener or redirect.
    pub(super) fn validate_sharing(&self) -> Result<(), TableError> {
        let mut ports = HashMap::new();
        let mut names = HashSet::new();
        for listener in &self.listeners {
            let listen = listener.listen;
            if let Some(earlier) = ports.insert(listen, listener) {
                check_sharing(earlier, listener)?;
            }
            if listener.tls.is_some() && listener.names().is_empty() {
                return Err(TableError::NoName { listen });
            }
            for name in listener.names() {
                if !names.insert((listen, name)) {
                    let name = name.clone();
                    return Err(TableError::DuplicateName { listen, name });
                }
            }
        }
        let mut redirects = HashSet::new();
        for &Redirect { listen, to } in &self.redirects {
            if listen.port == 0 || ports.contains_key(&listen) || !redirects.insert(listen) {
                return Err(TableError::RedirectPort { listen });
            }
            if ports.get(&to).is_none_or(|target| target.tls.is_none()) {
                return Err(TableError::RedirectTarget { listen, to });
            }
        }
        Ok(())
    }
}

fn check_sharing(earlier: &Listener, later: &Listener) -> Result<(), TableError> {
    let listen = later.listen;
    let (first, second) = (earlier.service.clone(), later.service.clone());
    if earlier.tls.is_none() || later.tls.is_none() {
        return Err(TableError::DuplicateListener {
            listen,
            first,
            second,
        });
    }
    // The PROXY header arrives before the server name.
    if earlier.accept_proxy != later.accept_proxy {
        return Err(TableError::DifferentProxies {
            listen,
            first,
            second,
        });
    }
    Ok(())
}
