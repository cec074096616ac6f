//! Applies the difference between two decoded specifications to the stored one.

use swarmlet_core::model::{
    ContainerSpec, PortMode, PortSpec, Protocol, ServiceSpec, UpdateConfig,
};

use super::{privileges, settings};
use crate::json::warn;

/// Copies the fields in which `old` and `new` differ. A field that is neither listed nor in the table of settings is
/// swarmlet's own, and stays.
macro_rules! take_changed {
    ($stored:ident, $old:ident, $new:ident: $($($field:ident).+),+) => {
        $(if $old.$($field).+ != $new.$($field).+ {
            $stored.$($field).+.clone_from(&$new.$($field).+);
        })+
    };
}

pub(super) fn apply(
    stored: &mut ServiceSpec,
    old: &ServiceSpec,
    new: &ServiceSpec,
    warnings: &mut Vec<String>,
) {
    if stored.autoscale.is_some() && old.mode != new.mode {
        warn(
            warnings,
            "Replicas",
            "the autoscaler sets the number of tasks",
        );
    }
    take_changed!(stored, old, new:
        name, labels, mode, task.resources, task.force_update, task.log_driver,
        task.networks, task.placement.constraints, task.placement.preferences, task.placement.max_replicas
    );
    if !has_no_news_about_platforms(stored, old, new) {
        take_changed!(stored, old, new: task.placement.platforms);
    }
    if old.ports != new.ports {
        let mut ports = ports(&stored.ports, &new.ports);
        // Checks use the first TCP port by default, and Docker's command line sorts the list.
        let check = stored.task.container().and_then(|one| one.check.as_ref());
        if let Some(target) = check.and_then(|check| check.target(&stored.ports)) {
            ports.sort_by_key(|port| (port.protocol, port.target) != (Protocol::Tcp, target));
        }
        stored.ports = ports;
    }
    if let ([stored, ..], [old, ..], [new, ..]) = (
        &mut stored.task.containers[..],
        &old.task.containers[..],
        &new.task.containers[..],
    ) {
        container(stored, old, new);
    }
    let (update, rollback) = (stored.update, stored.rollback);
    settings::take_changed(stored, old, new);
    keep_percentages(
        &mut stored.update,
        update,
        [old.update, new.update],
        warnings,
    );
    keep_percentages(
        &mut stored.rollback,
        rollback,
        [old.rollback, new.rollback],
        warnings,
    );
}

/// Docker's command line lists the platforms of an image if it has asked the registry, and otherwise none. Neither is a
/// reason to replace the tasks of an unchanged image.
fn has_no_news_about_platforms(stored: &ServiceSpec, old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let Some((known, sent)) = stored.task.container().zip(new.task.container()) else {
        return false;
    };
    let listed = &new.task.placement.platforms;
    let are_known = old.task.placement.platforms.is_empty()
        && !known.platforms.is_empty()
        && known.platforms.iter().all(|one| listed.contains(one));
    known.image == sent.image && (listed.is_empty() || are_known)
}

/// Percentages exclude Docker's parallelism and order, so a change of these two is taken back.
fn keep_percentages(
    stored: &mut UpdateConfig,
    before: UpdateConfig,
    [old, new]: [UpdateConfig; 2],
    warnings: &mut Vec<String>,
) {
    if before.min_healthy_percent.or(before.max_percent).is_none() {
        return;
    }
    (stored.parallelism, stored.order) = (before.parallelism, before.order);
    if (old.parallelism(), old.order()) != (new.parallelism(), new.order()) {
        warn(
            warnings,
            "Parallelism or Order",
            "the service is updated by percentages; change it with `swarmlet service update`",
        );
    }
}

fn container(stored: &mut ContainerSpec, old: &ContainerSpec, new: &ContainerSpec) {
    if old.image != new.image {
        stored.platforms.clear();
    }
    take_changed!(stored, old, new: image, entrypoint, args, env, labels, mounts, secrets, configs, health);
    let (stored, old, new) = (&mut stored.engine, &old.engine, &new.engine);
    take_changed!(stored, old, new: cap_add, cap_drop, groups, dns, hosts, sysctls, ulimits);
    if old.security != new.security {
        stored
            .security
            .retain(|option| privileges::is_own(option, &new.security));
        stored.security.extend_from_slice(&new.security);
    }
}

/// A port keeps TLS, the PROXY protocol, the kernel path and its loopback address, even if one of its numbers changes.
fn ports(stored: &[PortSpec], new: &[PortSpec]) -> Vec<PortSpec> {
    let rules: [fn(&PortSpec, &PortSpec) -> bool; 3] = [
        |one, other| {
            (one.published, one.target, one.protocol)
                == (other.published, other.target, other.protocol)
        },
        |one, other| (one.published, one.protocol) == (other.published, other.protocol),
        |one, other| (one.target, one.protocol) == (other.target, other.protocol),
    ];
    let (mut unused, mut earlier) = (stored.to_vec(), vec![None; new.len()]);
    for is_same in rules {
        for (port, earlier) in new
            .iter()
            .zip(&mut earlier)
            .filter(|(_, earlier)| earlier.is_none())
        {
            *earlier = unused
                .iter()
                .position(|old| is_same(old, port))
                .map(|position| unused.remove(position));
        }
    }
    let merge = |(port, earlier): (&PortSpec, Option<PortSpec>)| {
        let PortSpec {
            target,
            published,
            protocol,
            mode,
            ..
        } = *port;
        PortSpec {
            target,
            published,
            protocol,
            mode,
            ..earlier.unwrap_or_default()
        }
    };
    new.iter().zip(earlier).map(merge).collect()
}

/// Adds the ports that the cluster has chosen, so that they do not count as changes.
pub(super) fn fill_in(decoded: &mut ServiceSpec, stored: &ServiceSpec) {
    for (port, stored) in decoded.ports.iter_mut().zip(&stored.ports) {
        if port.published == 0
            && port.mode == PortMode::Ingress
            && PortSpec::AUTOMATIC.contains(&stored.published)
        {
            port.published = stored.published;
        }
    }
}
