//! Checks for settings of a container that engines refuse on every node. Without these checks, one node
//! after the other would reject the tasks, for ever.

use std::time::Duration;

use super::container::{ContainerSpec, HealthCheck};
use super::image::ImageReference;
use super::invalid::{InvalidSpec, invalid};
use super::mount::{Mount, MountKind};
use super::resources::Resources;
use super::signal::signal_number;
use super::template::{Part, template};
use super::variable::variable;

/// The maximum length of a host name in Linux.
pub const MAX_HOSTNAME: usize = 64;

/// The shortest interval that an engine accepts for a health check; zero means the engine's default.
const MIN_HEALTH: Duration = Duration::from_millis(1);

/// The smallest CPU limit that Linux supports: 1 ms per second.
const MIN_NANO_CPUS: u64 = 1_000_000;

impl ContainerSpec {
    /// Checks everything that does not depend on the node.
    pub(super) fn validate_for_engines(&self) -> Result<(), InvalidSpec> {
        check_image(&self.image)?;
        if let Some(health) = &self.health {
            check_health(health)?;
        }
        for entry in &self.env {
            variable(entry).map_err(|error| InvalidSpec(error.to_string()))?;
        }
        if let Some(hostname) = &self.settings.hostname {
            check_hostname(hostname)?;
        }
        if let Some(signal) = &self.settings.stop_signal
            && signal_number(signal).is_none()
        {
            return invalid(format!(
                "invalid stop signal {signal:?}: expected a name or number, such as SIGTERM or 15"
            ));
        }
        if let Some(workdir) = &self.settings.workdir
            && !workdir.starts_with('/')
        {
            return invalid(format!(
                "invalid working directory {workdir:?}: expected an absolute path"
            ));
        }
        self.engine.validate()?;
        self.mounts.iter().try_for_each(check_mount)
    }
}

impl Resources {
    /// Checks a limit of a container.
    pub(super) fn validate_as_limit(&self) -> Result<(), InvalidSpec> {
        if (1..MIN_NANO_CPUS).contains(&self.nano_cpus) {
            return invalid("the CPU limit is too small: at least 0.001".to_owned());
        }
        Ok(())
    }
}

/// Accepts image references, paths (executables of the process runtime) and image identifiers, which the engine
/// also accepts.
fn check_image(image: &str) -> Result<(), InvalidSpec> {
    let id = image.strip_prefix("sha256:").unwrap_or(image);
    let is_id = id.len() == 64 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_id || image.starts_with(['/', '.']) {
        return Ok(());
    }
    let reference = image.parse::<ImageReference>();
    reference
        .map(drop)
        .map_err(|error| InvalidSpec(error.to_string()))
}

fn check_health(health: &HealthCheck) -> Result<(), InvalidSpec> {
    let times = [
        ("interval", health.timing.interval),
        ("timeout", health.timing.timeout),
        ("start period", health.timing.start_period),
        ("start interval", health.timing.start_interval),
    ];
    for (what, time) in times {
        if let Some(time) = time.filter(|time| !time.is_zero() && *time < MIN_HEALTH) {
            return invalid(format!(
                "health {what} of {time:?} is too short: at least 1ms"
            ));
        }
    }
    Ok(())
}

/// Checks the minimum length of a host name with placeholders: the length of the text between them. The final
/// length is only known on the node.
fn check_hostname(hostname: &str) -> Result<(), InvalidSpec> {
    let texts = parts(hostname)?.into_iter().filter_map(|part| match part {
        Part::Text(text) => Some(text),
        Part::Placeholder(_) | Part::Property(_) => None,
    });
    let text: String = texts.collect();
    if text.len() > MAX_HOSTNAME {
        return invalid(format!(
            "host name {hostname:?} is too long: {} characters, at most {MAX_HOSTNAME}",
            text.len()
        ));
    }
    let is_name = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
    if !text.bytes().all(is_name) {
        return invalid(format!(
            "invalid host name {hostname:?}: expected letters, digits, '-', '_' or '.'"
        ));
    }
    Ok(())
}

fn check_mount(mount: &Mount) -> Result<(), InvalidSpec> {
    parts(&mount.source)?;
    parts(&mount.target)?;
    if mount.target.trim_end_matches('/').is_empty() {
        return invalid("invalid mount target \"/\": it would hide the image".to_owned());
    }
    let name = mount.source.as_str();
    let is_named = mount.kind == MountKind::Volume && !name.is_empty() && !name.contains("{{");
    if let Some(fault) = volume_name_fault(name).filter(|_| is_named) {
        return invalid(format!("{fault}; a path of the host needs type=bind"));
    }
    mount.options.validate(mount.kind, &mount.target)
}

/// Says why no engine would create a volume of this name.
pub(crate) fn volume_name_fault(name: &str) -> Option<String> {
    let is_name = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.');
    let well_formed =
        name.len() > 1 && name.as_bytes()[0].is_ascii_alphanumeric() && name.bytes().all(is_name);
    (!well_formed).then(|| {
        format!(
            "invalid volume name {name:?}: expected at least two letters, digits, '-', '_' or '.', \
             the first a letter or digit"
        )
    })
}

