//! The keys of one container of ECS.

use swarmlet_core::model::escape_braces;

use super::Stack;
use crate::document::{as_key, ulimit};
use crate::field::Field;
use crate::units::{self, MEBIBYTE, SECOND};
use crate::yaml::Mapping;

/// Where the defaults of ECS differ from those of Compose.
const HEALTH_TIMEOUT_SECONDS: i64 = 5;
const STOP_TIMEOUT_SECONDS: i64 = 30;
const LOG_DEFAULTS: [(&str, &str); 2] = [("mode", "non-blocking"), ("max-buffer-size", "10m")];

fn is_ecspresso_template(value: &str) -> bool {
    let mut functions = value
        .split("{{")
        .skip(1)
        .filter_map(|rest| rest.split_whitespace().next());
    functions
        .any(|function| ["env", "must_env", "tfstate", "ssm", "cfn_output"].contains(&function))
}

/// A text for a key in which swarmlet would fill in placeholders.
pub(super) fn literal(field: &Field<'_>) -> Option<String> {
    field.text().map(escape_braces)
}

pub(super) fn seconds(count: i64) -> String {
    units::duration(count.saturating_mul(SECOND))
}

pub(super) fn mebibytes(count: i64) -> String {
    units::size(count.saturating_mul(MEBIBYTE))
}

/// Writes the keys that a step can have too. Returns the keys of the secrets in its variables.
pub(super) fn command(container: &Field<'_>, stack: &mut Stack, out: &mut Mapping) -> Vec<String> {
    let image = container.get("image").text();
    out.set("image", image);
    stack.access.image(image.unwrap_or_default());
    // Tags are resolved to digests by default here too.
    container.get("versionConsistency").is("enabled");
    if container
        .get("repositoryCredentials/credentialsParameter")
        .text()
        .is_some()
    {
        out.warn("repositoryCredentials is not imported: run `docker login`, and deploy with --with-registry-auth");
    }
    out.set("entrypoint", container.get("entryPoint").texts());
    out.set("command", container.get("command").texts());
    out.set(
        "user",
        container
            .get("user")
            .scalar()
            .filter(|user| !user.is_empty()),
    );
    out.set("working_dir", container.get("workingDirectory").text());
    out.set("privileged", container.get("privileged").is_on());
    for file in container.get("environmentFiles").items() {
        let Some(arn) = file.get("value").text() else {
            continue;
        };
        let object = arn.rsplit(":::").next().unwrap_or(arn);
        let name = as_key(object);
        file.ignore_keys("type");
        out.warn_at("env_file", format!(
            "environmentFiles: download the file with `aws s3 cp s3://{object} {name}`, and put single quotes around values with $, # or quotes"
        ));
        out.push("env_file", name);
    }
    for variable in container.get("environment").items() {
        if let Some(name) = variable.get("name").text() {
            let value = variable.get("value").scalar().unwrap_or_default();
            if is_ecspresso_template(&value) {
                out.warn_at("environment", format!(
                    "{name} has a template of ecspresso, which stays text: import the output of `ecspresso render taskdef`"
    ));
            }
            *out.child("environment").entry(name) = escape_braces(&value).into();
        }
    }
    let mut secrets = Vec::new();
    for secret in container.get("secrets").items() {
        let Some((name, source)) = secret
            .get("name")
            .text()
            .zip(secret.get("valueFrom").text())
        else {
            continue;
        };
        let key = stack.document.key(
            "secrets",
            source,
            &super::short_key(&name.to_ascii_lowercase()),
        );
        stack
            .document
            .define("secrets", &key, stack.access.secret(source));
        *out.child("environment").entry(name) = format!("{{{{secret \"{key}\"}}}}").into();
        if !secrets.contains(&key) {
            secrets.push(key);
        }
    }
    secrets
}

