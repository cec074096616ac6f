//! Values as Compose writes them: durations, sizes, numbers of CPUs, and commands.

use std::str::FromStr;
use std::time::Duration;

use swarmlet_core::model::settings::{Kind, Row, Value};
use swarmlet_core::model::{InvalidRatio, OptionKind, PortRoute, ProxyProtocol, RouteOption};

/// Parses the value of a plain setting.
///
/// # Errors
/// A message with the invalid text.
pub fn setting(row: &Row, text: &str) -> Result<Value, String> {
    let value = match row.kind {
        Kind::Switch => Value::Switch(switch(text)?),
        Kind::Count => Value::Count(number(text)?),
        Kind::Signed => Value::Signed(number(text)?),
        Kind::Bytes => Value::Bytes(size(text)?),
        Kind::Duration => Value::Duration(duration(text)?),
        Kind::Ratio => Value::Ratio(
            text.parse()
                .map_err(|error: InvalidRatio| error.to_string())?,
        ),
        Kind::Text => Value::Text(text.to_owned()),
        Kind::Word(words) => words.parse(text)?,
    };
    row.check(&value)?;
    Ok(value)
}

/// Sets an option of a route.
///
/// # Errors
/// As [`RouteOption::set`].
pub fn route_option(
    row: RouteOption,
    route: &mut Option<PortRoute>,
    text: &str,
) -> Result<(), String> {
    match row.kind {
        OptionKind::Duration => row.set(route, &format!("{}ms", duration(text)?.as_millis())),
        _ => row.set(route, text),
    }
}

pub(crate) fn switch(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "y" => Ok(true),
        "false" | "no" | "off" | "n" => Ok(false),
        _ => Err(format!("invalid value {text:?}: expected true or false")),
    }
}

pub(crate) fn number<T: FromStr>(text: &str) -> Result<T, String> {
    let number = text.parse();
    number.map_err(|_| format!("invalid number {text:?}: expected a whole number"))
}

/// Parses a version of the PROXY protocol.
///
/// # Errors
/// A message with the invalid text.
pub fn proxy_protocol(text: &str) -> Result<ProxyProtocol, String> {
    match text {
        "v1" => Ok(ProxyProtocol::V1),
        "v2" => Ok(ProxyProtocol::V2),
        _ => Err(format!(
            "invalid proxy-protocol value ({text}): must be either 'v1' or 'v2'"
        )),
    }
}

/// Parses a duration: `10s`, `1m30s`, `1.5h`, `2d`.
///
/// # Errors
/// A message with the invalid text.
pub fn duration(text: &str) -> Result<Duration, String> {
    let invalid =
        || format!("invalid duration {text:?}: expected a duration such as 10s, 1m30s or 500ms");
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    if text.is_empty() {
        return Err(invalid());
    }
    let mut rest = text;
    let mut total: u64 = 0;
    while !rest.is_empty() {
        let (number, unit, after) = number_and_unit(rest);
        let scale: u64 = match unit {
            "ns" => 1,
            "us" | "µs" => 1_000,
            "ms" => 1_000_000,
            "s" => 1_000_000_000,
            "m" => 60_000_000_000,
            "h" => 3_600_000_000_000,
            "d" => 24 * 3_600_000_000_000,
            "w" => 7 * 24 * 3_600_000_000_000,
            "" if !number.is_empty() => {
                return Err(format!(
                    "missing unit in duration {text:?}: write {text}s for seconds"
                ));
            }
            _ => return Err(invalid()),
        };
        let part = times(number, scale).ok_or_else(invalid)?;
        total = total.checked_add(part).ok_or_else(invalid)?;
        rest = after;
    }
    Ok(Duration::from_nanos(total))
}

/// Parses a size in bytes: `64m`, `1g`, `512MiB`. All units are powers of 1024.
///
/// # Errors
/// A message with the invalid text.
pub fn size(text: &str) -> Result<u64, String> {
    let invalid =
        || format!("invalid size {text:?}: expected a number and a unit, such as 512m or 2g");
    let (number, unit, after) = number_and_unit(text);
    let unit = unit.trim_start().to_ascii_lowercase();
    let power = match unit
        .strip_suffix("ib")
        .or(unit.strip_suffix('b'))
        .unwrap_or(&unit)
    {
        "" if unit != "ib" => 0,
        "k" => 1,
        "m" => 2,
        "g" => 3,
        "t" => 4,
        "p" => 5,
        _ => return Err(invalid()),
    };
    let bytes = times(number, 1 << (10 * power));
    bytes.filter(|_| after.is_empty()).ok_or_else(invalid)
}

/// Parses a number of CPUs into billionths of a CPU.
///
/// # Errors
/// A message with the invalid text.
pub fn nano_cpus(text: &str) -> Result<u64, String> {
    let (_, fraction) = text.split_once('.').unwrap_or_default();
    // The rest would be lost, and a limit of zero means none.
    let is_exact = fraction.trim_end_matches('0').len() <= 9;
    let cpus = times(text, 1_000_000_000).filter(|_| is_exact);
    cpus.ok_or_else(|| {
        format!(
            "invalid number of CPUs {text:?}: expected a number such as 0.5, with at most nine decimals"
        )
    })
}

