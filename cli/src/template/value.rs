//! The values of a template. They have the types of Go that JSON has lost.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use gotmpl::TemplateError;
use serde_json::{Number, Value as Json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::limits::BYTES_PER_STEP;
use super::{Error, LABELS, Result, times};
use crate::values::shown_duration;

/// The objects whose keys are chosen by users.
const MAPS: [&str; 6] = [
    "Labels",
    "Attributes",
    "Options",
    "DriverOpts",
    "Sysctls",
    LABELS,
];

/// The fields with a time, other than those that end in `At`.
const TIMES: [&str; 3] = ["Created", "LastExecution", "Timestamp"];

/// The fields with Go's type for durations. JSON has nanoseconds.
const DURATIONS: [&str; 8] = [
    "Delay",
    "Interval",
    "Monitor",
    "StartInterval",
    "StartPeriod",
    "StopGracePeriod",
    "Timeout",
    "Window",
];

/// Formatting a time takes about as long as these steps.
const STEPS_OF_TIME: usize = 20;

#[derive(Clone)]
pub(super) enum Value {
    Nil,
    Bool(bool),
    Int(i128),
    Float(f64),
    Text(Arc<str>),
    /// The data of a config. Only `json` writes it in base64.
    Bytes {
        text: Arc<str>,
        base64: Arc<str>,
    },
    Time(OffsetDateTime),
    /// A pointer is true even if its duration is zero.
    Duration {
        nanoseconds: i128,
        is_pointer: bool,
    },
    List(Arc<[Value]>),
    Object(Arc<Object>),
    /// As in `.Spec.Mode.Global`. It is true, unlike an empty map.
    EmptyStruct,
}

/// A map or a struct.
#[derive(Clone)]
pub(super) struct Object {
    /// What `range`, `len`, `json` and printing see.
    pub(super) entries: BTreeMap<Arc<str>, Value>,
    /// The fields that are found only by their names.
    hidden: BTreeMap<Arc<str>, Value>,
    /// A missing key of a map is no error.
    pub(super) is_map: bool,
}

impl Object {
    pub(super) fn get(&self, name: &str) -> Option<&Value> {
        self.entries.get(name).or_else(|| self.hidden.get(name))
    }
}

impl Value {
    /// Converts the field `name`. Times and durations stay as JSON has them.
    pub(super) fn from_json(name: &str, json: &Json) -> Self {
        match json {
            Json::Null => Self::Nil,
            Json::Bool(flag) => Self::Bool(*flag),
            Json::Number(number) => number
                .as_i128()
                .map_or(Self::Float(number.as_f64().unwrap_or_default()), Self::Int),
            Json::String(text) => Self::Text(text.as_str().into()),
            Json::Array(items) => {
                Self::List(items.iter().map(|item| Self::from_json("", item)).collect())
            }
            Json::Object(_) if ["Global", "GlobalJob"].contains(&name) => Self::EmptyStruct,
            Json::Object(fields) => {
                let is_map = MAPS.contains(&name);
                let (entries, hidden) = fields
                    .iter()
                    .map(|(name, json)| {
                        (Arc::<str>::from(name.as_str()), Self::from_json(name, json))
                    })
                    .partition(|(name, _)| is_map || &**name != LABELS);
                Self::Object(Arc::new(Object {
                    entries,
                    hidden,
                    is_map,
                }))
            }
        }
    }

    /// Gives Docker's form of the field `name` its zero values and its types. `fields` has one item in each list.
    pub(super) fn apply_types(&mut self, parent: &str, name: &str, fields: &Json) {
        match self {
            Self::List(items) => {
                for item in Arc::make_mut(items) {
                    item.apply_types(name, "", &fields[0]);
                }
            }
            Self::Object(object) if !object.is_map => {
                let object = Arc::make_mut(object);
                for (key, field) in fields.as_object().into_iter().flatten() {
                    if object.get(key).is_none() {
                        object.hidden.insert(key.as_str().into(), zero(key, field));
                    }
                }
                for (key, value) in object.entries.iter_mut().chain(&mut object.hidden) {
                    value.apply_types(name, key, &fields[&**key]);
                }
            }
            Self::Int(number) if DURATIONS.contains(&name) => {
                *self = Self::Duration {
                    nanoseconds: *number,
                    is_pointer: parent == "RestartPolicy" || name == "StopGracePeriod",
                };
            }
            Self::Text(text) if name.ends_with("At") || TIMES.contains(&name) => {
                if let Ok(time) = OffsetDateTime::parse(text, &Rfc3339) {
                    *self = Self::Time(time);
                }
            }
            Self::Text(base64) if name == "Data" => {
                if let Ok(bytes) = BASE64_STANDARD.decode(base64.as_bytes()) {
                    *self = Self::Bytes {
                        text: String::from_utf8_lossy(&bytes).into(),
                        base64: base64.clone(),
                    };
                }
            }
            _ => {}
        }
    }

    /// Adds those of swarmlet's fields that Docker's struct lacks.
    pub(super) fn add_hidden(&mut self, own: &Json) {
        let (Self::Object(object), Json::Object(own)) = (self, own) else {
            return;
        };
        let Object {
            entries,
            hidden,
            is_map: false,
        } = Arc::make_mut(object)
        else {
            return;
        };
        for (name, json) in own {
            let name = name.as_str();
            if let Some(value) = entries.get_mut(name).or(hidden.get_mut(name)) {
                value.add_hidden(json);
            } else {
                hidden.insert(name.into(), Self::from_json(name, json));
            }
        }
    }

    pub(super) fn is_true(&self) -> bool {
        match self {
            Self::Nil => false,
            Self::Bool(flag) => *flag,
            Self::Int(number) => *number != 0,
            Self::Float(number) => *number != 0.0,
            Self::Text(text) | Self::Bytes { text, .. } => !text.is_empty(),
            Self::Duration {
                nanoseconds,
                is_pointer,
            } => *is_pointer || *nanoseconds != 0,
            Self::List(items) => !items.is_empty(),
            Self::Object(object) => !object.entries.is_empty() || !object.hidden.is_empty(),
            Self::Time(_) | Self::EmptyStruct => true,
        }
    }

    /// The steps that it takes to read or to make the whole value.
    pub(super) fn steps(&self) -> usize {
        1 + match self {
            Self::Text(text) | Self::Bytes { text, .. } => text.len() / BYTES_PER_STEP,
            Self::Time(_) => STEPS_OF_TIME,
            Self::List(items) => items.iter().map(Self::steps).sum::<usize>(),
            Self::Object(object) => {
                let entries = object.entries.iter();
                entries
                    .map(|(key, value)| key.len() / BYTES_PER_STEP + value.steps())
                    .sum::<usize>()
            }
            _ => 0,
        }
    }

    /// Unlike in Go, a function for strings also takes a time or a duration.
    pub(super) fn text(&self) -> Result<Cow<'_, str>> {
        match self {
            Self::Text(text) | Self::Bytes { text, .. } => Ok(Cow::Borrowed(text)),
            Self::Time(_) | Self::Duration { .. } | Self::EmptyStruct => {
                Ok(self.to_string().into())
            }
            _ => Err(self.mismatch("string")),
        }
    }

    /// What an action prints.
    pub(super) fn printed(&self) -> String {
        match self {
            Self::Nil => "<no value>".to_owned(),
            _ => self.to_string(),
        }
    }

    pub(super) fn whole_number(&self) -> Option<i128> {
        match self {
            Self::Int(number)
            | Self::Duration {
                nanoseconds: number,
                ..
            } => Some(*number),
            _ => None,
        }
    }

    pub(super) fn to_json(&self) -> Json {
        match self {
            Self::Nil => Json::Null,
            Self::Bool(flag) => (*flag).into(),
            Self::Int(number)
            | Self::Duration {
                nanoseconds: number,
                ..
            } => Number::from_i128(*number).into(),
            Self::Float(number) => (*number).into(),
            Self::Text(text) | Self::Bytes { base64: text, .. } => (**text).into(),
            Self::Time(time) => times::format(*time, "2006-01-02T15:04:05.999999999Z").into(),
            Self::List(items) => items.iter().map(Self::to_json).collect(),
            // Docker leaves nil pointers out.
            Self::Object(object) => object
                .entries
                .iter()
                .filter(|(_, value)| !matches!(value, Self::Nil))
                .map(|(key, value)| (&**key, value.to_json()))
                .collect(),
            Self::EmptyStruct => serde_json::json!({}),
        }
    }

    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Self::Nil => "nil",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::Float(_) => "float64",
            Self::Text(_) | Self::Bytes { .. } => "string",
            Self::Time(_) => "time",
            Self::Duration { .. } => "duration",
            Self::List(_) => "list",
            Self::Object(_) | Self::EmptyStruct => "map",
        }
    }

    pub(super) fn mismatch(&self, expected: &'static str) -> Error {
        let got = self.type_name();
        TemplateError::TypeMismatch { expected, got }.into()
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Text(text.into())
    }
}