fn parts(text: &str) -> Result<Vec<Part<'_>>, InvalidSpec> {
    template(text).map_err(|error| InvalidSpec(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{HealthTiming, MountOptions, TaskSpec};

    /// Checks a task with one container by the rules for services.
    #[track_caller]
    fn check(edit: impl FnOnce(&mut TaskSpec), expected: Result<(), &str>) {
        let mut spec = crate::testing::spec("ng", 1);
        edit(&mut spec.task);
        match (spec.validate(), expected) {
            (Ok(()), Ok(())) => {}
            (Err(error), Err(part)) => assert!(error.0.contains(part), "{error}"),
            (found, expected) => panic!("{found:?} instead of {expected:?}"),
        }
    }

    #[test]
    fn placeholders_must_exist_wherever_they_stand() {
        let unknown = Err("unknown placeholder {{json .}}");
        let text = || "/{{json .}}".to_owned();
        check(|task| task.containers[0].env = vec![text()], unknown);
        check(
            |task| task.containers[0].settings.hostname = Some(text()),
            unknown,
        );
        check(
            |task| task.containers[0].mounts = vec![volume("v1", &text())],
            unknown,
        );
        check(
            |task| task.containers[0].mounts = vec![volume(&text(), "/v")],
            unknown,
        );
        let good = r#"F={{"{{"}}json .}}{{.Task.Slot}}"#;
        check(
            |task| task.containers[0].env = vec![good.to_owned()],
            Ok(()),
        );
    }

    #[test]
    fn host_names_fit_linux() {
        let check = |name: &str, expected| {
            check(
                |task| task.containers[0].settings.hostname = Some(name.to_owned()),
                expected,
            );
        };
        check(&"a".repeat(64), Ok(()));
        check(
            &"a".repeat(65),
            Err("is too long: 65 characters, at most 64"),
        );
        check(
            &format!("{}{{{{.Task.Slot}}}}", "a".repeat(65)),
            Err("too long"),
        );
        check("web-{{.Task.Slot}}.example", Ok(()));
        check("a b", Err("invalid host name \"a b\""));
    }

    #[test]
    fn signals_and_directories_are_checked() {
        let signal = |task: &mut TaskSpec, name: &str| {
            task.containers[0].settings.stop_signal = Some(name.to_owned());
        };
        check(|task| signal(task, "SIGQUIT"), Ok(()));
        check(
            |task| signal(task, "SIGFOO"),
            Err("invalid stop signal \"SIGFOO\""),
        );
        let workdir = |task: &mut TaskSpec, path: &str| {
            task.containers[0].settings.workdir = Some(path.to_owned());
        };
        check(|task| workdir(task, "/srv"), Ok(()));
        check(
            |task| workdir(task, "srv"),
            Err("expected an absolute path"),
        );
    }

    #[test]
    fn volumes_have_a_name() {
        let check = |source: &str, target: &str, expected| {
            let mount = volume(source, target);
            check(|task| task.containers[0].mounts = vec![mount], expected);
        };
        check("cache", "/c", Ok(()));
        check("", "/c", Ok(()));
        check("cache-{{.Task.Slot}}", "/c", Ok(()));
        check("/srv", "/c", Err("a path of the host needs type=bind"));
        check("c", "/c", Err("invalid volume name \"c\""));
        check("cache", "//", Err("it would hide the image"));
    }

    #[test]
    fn images_have_a_reference_a_path_or_an_identifier() {
        let check = |image: &str, expected| {
            check(|task| task.containers[0].image = image.to_owned(), expected);
        };
        check("registry.example.com:5000/team/web:1.2", Ok(()));
        check("/bin/sh", Ok(()));
        check(&format!("sha256:{}", "0a".repeat(32)), Ok(()));
        let not_hexadecimal = "X".repeat(64);
        for wrong in [
            &not_hexadecimal,
            "ABC",
            "Nginx",
            "nginx:",
            "nginx:a:b",
            "http://example.com/nginx",
        ] {
            check(wrong, Err("invalid image reference"));
        }
    }

    #[test]
    fn health_checks_take_a_millisecond() {
        let health = |task: &mut TaskSpec, interval| {
            task.containers[0].health = Some(HealthCheck {
                timing: HealthTiming {
                    interval: Some(interval),
                    ..HealthTiming::default()
                },
                ..HealthCheck::default()
            });
        };
        check(|task| health(task, Duration::ZERO), Ok(()));
        check(|task| health(task, Duration::from_millis(1)), Ok(()));
        check(
            |task| health(task, Duration::from_nanos(1)),
            Err("health interval of 1ns is too short: at least 1ms"),
        );
    }

    #[test]
    fn limits_can_be_kept() {
        let limit = |task: &mut TaskSpec, nano| task.resources.limits.nano_cpus = nano;
        check(|task| limit(task, 1_000_000), Ok(()));
        check(|task| limit(task, 999_999), Err("at least 0.001"));
    }

    fn volume(source: &str, target: &str) -> Mount {
        Mount {
            kind: MountKind::Volume,
            source: source.to_owned(),
            target: target.to_owned(),
            read_only: false,
            options: MountOptions::default(),
        }
    }
}
