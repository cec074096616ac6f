//! Published ports: `8080:80`, `127.0.0.1:5432:5432`, `53:53/udp`, ranges, and the long form.

use std::collections::BTreeMap;
use std::net::IpAddr;

use swarmlet_core::guards;
use swarmlet_core::model::{
    EngineNetwork, Forward, NetworkSpec, OptionKind, PortMode, PortRoute, PortSpec, PortTls,
    Protocol, RouteOption, ServiceSpec,
};

use crate::definitions::Kind;
use crate::gaps;
use crate::item::Item;
use crate::limits::MAX_ENTRIES;
use crate::project::{Project, Service};
use crate::service::Draft;
use crate::spelling::{distance, is_misspelt};
use crate::values::{proxy_protocol, route_option};

/// The maximum number of ports in a range: each one is an entry of the specification.
const MAX_RANGE: u16 = 1000;

const KEYS: [&str; 13] = [
    "target",
    "published",
    "protocol",
    "mode",
    "host_ip",
    "name",
    "app_protocol",
    "x-tls",
    "x-host",
    "x-path",
    "x-proxy-protocol",
    "x-accept-proxy",
    "x-forward",
];

/// The keys of the long form.
pub(crate) fn keys() -> Vec<&'static str> {
    let options = RouteOption::ALL.iter().map(|row| row.compose_key);
    KEYS.into_iter().chain(options).collect()
}

pub(crate) fn read(field: &Item<'_>, draft: &mut Draft<'_>) {
    let mut ports: Vec<PortSpec> = Vec::new();
    let mut indexes: BTreeMap<_, Vec<usize>> = BTreeMap::new();
    for item in field.items() {
        let found = if gaps::check_port(&item).is_none() {
            None
        } else if item.is_map() {
            long(&item, draft.project)
        } else {
            item.parsed(short)
        };
        let found = found.unwrap_or_default();
        if item.spend(found.len(), 0).is_none() {
            return;
        }
        if matches!(&found[..], [first, second, ..] if first.target == second.target) {
            item.note("all ports of the range are published, as in Docker Swarm; Compose chooses one for each container");
        }
        for port in found {
            // A later file may give the same port again, for example with another mode.
            let key = (port.address, port.target, port.published, port.protocol);
            let alike = indexes.entry(key).or_default();
            let known = alike
                .iter()
                .copied()
                .find(|index| replaces(&port, &ports[*index]));
            if let Some(index) = known {
                let is_lost =
                    |row: &RouteOption| ports[index].options.has(*row) && !port.options.has(*row);
                if let Some(RouteOption { compose_key, .. }) =
                    RouteOption::GUARDS.into_iter().find(is_lost)
                {
                    item.error(format!("this entry replaces an earlier port entry, and would remove its access \
                         restriction {compose_key}: repeat {compose_key} here; to remove the restriction, use \
                         ports: !override"));
                }
                ports[index] = port;
            } else {
                alike.push(ports.len());
                ports.push(port);
            }
        }
        if ports.len() > MAX_ENTRIES {
            return item.error(format!(
                "the service has more than {MAX_ENTRIES} ports: use network_mode: host"
            ));
        }
    }
    draft.spec.ports.extend(ports);
}

/// Whether an entry replaces an earlier one with the same numbers. Routes with other names or paths add to each other.
fn replaces(later: &PortSpec, earlier: &PortSpec) -> bool {
    let (new, old) = (&later.options, &earlier.options);
    let has_route = new.route.is_some() || old.route.is_some();
    let is_same = new.can_share() && new.names() == old.names() && new.prefix() == old.prefix();
    !has_route || !old.can_share() || is_same
}

