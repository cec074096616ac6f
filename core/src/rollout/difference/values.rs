//! Writes values as flags take them, and decides which of them are hidden.
//!
//! Variables, command lines and options of volume drivers often contain passwords under any name, so they are always
//! hidden. Labels, log options and paths of checks are meant to be read, and are hidden only if they look secret.

use std::collections::BTreeMap;
use std::fmt::Display;

use swarmlet_primitives::byte_size;

use super::HIDDEN;
use crate::model::settings::Value;
use crate::model::{
    Attachment, Condition, Dependency, FileReference, HealthTest, Mount, MountKind, MountOptions,
    PortMode, Probe, PublishedRange, ServiceMode, ServiceSpec, Setting,
};

/// Parts of a name or a value that suggest a secret. `@` is for URLs with a password, and `?` for those with a token.
const SECRET_SIGNS: [&str; 12] = [
    "auth", "cred", "dsn", "header", "hook", "key", "pass", "pwd", "secret", "token", "@", "?",
];

/// The digits of a digest in a line for people, as in Docker.
const DIGEST_DIGITS: usize = 12;

pub(super) fn text(value: &impl Display) -> Option<String> {
    Some(value.to_string())
}

pub(super) fn hidden<T>(_: &T) -> Option<String> {
    Some(HIDDEN.to_owned())
}

/// A number for which zero means that none was given.
pub(super) fn number<T: Display + Default + PartialEq>(value: &T) -> Option<String> {
    (*value != T::default()).then(|| value.to_string())
}

pub(super) fn joined(list: &[impl Display]) -> Option<String> {
    let texts: Vec<String> = list.iter().map(ToString::to_string).collect();
    (!texts.is_empty()).then(|| texts.join(", "))
}

pub(super) fn unless_secret(name: &str, value: &impl Display) -> String {
    let both = format!("{name} {value}").to_lowercase();
    match SECRET_SIGNS.iter().any(|sign| both.contains(sign)) {
        true => HIDDEN.to_owned(),
        false => value.to_string(),
    }
}

/// A value in a line for people.
pub(super) fn short(value: &str) -> String {
    match value.split_once("@sha256:") {
        Some((name, digest)) if digest.chars().all(|char| char.is_ascii_hexdigit()) => {
            format!("{name}@sha256:{digest:.DIGEST_DIGITS$}")
        }
        _ if value.is_empty() => "\"\"".to_owned(),
        _ => value.to_owned(),
    }
}

pub(super) fn setting(setting: Setting, spec: &ServiceSpec) -> Option<String> {
    match setting.get(spec) {
        Some(Value::Bytes(amount @ 1..)) => bytes(amount),
        Some(given) => text(&given),
        None => {
            let default = setting.section.of(spec).and((setting.row.default)())?;
            Some(format!("{default} (default)"))
        }
    }
}

