//! Validates service specifications from every source.
//!
//! The leader validates a specification before it proposes a command, and the command line before it sends a
//! request. A mistake therefore leads to the same error text everywhere.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::check::{Check, InvalidProbe, Probe};
use super::container::{ContainerSpec, TaskSpec};
use super::engine_network::EngineNetwork;
use super::invalid::{InvalidSpec, invalid};
use super::mode::ServiceMode;
use super::mount::{Mount, MountKind};
use super::network::{Attachment, NetworkSpec};
use super::placement::Placement;
use super::ports::{Conflict, PortMode, PortSpec, Protocol};
use super::service::ServiceSpec;
use super::setting_places::Setting;
use super::settings::{FailureAction, RestartCondition, UpdateConfig, Value};
use super::text::is_path;

/// The maximum size of an encoded service specification in bytes: it must fit in a log entry.
pub const MAX_SPEC_BYTES: usize = 1 << 20;

/// The maximum length of a service's name, which becomes part of the container's name and of a DNS label.
const MAX_NAME: usize = 63;

/// The maximum length of a host name in DNS.
const MAX_HOST_NAME: usize = 253;

/// The largest and the smallest block of addresses that a network may have. A larger one would take addresses from
/// other networks, and a smaller one has no room for a service with two tasks.
const MIN_SUBNET: u8 = 12;
const MAX_SUBNET: u8 = 28;

/// The maximum number of replicas of one service. A typing error (`ng=1000000`) must not fill the log.
const MAX_REPLICAS: u32 = 100_000;

/// TCP ports that swarmlet reserves on every node, independently of its settings: the container
/// network, calls between nodes, and the health page. A node that joins with the default settings must be able to
/// listen on them.
const OWN_PORTS: [u16; 3] = [2374, 2377, 2378];

/// Docker refuses a memory limit below this.
const MIN_MEMORY_BYTES: u64 = 6 << 20;

/// The maximum duration of any setting. A longer one is probably a typing error.
const MAX_DURATION: Duration = Duration::from_secs(365 * 24 * 3600);

/// The minimum interval of a check. More than ten checks per second for every task would cause noticeable load.
const MIN_CHECK: Duration = Duration::from_millis(100);

/// The maximum number of equal results in a row that a threshold may require.
const MAX_RESULTS: u32 = 100;

/// The maximum number of preferences, for zone, rack and levels below. Each level multiplies the number of groups
/// to compare.
const MAX_PREFERENCES: usize = 8;

/// The maximum percentage. More than 200 is rarely useful, and more than 1000 is probably a typing error.
const MAX_PERCENT: u32 = 1000;

/// Docker's error text. A job is run again instead of being updated in steps.
const JOB_WITH_UPDATE: &str = "update and rollback configuration is not supported for jobs";

impl ServiceSpec {
    /// Checks everything that does not depend on the rest of the cluster.
    ///
    /// # Errors
    /// [`InvalidSpec`] with the first problem found: the setting, its value, and what is allowed.
    pub fn validate(&self) -> Result<(), InvalidSpec> {
        name(&self.name)?;
        mode(self.mode, &self.task)?;
        self.validate_primary()?;
        if let Some(autoscale) = self.autoscale {
            autoscale.validate(self.mode)?;
            mode(
                ServiceMode::Replicated {
                    replicas: autoscale.max,
                },
                &self.task,
            )?;
        }
        for setting in Setting::all() {
            match setting.get(self) {
                Some(Value::Duration(time)) if time > MAX_DURATION => {
                    let what = setting.flag().replace('-', " ");
                    return invalid(format!("{what} of {time:?} is too long: at most a year"));
                }
                Some(value) => setting.row.check(&value).map_err(InvalidSpec)?,
                None => {}
            }
        }
        self.validate_triggers()?;
        self.task.validate()?;
        self.validate_sidecars()?;
        for dependency in &self.depends_on {
            if dependency.service == self.name {
                return invalid(format!("service {} cannot depend on itself", self.name));
            }
            name(&dependency.service)?;
        }
        ports(&self.ports)?;
        self.validate_engine_network()?;
        self.validate_backup_marks()?;
        self.validate_one_offs()?;
        self.validate_release()?;
        for container in &self.task.containers {
            if let Some(check) = &container.check {
                check_port(&check.probe, &self.ports)?;
            }
        }
        self.validate_policy()?;
        update("update", &self.update, self.mode)?;
        if self.rollback.failure_action() == FailureAction::Rollback {
            return invalid(
                "invalid rollback failure action rollback: expected pause or continue".to_owned(),
            );
        }
        update("rollback", &self.rollback, self.mode)
    }
}