/// The error for a port that excludes `theirs`, which the service `other` publishes.
fn clash(port: &PortSpec, theirs: &PortSpec, other: &str) -> String {
    let (number, own) = (port.published, &port.options);
    let taken = format!("is already published by service {other}");
    if let Some(name) = port.bypassed_name(theirs) {
        return PortSpec::guard_conflict(name, number, &format!("a name of service {other}"));
    }
    let names = theirs.options.names();
    let shared = own.names().iter().find(|name| names.contains(name));
    if own.route.is_none() && theirs.options.route.is_none() {
        return match shared.filter(|_| own.reads_http() && theirs.options.reads_http()) {
            Some(name) => format!(
                "{name} on port {number} {taken}: to share the name, add a path such as x-path: /api to this port; \
                 otherwise, choose another name"
            ),
            None => format!("port {number} {taken}: choose another port"),
        };
    }
    let is_same_route = own.can_share()
        && theirs.options.can_share()
        && own.tls.is_some() == theirs.options.tls.is_some()
        && own.prefix() == theirs.options.prefix()
        && (shared.is_some() || (names.is_empty() && own.names().is_empty()));
    if is_same_route {
        let (name, path) = (shared.map_or("", String::as_str), own.prefix());
        return format!(
            "route {name}{path}/ on port {number} {taken}: choose another name or path"
        );
    }
    format!(
        "port {number} {taken}: choose another port, or use different host names or paths for the two services, with \
         the same cert or none"
    )
}

/// Reports a port that two services publish, and a guard for a part of a name.
/// `items` are the services in the file, in the same order.
pub(crate) fn check_shared(items: &[Item<'_>], services: &[Service]) {
    let mut published: BTreeMap<u16, Vec<(&str, &PortSpec)>> = BTreeMap::new();
    let specs: Vec<&ServiceSpec> = services.iter().map(|it| &it.spec).collect();
    for (item, service) in items.iter().zip(services) {
        // A port with a mistake may lack the names that set it apart.
        if item.log.has_error_in(&format!("{}.ports", item.path)) {
            continue;
        }
        if let Err(error) = guards::check_paths(&service.spec, &specs) {
            item.entry("ports").as_ref().unwrap_or(item).error(error);
        }
        for port in service.spec.ports.iter().filter(|port| port.published != 0) {
            let others = published.entry(port.published).or_default();
            let mut rivals = others.iter().filter(|(name, _)| *name != item.name);
            let Some((other, theirs)) = rivals.find(|(_, other)| port.excludes(other)) else {
                others.push((item.name, port));
                continue;
            };
            let field = item.entry("ports");
            let message = clash(port, theirs, other);
            field.as_ref().unwrap_or(item).error(message);
            // One error is enough for a range.
            break;
        }
    }
}

/// The error for published ports that no client could reach. Only a manager knows whether an external network is internal.
pub(crate) fn check_reachable(
    service: &Item<'_>,
    spec: &ServiceSpec,
    networks: &[NetworkSpec],
) -> Option<crate::Message> {
    let names = Vec::from_iter(
        spec.task
            .networks
            .iter()
            .map(|attachment| attachment.network.as_str()),
    );
    let is_internal = |name: &&str| {
        networks
            .iter()
            .any(|network| network.internal && network.name == *name)
    };
    let is_closed = !spec.ports.is_empty() && !names.is_empty() && names.iter().all(is_internal);
    let field = service.entry("ports").filter(|_| is_closed)?;
    Some(field.message(format!(
        "the ports cannot be published, because the service has only internal networks ({}): add another network \
         under networks, or remove the ports",
        names.join(", ")
    )))
}

/// Removes ports that cannot be mapped, because the container uses the host's network or none. In the host's network,
/// ports with the same number on both sides stay: the scheduler then places one task with such a port on each node.
pub(crate) fn without_mapping(service: &Item<'_>, spec: &mut ServiceSpec) {
    let is_on_host = match spec.task.engine_network() {
        None | Some(EngineNetwork::Bridge) => return,
        Some(EngineNetwork::Host) => true,
        Some(EngineNetwork::None) => false,
    };
    let before = spec.ports.len();
    spec.ports
        .retain(|port| is_on_host && [0, port.target].contains(&port.published));
    for port in &mut spec.ports {
        port.mode = PortMode::Host;
        port.published = port.target;
    }
    if spec.ports.len() < before
        && let Some(field) = service.entry("ports")
    {
        field.warn_ignored(
            "port mappings need a cluster network: remove the ports, or remove network_mode",
        );
    }
}

fn short(text: &str) -> Result<Vec<PortSpec>, String> {
    if let Some(key) = key_of_option(text) {
        return Err(format!(
            "invalid port {text:?}: only the command line takes options after a comma: write the long form, with the \
             keys published, target and {key}"
        ));
    }
    let (ports, protocol_name) = text.rsplit_once('/').unwrap_or((text, "tcp"));
    let protocol = protocol(protocol_name)?;
    let (rest, target) = ports.rsplit_once(':').unwrap_or(("", ports));
    let (host, published) = rest.rsplit_once(':').unwrap_or(("", rest));
    // Without a published port, the text before the last colon may still be an address.
    let address = address(host)?;
    ranges(published, target, |published, target| PortSpec {
        protocol,
        address,
        ..port(published, target)
    })
}

/// The key of the long form for the first option in a text such as `80:8080,forward=kernel`.
fn key_of_option(text: &str) -> Option<&'static str> {
    let option = text.split(',').nth(1)?.split('=').next()?.trim();
    keys()
        .into_iter()
        .find(|key| key.strip_prefix("x-") == Some(option))
}

