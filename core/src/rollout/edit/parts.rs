//! Divides a specification into the parts that one flag sets, and names their keys in a Compose file.

use std::collections::BTreeMap;
use std::fmt::{Debug, Display};

use crate::model::{
    ContainerSpec, FileReference, HealthTest, ImageReference, PortSpec, Probe, RouteOption,
    ServiceMode, ServiceSpec, Setting, Strategy,
};

/// A setting, or an entry of a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Part {
    /// The key in a service of a Compose file.
    pub(super) key: String,
    pub(super) value: Content,
}

/// The value of a part. Equal values have equal texts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Content {
    /// As a Compose file has it.
    Shown(String),
    /// Only for comparisons: it may be a password, or is not in the syntax of Compose.
    Hidden(String),
}

/// The values of a flag, each with the name of its entry. A single value has an empty name.
type Values = Vec<(String, Content)>;

/// A flag of `service create`, its Compose key, and its values in a specification.
type Listing = (
    &'static str,
    &'static str,
    fn(&ServiceSpec, &ContainerSpec) -> Values,
);

/// What the table of settings does not contain.
#[rustfmt::skip]
const OTHERS: &[Listing] = &[
    ("image", "image", |_, c| shown(Some(image(&c.image)))),
    ("args", "command", |_, c| hidden(&c.args)),
    ("entrypoint", "entrypoint", |_, c| hidden(&c.entrypoint)),
    ("env", "environment", |_, c| named(c.env.iter().map(|one| one.split_once('=').unwrap_or((one, ""))))),
    // A specification has the variables, and not their file.
    ("env-file", "env_file", |_, _| Vec::new()),
    // The mode of a service cannot change.
    ("mode", "deploy.mode", |_, _| Vec::new()),
    ("replicas", "deploy.replicas", |s, _| shown(s.mode.replicas())),
    ("max-concurrent", "x-max-concurrent", |s, _| shown(max_concurrent(s.mode))),
    (AUTOSCALE, "x-autoscale", |s, _| shown(s.autoscale.map(|one| format!("{}..{}", one.min, one.max)))),
    ("autoscale-cpu", "x-autoscale-cpu", |s, _| shown(s.autoscale.and_then(|one| one.cpu_percent))),
    ("label", "deploy.labels", |s, _| named(&s.labels)),
    ("container-label", "labels", |_, c| named(&c.labels)),
    ("publish", "ports", |s, _| ports(s, "", |port| Some((port.mode, port.address)))),
    ("publish", "ports[].x-tls", |s, _| ports(s, ",tls", |port| port.options.tls.as_ref().map(|tls| (&tls.names, tls.raw, &tls.secret)))),
    ("publish", "ports[].x-proxy-protocol", |s, _| ports(s, ",proxy-protocol", |port| port.proxy_protocol)),
    ("publish", "ports[].x-accept-proxy", |s, _| ports(s, ",accept-proxy", |port| Some(&port.options.accept_proxy).filter(|list| !list.is_empty()))),
    ("publish", "ports[].x-forward", |s, _| ports(s, ",forward", |port| port.options.forward.chosen())),
    ("network", "networks", |s, _| named(s.task.networks.iter().map(|one| (&one.network, &one.aliases)))),
    ("mount", "volumes", |_, c| named(c.mounts.iter().map(|one| (&one.target, one)))),
    ("secret", "secrets", |_, c| files(&c.secrets)),
    ("config", "configs", |_, c| files(&c.configs)),
    ("constraint", "deploy.placement.constraints", |s, _| each(&s.task.placement.constraints)),
    ("placement-pref", "deploy.placement.preferences", |s, _| each(&s.task.placement.preferences)),
    ("placement-strategy", "x-placement-strategy", |s, _| shown(s.task.placement.strategy.filter(|one| *one != Strategy::default()))),
    ("replicas-max-per-node", "deploy.placement.max_replicas_per_node", |s, _| shown(Some(s.task.placement.max_replicas).filter(|most| *most != 0))),
    ("platform", "platform", |s, _| each(&s.task.placement.platforms)),
    ("limit-cpu", "deploy.resources.limits.cpus", |s, _| hidden(&s.task.resources.limits.nano_cpus)),
    ("limit-memory", "deploy.resources.limits.memory", |s, _| hidden(&s.task.resources.limits.memory_bytes)),
    ("limit-pids", "deploy.resources.limits.pids", |s, _| hidden(&s.task.resources.limits.pids)),
    ("reserve-cpu", "deploy.resources.reservations.cpus", |s, _| hidden(&s.task.resources.reservations.nano_cpus)),
    ("reserve-memory", "deploy.resources.reservations.memory", |s, _| hidden(&s.task.resources.reservations.memory_bytes)),
    ("generic-resource", "deploy.resources.reservations.generic_resources", |s, _| named(&s.task.resources.reservations.generic)),
    ("log-driver", "logging.driver", |s, _| shown(s.task.log_driver.as_ref().map(|driver| &driver.name))),
    ("log-opt", "logging.options", |s, _| named(s.task.log_driver.iter().flat_map(|driver| &driver.options))),
    ("health-cmd", "healthcheck.test", |_, c| hidden(&health(c).filter(|test| matches!(test, HealthTest::Shell(_) | HealthTest::Exec(_))))),
    ("no-healthcheck", "healthcheck.disable", |_, c| shown((health(c) == Some(&HealthTest::Disabled)).then_some(true))),
    ("check-http", "x-check-http", |_, c| shown(http(c))),
    ("check-tcp", "x-check-tcp", |_, c| shown(tcp(c))),
    ("cap-add", "cap_add", |_, c| each(&c.engine.cap_add)),
    ("cap-drop", "cap_drop", |_, c| each(&c.engine.cap_drop)),
    ("device", "devices", |_, c| each(&c.engine.devices)),
    ("dns", "dns", |_, c| each(&c.engine.dns.nameservers)),
    ("dns-option", "dns_opt", |_, c| each(&c.engine.dns.options)),
    ("dns-search", "dns_search", |_, c| each(&c.engine.dns.search)),
    ("gpus", "gpus", |_, c| hidden(&c.engine.gpus)),
    ("group", "group_add", |_, c| each(&c.engine.groups)),
    ("host", "extra_hosts", |_, c| each(&c.engine.hosts)),
    ("security-opt", "security_opt", |_, c| hidden(&c.engine.security)),
    ("sysctl", "sysctls", |_, c| named(&c.engine.sysctls)),
    ("ulimit", "ulimits", |_, c| named(c.engine.ulimits.iter().map(|one| (&one.name, (one.soft, one.hard))))),
];

