//! The part of the routing table for ports with TLS.

use std::collections::{BTreeMap, BTreeSet};

use super::{ListenAddress, Listener};
use crate::model::{Content, FileId, PortTls, Service, StoredFile};
use crate::state::State;

/// Certificates, passwords and redirects.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Https {
    /// At most one for each published name.
    pub certificates: Vec<ServerCertificate>,
    /// The answers to TLS-ALPN-01 challenges.
    pub challenges: Vec<ServerCertificate>,
    /// The answers to HTTP-01 challenges.
    pub http_challenges: Vec<HttpChallenge>,
    /// Present if browsers are sent from port 80 to port 443.
    pub redirect: Option<Redirect>,
    /// One for each version of a secret that a listener names in `basic-auth`.
    pub passwords: Vec<Passwords>,
}

/// The open HTTP-01 challenge of a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpChallenge {
    /// The host that the authority requests.
    pub name: String,
    /// See [`AcmeOrder::key_authorization`](crate::model::AcmeOrder::key_authorization).
    pub key_authorization: String,
}

/// A secret of `basic-auth`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Passwords {
    /// Its version.
    pub id: FileId,
    /// See [`guards::passwords`](crate::guards::passwords).
    pub content: Content,
}

/// A certificate, and the names for which balancers serve it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerCertificate {
    /// Names of listeners. The certificate may be valid for more.
    pub names: Vec<String>,
    /// The chain and the private key, in PEM.
    pub pem: Content,
}

/// A port for plain HTTP that sends clients to a port with TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Redirect {
    /// Where clients connect.
    pub listen: ListenAddress,
    /// The port with TLS.
    pub to: ListenAddress,
}

pub(super) fn derive(state: &State, listeners: &[Listener]) -> Https {
    let challenges = state.certificates().filter_map(|record| {
        let pem = &record.order.as_ref()?.challenge;
        (!pem.0.is_empty()).then(|| ServerCertificate {
            names: vec![record.name.clone()],
            pem: pem.clone(),
        })
    });
    let http_challenges = state.certificates().filter_map(|record| {
        let answer = &record.order.as_ref()?.key_authorization;
        (!answer.is_empty()).then(|| HttpChallenge {
            name: record.name.clone(),
            key_authorization: answer.clone(),
        })
    });
    Https {
        http_challenges: http_challenges.collect(),
        certificates: certificates(state, listeners),
        challenges: challenges.collect(),
        redirect: redirect(state, listeners),
        passwords: passwords(state, listeners),
    }
}

/// Gives all listeners of an address the proxies that any of them accepts: the PROXY header comes before the server name.
/// The listeners must be sorted.
pub(super) fn share_proxies(listeners: &mut [Listener]) {
    for group in listeners.chunk_by_mut(|one, other| one.listen == other.listen) {
        let mut all = Vec::new();
        for network in group.iter().flat_map(|one| &one.options.accept_proxy) {
            if !all.contains(network) {
                all.push(*network);
            }
        }
        for listener in group {
            listener.options.accept_proxy.clone_from(&all);
        }
    }
}

fn passwords(state: &State, listeners: &[Listener]) -> Vec<Passwords> {
    let routes = listeners.iter().flat_map(|one| &one.options.route);
    let ids: BTreeSet<&FileId> = routes.flat_map(|route| &route.basic_auth_id).collect();
    let files = ids.into_iter().filter_map(|id| state.file(id));
    files
        .map(|file| Passwords {
            id: file.id.clone(),
            content: file.spec.content.clone(),
        })
        .collect()
}

fn certificates(state: &State, listeners: &[Listener]) -> Vec<ServerCertificate> {
    let mut by_name = BTreeMap::new();
    for listener in listeners {
        if let Some((service, tls)) = state
            .service(&listener.service)
            .zip(listener.options.terminated_tls())
        {
            let found = |name| Some((name, certificate(state, service, tls, name)?));
            by_name.extend(tls.names.iter().map(String::as_str).filter_map(found));
        }
    }
    // A secret may have a hundred names. It is sent once.
    let mut names: BTreeMap<&[u8], Vec<String>> = BTreeMap::new();
    for (name, pem) in by_name {
        names.entry(&pem.0).or_default().push(name.to_owned());
    }
    let certificates = names.into_iter().map(|(pem, names)| ServerCertificate {
        names,
        pem: Content(pem.to_vec()),
    });
    certificates.collect()
}

fn certificate<'a>(
    state: &'a State,
    service: &Service,
    tls: &PortTls,
    name: &str,
) -> Option<&'a Content> {
    let secret = |tls: &PortTls| {
        let file: &StoredFile = state.file(tls.secret_id.as_ref()?)?;
        Some(&file.spec.content)
    };
    let ordered = || Some(&state.certificate(name)?.issued.as_ref()?.pem);
    // A name that changes from a secret to ACME keeps working until its first order is complete.
    let previous = || {
        let ports = service.previous_spec.as_ref()?.tls();
        ports
            .filter(|tls| tls.names.iter().any(|own| own == name))
            .find_map(secret)
    };
    secret(tls).or_else(ordered).or_else(previous)
}

fn redirect(state: &State, listeners: &[Listener]) -> Option<Redirect> {
    let is_https = |listener: &&Listener| {
        listener.listen.port == PortTls::HTTPS_PORT
            && listener
                .options
                .terminated_tls()
                .is_some_and(|tls| !tls.raw)
    };
    let to = listeners.iter().find(is_https)?.listen;
    let port = PortTls::HTTP_PORT;
    // Ports with mode=host count as well, although they have no listener.
    let services = state.services().filter(|service| !service.removing);
    let mut ports =
        services.flat_map(|service| service.spec.ports.iter().chain(service.settled_ports()));
    let is_taken = ports.any(|own| own.prevents_redirects(to.ip));
    let listen = ListenAddress { port, ..to };
    (!is_taken).then_some(Redirect { listen, to })
}