fn long(item: &Item<'_>, project: &Project<'_>) -> Option<Vec<PortSpec>> {
    let (mut target, mut published) = ("", "");
    let (mut template, mut client_ca) = (port(0, 0), None);
    for field in item.entries() {
        match field.name {
            "target" => target = field.text()?,
            "published" => published = field.text().unwrap_or_default(),
            "protocol" => template.protocol = field.parsed(protocol)?,
            "mode" => template.mode = field.parsed(mode)?,
            "host_ip" => template.address = field.parsed(address)?,
            "x-tls" => {
                template.options.tls = Some(tls(&field, project, &mut template.options.route)?)
            }
            "x-client-ca" => client_ca = Some(field),
            "client-ca" => field.error(RouteOption::NO_CLIENT_CA),
            "x-host" | "x-path" => route(&field, &mut template.options.route),
            "x-proxy-protocol" => template.proxy_protocol = field.parsed(proxy_protocol),
            "x-accept-proxy" => {
                let networks = field.one_or_more().into_iter();
                template.options.accept_proxy =
                    networks.filter_map(|one| one.parsed(str::parse)).collect();
            }
            "x-forward" => template.options.forward = field.parsed(Forward::of_port)?,
            "name" | "app_protocol" => {}
            key => match key.strip_prefix("x-").and_then(RouteOption::named) {
                Some(row) => option(row, &field, project, &mut template.options.route)?,
                None => unknown(&field),
            },
        }
    }
    // On other ports the task checks the certificates, and the key is only a note.
    if let Some(field) = client_ca
        && template.options.tls.is_some()
        && !template.options.is_passthrough()
    {
        field.error(RouteOption::NO_CLIENT_CA);
    }
    if target.is_empty() {
        item.error("the port has no target: add target: PORT, the port in the container");
        return None;
    }
    guards::check_written(&template.options)
        .map_err(|error| item.error(error))
        .ok()?;
    let ports = ranges(published, target, |published, target| PortSpec {
        published,
        target,
        ..template.clone()
    });
    ports.map_err(|error| item.error(error)).ok()
}