impl TaskSpec {
    /// Checks the template of a task, without its sidecars.
    ///
    /// # Errors
    /// As [`ServiceSpec::validate`].
    pub fn validate(&self) -> Result<(), InvalidSpec> {
        let Some(container) = self.container() else {
            return invalid("a task needs a container".to_owned());
        };
        container.validate()?;
        let (limits, reservations) = (&self.resources.limits, &self.resources.reservations);
        limits.validate_as_limit()?;
        for (what, bytes) in [
            ("limit", limits.memory_bytes),
            ("reservation", reservations.memory_bytes),
        ] {
            if bytes != 0 && bytes < MIN_MEMORY_BYTES {
                return invalid(format!(
                    "memory {what} of {bytes} bytes is too small: at least 6MiB"
                ));
            }
        }
        if limits.nano_cpus != 0 && reservations.nano_cpus > limits.nano_cpus {
            return invalid("the CPU reservation is larger than the limit".to_owned());
        }
        if limits.memory_bytes != 0 && reservations.memory_bytes > limits.memory_bytes {
            return invalid("the memory reservation is larger than the limit".to_owned());
        }
        generic(&reservations.generic)?;
        self.placement.validate()?;
        attachments(&self.networks)?;
        if let Some(driver) = &self.log_driver {
            driver.validate()?;
        }
        Ok(())
    }
}

impl NetworkSpec {
    /// Checks everything that does not depend on the rest of the cluster.
    ///
    /// # Errors
    /// As [`ServiceSpec::validate`].
    pub fn validate(&self) -> Result<(), InvalidSpec> {
        if !is_label(&self.name) {
            return invalid(format!(
                "invalid network name {:?}: expected 1 to {MAX_NAME} letters, digits, '-' or '_', the first and last \
                 a letter or digit",
                self.name
            ));
        }
        if EngineNetwork::named(&self.name).is_some() {
            return invalid(format!(
                "network name {} is reserved by Docker: choose another name",
                self.name
            ));
        }
        if let Some(mtu) = self.mtu.filter(|mtu| !Self::MTUS.contains(mtu)) {
            let (least, most) = Self::MTUS.into_inner();
            return invalid(format!("invalid MTU {mtu}: expected {least} to {most}"));
        }
        let Some(subnet) = self.subnet else {
            return Ok(());
        };
        // The resolver, the bridge, one service and one task need addresses.
        if subnet.ipv4_block().is_none() || !(MIN_SUBNET..=MAX_SUBNET).contains(&subnet.prefix()) {
            return invalid(format!(
                "invalid subnet {subnet}: expected an IPv4 block from /{MIN_SUBNET} to /{MAX_SUBNET}, as in 10.5.0.0/24"
            ));
        }
        Ok(())
    }
}

fn attachments(networks: &[Attachment]) -> Result<(), InvalidSpec> {
    for (index, attachment) in networks.iter().enumerate() {
        let name = &attachment.network;
        if networks[..index].iter().any(|other| other.network == *name) {
            return invalid(format!("network {name} is given twice"));
        }
        let mut aliases = attachment.aliases.iter();
        if let Some(alias) = aliases.find(|alias| !is_host_name(alias)) {
            return invalid(format!(
                "invalid alias {alias:?} in network {name}: expected a host name, as in db or db.example"
            ));
        }
    }
    Ok(())
}

/// Whether a name can be an alias in a network.
#[must_use]
pub fn is_host_name(name: &str) -> bool {
    name.len() <= MAX_HOST_NAME && name.split('.').all(is_label)
}

fn is_label(name: &str) -> bool {
    let bytes = name.as_bytes();
    let is_inner = |b: &u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_');
    bytes.len() <= MAX_NAME
        && bytes.first().is_some_and(u8::is_ascii_alphanumeric)
        && bytes.last().is_some_and(u8::is_ascii_alphanumeric)
        && bytes.iter().all(is_inner)
}

impl Placement {
    fn validate(&self) -> Result<(), InvalidSpec> {
        for constraint in &self.constraints {
            constraint
                .check()
                .map_err(|error| InvalidSpec(error.to_string()))?;
        }
        if self.preferences.len() > MAX_PREFERENCES {
            return invalid(format!(
                "{} placement preferences are too many: at most {MAX_PREFERENCES}",
                self.preferences.len()
            ));
        }
        for (index, preference) in self.preferences.iter().enumerate() {
            if self.preferences[..index].contains(preference) {
                return invalid(format!("placement preference {preference} is given twice"));
            }
        }
        Ok(())
    }
}

