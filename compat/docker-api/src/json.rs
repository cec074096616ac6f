//! Brings JSON into the form in which Docker would store it.
//!
//! Docker matches keys without regard to case, takes `null` for "not given", and leaves some empty fields out. Derived
//! deserializers do none of this, so tables describe the objects instead.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use crate::error::{ApiError, Result};

/// A client can send any number of unknown fields.
const MAX_WARNINGS: usize = 50;

/// The type of a value.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Shape {
    Flag,
    Text,
    /// One of these texts in any case. The first one is the default.
    Word(&'static [&'static str]),
    /// A whole number from the first to the second value.
    Number(i128, i128),
    /// From 0 to 1.
    Ratio,
    /// Texts by arbitrary keys.
    Labels,
    List(&'static Shape),
    Object(Fields),
    /// An object that also has the fields that the function lists.
    Extended(Fields, fn() -> Vec<(&'static str, Field)>),
    /// The endpoint checks it.
    Any,
}

type Fields = &'static [(&'static str, Field)];

pub(crate) const U16: Shape = Shape::Number(0, u16::MAX as i128);
pub(crate) const U32: Shape = Shape::Number(0, u32::MAX as i128);
pub(crate) const U64: Shape = Shape::Number(0, u64::MAX as i128);
/// Durations and amounts are signed in Go. One larger value would break the whole list for every client.
pub(crate) const U63: Shape = Shape::Number(0, i64::MAX as i128);
pub(crate) const TEXTS: Shape = Shape::List(&Shape::Text);

/// When an object has a field.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Field {
    /// With its zero value or its default, if it was not given.
    Always(Shape),
    /// Unless it is empty, zero or false.
    Filled(Shape),
    /// If it was given.
    Given(Shape),
    /// Never. A value other than zero causes a warning with this reason.
    Ignored(&'static str),
    /// Never. A value other than zero is an error with this advice.
    Refused(&'static str),
}

impl Shape {
    /// The canonical form of a value. Adds a warning for each setting that it drops.
    pub(crate) fn read(self, value: &Value, warnings: &mut Vec<String>) -> Result<Value> {
        self.read_at("", value, warnings)
    }

    fn read_at(self, path: &str, value: &Value, warnings: &mut Vec<String>) -> Result<Value> {
        let invalid = |expected: &str| {
            let name = path.strip_prefix('.').unwrap_or("request");
            Err(ApiError::invalid(format!(
                "invalid {name} {:.80}: expected {expected}",
                value.to_string()
            )))
        };
        match (self, value) {
            (Self::Object(fields), Value::Null) => object(fields, path, &Map::new(), warnings),
            (Self::Object(fields), Value::Object(given)) => object(fields, path, given, warnings),
            (Self::Extended(fields, more), Value::Null | Value::Object(_)) => {
                let (fields, none) = ([fields, &more()].concat(), Map::new());
                object(&fields, path, value.as_object().unwrap_or(&none), warnings)
            }
            (_, Value::Null) => Ok(self.zero()),
            (Self::Any, _) | (Self::Flag, Value::Bool(_)) | (Self::Text, Value::String(_)) => {
                Ok(value.clone())
            }
            (Self::List(item), Value::Array(items)) => items
                .iter()
                .map(|one| item.read_at(path, one, warnings))
                .collect(),
            (Self::Labels, Value::Object(given)) => given
                .iter()
                .map(|(key, one)| Ok((key, Self::Text.read_at(path, one, warnings)?)))
                .collect(),
            (Self::Word(words), _) => {
                let fits = |word: &&&str| {
                    value
                        .as_str()
                        .is_some_and(|text| text.is_empty() || text.eq_ignore_ascii_case(word))
                };
                words
                    .iter()
                    .find(fits)
                    .map_or_else(|| invalid(&words.join(", ")), |word| Ok(json!(word)))
            }
            (Self::Number(min, max), _) => {
                match value.as_number().and_then(|number| number.as_i128()) {
                    Some(number) if (min..=max).contains(&number) => Ok(value.clone()),
                    _ => invalid(&format!("a whole number from {min} to {max}")),
                }
            }
            (Self::Ratio, _) => match value.as_f64() {
                Some(ratio @ (0.0 | 1.0)) => Ok(json!(ratio as u8)),
                Some(0.0..1.0) => Ok(value.clone()),
                _ => invalid("a number from 0 to 1"),
            },
            (Self::Flag, _) => invalid("true or false"),
            (Self::Text, _) => invalid("a text"),
            (Self::List(_), _) => invalid("a list"),
            (Self::Labels | Self::Object(_) | Self::Extended(..), _) => invalid("an object"),
        }
    }

    /// Every field with its zero value in Go, and one item in each list.
    pub(crate) fn fields(self) -> Value {
        let fields = match self {
            Self::List(item) => return json!([item.fields()]),
            Self::Object(fields) => fields.to_vec(),
            Self::Extended(fields, more) => [fields, &more()].concat(),
            _ => return self.zero(),
        };
        let zero = |field| match field {
            Field::Given(shape @ (Self::Object([_, ..]) | Self::Extended(..)))
            | Field::Always(shape)
            | Field::Filled(shape) => shape.fields(),
            Field::Given(_) | Field::Ignored(_) | Field::Refused(_) => Value::Null,
        };
        fields
            .into_iter()
            .map(|(name, field)| (name, zero(field)))
            .collect()
    }

    fn zero(self) -> Value {
        match self {
            Self::Flag => json!(false),
            Self::Text => json!(""),
            Self::Word(words) => json!(words.first()),
            Self::Number(..) | Self::Ratio => json!(0),
            Self::List(_) => json!([]),
            Self::Labels | Self::Object(_) | Self::Extended(..) => json!({}),
            Self::Any => Value::Null,
        }
    }
}

fn object(
    fields: &[(&str, Field)],
    path: &str,
    given: &Map<String, Value>,
    warnings: &mut Vec<String>,
) -> Result<Value> {
    let mut result = Map::new();
    for (key, value) in given.iter().filter(|(_, value)| !value.is_null()) {
        let known = fields
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(key));
        let (name, field) = known
            .copied()
            .unwrap_or((key, Field::Ignored("swarmlet does not know this field")));
        let path = format!("{path}.{name:.80}");
        match field {
            Field::Filled(shape) if *value == shape.zero() => {}
            Field::Always(shape) | Field::Filled(shape) | Field::Given(shape) => {
                result.insert(name.to_owned(), shape.read_at(&path, value, warnings)?);
            }
            _ if is_zero(value) => {}
            Field::Ignored(reason) => warn(warnings, &path[1..], reason),
            Field::Refused(advice) => {
                return Err(ApiError::invalid(format!(
                    "swarmlet does not support {}: {advice}",
                    &path[1..]
                )));
            }
        }
    }
    for (name, field) in fields {
        if let (Field::Always(shape), false) = (field, result.contains_key(*name)) {
            result.insert((*name).to_owned(), shape.read(&Value::Null, warnings)?);
        }
    }
    Ok(result.into())
}

