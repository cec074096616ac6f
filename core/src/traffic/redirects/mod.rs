//! Warns when port 80 stops redirecting to HTTPS.
//!
//! Routes on port 80 share it with the redirects. Any other use of the port passes connections on without reading them,
//! and so gets the requests for all names.

use std::collections::BTreeSet;

use crate::model::{PortSpec, PortTls, Protocol, ServiceSpec};
use crate::state::State;

/// The warning for a change of a service, if a name then lacks its redirect for the first time.
#[must_use]
pub fn warning(state: &State, spec: &ServiceSpec) -> Option<String> {
    let services = state.services().filter(|service| !service.removing);
    let before: Vec<&ServiceSpec> = services.map(|service| &service.spec).collect();
    let mut after = before.clone();
    after.retain(|other| other.name != spec.name);
    after.push(spec);
    let known = lost(&before).map(|(_, names)| names).unwrap_or_default();
    let (owner, names) = lost(&after)?;
    let name = names.difference(&known).next()?;
    Some(text(owner, name))
}

/// The same warning for the services as they are.
#[must_use]
pub fn present(specs: &[&ServiceSpec]) -> Option<String> {
    let (owner, names) = lost(specs)?;
    Some(text(owner, names.first()?))
}

/// The warning for a stack that gets both ports in one deployment. [`warning`] sees one service at a time, and misses this.
#[must_use]
pub fn of_stack(running: &[&ServiceSpec], wanted: &[&ServiceSpec]) -> Option<String> {
    let mut ports = running.iter().flat_map(|spec| &spec.ports);
    let has_one = ports.any(|port| is_redirected(port) || port.prevents_redirects(None));
    let is_one_service = wanted.iter().any(|spec| lost(&[*spec]).is_some());
    present(wanted).filter(|_| !has_one && !is_one_service)
}

fn text(owner: &str, name: &str) -> String {
    format!(
        "service {owner} gets all requests on port 80, so http://{name} is not redirected to HTTPS. To share the port, \
         publish it with host=NAME or path=/ (in Compose: x-host or x-path)"
    )
}

/// The service that has taken port 80, and the names that would otherwise be redirected.
fn lost<'a>(specs: &[&'a ServiceSpec]) -> Option<(&'a str, BTreeSet<&'a str>)> {
    let ports = specs.iter().copied().flat_map(|spec| &spec.ports);
    let secure: Vec<&PortSpec> = ports.filter(|port| is_redirected(port)).collect();
    let address = secure.first()?.address;
    let takes = |port: &PortSpec| port.prevents_redirects(address);
    let mut all = specs.iter().copied();
    let owner = all.find(|spec| spec.ports.iter().any(takes))?;
    let names = secure.into_iter().flat_map(|port| port.options.names());
    Some((owner.name.as_str(), names.map(String::as_str).collect()))
}

fn is_redirected(port: &PortSpec) -> bool {
    (port.published, port.protocol) == (PortTls::HTTPS_PORT, Protocol::Tcp)
        && port.options.terminated_tls().is_some_and(|tls| !tls.raw)
}

#[cfg(test)]
mod tests;
