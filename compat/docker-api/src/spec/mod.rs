//! Translates service specifications between Docker's JSON and the model, so that a round trip loses nothing.
//!
//! [`decode`] and [`encode`] each lose something: spelling, and swarmlet's own fields. Their results are therefore only
//! compared with each other, to find out what has changed.
//!
//! One table (`shape.rs`) lists Docker's fields with their types, and those that have no effect here. Both directions
//! are three-way merges:
//!
//! - *Writing* translates two documents: the JSON that the client could have read, and the JSON that it sends. Only
//!   fields that differ between the two are changed. Everything else stays, including fields that Docker does not have.
//! - *Reading* starts from the JSON that a Docker client wrote last (`ServiceSpec::docker_form`), and replaces the
//!   parts that were changed since. This keeps order, spelling and "not given".
//!
//! # Invariants
//!
//! - No decision reads the stored JSON. It is shown only if it translates to the specification in effect.
//! - A setting without effect is refused or removed with a warning, before the JSON is stored.
//! - An update preserves the fields that the client's API version does not know.

mod changes;
mod decode;
pub(crate) mod encode;
mod privileges;
mod settings;
mod shape;
#[cfg(test)]
pub(crate) mod tests;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use swarmlet_core::edit;
use swarmlet_core::model::{ContainerSpec, EngineNetwork, Network, Preference, ServiceSpec};

use crate::call::ApiVersion;
use crate::error::{ApiError, Result};
use crate::json::{Checked, warn};

/// The content of `ServiceSpec::docker_form`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Form {
    /// The JSON as the client has written it.
    spec: Value,
    /// Counts the writes. In Docker, each one makes a new version.
    writes: u64,
    /// Whether the last write has changed nothing.
    pub(crate) is_repeat: bool,
    /// When the update began that had ended before the last write. In Docker, a write clears its status.
    pub(crate) cleared_update_ms: Option<u64>,
}

impl Form {
    /// Empty unless a Docker client has written the specification.
    pub(crate) fn of(spec: &ServiceSpec) -> Self {
        serde_json::from_str(&spec.docker_form).unwrap_or_default()
    }
}

/// A request to create or to change a service.
pub(crate) struct Write<'a> {
    pub(crate) json: Value,
    pub(crate) version: Option<ApiVersion>,
    pub(crate) networks: &'a [Network],
    pub(crate) warnings: &'a mut Vec<String>,
}

