//! The normal form of a service specification.
//!
//! Lists whose order has no meaning are sorted. Two specifications that ask for the same are therefore equal, and
//! an update that changes nothing replaces no task. Some lists keep their order because it matters: arguments;
//! placement preferences, each of which divides the groups of the previous one; and ports, because checks use the
//! first one.

use std::collections::BTreeMap;

use super::container::{ContainerSpec, HealthCheck};
use super::mode::ServiceMode;
use super::node::Platform;
use super::service::ServiceSpec;
use super::settings::{Group, RestartCondition};

impl ServiceSpec {
    /// Converts the specification to its normal form.
    pub fn normalize(&mut self) {
        for port in &mut self.ports {
            sort_by_text(&mut port.options.accept_proxy);
            if let Some(tls) = &mut port.options.tls {
                tls.normalize();
            }
            port.options.normalize_route();
        }
        if let (Some(autoscale), ServiceMode::Replicated { replicas }) =
            (self.autoscale, &mut self.mode)
        {
            *replicas = autoscale.bound(*replicas);
        }
        self.normalize_triggers();
        if self.mode.is_job() {
            // This default depends on the mode. It is stored, because a node that is cut off from the managers has
            // only the task, which does not know the mode.
            let condition = &mut self.task.restart.condition;
            condition.get_or_insert(RestartCondition::OnFailure);
        }
        self.release.remove_empty_texts();
        self.primary.remove_empty_texts();
        let placement = &mut self.task.placement;
        sort_by_text(&mut placement.constraints);
        normalize_platforms(&mut placement.platforms);
        for container in &mut self.task.containers {
            container.normalize();
        }
        self.normalize_host_ports();
        self.normalize_backup_marks();
    }
}

impl ContainerSpec {
    fn normalize(&mut self) {
        // If a variable is set twice, the later value counts.
        let name = |entry: &str| entry.split('=').next().unwrap_or_default().to_owned();
        let env: BTreeMap<String, String> = std::mem::take(&mut self.env)
            .into_iter()
            .map(|entry| (name(&entry), entry))
            .collect();
        self.env = env.into_values().collect();
        self.settings.remove_empty_texts();
        if let Some(check) = &mut self.check {
            check.timing.remove_empty_texts();
        }
        if let Some(health) = &mut self.health {
            // For the engine, zero means the image's setting.
            let timing = &mut health.timing;
            for time in [
                &mut timing.interval,
                &mut timing.timeout,
                &mut timing.start_period,
                &mut timing.start_interval,
            ] {
                time.take_if(|time| time.is_zero());
            }
            timing.retries.take_if(|retries| *retries == 0);
        }
        self.health
            .take_if(|health| *health == HealthCheck::default());
        self.mounts
            .sort_by(|one, other| one.target.cmp(&other.target));
        for mount in &mut self.mounts {
            mount.options.normalize();
        }
        self.engine.normalize();
        self.normalize_files();
        normalize_platforms(&mut self.platforms);
    }
}

/// Converts architectures to Go's names, because several names exist.
fn normalize_platforms(platforms: &mut Vec<Platform>) {
    for platform in platforms.iter_mut() {
        platform.arch = platform.go_arch().to_owned();
    }
    sort_by_text(platforms);
}

fn sort_by_text<T: ToString + PartialEq>(list: &mut Vec<T>) {
    list.sort_by_cached_key(ToString::to_string);
    list.dedup();
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::model::{
        HealthCheck, HealthTest, HealthTiming, Mount, MountKind, MountOptions, Platform,
        ServiceSpec,
    };
    use crate::testing::{ingress, spec};

    /// Checks that two edits lead to the same normal form, and that normalising it again changes nothing.
    #[track_caller]
    fn same(one: impl FnOnce(&mut ServiceSpec), other: impl FnOnce(&mut ServiceSpec)) {
        let (mut left, mut right) = (spec("ng", 1), spec("ng", 1));
        one(&mut left);
        other(&mut right);
        assert_ne!(left, right, "the test compares nothing");
        left.normalize();
        right.normalize();
        assert_eq!(left, right);
        let once = left.clone();
        left.normalize();
        assert_eq!(left, once);
    }

    fn texts(list: &[&str]) -> Vec<String> {
        list.iter().map(|&text| text.to_owned()).collect()
    }

    #[test]
    fn order_counts_only_where_it_means_something() {
        same(
            |spec| spec.task.containers[0].env = texts(&["A=1", "B=2"]),
            |spec| spec.task.containers[0].env = texts(&["B=2", "A=0", "A=1"]),
        );
        let mount = |target: &str| Mount {
            kind: MountKind::Tmpfs,
            source: String::new(),
            target: target.to_owned(),
            read_only: false,
            options: MountOptions::default(),
        };
        same(
            |spec| spec.task.containers[0].mounts = vec![mount("/a"), mount("/b")],
            |spec| spec.task.containers[0].mounts = vec![mount("/b"), mount("/a")],
        );
        let constraints = |spec: &mut ServiceSpec, list: &[&str]| {
            spec.task.placement.constraints = list.iter().map(|c| c.parse().unwrap()).collect();
        };
        let (role, zone) = ("node.role==worker", "node.labels.zone==a");
        same(
            |spec| constraints(spec, &[role, zone]),
            |spec| constraints(spec, &[zone, role, role]),
        );
        let platforms = |list: &[&str]| -> Vec<Platform> {
            let platform = |arch: &&str| Platform {
                os: "linux".to_owned(),
                arch: (*arch).to_owned(),
            };
            list.iter().map(platform).collect()
        };
        same(
            |spec| spec.task.placement.platforms = platforms(&["amd64", "arm64"]),
            |spec| spec.task.placement.platforms = platforms(&["aarch64", "x86_64", "amd64"]),
        );
        let accept = |spec: &mut ServiceSpec, list: &[&str]| {
            spec.ports = vec![ingress(80, 80)];
            spec.ports[0].options.accept_proxy = list.iter().map(|n| n.parse().unwrap()).collect();
        };
        same(
            |spec| accept(spec, &["10.0.0.0/8", "fd00::/8"]),
            |spec| accept(spec, &["fd00::/8", "10.0.0.0/8"]),
        );
    }

    #[test]
    fn a_health_check_that_says_nothing_is_the_images_own() {
        let nothing = HealthTiming {
            interval: Some(Duration::ZERO),
            timeout: Some(Duration::ZERO),
            start_period: Some(Duration::ZERO),
            start_interval: Some(Duration::ZERO),
            retries: Some(0),
        };
        same(
            |_| {},
            |spec| {
                spec.task.containers[0].health = Some(HealthCheck {
                    test: HealthTest::Inherit,
                    timing: nothing,
                });
            },
        );
    }

    #[test]
    fn arguments_preferences_and_ports_keep_their_order() {
        let mut spec = spec("ng", 1);
        spec.task.containers[0].args = texts(&["b", "a"]);
        let preferences = ["spread=node.labels.zone", "spread=node.labels.rack"];
        spec.task.placement.preferences = preferences.map(|p| p.parse().unwrap()).to_vec();
        spec.ports = vec![ingress(443, 443), ingress(80, 80)];
        let before = spec.clone();
        spec.normalize();
        assert_eq!(spec, before);
    }
}
