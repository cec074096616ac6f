//! The methods of Go's times and durations. All times are in UTC.

use time::OffsetDateTime;

use super::limits::StepBudget;
use super::value::Value;
use super::{Error, Result};

/// A part of Go's reference time, and the same part of another time.
type LayoutElement = (&'static str, fn(OffsetDateTime) -> String);

/// The first match wins.
const ELEMENTS: &[LayoutElement] = &[
    ("2006", |time| format!("{:04}", time.year())),
    ("01", |time| format!("{:02}", u8::from(time.month()))),
    ("02", |time| format!("{:02}", time.day())),
    ("03", |time| format!("{:02}", (time.hour() + 11) % 12 + 1)),
    ("04", |time| format!("{:02}", time.minute())),
    ("05", |time| format!("{:02}", time.second())),
    ("06", |time| format!("{:02}", time.year() % 100)),
    ("002", |time| format!("{:03}", time.ordinal())),
    ("15", |time| format!("{:02}", time.hour())),
    ("1", |time| u8::from(time.month()).to_string()),
    ("2", |time| time.day().to_string()),
    ("3", |time| ((time.hour() + 11) % 12 + 1).to_string()),
    ("4", |time| time.minute().to_string()),
    ("5", |time| time.second().to_string()),
    ("_2006", |time| format!("_{:04}", time.year())),
    ("_2", |time| format!("{:2}", time.day())),
    ("__2", |time| format!("{:3}", time.ordinal())),
    ("January", |time| time.month().to_string()),
    ("Jan", |time| time.month().to_string()[..3].to_owned()),
    ("Monday", |time| time.weekday().to_string()),
    ("Mon", |time| time.weekday().to_string()[..3].to_owned()),
    ("PM", |time| half_of_day(time).to_uppercase()),
    ("pm", |time| half_of_day(time).to_owned()),
    ("MST", |_| "UTC".to_owned()),
];

/// The forms of a zone's offset, after `-` or `Z`.
const OFFSETS: [&str; 5] = ["07:00:00", "070000", "07:00", "0700", "07"];

pub(super) fn time_method(
    time: OffsetDateTime,
    name: &str,
    args: &[Value],
    budget: &mut StepBudget,
) -> Result<Value> {
    Ok(match (name, args) {
        ("Unix", []) => Value::Int(time.unix_timestamp().into()),
        ("UnixMilli", []) => Value::Int(time.unix_timestamp_nanos() / 1_000_000),
        ("UnixNano", []) => Value::Int(time.unix_timestamp_nanos()),
        ("Year", []) => Value::Int(time.year().into()),
        ("Month", []) => time.month().to_string().into(),
        ("Day", []) => Value::Int(time.day().into()),
        ("Hour", []) => Value::Int(time.hour().into()),
        ("Minute", []) => Value::Int(time.minute().into()),
        ("Second", []) => Value::Int(time.second().into()),
        ("UTC", []) => Value::Time(time),
        ("String", []) => Value::Time(time).to_string().into(),
        ("Format", [Value::Text(layout)]) => {
            budget.spend(layout.len())?;
            format(time, layout).into()
        }
        ("Before", [Value::Time(other)]) => Value::Bool(time < *other),
        ("After", [Value::Time(other)]) => Value::Bool(time > *other),
        ("Equal", [Value::Time(other)]) => Value::Bool(time == *other),
        ("Sub", [Value::Time(other)]) => Value::Duration {
            nanoseconds: (time - *other).whole_nanoseconds(),
            is_pointer: false,
        },
        _ => {
            return Err(Error::Invalid(format!(
                "cannot evaluate .{name} of a time: use .Format \"LAYOUT\", .Unix, .UnixMilli, .UnixNano, .UTC, .String, \
                 .Year to .Second, .Before TIME, .After TIME, .Equal TIME or .Sub TIME"
            )));
        }
    })
}

pub(super) fn duration_method(duration: &Value, name: &str) -> Result<Value> {
    let nanoseconds = duration.whole_number().unwrap_or_default();
    Ok(match name {
        "Hours" => Value::Float(nanoseconds as f64 / 3600e9),
        "Minutes" => Value::Float(nanoseconds as f64 / 60e9),
        "Seconds" => Value::Float(nanoseconds as f64 / 1e9),
        "Milliseconds" => Value::Int(nanoseconds / 1_000_000),
        "Nanoseconds" => Value::Int(nanoseconds),
        "String" => duration.to_string().into(),
        _ => {
            return Err(Error::Invalid(format!(
                "cannot evaluate .{name} of a duration: use .Hours, .Minutes, .Seconds, .Milliseconds, .Nanoseconds or .String"
            )));
        }
    })
}

/// Writes a time in the way in which `layout` writes 2006-01-02 15:04:05 -0700.
pub(super) fn format(time: OffsetDateTime, mut layout: &str) -> String {
    let mut text = String::new();
    while let Some(first) = layout.chars().next() {
        let found = match first {
            '.' | ',' => fraction(time, layout),
            '-' | 'Z' => offset(layout),
            _ => element(time, layout),
        };
        let (length, part) = found.unwrap_or_else(|| (first.len_utf8(), first.to_string()));
        text += &part;
        layout = &layout[length..];
    }
    text
}

/// The length of the element at the start of a layout, and its replacement.
fn element(time: OffsetDateTime, layout: &str) -> Option<(usize, String)> {
    let (name, write) = ELEMENTS
        .iter()
        .find(|(name, _)| layout.starts_with(*name))?;
    let is_other_word = ["Jan", "Mon"].contains(name)
        && layout[name.len()..].starts_with(|next: char| next.is_ascii_lowercase());
    (!is_other_word).then(|| (name.len(), write(time)))
}

fn offset(layout: &str) -> Option<(usize, String)> {
    let (sign, rest) = layout.split_at(1);
    let form = OFFSETS.into_iter().find(|form| rest.starts_with(*form))?;
    let text = match sign {
        "Z" => sign.to_owned(),
        _ => format!("+{}", form.replace('7', "0")),
    };
    Some((1 + form.len(), text))
}

/// `.000` has three digits, and `.999` leaves trailing zeros out.
fn fraction(time: OffsetDateTime, layout: &str) -> Option<(usize, String)> {
    let (separator, rest) = layout.split_at(1);
    let digit = ['0', '9']
        .into_iter()
        .find(|digit| rest.starts_with(*digit))?;
    let after = rest.trim_start_matches(digit);
    if after.starts_with(|next: char| next.is_ascii_digit()) {
        return None;
    }
    let length = layout.len() - after.len();
    let mut text = format!("{separator}{:09}", time.nanosecond());
    text.truncate(length);
    if digit == '9' {
        text.truncate(text.trim_end_matches(['0', '.', ',']).len());
    }
    Some((length, text))
}

fn half_of_day(time: OffsetDateTime) -> &'static str {
    if time.hour() < 12 { "am" } else { "pm" }
}