/// Parses permissions in octal digits: `0440`, `0o440`, `1777`.
#[must_use]
pub fn permissions(text: &str) -> Option<u32> {
    let digits = text.strip_prefix("0o").unwrap_or(text);
    // `from_str_radix` alone would accept a sign.
    let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
    u32::from_str_radix(digits, 8).ok().filter(|_| is_number)
}

/// Splits a text into its first number, the unit after it, and the rest.
fn number_and_unit(text: &str) -> (&str, &str, &str) {
    let is_number = |c: char| c.is_ascii_digit() || c == '.';
    let (number, rest) = text.split_at(text.find(|c| !is_number(c)).unwrap_or(text.len()));
    let (unit, after) = rest.split_at(rest.find(is_number).unwrap_or(rest.len()));
    (number, unit, after)
}

/// Multiplies a decimal number without floating point. `None` if the text is not a number or the result is too large.
fn times(number: &str, scale: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    // More than 18 digits are smaller than any unit here, and would overflow below.
    if (whole.is_empty() && fraction.is_empty())
        || !digits(whole)
        || !digits(fraction)
        || fraction.len() > 18
    {
        return None;
    }
    let read = |digits: &str| {
        if digits.is_empty() {
            Some(0)
        } else {
            digits.parse::<u64>().ok()
        }
    };
    let denominator = 10_u128.pow(u32::try_from(fraction.len()).ok()?);
    let part = u128::from(read(fraction)?) * u128::from(scale) / denominator;
    read(whole)?
        .checked_mul(scale)?
        .checked_add(u64::try_from(part).ok()?)
}

/// Splits a command at spaces, except in quotes or after a backslash, like a shell.
///
/// # Errors
/// A quote is not closed, or the text ends with a backslash.
pub fn words(text: &str) -> Result<Vec<String>, String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match (c, quote) {
            (c, Some(open)) if c == open => quote = None,
            ('\\', None | Some('"')) => match chars.next() {
                Some('\n') => {}
                // In double quotes, a backslash is literal before most characters.
                Some(next) if quote.is_some() && !matches!(next, '"' | '\\' | '$' | '`') => {
                    word.get_or_insert_default().extend(['\\', next]);
                }
                Some(next) => word.get_or_insert_default().push(next),
                None => return Err(format!("invalid command {text:?}: a backslash at the end")),
            },
            (c, Some(_)) => word.get_or_insert_default().push(c),
            ('"' | '\'', None) => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (c, None) if c.is_whitespace() => words.extend(word.take()),
            (c, None) => word.get_or_insert_default().push(c),
        }
    }
    if quote.is_some() {
        return Err(format!("invalid command {text:?}: a quote is not closed"));
    }
    words.extend(word);
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations() {
        for (text, expected) in [
            ("0", Some(0)),
            ("0s", Some(0)),
            ("500ms", Some(500)),
            ("1m30s", Some(90_000)),
            ("1.5h", Some(5_400_000)),
            ("1d", Some(86_400_000)),
            (".5s", Some(500)),
            ("", None),
            ("s", None),
            ("-1s", None),
            ("1x", None),
            ("1m0", None),
            ("1.1.1s", None),
            ("99999999999w", None),
        ] {
            assert_eq!(
                duration(text).ok(),
                expected.map(Duration::from_millis),
                "{text:?}"
            );
        }
        assert!(duration("30").unwrap_err().contains("write 30s"));
    }

    #[test]
    fn sizes_and_cpus() {
        for (text, expected) in [
            ("7", Some(7)),
            ("64M", Some(64 << 20)),
            ("1.5g", Some(3 << 29)),
            ("512MiB", Some(512 << 20)),
            ("10 kb", Some(10 << 10)),
            ("2b", Some(2)),
            ("", None),
            ("m", None),
            ("-1", None),
            ("1x", None),
            ("1.2.3", None),
            ("1ib", None),
            ("1m2", None),
            ("99999999999p", None),
        ] {
            assert_eq!(size(text).ok(), expected, "{text:?}");
        }
        for (text, expected) in [
            ("1", Some(1_000_000_000)),
            ("0.50", Some(500_000_000)),
            (".5", Some(500_000_000)),
            ("0.0000000010", Some(1)),
            ("0.0000000001", None),
            ("half", None),
            ("-1", None),
        ] {
            assert_eq!(nano_cpus(text).ok(), expected, "{text:?}");
        }
    }

    #[test]
    fn permissions_are_octal() {
        for (text, expected) in [
            ("0440", Some(0o440)),
            ("0o440", Some(0o440)),
            ("1777", Some(0o1777)),
            ("0", Some(0)),
            ("", None),
            ("0o", None),
            ("0480", None),
            ("+440", None),
            ("rwx", None),
        ] {
            assert_eq!(permissions(text), expected, "{text:?}");
        }
    }

    #[test]
    fn commands_are_split() {
        let check =
            |text: &str, expected: &[&str]| assert_eq!(words(text).unwrap(), expected, "{text}");
        check("", &[]);
        check(
            "sh -c 'a  b' \"c\\\"d\\n\" e\\ f ''",
            &["sh", "-c", "a  b", "c\"d\\n", "e f", ""],
        );
        check("'a\\b'", &["a\\b"]);
        check("a \\\n  b", &["a", "b"]);
        assert!(words("a 'b").unwrap_err().contains("not closed"));
        assert!(words("a\\").unwrap_err().contains("backslash"));
    }
}