pub(super) fn mode(mode: ServiceMode) -> [(&'static str, Option<String>); 3] {
    let (replicas, at_once) = match mode {
        ServiceMode::Replicated { replicas } => (text(&replicas), None),
        ServiceMode::ReplicatedJob {
            max_concurrent,
            total_completions,
        } => (text(&total_completions), number(&max_concurrent)),
        ServiceMode::Global {} | ServiceMode::GlobalJob {} => (None, None),
    };
    [
        ("mode", text(&mode.kind())),
        ("replicas", replicas),
        ("max-concurrent", at_once),
    ]
}

/// The entries of an environment by their names.
pub(super) fn variables(env: &[String]) -> BTreeMap<String, &String> {
    let name = |entry: &str| entry.split('=').next().unwrap_or_default().to_owned();
    env.iter().map(|entry| (name(entry), entry)).collect()
}

pub(super) fn cpus(nano_cpus: u64) -> Option<String> {
    let exact = format!(
        "{}.{:09}",
        nano_cpus / 1_000_000_000,
        nano_cpus % 1_000_000_000
    );
    (nano_cpus != 0).then(|| exact.trim_end_matches('0').trim_end_matches('.').to_owned())
}

pub(super) fn bytes(amount: u64) -> Option<String> {
    (amount != 0).then(|| byte_size::exact(amount))
}

pub(super) fn port(range: &PublishedRange<'_>) -> String {
    let port = range.port;
    let (tls, accepted) = (port.options.tls.as_ref(), &port.options.accept_proxy);
    let (route, routed) = (port.options.route.as_ref(), port.options.route_text());
    let options = route.map(|it| it.option_texts().join(","));
    with_options(
        format!("{range}{routed}"),
        [
            (port.mode == PortMode::Host).then(|| "mode=host".to_owned()),
            named("address", port.address),
            named("proxy-protocol", port.proxy_protocol),
            named("accept-proxy", joined(accepted)),
            named("tls", tls.and_then(|tls| joined(&tls.names))),
            named("tls-secret", tls.and_then(|tls| tls.secret.as_ref())),
            tls.filter(|tls| tls.raw).map(|_| "raw".to_owned()),
            options.filter(|text| !text.is_empty()),
            named("forward", port.options.forward.chosen()),
        ],
    )
}

pub(super) fn mount(mount: &Mount) -> String {
    let MountOptions {
        bind,
        volume,
        tmpfs,
    } = &mount.options;
    let kind = match mount.kind {
        MountKind::Bind => "bind",
        MountKind::Volume => "volume",
        MountKind::Tmpfs => "tmpfs",
    };
    let given = |name, value: &str| named(name, Some(value).filter(|value| !value.is_empty()));
    let switch = |name: &str, is_on: bool| is_on.then(|| name.to_owned());
    let options = [
        given("source", &mount.source),
        given("target", &mount.target),
        switch("readonly", mount.read_only),
        given("bind-propagation", &bind.propagation),
        switch("bind-nonrecursive", bind.non_recursive),
        switch("volume-nocopy", volume.no_copy),
        given("volume-subpath", &volume.subpath),
        given("volume-driver", &volume.driver.name),
        named(
            "volume-opt",
            volume.driver.options.values().next().and_then(hidden),
        ),
        named("tmpfs-size", bytes(tmpfs.size_bytes)),
        named("tmpfs-mode", tmpfs.mode.map(|mode| format!("{mode:o}"))),
    ];
    with_options(format!("type={kind}"), options)
}

pub(super) fn files(files: &[&FileReference]) -> Option<String> {
    let place = |file: &&FileReference| {
        let FileReference {
            name: _,
            id: _,
            target,
            uid,
            gid,
            mode,
        } = file;
        format!("target={target},uid={uid},gid={gid},mode={mode:04o}")
    };
    joined(&files.iter().map(place).collect::<Vec<_>>())
}

pub(super) fn network(Attachment { network, aliases }: &Attachment) -> String {
    let aliases = aliases.iter().map(|alias| named("alias", Some(alias)));
    with_options(network.clone(), aliases)
}

pub(super) fn dependency(Dependency { service, condition }: &Dependency) -> String {
    let condition = match condition {
        Condition::Started => "started",
        Condition::Healthy => "healthy",
        Condition::Completed => "completed",
    };
    format!("{service} ({condition})")
}

pub(super) fn health(test: &HealthTest) -> Option<String> {
    match test {
        HealthTest::Inherit => None,
        HealthTest::Disabled => text(&"disabled"),
        HealthTest::Shell(_) | HealthTest::Exec(_) => hidden(test),
    }
}

pub(super) fn probe(probe: &Probe) -> String {
    unless_secret("", probe)
}

fn named(name: &str, value: Option<impl Display>) -> Option<String> {
    Some(format!("{name}={}", value?))
}

fn with_options(first: String, options: impl IntoIterator<Item = Option<String>>) -> String {
    let options = options.into_iter().flatten();
    options.fold(first, |text, option| format!("{text},{option}"))
}