impl Write<'_> {
    /// `name` is for a service that has none.
    pub(crate) fn create(mut self, name: &str) -> Result<ServiceSpec> {
        let spec = self.canonical(name)?;
        let decoded = decode::service(&spec, self.networks)?;
        Ok(ServiceSpec {
            docker_form: json!(Form {
                spec,
                ..Form::default()
            })
            .to_string(),
            ..decoded
        })
    }

    /// Applies what differs from the JSON that the client could have read.
    pub(crate) fn update(
        mut self,
        current: &ServiceSpec,
        cleared_update_ms: Option<u64>,
    ) -> Result<ServiceSpec> {
        let read = show(current, self.networks)?;
        let is_before = |minor| {
            self.version
                .is_some_and(|version| version < ApiVersion(1, minor))
        };
        for (minor, path, fields) in shape::LATER {
            if is_before(minor) {
                restore(&mut self.json, &read, path, fields);
            }
        }
        for (setting, path, name) in settings::known() {
            if is_before(setting.row.docker_since) {
                restore(&mut self.json, &read, path, &[name]);
            }
        }
        let mut spec = self.canonical(&current.name)?;
        let path = "/TaskTemplate/ContainerSpec/Image";
        if let Some((sent, stored)) = spec.pointer_mut(path).zip(read.pointer(path))
            && sent.text() == familiar(stored.text())
        {
            sent.clone_from(stored);
        }
        let (old, new) = (
            decode::service(&read, self.networks)?,
            decode::service(&spec, self.networks)?,
        );
        if let Some(replicas) = new.mode.replicas().filter(|_| old.mode != new.mode)
            && new
                == (ServiceSpec {
                    mode: new.mode,
                    ..old.clone()
                })
            && current.autoscale.is_some()
        {
            // This is `docker service scale`, which must fail as swarmlet's own command does.
            edit::scaled(current, replicas).map_err(ApiError::invalid)?;
        }
        let mut result = current.clone();
        changes::apply(&mut result, &old, &new, self.warnings);
        let (writes, is_repeat) = (
            Form::of(current).writes.wrapping_add(1),
            result.in_effect() == current.in_effect(),
        );
        result.docker_form = json!(Form {
            spec,
            writes,
            is_repeat,
            cleared_update_ms
        })
        .to_string();
        Ok(result)
    }

    /// The JSON as Docker would store it, without settings that have no effect.
    fn canonical(&mut self, name: &str) -> Result<Value> {
        let mut spec = shape::SERVICE.read(&self.json, self.warnings)?;
        fill(&mut spec["Name"], json!(name));
        spec["Mode"] = json!(decode::mode(&spec["Mode"])?);
        for path in ["/Networks", "/TaskTemplate/Networks"] {
            for attachment in spec
                .pointer_mut(path)
                .and_then(Value::as_array_mut)
                .into_iter()
                .flatten()
            {
                attachment["Target"] =
                    json!(find_network(self.networks, attachment["Target"].text())?.0);
            }
        }
        if spec["RollbackConfig"]["FailureAction"] == "rollback" {
            spec["RollbackConfig"]["FailureAction"] = json!("pause");
            warn(
                self.warnings,
                "the rollback failure action \"rollback\"",
                "a failed rollback pauses, as in Docker Swarm",
            );
        }
        let task = &mut spec["TaskTemplate"];
        if let Some(Value::Array(preferences)) = task.pointer_mut("/Placement/Preferences") {
            let attribute = |one: &Value| one["Spread"]["SpreadDescriptor"].string();
            for unknown in
                preferences.extract_if(.., |one| Preference::spread(&attribute(one)).is_none())
            {
                warn(
                    self.warnings,
                    &format!("the placement preference {:?}", attribute(&unknown)),
                    "nodes have no such attribute",
                );
            }
        }
        // For these two, zero is a setting as well.
        for name in ["SwapBytes", "MemorySwappiness"] {
            if task
                .pointer_mut(&format!("/Resources/{name}"))
                .map(Value::take)
                .is_some()
            {
                warn(self.warnings, name, "the engine's default applies");
            }
        }
        if ["Name", "Options"].map(|name| task["LogDriver"].get(name)) == [None; 2] {
            task["LogDriver"].take();
        }
        shape::SERVICE.read(&spec, self.warnings)
    }
}

/// A specification for Docker's clients: as the last one has written it, apart from later changes.
pub(crate) fn show(spec: &ServiceSpec, networks: &[Network]) -> Result<Value> {
    let now = encode::service(spec, networks)?;
    let meaning = |json: &Value| {
        let mut decoded = decode::service(json, networks).ok()?;
        changes::fill_in(&mut decoded, spec);
        encode::service(&decoded, networks).ok()
    };
    let written = Form::of(spec).spec;
    let Some(then) = written.is_object().then(|| meaning(&written)).flatten() else {
        return Ok(now);
    };
    if then == now {
        return Ok(written);
    }
    let merged = shape::SERVICE.read(&merge(&written, &then, &now), &mut Vec::new())?;
    Ok(if meaning(&merged) == meaning(&now) {
        merged
    } else {
        now
    })
}

/// The fields of Docker's `ServiceSpec`, with their zero values.
pub(crate) fn fields() -> Value {
    shape::SERVICE.fields()
}