pub(super) const AUTOSCALE: &str = "autoscale";

/// The key in a service of a Compose file that does what a flag of `service create` does.
#[must_use]
pub fn compose_key(flag: &str) -> Option<String> {
    let plain = Setting::all().find(|setting| setting.flag() == flag);
    plain.map(Setting::compose_key).or_else(|| {
        let (_, key, _) = OTHERS.iter().find(|(known, ..)| *known == flag)?;
        Some((*key).to_owned())
    })
}

/// The parts of a specification in normal form, by names such as `drain-timeout` and `env DEBUG`. Defaults are left
/// out, and so is what the cluster fills in: digests of images, versions of secrets, and automatic ports.
pub(super) fn parts(spec: &ServiceSpec) -> BTreeMap<String, Part> {
    let mut parts = BTreeMap::new();
    for setting in Setting::all() {
        let given = setting.get(spec);
        if let Some(value) = given.filter(|value| Some(value) != (setting.row.default)().as_ref()) {
            let (key, value) = (setting.compose_key(), Content::Shown(value.to_string()));
            parts.insert(setting.flag(), Part { key, value });
        }
    }
    for row in RouteOption::ALL {
        let values = |port: &PortSpec| {
            Some(row.values(port.options.route.as_ref()?)).filter(|values| !values.is_empty())
        };
        for (entry, value) in ports(spec, &format!(",{}", row.key), values) {
            let key = format!("ports[].{}", row.compose_key);
            parts.insert(format!("publish {entry}"), Part { key, value });
        }
    }
    if let Some(container) = spec.task.container() {
        for (flag, key, values) in OTHERS {
            for (entry, value) in values(spec, container) {
                let name = format!("{flag} {entry}").trim_end().to_owned();
                let key = (*key).to_owned();
                parts.insert(name, Part { key, value });
            }
        }
    }
    parts
}

fn shown(value: Option<impl Display>) -> Values {
    let entry = value.map(|value| (String::new(), Content::Shown(value.to_string())));
    entry.into_iter().collect()
}

fn hidden<T: Debug + Default + PartialEq>(value: &T) -> Values {
    named((*value != T::default()).then_some(("", value)))
}

fn named(entries: impl IntoIterator<Item = (impl Display, impl Debug)>) -> Values {
    let entries = entries.into_iter();
    entries
        .map(|(name, value)| (name.to_string(), Content::Hidden(format!("{value:?}"))))
        .collect()
}

fn each(entries: &[impl Display]) -> Values {
    named(entries.iter().map(|entry| (entry, ())))
}

fn files(files: &[FileReference]) -> Values {
    let files = files.iter();
    named(files.map(|one| (&one.target, (&one.name, one.uid, one.gid, one.mode))))
}

fn ports<'a, T: Debug>(
    spec: &'a ServiceSpec,
    option: &str,
    value: impl Fn(&'a PortSpec) -> Option<T>,
) -> Values {
    named(spec.ports.iter().filter_map(|port| {
        let published = match port.published {
            number if number == 0 || PortSpec::AUTOMATIC.contains(&number) => String::new(),
            number => format!("{number}:"),
        };
        let (target, route) = (port.target, port.options.route_text());
        let name = format!("{published}{target}/{}{route}{option}", port.protocol);
        Some((name, value(port)?))
    }))
}

fn image(image: &str) -> String {
    let reference = image.parse::<ImageReference>();
    reference.map_or_else(
        |_| image.to_owned(),
        |reference| reference.tagged().unpinned().to_string(),
    )
}

fn max_concurrent(mode: ServiceMode) -> Option<u32> {
    match mode {
        ServiceMode::ReplicatedJob { max_concurrent, .. } if max_concurrent > 0 => {
            Some(max_concurrent)
        }
        _ => None,
    }
}

fn health(container: &ContainerSpec) -> Option<&HealthTest> {
    container.health.as_ref().map(|health| &health.test)
}

fn http(container: &ContainerSpec) -> Option<String> {
    match &container.check.as_ref()?.probe {
        Probe::Http { port: None, path } => Some(path.clone()),
        Probe::Http {
            port: Some(port),
            path,
        } => Some(format!("{port}{path}")),
        Probe::Tcp { .. } => None,
    }
}

fn tcp(container: &ContainerSpec) -> Option<String> {
    match container.check.as_ref()?.probe {
        Probe::Tcp { port: None } => Some("true".to_owned()),
        Probe::Tcp { port: Some(port) } => Some(port.to_string()),
        Probe::Http { .. } => None,
    }
}