/// Any unknown key of a port is an error, because it may be meant to protect the port.
fn unknown(field: &Item<'_>) {
    /// Docker's former integrations with clouds, podman-compose and Kompose.
    const OTHER_TOOLS: [&str; 4] = ["x-aws-", "x-azure-", "x-podman", "x-kompose"];
    /// Parts of the names that other proxies have for these keys.
    const SYNONYMS: [(&str, &[&str]); 5] = [
        ("x-basic-auth", &["auth", "passw", "user"]),
        ("x-allow", &["allow", "whitelist", "deny", "guard", "cidr"]),
        ("x-tls", &["https", "ssl", "tls", "cert", "acme", "encrypt"]),
        ("x-no-keepalive", &["keepalive", "keep-alive"]),
        ("x-host", &["host", "domain"]),
    ];
    let (known, name) = (keys(), field.name.to_ascii_lowercase());
    if !name.starts_with("x-") {
        return field.unknown(&known);
    }
    if OTHER_TOOLS.iter().any(|prefix| name.starts_with(prefix)) {
        return;
    }
    let alike = known.into_iter().filter(|key| is_misspelt(&name, key));
    let is_synonym = |words: &[&str]| words.iter().any(|word| name.contains(word));
    let synonym = SYNONYMS.iter().find(|(_, words)| is_synonym(words));
    let meant = alike.min_by_key(|key| distance(&name, key));
    match meant.or(synonym.map(|(key, _)| *key)) {
        Some(key) => field.error(format!("unknown key: did you mean {key}?")),
        None => field.refuse_extension(
            "unknown key of a port: remove it, or see docs/reference/compose-keys.md; for a note, use the key name",
        ),
    }
}

/// Reads `x-host` or `x-path`.
fn route(field: &Item<'_>, route: &mut Option<PortRoute>) {
    match field.name {
        "x-host" => {
            // Without a name, the route would get the requests for all hosts.
            let hosts = field.one_or_more();
            if hosts.is_empty() {
                field.error("expected a host name, or a list of them");
            }
            let names = hosts.iter().map(|host| host.text().unwrap_or_default());
            route.get_or_insert_default().hosts = names.map(str::to_owned).collect();
        }
        _ => match field.text().unwrap_or_default() {
            "" => field.error("expected a path such as /api, or / for all paths"),
            path => path.clone_into(&mut route.get_or_insert_default().path),
        },
    }
}

fn option(
    row: RouteOption,
    field: &Item<'_>,
    project: &Project<'_>,
    route: &mut Option<PortRoute>,
) -> Option<()> {
    let mut set = |item: &Item<'_>, text: &str| {
        route_option(row, route, text)
            .map_err(|error| item.error(error))
            .ok()
    };
    match row.kind {
        OptionKind::Switch => set(field, &field.flag().unwrap_or(false).to_string()),
        OptionKind::Networks | OptionKind::Headers => {
            let mut networks = field.one_or_more();
            networks.retain(|one| !one.is_null());
            // An empty list must not open a site.
            if networks.is_empty() && RouteOption::GUARDS.contains(&row) {
                field.error("expected a network such as 10.0.0.0/8, or a list of them");
            }
            networks
                .iter()
                .try_for_each(|one| set(one, one.text().unwrap_or_default()))
        }
        OptionKind::Name | OptionKind::Duration => set(field, field.text().unwrap_or_default()),
        OptionKind::Secret => {
            let name = field.text().unwrap_or_default();
            row.set(&mut None, name)
                .map_err(|error| field.error(error))
                .ok()?;
            set(
                field,
                &project.definitions.find(Kind::Secret, name, field)?.name,
            )
        }
    }
}