impl ContainerSpec {
    fn validate(&self) -> Result<(), InvalidSpec> {
        if self.image.is_empty() || self.image.contains(char::is_whitespace) {
            return invalid(format!("invalid image reference {:?}", self.image));
        }
        for entry in &self.env {
            if entry.starts_with('=') || entry.is_empty() || entry.contains('\0') {
                return invalid(format!(
                    "invalid environment variable {entry:?}: expected NAME=VALUE"
                ));
            }
        }
        if let Some(check) = &self.check {
            check.validate()?;
        }
        let mut targets = BTreeSet::new();
        for mount in &self.mounts {
            mount.validate()?;
            if !targets.insert(&mount.target) {
                return invalid(format!("two mounts have the target {}", mount.target));
            }
        }
        self.validate_files()?;
        self.validate_for_engines()
    }
}

impl Check {
    fn validate(&self) -> Result<(), InvalidSpec> {
        let timing = &self.timing;
        for (what, value) in [
            ("check interval", timing.interval()),
            ("check timeout", timing.timeout()),
        ] {
            if value < MIN_CHECK {
                return invalid(format!(
                    "{what} of {value:?} is too short: at least {MIN_CHECK:?}"
                ));
            }
        }
        for (what, value) in [("rise", timing.rise()), ("fall", timing.fall())] {
            if !(1..=MAX_RESULTS).contains(&value) {
                return invalid(format!(
                    "invalid check {what} {value}: expected 1 to {MAX_RESULTS}"
                ));
            }
        }
        match &self.probe {
            Probe::Http { path, .. } if !is_path(path) => {
                invalid(InvalidProbe(path.clone()).to_string())
            }
            Probe::Http { .. } | Probe::Tcp { .. } => Ok(()),
        }
    }
}

/// The checked port must be published, because only published ports can be reached with every runtime.
fn check_port(probe: &Probe, ports: &[PortSpec]) -> Result<(), InvalidSpec> {
    let targets = || {
        let tcp = ports.iter().filter(|port| port.protocol == Protocol::Tcp);
        tcp.map(|port| port.target)
    };
    match probe.port() {
        None if targets().next().is_none() => invalid(format!(
            "the check {probe} has no port to connect to: publish a TCP port with --publish"
        )),
        Some(port) if !targets().any(|target| target == port) => invalid(format!(
            "the check {probe} uses port {port}, which is not published: publish it with --publish \
             (mode=host is enough), or check a published port"
        )),
        _ => Ok(()),
    }
}

impl Mount {
    fn validate(&self) -> Result<(), InvalidSpec> {
        if !self.target.starts_with('/') {
            return invalid(format!(
                "invalid mount target {:?}: expected an absolute path",
                self.target
            ));
        }
        match self.kind {
            MountKind::Bind if self.stored().is_some() => Ok(()),
            MountKind::Bind if !self.source.starts_with('/') => invalid(format!(
                "invalid bind source {:?}: expected an absolute path",
                self.source
            )),
            MountKind::Tmpfs if !self.source.is_empty() => invalid(format!(
                "a tmpfs mount has no source, but {:?} was given",
                self.source
            )),
            _ => Ok(()),
        }
    }
}

fn generic(generic: &BTreeMap<String, u64>) -> Result<(), InvalidSpec> {
    for (kind, &amount) in generic {
        let inner = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.' | b'/');
        if kind.is_empty() || !kind.bytes().all(inner) {
            return invalid(format!(
                "invalid generic resource {kind:?}: expected letters, digits, '-', '_', '.' or '/'"
            ));
        }
        if amount == 0 {
            return invalid(format!(
                "invalid generic resource {kind}=0: expected at least 1"
            ));
        }
    }
    Ok(())
}

fn name(name: &str) -> Result<(), InvalidSpec> {
    if is_label(name) {
        return Ok(());
    }
    invalid(format!(
        "invalid service name {name:?}: 1 to {MAX_NAME} letters, digits, '-' or '_', the first and last a letter or digit"
    ))
}

fn ports(ports: &[PortSpec]) -> Result<(), InvalidSpec> {
    for (position, port) in ports.iter().enumerate() {
        if port.target == 0 {
            return invalid("invalid target port 0: expected 1 to 65535".to_owned());
        }
        if port.protocol == Protocol::Tcp && OWN_PORTS.contains(&port.published) {
            return invalid(format!(
                "port {} cannot be published: swarmlet itself uses the ports 2374, 2377 and 2378 on \
                 every node: choose another published port",
                port.published
            ));
        }
        if let Some(address) = port.address.filter(|address| !address.is_loopback()) {
            return invalid(format!(
                "port {} cannot be published at {address}: expected a loopback address such as 127.0.0.1, or none; \
                 the daemon's --ingress-addr chooses among the addresses of a node",
                port.published
            ));
        }
        port.validate_forward()?;
        let has_proxy = port.proxy_protocol.is_some() || !port.options.accept_proxy.is_empty();
        if port.protocol == Protocol::Udp && (has_proxy || port.options.tls.is_some()) {
            return invalid(format!(
                "port {}:{}/udp cannot use TLS or the PROXY protocol, which need TCP: remove the option",
                port.published, port.target
            ));
        }
        if port.mode == PortMode::Host && has_proxy {
            return invalid(format!(
                "port {}:{} cannot use the PROXY protocol with mode=host, which bypasses the \
                 balancer: use mode=ingress",
                port.published, port.target
            ));
        }
        if let Some(tls) = &port.options.tls {
            if port.mode == PortMode::Host {
                return invalid(format!(
                    "port {}:{} cannot use TLS with mode=host, which bypasses the balancer: use mode=ingress",
                    port.published, port.target
                ));
            }
            tls.validate(port.options.is_passthrough())?;
        }
        if let Some(route) = &port.options.route {
            if (port.protocol, port.mode) != (Protocol::Tcp, PortMode::Ingress) {
                return invalid(format!(
                    "port {}:{} cannot have host, path or trust-proxy, which need TCP and mode=ingress: remove the option",
                    port.published, port.target
                ));
            }
            route.validate(port.options.tls.as_ref())?;
        }
        no_conflict(port, &ports[..position])?;
    }
    Ok(())
}