pub(crate) fn warn(warnings: &mut Vec<String>, setting: &str, reason: &str) {
    let warning = format!("{setting} is ignored: {reason}");
    if warnings.len() < MAX_WARNINGS && !warnings.contains(&warning) {
        warnings.push(warning);
    }
}

/// Whether a value asks for nothing. Clients in Go send such values for all fields that were not set.
pub(crate) fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_zero),
    }
}

/// An object without its fields that are `null`.
pub(crate) fn sparse(mut value: Value) -> Value {
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    value
}

/// Reads values whose types and ranges [`Shape::read`] has checked. An absent value is empty.
pub(crate) trait Checked {
    fn text(&self) -> &str;
    fn items(&self) -> std::slice::Iter<'_, Value>;
    fn labels(&self) -> BTreeMap<String, String>;
    fn given<T: TryFrom<i128>>(&self) -> Option<T>;

    fn number<T: TryFrom<i128> + Default>(&self) -> T {
        self.given().unwrap_or_default()
    }

    fn string(&self) -> String {
        self.text().to_owned()
    }

    fn strings(&self) -> Vec<String> {
        self.items().map(Value::string).collect()
    }
}

impl Checked for Value {
    fn text(&self) -> &str {
        self.as_str().unwrap_or_default()
    }

    fn items(&self) -> std::slice::Iter<'_, Value> {
        self.as_array()
            .map(|items| items.iter())
            .unwrap_or_default()
    }

    fn labels(&self) -> BTreeMap<String, String> {
        self.as_object()
            .into_iter()
            .flatten()
            .map(|(key, value)| (key.clone(), value.string()))
            .collect()
    }

    fn given<T: TryFrom<i128>>(&self) -> Option<T> {
        self.as_number()?.as_i128()?.try_into().ok()
    }
}
