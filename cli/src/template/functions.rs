//! The functions of Go's templates, and those that Docker adds.

use std::cmp::Ordering;

use gotmpl::TemplateError;

use super::limits::StepBudget;
use super::printf::printf;
use super::value::Value;
use super::{Error, Result, times};

/// A larger padding is cut.
const MAX_PADDING: usize = 1000;

/// These functions have no effect in the first line of a table.
pub(super) const IGNORED_IN_HEADERS: [&str; 7] = [
    "json", "lower", "upper", "title", "split", "join", "truncate",
];

/// A function whose result can be many times larger than its arguments spends steps before it allocates.
pub(super) fn call(name: &str, args: &[Value], budget: &mut StepBudget) -> Result<Value> {
    let arg = |position: usize| {
        args.get(position)
            .ok_or_else(|| Error::Invalid(format!("{name} is missing argument {}", position + 1)))
    };
    // These three take the same time for any size of value.
    match name {
        "index" => {
            return args
                .iter()
                .skip(1)
                .try_fold(arg(0)?.clone(), |value, key| index(&value, key));
        }
        "len" => return Ok(Value::Int(length(arg(0)?)? as i128)),
        "not" => return Ok(Value::Bool(!arg(0)?.is_true())),
        _ => args
            .iter()
            .try_for_each(|value| budget.spend(value.steps()))?,
    }
    let result = match name {
        "eq" | "ne" => {
            let mut is_equal = equals(arg(0)?, arg(1)?)?;
            for other in &args[2..] {
                is_equal = is_equal || equals(arg(0)?, other)?;
            }
            Value::Bool(is_equal == (name == "eq"))
        }
        "lt" => Value::Bool(compare(arg(0)?, arg(1)?)?.is_lt()),
        "le" => Value::Bool(compare(arg(0)?, arg(1)?)?.is_le()),
        "gt" => Value::Bool(compare(arg(0)?, arg(1)?)?.is_gt()),
        "ge" => Value::Bool(compare(arg(0)?, arg(1)?)?.is_ge()),
        "slice" => slice(arg(0)?, &args[1..])?,
        "print" => print(args).into(),
        "println" => (join(args.iter(), " ", budget)? + "\n").into(),
        "printf" => printf(&arg(0)?.text()?, &args[1..], budget)?.into(),
        "html" => gotmpl::html_escape(&arg(0)?.printed()).into(),
        "js" => gotmpl::js_escape(&arg(0)?.printed()).into(),
        "urlquery" => gotmpl::url_encode(&arg(0)?.printed()).into(),
        "json" => arg(0)?.to_json().to_string().into(),
        "lower" => arg(0)?.text()?.to_lowercase().into(),
        "upper" => arg(0)?.text()?.to_uppercase().into(),
        "title" => title(&arg(0)?.text()?).into(),
        "truncate" => String::from_iter(arg(0)?.text()?.chars().take(count(arg(1)?)?)).into(),
        "pad" => pad(&arg(0)?.text()?, count(arg(1)?)?, count(arg(2)?)?).into(),
        "split" => split(&arg(0)?.text()?, &arg(1)?.text()?, budget)?,
        "join" => Value::from(match arg(0)? {
            Value::Nil => String::new(),
            Value::List(items) => join(items.iter(), &arg(1)?.text()?, budget)?,
            Value::Object(object) => join(object.entries.values(), &arg(1)?.text()?, budget)?,
            other => return Err(other.mismatch("list")),
        }),
        _ => return Err(TemplateError::UndefinedFunction(name.to_owned()).into()),
    };
    budget.spend(result.steps())?;
    Ok(result)
}

/// Docker's maps contain texts, so a missing key gives an empty one.
pub(super) fn index(value: &Value, key: &Value) -> Result<Value> {
    let empty = || Value::from(String::new());
    let found = match (value, key) {
        (Value::Nil, Value::Text(_)) => Some(empty()),
        (Value::Object(object), _) => Some(object.get(&key.text()?).cloned().unwrap_or_else(empty)),
        (Value::List(items), _) => items.get(count(key)?).cloned(),
        _ => value
            .text()?
            .as_bytes()
            .get(count(key)?)
            .map(|byte| Value::Int((*byte).into())),
    };
    found.ok_or_else(|| Error::Invalid(format!("index out of range: {key}")))
}