fn no_conflict(port: &PortSpec, others: &[PortSpec]) -> Result<(), InvalidSpec> {
    let (number, protocol) = (port.published, port.protocol);
    match others.iter().find_map(|other| port.conflict(other)) {
        None => Ok(()),
        Some(Conflict::Number) => invalid(format!("port {number}/{protocol} is published twice")),
        Some(Conflict::Name(name)) => {
            invalid(format!("{name} is published twice on port {number}"))
        }
        Some(Conflict::Route(name, path)) => invalid(format!(
            "route {name}{path}/ is published twice on port {number}"
        )),
        Some(Conflict::Guard(name)) => invalid(PortSpec::guard_conflict(
            name,
            number,
            "another port of the service",
        )),
        Some(Conflict::Certificate(name)) => invalid(format!(
            "{name} has two different certificates: give all its ports the same cert=SECRET, or none"
        )),
    }
}

fn mode(mode: ServiceMode, task: &TaskSpec) -> Result<(), InvalidSpec> {
    let replicas = mode.replicas().unwrap_or(0);
    if replicas > MAX_REPLICAS {
        return invalid(format!(
            "{replicas} replicas are too many: a service has at most {MAX_REPLICAS}"
        ));
    }
    if mode.is_global() && task.placement.max_replicas != 0 {
        return invalid(
            "replicas-max-per-node can only be used with replicated or replicated-job mode"
                .to_owned(),
        );
    }
    if mode.is_job() && task.restart.condition == Some(RestartCondition::Any) {
        return invalid(
            "restart condition any is not supported for jobs: a task that has completed is not \
             started again; use on-failure or none"
                .to_owned(),
        );
    }
    Ok(())
}

fn update(what: &str, config: &UpdateConfig, mode: ServiceMode) -> Result<(), InvalidSpec> {
    if mode.is_job() {
        return if config.is_empty() {
            Ok(())
        } else {
            invalid(JOB_WITH_UPDATE.to_owned())
        };
    }
    if let Some(percent) = config.min_healthy_percent.filter(|&percent| percent > 100) {
        return invalid(format!(
            "{what} min healthy percent of {percent} cannot be met: at most 100"
        ));
    }
    if let Some(percent) = config.max_percent
        && !(100..=MAX_PERCENT).contains(&percent)
    {
        return invalid(format!(
            "invalid {what} max percent {percent}: expected 100 to {MAX_PERCENT}"
        ));
    }
    let Some(replicas) = mode.replicas() else {
        return global_update(what, config);
    };
    let Some(bounds) = config
        .bounds(mode, replicas as usize)
        .filter(|_| replicas > 0)
    else {
        return Ok(());
    };
    if bounds.min >= u64::from(replicas) && bounds.max <= u64::from(replicas) {
        return invalid(format!(
            "the {what} could never make progress: of {replicas} tasks at least {} must stay \
             healthy and at most {} may run, so that no task can be stopped or added: lower the \
             min healthy percent, or raise the max percent",
            bounds.min, bounds.max
        ));
    }
    Ok(())
}

/// Refuses settings with which an update of a global service could never make progress. The number of nodes is
/// unknown, but if all tasks must stay healthy and none may be added, no number of nodes allows a replacement.
fn global_update(what: &str, config: &UpdateConfig) -> Result<(), InvalidSpec> {
    let adds = config.max_percent.is_some_and(|percent| percent > 100);
    if adds || config.min_healthy_percent != Some(100) {
        return Ok(());
    }
    invalid(format!(
        "the {what} could never make progress: the task of each node must stay healthy, and no \
         second task may be started on the node: lower the min healthy percent, or raise the max \
         percent"
    ))
}

#[cfg(test)]
#[path = "validate_tests.rs"]
mod tests;
