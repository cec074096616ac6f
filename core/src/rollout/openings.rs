//! What a specification exposes beyond other versions of its service.

use crate::edit::{Undone, undone};
use crate::model::{
    ContainerSpec, EngineNetwork, MountKind, PortSpec, RouteOption, ServiceSpec, path_below,
};
use crate::rules::guards::{is_guarded, names};
use crate::rules::protection::{defeats_allowlist, is_as_strict};

/// Describes the ports that `spec` opens or leaves less protected, and the mounts that it adds, compared with all `known`
/// versions.
#[must_use]
pub fn openings(spec: &ServiceSpec, known: &[&ServiceSpec]) -> Vec<String> {
    let (name, mut found) = (&spec.name, Vec::new());
    for port in &spec.ports {
        let ports = known.iter().flat_map(|known| &known.ports);
        let alike = Vec::from_iter(ports.filter(|known| is_same_way(port, known)));
        let is_named = |port: &PortSpec| !port.options.names().is_empty();
        if alike.iter().all(|known| is_named(known) && !is_named(port)) {
            found.push(format!("opens port {} of service {name}", port.describe()));
        } else if !alike.iter().any(|known| is_as_protected(port, known)) {
            found.push(format!(
                "removes the protection of port {} of service {name}",
                port.describe()
            ));
        }
    }
    let is_on_host = |spec: &ServiceSpec| spec.task.engine_network() == Some(EngineNetwork::Host);
    if is_on_host(spec) && !known.iter().any(|known| is_on_host(known)) {
        found.push(format!(
            "opens all ports of service {name}, with network_mode: host"
        ));
    }
    let containers = known.iter().flat_map(|known| &known.task.containers);
    let mounted = Vec::from_iter(containers.flat_map(mounts));
    let added = spec.task.containers.iter().flat_map(mounts);
    let added = Vec::from_iter(added.filter(|mount| !mounted.contains(mount)));
    for (target, _) in &added {
        let is_above = |other: &str| path_below(other, target).is_some_and(|way| !way.is_empty());
        let text = format!("mounts {target} in service {name}");
        if !added.iter().any(|(other, _)| is_above(other)) && !found.contains(&text) {
            found.push(text);
        }
    }
    found
}

/// Describes the routes of `after` that lose a guard which they inherit in `before`.
#[must_use]
pub fn uninherited(before: &[&ServiceSpec], after: &[&ServiceSpec]) -> Vec<String> {
    let is_guarded_in = |specs: &[&ServiceSpec], port: &PortSpec| {
        let ports = specs.iter().flat_map(|spec| &spec.ports);
        names(port).into_iter().any(|name| {
            RouteOption::GUARDS
                .into_iter()
                .any(|guard| is_guarded(&ports, port, name, guard))
        })
    };
    let routes = after
        .iter()
        .flat_map(|spec| spec.ports.iter().map(move |port| (spec, port)));
    let lost = routes.filter(|(_, port)| {
        port.options.reads_http() && is_guarded_in(before, port) && !is_guarded_in(after, port)
    });
    lost.map(|(spec, port)| {
        format!(
            "removes the protection of port {} of service {}",
            port.describe(),
            spec.name
        )
    })
    .collect()
}

/// Describes the ports of `spec` whose passwords are in one of the `replaced` secrets.
#[must_use]
pub fn replaced_passwords(spec: &ServiceSpec, replaced: &[&str]) -> Vec<String> {
    let is_replaced = |port: &&PortSpec| {
        let secret = port
            .options
            .route
            .as_ref()
            .and_then(|route| route.option(RouteOption::BASIC_AUTH));
        secret.is_some_and(|name| replaced.contains(&name))
    };
    let ports = spec.ports.iter().filter(is_replaced);
    ports
        .map(|port| {
            format!(
                "replaces the passwords of port {} of service {}",
                port.describe(),
                spec.name
            )
        })
        .collect()
}

/// A port whose protection a command has added, and that an unchanged file would lose.
#[must_use]
pub fn undone_protection(running: &ServiceSpec, file: &ServiceSpec) -> Option<String> {
    let is_opened = |port: &&PortSpec| {
        let mut alike = running
            .ports
            .iter()
            .filter(|old| is_same_way(port, old))
            .peekable();
        alike.peek().is_some() && !alike.any(|old| is_as_protected(port, old))
    };
    let port = file.ports.iter().find(is_opened)?;
    undone(running, file)
        .iter()
        .any(Undone::is_of_port)
        .then(|| {
            format!(
                "port {} of service {} would lose the protection that it has from `service update` or a rollback",
                port.describe(),
                file.name
            )
        })
}

fn is_same_way(port: &PortSpec, known: &PortSpec) -> bool {
    let (own, theirs) = (&port.options, &known.options);
    [0, known.published].contains(&port.published)
        && (port.protocol, port.target, own.prefix())
            == (known.protocol, known.target, theirs.prefix())
        && (own.names().is_empty() || theirs.names().is_empty() || own.shares_name(theirs))
}

fn is_as_protected(port: &PortSpec, known: &PortSpec) -> bool {
    let keeps = |guard| is_as_strict(port, known, guard);
    (port.address.is_some() || known.address.is_none())
        && (port.options.tls.is_some() || known.options.tls.is_none())
        && RouteOption::GUARDS.into_iter().all(keeps)
        && !defeats_allowlist(port, known)
}

/// Each target with its source. The files in a directory of the user's machine come and go, so only the directory counts.
fn mounts(container: &ContainerSpec) -> Vec<(&str, &str)> {
    let local = container
        .local
        .iter()
        .map(|path| (path.target.as_str(), ""));
    let others = container
        .mounts
        .iter()
        .filter(|mount| mount.kind != MountKind::Tmpfs)
        .map(|mount| (mount.target.as_str(), mount.source.as_str()));
    let has_socket = container.engine.settings.docker_socket == Some(true);
    let others = others.chain(has_socket.then_some(("the Docker socket", "")));
    let configs = container
        .configs
        .iter()
        .map(|file| (file.target.as_str(), ""));
    let is_inside = |target: &str| {
        let mut paths = container.local.iter();
        paths.any(|path| path_below(&path.target, target).is_some_and(|way| !way.is_empty()))
    };
    let files = local
        .chain(configs)
        .filter(|(target, _)| !is_inside(target));
    files.chain(others).collect()
}