fn count(value: &Value) -> Result<usize> {
    let count = value
        .whole_number()
        .and_then(|number| usize::try_from(number).ok());
    count.ok_or_else(|| value.mismatch("a number that is not negative"))
}

fn length(value: &Value) -> Result<usize> {
    Ok(match value {
        Value::List(items) => items.len(),
        Value::Object(object) => object.entries.len(),
        _ => value
            .text()
            .map_err(|_| value.mismatch("list, map or string"))?
            .len(),
    })
}

fn equals(left: &Value, right: &Value) -> Result<bool> {
    Ok(match (left, right) {
        (Value::Nil, other) | (other, Value::Nil) => matches!(other, Value::Nil),
        (Value::Bool(left), Value::Bool(right)) => left == right,
        _ => compare(left, right)?.is_eq(),
    })
}

/// Unlike in Go, a time can be compared with a text in the form of `--format json`.
fn compare(left: &Value, right: &Value) -> Result<Ordering> {
    let text = |value: &Value| match value {
        Value::Time(time) => Some(times::format(*time, "2006-01-02T15:04:05.000Z")),
        _ => value.text().ok().map(String::from),
    };
    let order = match (left, right, left.whole_number().zip(right.whole_number())) {
        (_, _, Some((left, right))) => Some(left.cmp(&right)),
        (Value::Float(left), Value::Float(right), _) => left.partial_cmp(right),
        (Value::Duration { .. }, _, _) | (_, Value::Duration { .. }, _) => None,
        _ => text(left)
            .zip(text(right))
            .map(|(left, right)| left.cmp(&right)),
    };
    order.ok_or_else(|| {
        Error::Invalid(format!(
            "cannot compare {} with {}",
            left.type_name(),
            right.type_name()
        ))
    })
}

fn slice(value: &Value, bounds: &[Value]) -> Result<Value> {
    let length = length(value)?;
    let start = bounds.first().map_or(Ok(0), count)?;
    let end = bounds.get(1).map_or(Ok(length), count)?;
    let part = match value {
        Value::List(items) => items.get(start..end).map(|part| Value::List(part.into())),
        _ => value
            .text()?
            .get(start..end)
            .map(|part| Value::Text(part.into())),
    };
    part.ok_or_else(|| Error::Invalid(format!("cannot slice [{start}:{end}] with length {length}")))
}

/// A space separates two values if neither is a string.
fn print(args: &[Value]) -> String {
    let (mut text, mut follows_string) = (String::new(), true);
    for value in args {
        let is_string = matches!(value, Value::Text(_) | Value::Bytes { .. });
        if !is_string && !follows_string {
            text.push(' ');
        }
        text += &value.to_string();
        follows_string = is_string;
    }
    text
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

fn split(text: &str, separator: &str, budget: &mut StepBudget) -> Result<Value> {
    let parts = text
        .split(separator)
        .map(|part| budget.spend(1).map(|()| Value::Text(part.into())));
    Ok(Value::List(parts.collect::<Result<_>>()?))
}

fn join<'a>(
    items: impl Iterator<Item = &'a Value>,
    separator: &str,
    budget: &mut StepBudget,
) -> Result<String> {
    let mut text = String::new();
    for (position, item) in items.enumerate() {
        if position > 0 {
            budget.append(&mut text, separator)?;
        }
        text += &item.to_string();
    }
    Ok(text)
}

fn pad(text: &str, before: usize, after: usize) -> String {
    let spaces = |count: usize| " ".repeat(count.min(MAX_PADDING));
    match text {
        "" => String::new(),
        text => format!("{}{text}{}", spaces(before), spaces(after)),
    }
}
