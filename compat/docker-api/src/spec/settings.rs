//! The fields that the table of settings describes.

use std::time::Duration;

use serde_json::{Value as Json, json};
use swarmlet_core::model::settings::{Docker, Group, Kind, Value};
use swarmlet_core::model::{FailureRatio, Section, ServiceSpec, Setting};

use super::encode::{amount, nanoseconds};
use crate::json::{Checked, Field, Shape, U32, U63};

/// The settings that Docker has, each with the path of its object and with its name there.
pub(super) fn known() -> impl Iterator<Item = (Setting, &'static str, &'static str)> {
    Setting::all().filter_map(|one| Some((one, one.section.docker_path()?, one.row.docker.name()?)))
}

/// The fields of the object that contains these sections.
pub(super) fn fields(sections: &[Section]) -> Vec<(&'static str, Field)> {
    let rows = sections.iter().flat_map(|section| section.rows());
    let fields = rows.filter_map(|row| match row.docker {
        Docker::Absent => None,
        Docker::Always(name) => Some((name, Field::Always(shape(row.kind)))),
        Docker::Filled(name) => Some((name, Field::Filled(shape(row.kind)))),
        Docker::Given(name) => Some((name, Field::Given(shape(row.kind)))),
    });
    fields.collect()
}

/// Reads canonical JSON into a specification that already has its container and its health check.
pub(super) fn decode(json: &Json, spec: &mut ServiceSpec) {
    for (setting, path, name) in known() {
        let given = &path.split('/').fold(json, |json, key| &json[key])[name];
        if let Some(group) = setting.section.of_mut(spec) {
            group.put(setting.row, decoded(setting.row.kind, given));
        }
    }
}

/// Adds the fields of a section to its object.
pub(super) fn encode(mut object: Json, group: &dyn Group) -> Json {
    for row in group.rows() {
        let value = match row.docker {
            // Otherwise the field would get zero, which may not be the default.
            Docker::Always(_) => group.get(row).or_else(row.default),
            _ => group.get(row),
        };
        if let Some((name, value)) = row.docker.name().zip(value) {
            object[name] = encoded(value);
        }
    }
    object
}

/// Copies the settings in which `old` and `new` differ.
pub(super) fn take_changed(stored: &mut ServiceSpec, old: &ServiceSpec, new: &ServiceSpec) {
    for (setting, ..) in known() {
        let value = setting.get(new);
        if setting.get(old) != value
            && let Some(group) = setting.section.of_mut(stored)
        {
            group.put(setting.row, value);
        }
    }
}

fn shape(kind: Kind) -> Shape {
    match kind {
        Kind::Switch => Shape::Flag,
        Kind::Count => U32,
        Kind::Signed => Shape::Number(i32::MIN.into(), i32::MAX.into()),
        Kind::Bytes | Kind::Duration => U63,
        Kind::Ratio => Shape::Ratio,
        Kind::Text => Shape::Text,
        Kind::Word(words) => Shape::Word(words.texts),
    }
}

fn decoded(kind: Kind, json: &Json) -> Option<Value> {
    Some(match kind {
        Kind::Switch => Value::Switch(json.as_bool()?),
        Kind::Count => Value::Count(json.given()?),
        Kind::Signed => Value::Signed(json.given()?),
        Kind::Bytes => Value::Bytes(json.given()?),
        Kind::Duration => Value::Duration(Duration::from_nanos(json.given()?)),
        Kind::Ratio => {
            let millionths = (json.as_f64()? * 1e6).round() as u32;
            Value::Ratio(FailureRatio::from_millionths(millionths)?)
        }
        Kind::Text => Value::Text(json.as_str()?.to_owned()),
        Kind::Word(words) => words.parse(json.as_str()?).ok()?,
    })
}

fn encoded(value: Value) -> Json {
    match value {
        Value::Switch(value) => json!(value),
        Value::Count(value) => json!(value),
        Value::Signed(value) => json!(value),
        Value::Bytes(value) => json!(amount(value)),
        Value::Duration(value) => nanoseconds(Some(value)),
        Value::Ratio(value) => json!(value),
        Value::Text(value) => json!(value),
        Value::Word(value) => json!(value),
    }
}
