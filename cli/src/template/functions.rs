//! The functions that Docker adds to Go's templates, and the conversion between JSON and their values.

use std::sync::{Arc, LazyLock};

use gotmpl::{Result, Template, TemplateError, Value};
use serde_json::Value as Json;

/// No terminal is wider. A larger padding could exhaust the memory.
const MAX_PADDING: usize = 1000;

/// Stands for a pointer to a struct without fields, as in `.Spec.Mode.Global`. Go takes it as true, unlike an empty map.
static EMPTY_STRUCT: LazyLock<Arc<str>> = LazyLock::new(|| "{}".into());

pub(super) fn for_values() -> Template {
    Template::new("format")
        .func("json", |args| {
            Ok(string(to_json(argument(args, 0)?).to_string()))
        })
        .func("lower", |args| Ok(string(text(args, 0)?.to_lowercase())))
        .func("upper", |args| Ok(string(text(args, 0)?.to_uppercase())))
        .func("title", |args| Ok(string(title(text(args, 0)?))))
        .func("split", |args| {
            Ok(Value::List(
                text(args, 0)?.split(text(args, 1)?).map(string).collect(),
            ))
        })
        .func("join", join)
        .func("pad", pad)
        .func("truncate", |args| {
            Ok(string(String::from_iter(
                text(args, 0)?.chars().take(count(args, 1)?),
            )))
        })
        .func("index", index)
}

/// In the first line of a table, only `pad` has an effect.
pub(super) fn for_headers() -> Template {
    let names = [
        "json", "lower", "upper", "title", "split", "join", "truncate",
    ];
    names.into_iter().fold(for_values(), |template, name| {
        template.func(name, |args| argument(args, 0).cloned())
    })
}

fn string(text: impl Into<Arc<str>>) -> Value {
    Value::String(text.into())
}

fn argument(args: &[Value], position: usize) -> Result<&Value> {
    args.get(position).ok_or_else(|| {
        TemplateError::Exec(format!("a function is missing argument {}", position + 1))
    })
}

fn text(args: &[Value], position: usize) -> Result<&str> {
    let value = argument(args, position)?;
    value.as_str().ok_or(TemplateError::TypeMismatch {
        expected: "string",
        got: value.type_name(),
    })
}

fn count(args: &[Value], position: usize) -> Result<usize> {
    let value = argument(args, position)?;
    let number = value
        .as_int()
        .and_then(|number| usize::try_from(number).ok());
    number.ok_or(TemplateError::TypeMismatch {
        expected: "a number that is not negative",
        got: value.type_name(),
    })
}

fn title(text: &str) -> String {
    text.split_inclusive(|char| !super::is_of_name(char))
        .flat_map(|word| {
            let mut chars = word.chars();
            chars
                .next()
                .into_iter()
                .flat_map(char::to_uppercase)
                .chain(chars)
        })
        .collect()
}

fn join(args: &[Value]) -> Result<Value> {
    let items: Vec<String> = match argument(args, 0)? {
        Value::Nil => Vec::new(),
        Value::List(items) => items.iter().map(ToString::to_string).collect(),
        Value::Map(entries) => entries.values().map(ToString::to_string).collect(),
        other => {
            return Err(TemplateError::TypeMismatch {
                expected: "list",
                got: other.type_name(),
            });
        }
    };
    Ok(string(items.join(text(args, 1)?)))
}

fn pad(args: &[Value]) -> Result<Value> {
    let spaces = |position| count(args, position).map(|count| " ".repeat(count.min(MAX_PADDING)));
    Ok(string(match text(args, 0)? {
        "" => String::new(),
        text => format!("{}{text}{}", spaces(1)?, spaces(2)?),
    }))
}

/// Docker's maps contain texts, so a missing key gives an empty one.
fn index(args: &[Value]) -> Result<Value> {
    args.iter()
        .skip(1)
        .try_fold(argument(args, 0)?.clone(), |value, key| {
            match (&value, key) {
                (Value::Nil, Value::String(_)) => Ok(string("")),
                (Value::Map(entries), Value::String(key)) if !entries.contains_key(key) => {
                    Ok(string(""))
                }
                _ => value.index(key),
            }
        })
}

pub(super) fn from_json(json: &Json) -> Value {
    let entry = |(key, value): (&String, &Json)| match key.as_str() {
        "Global" | "GlobalJob" if value.is_object() => {
            (key.as_str().into(), Value::String(EMPTY_STRUCT.clone()))
        }
        _ => (key.as_str().into(), from_json(value)),
    };
    match json {
        Json::Null => Value::Nil,
        Json::Bool(flag) => Value::Bool(*flag),
        Json::Number(number) => {
            let whole = number
                .as_i64()
                .map(Value::Int)
                .or(number.as_u64().map(Value::Uint));
            whole.unwrap_or(Value::Float(number.as_f64().unwrap_or_default()))
        }
        Json::String(text) => string(text.as_str()),
        Json::Array(items) => Value::List(items.iter().map(from_json).collect()),
        Json::Object(fields) => Value::Map(Arc::new(fields.iter().map(entry).collect())),
    }
}

fn to_json(value: &Value) -> Json {
    match value {
        Value::Nil | Value::Function(_) => Json::Null,
        Value::Bool(flag) => (*flag).into(),
        Value::Int(number) => (*number).into(),
        Value::Uint(number) => (*number).into(),
        Value::Float(number) => (*number).into(),
        Value::String(text) if Arc::ptr_eq(text, &EMPTY_STRUCT) => serde_json::json!({}),
        Value::String(text) => (**text).into(),
        Value::List(items) => items.iter().map(to_json).collect(),
        // Docker leaves nil pointers out.
        Value::Map(entries) => entries
            .iter()
            .filter(|(_, value)| !matches!(value, Value::Nil))
            .map(|(key, value)| (&**key, to_json(value)))
            .collect(),
    }
}