/// Adds swarmlet's defaults where Docker adds its own. Some clients write them back, which must change nothing.
pub(crate) fn insert_defaults(json: &mut Value, spec: &ServiceSpec) -> Result<()> {
    let task = &mut json["TaskTemplate"];
    fill(
        &mut task["ContainerSpec"]["StopGracePeriod"],
        encode::nanoseconds(Some(ContainerSpec::DEFAULT_STOP_GRACE_PERIOD)),
    );
    fill(&mut task["ContainerSpec"]["DNSConfig"], json!({}));
    fill(&mut task["Resources"], json!({}));
    fill(&mut task["Placement"], json!({}));
    fill(
        &mut task["RestartPolicy"]["Condition"],
        json!(spec.task.restart.condition()),
    );
    fill(
        &mut task["RestartPolicy"]["Delay"],
        encode::nanoseconds(Some(spec.task.restart.delay())),
    );
    let configs = [
        ("UpdateConfig", &spec.update),
        ("RollbackConfig", &spec.rollback),
    ];
    for (name, config) in configs.into_iter().filter(|_| !spec.mode.is_job()) {
        let in_effect = encode::update(&config.in_effect());
        fill(&mut json[name], in_effect.clone());
        fill(&mut json[name]["Monitor"], in_effect["Monitor"].clone());
    }
    *json = shape::SERVICE.read(json, &mut Vec::new())?;
    Ok(())
}

/// The id and the name of a network that is given by one of them. The engine's own networks have their names as ids.
pub(crate) fn find_network<'a>(
    networks: &'a [Network],
    text: &'a str,
) -> Result<(&'a str, &'a str)> {
    let mut all = networks
        .iter()
        .map(|network| (network.id.as_str(), network.spec.name.as_str()));
    let prefixed: Vec<_> = all
        .clone()
        .filter(|(id, _)| id.starts_with(text) && !text.is_empty())
        .collect();
    match (
        all.find(|(id, name)| [*id, *name].contains(&text)),
        &prefixed[..],
    ) {
        _ if EngineNetwork::named(text).is_some() => Ok((text, text)),
        (Some(found), _) | (None, &[found]) => Ok(found),
        (None, []) => Err(ApiError::not_found("network", text)),
        (None, many) => Err(ApiError::invalid(format!(
            "network {text} is ambiguous ({} matches found)",
            many.len()
        ))),
    }
}

/// Docker's Go client rewrites the image to this form in every update, even if it only scales.
fn familiar(image: &str) -> String {
    let name = image
        .trim_start_matches("docker.io/")
        .trim_start_matches("index.docker.io/");
    let name = name
        .strip_prefix("library/")
        .filter(|rest| !rest.contains('/'))
        .unwrap_or(name);
    let has_version = name.rfind(':') > name.rfind('/');
    format!("{name}{}", if has_version { "" } else { ":latest" })
}

fn fill(place: &mut Value, default: Value) {
    if place.is_null() {
        *place = default;
    }
}

/// Replaces the parts of `written` in which `then` and `now` differ.
fn merge(written: &Value, then: &Value, now: &Value) -> Value {
    match (written, now) {
        _ if then == now => written.clone(),
        (Value::Object(old), Value::Object(new)) => {
            let merged = old
                .keys()
                .chain(new.keys())
                .map(|key| (key, merge(&written[key], &then[key], &now[key])));
            merged.filter(|(_, value)| !value.is_null()).collect()
        }
        _ => now.clone(),
    }
}

/// Adds fields that an older client has read, but has dropped because it does not know them.
fn restore(sent: &mut Value, read: &Value, path: &str, fields: &[&str]) {
    match (sent, path.split_once('/').unwrap_or((path, ""))) {
        (Value::Object(sent), ("", _)) => {
            for field in fields {
                if !sent.keys().any(|key| key.eq_ignore_ascii_case(field)) {
                    sent.insert((*field).to_owned(), read[field].clone());
                }
            }
        }
        (Value::Object(sent), (name, rest)) => {
            if let Some(inner) = sent.get_mut(name) {
                restore(inner, &read[name], rest, fields);
            }
        }
        (Value::Array(mounts), ("*", rest)) => {
            for mount in mounts {
                if let Some(read) = read.items().find(|read| read["Target"] == mount["Target"]) {
                    restore(mount, read, rest, fields);
                }
            }
        }
        _ => {}
    }
}