/// Writes the keys that only a service or a sidecar can have.
pub(super) fn options(
    container: &Field<'_>,
    definition: &Field<'_>,
    stack: &mut Stack,
    out: &mut Mapping,
) {
    let health = container.get("healthCheck");
    let mut test = health.get("command").texts();
    if test.is_empty() {
        // ECS ignores the HEALTHCHECK of an image, while swarmlet would replace a task that fails it.
        out.set("healthcheck.disable", true);
    } else {
        // Examples of AWS leave this word out.
        if test
            .first()
            .is_some_and(|kind| !["CMD", "CMD-SHELL", "NONE"].contains(&kind.as_str()))
        {
            let is_script = matches!(&test[..], [only] if only.contains(' '));
            test.insert(0, if is_script { "CMD-SHELL" } else { "CMD" }.to_owned());
        }
        out.set("healthcheck.test", test);
        out.set(
            "healthcheck.interval",
            health
                .get("interval")
                .amount()
                .filter(|count| *count != 30)
                .map(seconds),
        );
        out.set(
            "healthcheck.timeout",
            seconds(
                health
                    .get("timeout")
                    .amount()
                    .unwrap_or(HEALTH_TIMEOUT_SECONDS),
            ),
        );
        out.set(
            "healthcheck.retries",
            health.get("retries").amount().filter(|count| *count != 3),
        );
        out.set(
            "healthcheck.start_period",
            health.get("startPeriod").amount().map(seconds),
        );
    }
    out.set(
        "stop_grace_period",
        seconds(
            container
                .get("stopTimeout")
                .amount()
                .unwrap_or(STOP_TIMEOUT_SECONDS),
        ),
    );
    out.set(
        "labels",
        Mapping::from_iter(container.get("dockerLabels").pairs()),
    );
    for (key, name) in [
        ("read_only", "readonlyRootFilesystem"),
        ("stdin_open", "interactive"),
        ("tty", "pseudoTerminal"),
        ("init", "linuxParameters/initProcessEnabled"),
    ] {
        out.set(key, container.get(name).is_on());
    }
    out.set(
        "pid",
        definition.get("pidMode").is("host").then_some("host"),
    );
    out.set(
        "ipc",
        ["host", "none"]
            .into_iter()
            .find(|mode| definition.get("ipcMode").is(mode)),
    );
    out.set(
        "security_opt",
        container.get("dockerSecurityOptions").texts(),
    );
    for limit in container.get("ulimits").items() {
        if let Some((soft, hard)) = limit
            .get("softLimit")
            .number()
            .zip(limit.get("hardLimit").number())
        {
            ulimit(
                out,
                limit.get("name").text().unwrap_or_default(),
                soft,
                hard,
            );
        }
    }
    linux(&container.get("linuxParameters"), out);
    logging(container, stack, out);
}

fn linux(linux: &Field<'_>, out: &mut Mapping) {
    out.set("cap_add", linux.get("capabilities/add").texts());
    out.set("cap_drop", linux.get("capabilities/drop").texts());
    out.set(
        "shm_size",
        linux.get("sharedMemorySize").amount().map(mebibytes),
    );
    for device in linux.get("devices").items() {
        let Some(source) = device.get("hostPath").text() else {
            continue;
        };
        let target = device.get("containerPath").text().unwrap_or(source);
        let permissions = String::from_iter(
            device
                .get("permissions")
                .texts()
                .iter()
                .filter_map(|word| word.chars().next()),
        );
        out.push(
            "devices",
            format!("{source}:{target}:{permissions}").trim_end_matches(':'),
        );
    }
    for tmpfs in linux.get("tmpfs").items() {
        let Some(target) = tmpfs.get("containerPath").text() else {
            continue;
        };
        let mut options = tmpfs.get("mountOptions").texts();
        options.extend(
            tmpfs
                .get("size")
                .amount()
                .map(|size| format!("size={}", mebibytes(size))),
        );
        out.push(
            "tmpfs",
            format!("{target}:{}", options.join(",")).trim_end_matches(':'),
        );
    }
}

fn logging(container: &Field<'_>, stack: &mut Stack, out: &mut Mapping) {
    let given = container.get("logConfiguration");
    let Some(driver) = given
        .get("logDriver")
        .read(|driver| driver.as_str().filter(|name| *name != "awsfirelens"))
    else {
        return given
            .take_unused()
            .into_iter()
            .for_each(|text| out.warn_at("logging", text));
    };
    let mut options = given.get("options").pairs();
    if driver == "awslogs" {
        stack.access.log_group(&given.get("options"));
        // Only ECS has this option. It names a stream PREFIX/CONTAINER/TASK.
        for (key, value) in options
            .iter_mut()
            .filter(|(key, _)| *key == "awslogs-stream-prefix")
        {
            (*key, *value) = (
                "tag",
                format!(
                    "{value}/{}/{{{{.ID}}}}",
                    container.get("name").text().unwrap_or_default()
                ),
            );
        }
    }
    let is_blocking = options
        .iter()
        .any(|(key, value)| *key == "mode" && value != "non-blocking");
    if !is_blocking && !driver.is_empty() {
        for (key, value) in LOG_DEFAULTS {
            if options.iter().all(|(given, _)| *given != key) {
                options.push((key, value.to_owned()));
            }
        }
    }
    out.set(
        "logging.driver",
        Some(driver).filter(|driver| !driver.is_empty()),
    );
    out.set("logging.options", Mapping::from_iter(options));
}
