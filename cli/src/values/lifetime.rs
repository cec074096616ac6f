//! The lifetime of a preview: `72h`, `3d` or `never`.

use std::time::Duration;

use swarmlet_core::model::ExpiryChange;

const DAY: u64 = 24 * 3600;

/// A stack that lives longer is no preview.
const MAX_DAYS: u64 = 365;

/// Reads the value of `--expires`.
pub(crate) fn lifetime(text: &str) -> Result<ExpiryChange, String> {
    if text == "never" {
        return Ok(ExpiryChange::Lift);
    }
    let days = text
        .strip_suffix('d')
        .and_then(|days| days.parse::<u32>().ok());
    let days = days.map(|days| Duration::from_secs(u64::from(days) * DAY));
    let allowed = Duration::from_secs(1)..=Duration::from_secs(MAX_DAYS * DAY);
    days.or_else(|| super::duration(text).ok())
        .filter(|lifetime| allowed.contains(lifetime))
        .map(ExpiryChange::After)
        .ok_or_else(|| {
            format!("expected a time from 1s to {MAX_DAYS}d, such as 72h or 3d, or never")
        })
}

/// Formats a lifetime without parts that are zero: `72h`, `1h30m`.
pub(crate) fn shown_lifetime(lifetime: Duration) -> String {
    let seconds = lifetime.as_secs();
    let parts = [
        (seconds / 3600, 'h'),
        (seconds / 60 % 60, 'm'),
        (seconds % 60, 's'),
    ];
    let parts = parts
        .into_iter()
        .filter(|(count, unit)| *count > 0 || (seconds == 0 && *unit == 's'));
    Vec::from_iter(parts.map(|(count, unit)| format!("{count}{unit}"))).concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lifetime_has_a_unit_and_limits() {
        for (text, shown) in [
            ("72h", "72h"),
            ("3d", "72h"),
            ("90m", "1h30m"),
            ("1s", "1s"),
        ] {
            let Ok(ExpiryChange::After(read)) = lifetime(text) else {
                panic!("{text}");
            };
            assert_eq!(shown_lifetime(read), shown);
        }
        assert_eq!(lifetime("never"), Ok(ExpiryChange::Lift));
        for text in [
            "",
            "0",
            "0s",
            "0d",
            "72",
            "-1h",
            "366d",
            "500ms",
            "1x",
            "99999999999d",
        ] {
            assert!(lifetime(text).is_err(), "{text}");
        }
    }
}
