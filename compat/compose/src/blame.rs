//! Finds the key that makes a specification invalid.
//!
//! `core` validates specifications from every source and knows no keys. The key at fault is the one without which the
//! error goes away.

use swarmlet_core::model::{ContainerSpec, MAX_SPEC_BYTES, ServiceSpec, Setting};

use crate::item::Item;

type Clear = fn(&mut ServiceSpec);

/// Keys of a service that are not in the table of settings, each with the change that undoes it. Keys that others
/// depend on come last.
const KEYS: &[(&str, Clear)] = &[
    ("image", |spec| container(spec).image = "image".to_owned()),
    ("environment", |spec| container(spec).env.clear()),
    ("env_file", |spec| container(spec).env.clear()),
    ("healthcheck", |spec| container(spec).health = None),
    ("volumes", |spec| container(spec).mounts.clear()),
    ("tmpfs", |spec| container(spec).mounts.clear()),
    ("secrets", |spec| container(spec).secrets.clear()),
    ("configs", |spec| container(spec).configs.clear()),
    ("volumes", |spec| container(spec).configs.clear()),
    ("cap_add", |spec| container(spec).engine.cap_add.clear()),
    ("cap_drop", |spec| container(spec).engine.cap_drop.clear()),
    ("devices", |spec| container(spec).engine.devices.clear()),
    ("dns", |spec| container(spec).engine.dns.nameservers.clear()),
    ("dns_opt", |spec| container(spec).engine.dns.options.clear()),
    ("dns_search", |spec| {
        container(spec).engine.dns.search.clear()
    }),
    ("extra_hosts", |spec| container(spec).engine.hosts.clear()),
    ("gpus", |spec| container(spec).engine.gpus.clear()),
    ("group_add", |spec| container(spec).engine.groups.clear()),
    ("security_opt", |spec| {
        container(spec).engine.security.clear()
    }),
    ("sysctls", |spec| container(spec).engine.sysctls.clear()),
    ("ulimits", |spec| container(spec).engine.ulimits.clear()),
    ("logging", |spec| spec.task.log_driver = None),
    ("depends_on", |spec| spec.depends_on.clear()),
    ("pre_start", |spec| spec.pre_start.clear()),
    ("restart", |spec| spec.task.restart = Default::default()),
    ("deploy.resources", |spec| {
        spec.task.resources = Default::default()
    }),
    ("cpus", |spec| spec.task.resources.limits.nano_cpus = 0),
    ("mem_reservation", |spec| {
        spec.task.resources.reservations.memory_bytes = 0
    }),
    ("mem_limit", |spec| {
        spec.task.resources.limits.memory_bytes = 0
    }),
    ("deploy.placement", |spec| {
        spec.task.placement = Default::default()
    }),
    ("deploy.update_config", |spec| {
        spec.update = Default::default()
    }),
    ("deploy.rollback_config", |spec| {
        spec.rollback = Default::default()
    }),
    ("x-autoscale", |spec| spec.autoscale = None),
    ("x-check-http", |spec| container(spec).check = None),
    ("x-check-tcp", |spec| container(spec).check = None),
    ("deploy.replicas", |spec| spec.mode = Default::default()),
    ("scale", |spec| spec.mode = Default::default()),
    ("ports", |spec| spec.ports.clear()),
    ("networks", |spec| spec.task.networks.clear()),
    ("network_mode", |spec| spec.task.networks.clear()),
];

/// Validates the specification of a service, and reports an error at its key.
pub(crate) fn validate(service: &Item<'_>, spec: &ServiceSpec) {
    check_size(service, spec);
    let Err(error) = spec.validate() else { return };
    let without = |key: &str, clear: &dyn Fn(&mut ServiceSpec)| {
        let field = service.find(key)?;
        let mut spec = spec.clone();
        clear(&mut spec);
        let rest = spec.validate().err();
        (rest.as_ref() != Some(&error)).then_some((field, rest.is_some()))
    };
    let settings = Setting::all().filter_map(|setting| {
        without(&setting.compose_key(), &|spec| {
            if let Some(group) = setting.section.of_mut(spec) {
                group.put(setting.row, None);
            }
        })
    });
    let others = KEYS.iter().filter_map(|(key, clear)| without(key, clear));
    // A key that only leads to another error counts if none leads to a valid specification.
    let found = settings.chain(others).min_by_key(|(_, remains)| *remains);
    found
        .map_or(service.clone(), |(field, _)| field)
        .error(error);
}

/// Refuses texts that alone exceed the size of a specification, at the largest key. Only a manager knows the exact size.
fn check_size(service: &Item<'_>, spec: &ServiceSpec) {
    let container = &spec.task.containers[0];
    let sizes: [(&str, usize); 5] = [
        ("environment", container.env.iter().map(String::len).sum()),
        ("command", container.args.iter().map(String::len).sum()),
        (
            "entrypoint",
            container.entrypoint.iter().map(String::len).sum(),
        ),
        ("labels", container.labels.values().map(String::len).sum()),
        ("deploy.labels", spec.labels.values().map(String::len).sum()),
    ];
    let bytes: usize = sizes.iter().map(|(_, bytes)| bytes).sum();
    if bytes > MAX_SPEC_BYTES {
        let largest = sizes.iter().max_by_key(|(_, bytes)| bytes);
        let field = largest.and_then(|(key, _)| service.find(key));
        field.as_ref().unwrap_or(service).error(format!(
            "the service has {} KiB of text, but the limit is {} KiB: move large values into mounted files",
            bytes.div_ceil(1024),
            MAX_SPEC_BYTES >> 10
        ));
    }
}

fn container(spec: &mut ServiceSpec) -> &mut ContainerSpec {
    &mut spec.task.containers[0]
}