/// Reads `x-tls`: a name, a list of names, or a mapping. Docker ignores the key, so the file stays valid there.
fn tls(item: &Item<'_>, project: &Project<'_>, route: &mut Option<PortRoute>) -> Option<PortTls> {
    let names = |item: &Item<'_>| -> Option<Vec<String>> {
        let names = item.one_or_more().into_iter();
        names.map(|name| name.text().map(str::to_owned)).collect()
    };
    let mut tls = PortTls::default();
    if !item.is_map() {
        tls.names = names(item)?;
        return Some(tls);
    }
    for field in item.entries() {
        match field.name {
            "names" => tls.names = names(&field)?,
            "raw" => tls.raw = field.flag()?,
            "cert" => {
                let secret = project
                    .definitions
                    .find(Kind::Secret, field.text()?, &field)?;
                tls.secret = Some(secret.name.clone());
            }
            "passthrough" | "x-passthrough" => {
                option(RouteOption::PASSTHROUGH, &field, project, route)?
            }
            "task-port" | "x-task-port" => option(RouteOption::TASK_PORT, &field, project, route)?,
            "client-ca" | "client_ca" | "x-client-ca" => field.error(RouteOption::NO_CLIENT_CA),
            _ if field.name.starts_with("x-") => {
                field.error("unknown key: move it next to x-tls, or remove it")
            }
            _ => field.unknown(&["names", "cert", "raw", "passthrough"]),
        }
    }
    Some(tls)
}

fn port(published: u16, target: u16) -> PortSpec {
    PortSpec {
        target,
        published,
        ..PortSpec::default()
    }
}

/// Makes a port of each pair of numbers in two ranges such as `8000-8010`. If `published` is empty, the cluster chooses
/// the ports. As in Docker Swarm, all ports of a published range may lead to a single target.
///
/// # Errors
/// A message if a range is invalid or too long, or if their lengths differ.
pub fn ranges(
    published: &str,
    target: &str,
    port: impl Fn(u16, u16) -> PortSpec,
) -> Result<Vec<PortSpec>, String> {
    let (first, last) = range(target)?;
    if published.is_empty() || published == "0" {
        return Ok((first..=last).map(|target| port(0, target)).collect());
    }
    let (first_published, last_published) = range(published)?;
    if first != last && last_published - first_published != last - first {
        return Err(format!(
            "the published ports {published} and the ports {target} of the container differ in number: write ranges of \
             equal length"
        ));
    }
    let numbers = (first_published..=last_published).zip((first..=last).cycle());
    Ok(numbers
        .map(|(published, target)| port(published, target))
        .collect())
}

fn range(text: &str) -> Result<(u16, u16), String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let number = |text: &str| text.parse().ok().filter(|&number: &u16| number > 0);
    let range = number(first)
        .zip(number(last))
        .filter(|(first, last)| first <= last);
    if range.is_some_and(|(first, last)| last - first >= MAX_RANGE) {
        return Err(format!(
            "the range {text} has too many ports: use at most {MAX_RANGE} in one range"
        ));
    }
    range.ok_or_else(|| {
        format!(
            "invalid port {text:?}: expected a number from 1 to 65535, or a range with the lower port first, such as \
             8000-8010"
        )
    })
}

fn protocol(text: &str) -> Result<Protocol, String> {
    match text.to_ascii_lowercase().as_str() {
        "tcp" => Ok(Protocol::Tcp),
        "udp" => Ok(Protocol::Udp),
        _ => Err(format!(
            "unsupported protocol {text:?}: expected tcp or udp"
        )),
    }
}

fn mode(text: &str) -> Result<PortMode, String> {
    match text {
        "ingress" => Ok(PortMode::Ingress),
        "host" => Ok(PortMode::Host),
        _ => Err(format!("invalid mode {text:?}: expected ingress or host")),
    }
}

/// The address on which a port is published; `None` if these are all addresses.
fn address(text: &str) -> Result<Option<IpAddr>, String> {
    let bare = text
        .strip_prefix('[')
        .and_then(|text| text.strip_suffix(']'));
    let bare = bare.unwrap_or(text);
    if bare.is_empty() {
        return Ok(None);
    }
    let address: IpAddr = bare.parse().map_err(|_| {
        format!("invalid address {text:?}: expected an IP address, as in 127.0.0.1:8080:80")
    })?;
    Ok(Some(address).filter(|address| !address.is_unspecified()))
}
