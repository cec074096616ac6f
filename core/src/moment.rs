//! Reads and writes timestamps in RFC 3339, as engines, files and people use them.

mod ago;
mod typed;

use time::format_description::StaticFormatDescription;
use time::macros::{datetime, format_description};
use time::parsing::Parsed;
use time::{Date, OffsetDateTime, Time, UtcOffset};

pub use ago::ago;
pub use typed::{UnclearTime, typed};

/// How Docker writes timestamps: always with nine digits.
const NANOSECONDS: StaticFormatDescription =
    format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:9]Z");

const MILLISECONDS: StaticFormatDescription =
    format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:3]Z");

/// RFC 3339, where seconds, time zone or the whole time may be missing.
const INPUT: StaticFormatDescription = format_description!(
    version = 2,
    "[year]-[month]-[day][optional [[first [T] [t] [ ]][hour]:[minute][optional [:[second]]]\
     [optional [.[subsecond]]]\
     [optional [[first [Z] [z] [[offset_hour sign:mandatory]:[offset_minute]]]]]]]"
);

/// Later moments have no date with four digits for the year. They are written as this one.
const LAST: OffsetDateTime = datetime!(9999-12-31 23:59:59.999_999_999 UTC);

/// A timestamp in nanoseconds since 1970, as Docker writes it: `2026-11-23T03:20:08.000000001Z`.
#[must_use]
pub fn rfc3339(nanoseconds: u64) -> String {
    written(nanoseconds.into(), NANOSECONDS)
}

/// A timestamp in milliseconds since 1970, with three digits: `2026-11-23T03:20:08.001Z`.
pub(crate) fn rfc3339_millis(milliseconds: u64) -> String {
    written(i128::from(milliseconds) * 1_000_000, MILLISECONDS)
}

fn written(nanoseconds: i128, format: StaticFormatDescription) -> String {
    OffsetDateTime::from_unix_timestamp_nanos(nanoseconds)
        .unwrap_or(LAST)
        .format(format)
        .expect("a date with a time has every component of the format")
}

/// Parses a timestamp in RFC 3339, with or without a fraction. A date without a time means midnight, and a missing
/// time zone means UTC. Returns `None` for anything else, and for times before 1970 or after 2554.
#[must_use]
pub fn nanoseconds(text: &str) -> Option<u64> {
    let mut parsed = Parsed::new();
    let rest = parsed.parse_items(text.as_bytes(), INPUT).ok()?;
    if !rest.is_empty() {
        return None;
    }
    let date = Date::try_from(parsed).ok()?;
    let time = Time::try_from(parsed).unwrap_or(Time::MIDNIGHT);
    let zone = UtcOffset::try_from(parsed).unwrap_or(UtcOffset::UTC);
    let moment = OffsetDateTime::new_in_offset(date, time, zone);
    u64::try_from(moment.unix_timestamp_nanos()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn moments_are_written_with_nine_digits() {
        for (moment, expected) in [
            (0, "1970-01-01T00:00:00.000000000Z"),
            (951_782_400 * SECOND + 1, "2000-02-29T00:00:00.000000001Z"),
            (
                1_700_000_000 * SECOND + 123_456_789,
                "2023-11-14T22:13:20.123456789Z",
            ),
            (u64::MAX, "2554-07-21T23:34:33.709551615Z"),
        ] {
            assert_eq!(rfc3339(moment), expected);
            assert_eq!(nanoseconds(expected), Some(moment), "{expected}");
        }
    }

    #[test]
    fn milliseconds_have_three_digits() {
        for (moment, expected) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (1_700_000_000_007, "2023-11-14T22:13:20.007Z"),
            (253_402_300_799_999, "9999-12-31T23:59:59.999Z"),
            // The largest timestamp, at which sums saturate, can also be written.
            (u64::MAX, "9999-12-31T23:59:59.999Z"),
        ] {
            assert_eq!(rfc3339_millis(moment), expected);
        }
    }

    #[test]
    fn forms_that_people_write() {
        let noon = nanoseconds("2026-11-23T12:00:00Z");
        for (text, expected) in [
            ("2026-11-23T13:00:00+01:00", noon),
            ("2026-11-23T07:30:00-04:30", noon),
            ("2026-11-23T12:00:00", noon),
            ("2026-11-23 12:00", noon),
            ("2026-11-23T12:00:00.5Z", noon.map(|n| n + SECOND / 2)),
            ("2026-11-23T12:00:00.0000000019Z", noon.map(|n| n + 1)),
            ("2026-11-23", noon.map(|n| n - 12 * 3600 * SECOND)),
            ("2026-02-29", None),
            ("2100-02-29", None),
            ("2026-04-31", None),
            ("2026-00-10", None),
            ("2026-11-00", None),
            ("2026-11-23-01", None),
            ("2026-13-01", None),
            ("2026-11-23T24:00:00Z", None),
            ("2026-11-23T12:00:00.Z", None),
            ("2026-11-23T12:00:00.5x", None),
            ("2026-11-23T+1:00:00Z", None),
            ("1969-12-31", None),
            ("yesterday", None),
            ("", None),
        ] {
            assert_eq!(nanoseconds(text), expected, "{text}");
        }
    }
}
