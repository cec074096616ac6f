//! Where a task's output is stored.

use std::collections::BTreeMap;

use serde::Serialize;

use super::invalid::InvalidSpec;

/// A logging driver with its options, named as in Docker.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct LogDriver {
    /// The driver's name: `json-file`, `local`, `journald`, `none`…
    pub name: String,
    /// The driver's options, such as `max-size`.
    pub options: BTreeMap<String, String>,
}

/// Options that the engine accepts for every driver.
const GENERAL: [&str; 6] = [
    "mode",
    "max-buffer-size",
    "cache-disabled",
    "cache-max-size",
    "cache-max-file",
    "cache-compress",
];

/// Options that add labels and variables to each line.
const ATTRIBUTES: [&str; 5] = ["labels", "labels-regex", "env", "env-regex", "tag"];

/// Options that limit the stored size.
const FILES: [&str; 3] = ["max-size", "max-file", "compress"];

impl LogDriver {
    /// The driver for options that are given without one. Engines use it unless they are configured otherwise.
    pub const DEFAULT: &str = "json-file";

    /// Checks the options of drivers that store logs on the node. The options of other drivers and of plugins
    /// depend on the engine's version; the engine rejects the task if they are wrong.
    pub(super) fn validate(&self) -> Result<(), InvalidSpec> {
        let invalid = |message| Err(InvalidSpec(message));
        if self.name.is_empty() || self.options.keys().any(String::is_empty) {
            return invalid("a log driver and each of its options need a name".to_owned());
        }
        let known: Vec<&str> = match self.name.as_str() {
            "json-file" => [&FILES[..], &ATTRIBUTES].concat(),
            "local" => FILES.to_vec(),
            "journald" => ATTRIBUTES.to_vec(),
            _ => return Ok(()),
        };
        for (option, value) in &self.options {
            if !known.contains(&option.as_str()) && !GENERAL.contains(&option.as_str()) {
                return invalid(format!(
                    "unknown log opt '{option}' for {} log driver: expected one of {}",
                    self.name,
                    known.join(", ")
                ));
            }
            let (valid, expected) = match option.as_str() {
                "max-size" => (log_bytes(value).is_some(), "a size, such as 10m"),
                "max-file" => (
                    value.parse().is_ok_and(|files: u32| files > 0),
                    "a number from 1",
                ),
                "mode" => (
                    ["blocking", "non-blocking"].contains(&value.as_str()),
                    "blocking or non-blocking",
                ),
                _ => continue,
            };
            if !valid {
                return invalid(format!(
                    "invalid value {value:?} of log opt {option}: expected {expected}"
                ));
            }
        }
        Ok(())
    }
}

/// Parses a size as Docker writes it in log options: `10m`, `500kb`, `1.5GiB`, or a number of bytes.
#[must_use]
pub fn log_bytes(text: &str) -> Option<u64> {
    let lower = text.to_ascii_lowercase();
    let end = lower
        .find(|c: char| !c.is_ascii_digit() && c != '.')
        .unwrap_or(lower.len());
    let (number, unit) = lower.split_at(end);
    let unit: u64 = match unit.trim_start() {
        "" | "b" => 1,
        "k" | "kb" | "kib" => 1 << 10,
        "m" | "mb" | "mib" => 1 << 20,
        "g" | "gb" | "gib" => 1 << 30,
        "t" | "tb" | "tib" => 1 << 40,
        _ => return None,
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
    // With any unit, further digits would be less than a byte.
    let fraction = &fraction[..fraction.len().min(12)];
    let scale = 10_u64.pow(u32::try_from(fraction.len()).ok()?);
    let part = u128::from(fraction.parse::<u64>().ok()?) * u128::from(unit) / u128::from(scale);
    let size = whole.parse::<u64>().ok()?.checked_mul(unit)?;
    size.checked_add(u64::try_from(part).ok()?)
        .filter(|&size| size > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(name: &str, options: &[(&str, &str)], expected: Result<(), &str>) {
        let driver = LogDriver {
            name: name.to_owned(),
            options: options
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect(),
        };
        let found = driver.validate().map_err(|error| error.to_string());
        assert_eq!(found, expected.map_err(str::to_owned), "{driver:?}");
    }

    #[test]
    fn options_of_drivers_on_the_node_are_known() {
        check("json-file", &[("max-size", "1.5m"), ("tag", "x")], Ok(()));
        check("local", &[("mode", "non-blocking")], Ok(()));
        check("local", &[("max-file", "3")], Ok(()));
        check("awslogs", &[("awslogs-group", "g")], Ok(()));
        for (name, option) in [("", "max-file"), ("awslogs", "")] {
            check(
                name,
                &[(option, "3")],
                Err("a log driver and each of its options need a name"),
            );
        }
        check(
            "local",
            &[("max-files", "2")],
            Err(
                "unknown log opt 'max-files' for local log driver: expected one of max-size, \
                 max-file, compress",
            ),
        );
        check(
            "json-file",
            &[("max-size", "many")],
            Err("invalid value \"many\" of log opt max-size: expected a size, such as 10m"),
        );
        check(
            "json-file",
            &[("max-file", "0")],
            Err("invalid value \"0\" of log opt max-file: expected a number from 1"),
        );
        check(
            "journald",
            &[("mode", "nonblocking")],
            Err("invalid value \"nonblocking\" of log opt mode: expected blocking or non-blocking"),
        );
    }

    #[test]
    fn sizes_are_dockers() {
        for (text, expected) in [
            ("7", Some(7)),
            ("2K", Some(2048)),
            ("3mb", Some(3 << 20)),
            ("1.5 GiB", Some(3 << 29)),
            ("1t", Some(1 << 40)),
            ("0", None),
            ("", None),
            ("m", None),
            ("1x", None),
            ("1.2.3", None),
            ("99999999999t", None),
        ] {
            assert_eq!(log_bytes(text), expected, "{text}");
        }
    }
}
