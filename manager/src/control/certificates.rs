//! Requests about the certificates of published names.

use std::collections::BTreeMap;
use std::time::Duration;

use swarmlet_core::certificates::{self, Step};
use swarmlet_core::command::Command;
use swarmlet_core::model::{
    AcmeAuthority, Certificate, FileKind, PortTls, ServiceSpec, StoredFile, Timestamp,
};
use swarmlet_core::state::State;
use swarmlet_proto::server_certificate::Leaf;
use swarmlet_proto::v1;
use tonic::Status;

use super::{ControlService, required};
use crate::acme;

/// How long a new authority has to answer. The client must get this error before its own deadline.
const CHECK_DEADLINE: Duration = Duration::from_secs(8);

/// The roots of a whole distribution have 220 KiB.
const MAX_ROOTS_BYTES: usize = 256 << 10;

impl ControlService {
    pub(super) async fn choose_authority(
        &self,
        request: v1::SetAuthorityRequest,
    ) -> Result<(), Status> {
        let authority: AcmeAuthority = required(request.authority, "authority")?.try_into()?;
        if authority.roots.len() > MAX_ROOTS_BYTES {
            let most = MAX_ROOTS_BYTES >> 10;
            return Err(Status::invalid_argument(format!(
                "the root certificate file is too large: use a file of at most {most} KiB"
            )));
        }
        let url = &authority.directory;
        let unusable = |reason: String| {
            Status::failed_precondition(format!(
                "cannot use the certificate authority {url}: {reason}"
            ))
        };
        tokio::time::timeout(CHECK_DEADLINE, acme::check(&authority))
            .await
            .map_err(|_| {
                unusable(format!(
                    "the leader got no response within {CHECK_DEADLINE:?}"
                ))
            })?
            .map_err(|error| unusable(error.to_string()))?;
        let make = |state: &State| {
            if !request.replace {
                replaces_nothing(state, url)?;
            }
            let command = acme::account_at(state, authority.clone());
            Ok((
                Some(command.map_err(|error| unusable(error.to_string()))?),
                (),
            ))
        };
        self.change(0, make).await.map(drop)
    }
}

/// Browsers may not trust the new authority, so a trial must not replace working certificates by accident.
fn replaces_nothing(state: &State, directory: &str) -> Result<(), Status> {
    for name in certificates::wanted(state) {
        let issued = state
            .certificate(name)
            .and_then(|record| record.issued.as_ref());
        if let Some(issued) = issued.filter(|issued| issued.directory != directory) {
            return Err(Status::failed_precondition(format!(
                "{name} has a certificate from {}: to replace all certificates with ones from the new certificate \
                 authority, pass --replace",
                issued.directory
            )));
        }
    }
    Ok(())
}

/// The command that makes an order due; `None` if it is due anyway.
pub(super) fn renewal(
    state: &State,
    name: &str,
    now: Timestamp,
) -> Result<Option<Command>, Status> {
    let name = PortTls::normal_name(name);
    if !certificates::wanted(state).contains(name.as_str()) {
        return Err(Status::not_found(format!(
            "no service publishes {name} with a certificate by ACME: see `swarmlet certificate ls`"
        )));
    }
    let mut record = certificates::record(state, &name);
    record.renew_now(now);
    Ok(state
        .acme_account()
        .map(|account| certificates::put(record, account)))
}

/// Refuses a secret that balancers could not serve. A port that stays as it is passes: an expired certificate must not
/// prevent other changes. `apply` refuses secrets that do not exist.
pub(super) fn check_secrets<'a>(
    state: &State,
    service: &str,
    ports: impl Iterator<Item = &'a PortTls>,
    now: Timestamp,
) -> Result<(), Status> {
    let before = state.service_named(service);
    for (tls, file) in ports.filter_map(|tls| Some((tls, secret(state, tls)?))) {
        let mut known = before.iter().flat_map(|before| before.spec.tls());
        if known.any(|known| known.names == tls.names && known.secret_id.as_ref() == Some(&file.id))
        {
            continue;
        }
        Leaf::check_secret(&file.spec, &tls.names, now)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
    }
    Ok(())
}

/// Warnings about the ports with TLS.
pub(super) fn warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let others = state.services().filter(|other| !other.removing);
    let proxies = others.filter_map(|other| different_proxies(spec, &other.spec));
    proxies
        .take(1)
        .chain(unreachable_name(state, spec))
        .collect()
}

/// A PROXY header comes before the server name, so services on one port cannot differ in it.
fn different_proxies(spec: &ServiceSpec, other: &ServiceSpec) -> Option<String> {
    let mut ports = spec.ports.iter().filter(|port| port.options.can_share());
    let port = ports.find(|port| {
        let mut theirs = other
            .ports
            .iter()
            .filter(|theirs| theirs.options.can_share());
        theirs.any(|theirs| {
            theirs.published == port.published
                && theirs.options.accept_proxy != port.options.accept_proxy
        })
    })?;
    (other.name != spec.name).then(|| {
        format!(
            "service {} shares port {} and has a different accept-proxy value. Both values apply to both services\n",
            other.name, port.published
        )
    })
}