/// A struct prints like a map, because JSON does not have the order of Go's fields.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nil => f.write_str("<nil>"),
            Self::Bool(flag) => write!(f, "{flag}"),
            Self::Int(number) => write!(f, "{number}"),
            Self::Float(number) => write!(f, "{number}"),
            Self::Text(text) | Self::Bytes { text, .. } => f.write_str(text),
            Self::Time(time) => f.write_str(&times::format(
                *time,
                "2006-01-02 15:04:05.999999999 -0700 MST",
            )),
            Self::Duration { nanoseconds, .. } => {
                let sign = if *nanoseconds < 0 { "-" } else { "" };
                let length = u64::try_from(nanoseconds.abs()).unwrap_or(u64::MAX);
                write!(f, "{sign}{}", shown_duration(Duration::from_nanos(length)))
            }
            Self::List(items) => {
                let items = Vec::from_iter(items.iter().map(Self::to_string));
                write!(f, "[{}]", items.join(" "))
            }
            Self::Object(object) => {
                let entries = object.entries.iter();
                let entries = Vec::from_iter(entries.map(|(key, value)| format!("{key}:{value}")));
                write!(f, "map[{}]", entries.join(" "))
            }
            Self::EmptyStruct => f.write_str("{}"),
        }
    }
}

/// An absent object is a nil pointer in Go, because JSON has every other struct.
fn zero(name: &str, field: &Json) -> Value {
    match field {
        Json::Array(_) => Value::List(Arc::default()),
        Json::Object(fields) if !fields.is_empty() => Value::Nil,
        other => Value::from_json(name, other),
    }
}
