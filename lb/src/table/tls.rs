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
    /// Listeners with plain HTTP can have the port too. The redirect of a name then counts as its
    /// route for all paths, unless a listener has that route.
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
    /// The server names, or the host names of a route without TLS.
    #[must_use]
    pub fn names(&self) -> &[String] {
        match (&self.tls, &self.route) {
            (Some(tls), _) => &tls.names,
            (None, Some(route)) => &route.hosts,
            (None, None) => &[],
        }
    }
}

impl Table {
    /// Checks that each connection belongs to exactly one listener or redirect.
    pub(super) fn validate_sharing(&self) -> Result<(), TableError> {
        let mut ports: HashMap<ListenAddress, &Listener> = HashMap::new();
        let mut paths: HashMap<_, Vec<&Listener>> = HashMap::new();
        for listener in &self.listeners {
            let listen = listener.listen;
            if let Some(earlier) = ports.insert(listen, listener) {
                check_sharing(earlier, listener)?;
            }
            if listener.tls.is_some() && listener.names().is_empty() {
                return Err(TableError::NoName { listen });
            }
            let names = listener.names().iter().map(String::as_str);
            let nameless = (listener.is_http() && listener.names().is_empty()).then_some("*");
            for name in names.chain(nameless) {
                let known = paths.entry((listen, name)).or_default();
                if known.iter().any(|earlier| overlaps(earlier, listener)) {
                    let name = format!("{name}{}", listener.path());
                    return Err(TableError::DuplicateName { listen, name });
                }
                known.push(listener);
            }
        }
        let mut redirects = HashSet::new();
        for &Redirect { listen, to } in &self.redirects {
            let is_taken = ports
                .get(&listen)
                .is_some_and(|one| one.tls.is_some() || one.is_layer_4());
            if listen.port == 0 || is_taken || !redirects.insert(listen) {
                return Err(TableError::RedirectPort { listen });
            }
            if ports.get(&to).is_none_or(|target| target.tls.is_none()) {
                return Err(TableError::RedirectTarget { listen, to });
            }
        }
        Ok(())
    }
}

/// Whether two listeners of one name cannot be told apart. A raw listener has all paths.
fn overlaps(one: &Listener, other: &Listener) -> bool {
    one.path() == other.path() || !one.is_http() || !other.is_http()
}

fn check_sharing(earlier: &Listener, later: &Listener) -> Result<(), TableError> {
    let listen = later.listen;
    let (first, second) = (earlier.service.clone(), later.service.clone());
    if earlier.is_layer_4() || later.is_layer_4() || earlier.tls.is_some() != later.tls.is_some() {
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