/// Warns about a name that the authority probably cannot validate.
fn unreachable_name(state: &State, spec: &ServiceSpec) -> Option<String> {
    let is_new = |name: &&String| state.certificate(name).is_none();
    let ordered = spec.tls().filter(|tls| tls.secret.is_none());
    let name = ordered.flat_map(|tls| &tls.names).find(is_new)?;
    // Every port with TLS answers all challenges, and so does every route.
    let others = state.services().flat_map(|service| &service.spec.ports);
    let mut public = others
        .chain(&spec.ports)
        .filter(|port| port.address.is_none());
    let is_reachable = public.any(|port| match port.options.tls {
        Some(_) => port.published == PortTls::HTTPS_PORT,
        None => port.published == PortTls::HTTP_PORT && port.options.reads_http(),
    });
    (!is_reachable).then(|| {
        format!(
            "the certificate authority validates {name} on port 443, which no service publishes with TLS.\n\
             Unless a load balancer forwards port 443 to this service's port, publish 443 as well, or use cert=SECRET\n"
        )
    })
}

/// All published names, and the certificates that are kept for names that were published.
pub(super) fn list(state: &State, now: Timestamp) -> v1::ListCertificatesResponse {
    let kept = state
        .certificates()
        .filter(|record| record.issued.is_some());
    let mut views: BTreeMap<_, _> = kept
        .map(|record| (record.name.as_str(), unused(record)))
        .collect();
    let account = state.acme_account();
    let due = account.map(|account| certificates::due(state, account, now));
    for service in state.services().filter(|service| !service.removing) {
        for (tls, name) in service
            .spec
            .tls()
            .flat_map(|tls| tls.names.iter().map(move |name| (tls, name.as_str())))
        {
            let mut view = match secret(state, tls) {
                Some(file) => from_secret(name, file),
                None => v1::CertificateView {
                    ordering: due
                        .as_ref()
                        .is_none_or(|due| due.contains(&(name, Step::Obtain))),
                    ..ordered(&certificates::record(state, name))
                },
            };
            view.services = views.remove(name).unwrap_or_default().services;
            view.services.push(service.spec.name.clone());
            view.services.dedup();
            views.insert(name, view);
        }
    }
    v1::ListCertificatesResponse {
        now_ms: now.0,
        directory: account
            .map(|account| account.authority.clone())
            .unwrap_or_default()
            .directory,
        certificates: views.into_values().collect(),
    }
}

fn unused(record: &Certificate) -> v1::CertificateView {
    let issued = record.issued.as_ref();
    v1::CertificateView {
        name: record.name.clone(),
        directory: issued
            .map(|issued| issued.directory.clone())
            .unwrap_or_default(),
        not_after_ms: issued.map(|issued| issued.not_after.0),
        ..v1::CertificateView::default()
    }
}

fn ordered(record: &Certificate) -> v1::CertificateView {
    let failure = record.failure.as_ref();
    let planned = record.issued.as_ref().map(|issued| issued.renew_at.0);
    v1::CertificateView {
        renew_at_ms: failure.map(|failure| failure.retry_at.0).or(planned),
        error: failure.map(|failure| failure.reason.clone()),
        ..unused(record)
    }
}

fn from_secret(name: &str, file: &StoredFile) -> v1::CertificateView {
    let leaf = Leaf::read(&file.spec.content.0);
    v1::CertificateView {
        name: name.to_owned(),
        secret: Some(file.spec.name.clone()),
        not_after_ms: leaf.as_ref().ok().map(|leaf| leaf.valid.end.0),
        error: leaf.err().map(|error| error.to_string()),
        ..v1::CertificateView::default()
    }
}

fn secret<'a>(state: &'a State, tls: &PortTls) -> Option<&'a StoredFile> {
    match &tls.secret_id {
        Some(id) => state.file(id),
        None => state.file_named(FileKind::Secret, tls.secret.as_ref()?),
    }
}

#[cfg(test)]
mod tests {
    use swarmlet_core::model::PortSpec;

    use super::*;

    #[test]
    fn services_on_one_port_are_warned_of_different_proxies() {
        let spec = |name: &str, published, proxies: &str| ServiceSpec {
            name: name.to_owned(),
            ports: vec![PortSpec {
                published,
                options: swarmlet_core::model::PortOptions {
                    forward: Default::default(),
                    accept_proxy: vec![proxies.parse().unwrap()],
                    tls: Some(PortTls::default()),
                    route: None,
                },
                ..PortSpec::default()
            }],
            ..ServiceSpec::default()
        };
        let warns = |other| different_proxies(&spec("shop", 443, "10.0.0.0/8"), &other).is_some();
        assert!(warns(spec("api", 443, "10.0.0.0/9")));
        assert!(!warns(spec("api", 443, "10.0.0.0/8")));
        assert!(!warns(spec("api", 8443, "10.0.0.0/9")));
        assert!(!warns(spec("shop", 443, "10.0.0.0/9")));
    }
}
