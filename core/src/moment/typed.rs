//! Reads the times that users copy from psql and from the logs of databases.

use std::collections::BTreeSet;

use jiff::tz::{Offset, TimeZone, TimeZoneDatabase};
use time::format_description::StaticFormatDescription;
use time::macros::format_description;
use time::parsing::Parsed;
use time::{PrimitiveDateTime, UtcOffset};

/// PostgreSQL's date styles ISO, SQL in both orders, German and Postgres, without the zone. Its log has the first.
const STYLES: [StaticFormatDescription; 5] = [
    format_description!(
        version = 2,
        "[year]-[month]-[day][first [T] [t] [ ]][hour]:[minute][optional [:[second][optional [.[subsecond]]]]]"
    ),
    format_description!(
        version = 2,
        "[day]/[month]/[year] [hour]:[minute]:[second][optional [.[subsecond]]]"
    ),
    format_description!(
        version = 2,
        "[month]/[day]/[year] [hour]:[minute]:[second][optional [.[subsecond]]]"
    ),
    format_description!(
        version = 2,
        "[day].[month].[year] [hour]:[minute]:[second][optional [.[subsecond]]]"
    ),
    format_description!(
        version = 2,
        "[weekday repr:short] [first [[month repr:short] [day]] [[day] [month repr:short]]] \
         [hour]:[minute]:[second][optional [.[subsecond]]] [year]"
    ),
];

const OFFSET: StaticFormatDescription = format_description!(
    version = 2,
    "[offset_hour sign:mandatory][optional [[optional [:]][offset_minute]]]"
);

const QUARTER_OF_YEAR_S: i64 = 91 * 24 * 3600;

/// A text that could mean several moments, or none.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UnclearTime {
    /// The date style SQL, in the first twelve days of a month.
    #[error("the order of day and month is ambiguous: write the date as YEAR-MONTH-DAY")]
    Order,
    /// No zone has this name, or uses this abbreviation.
    #[error(
        "unknown time zone {0:?}: replace it with an offset such as +05:30, or a name such as Asia/Kolkata"
    )]
    UnknownZone(String),
    /// Several zones use this abbreviation.
    #[error("time zone {zone} is ambiguous: replace it with {offsets}")]
    AmbiguousZone {
        /// As it was typed.
        zone: String,
        /// The offsets that the abbreviation may mean, as a list.
        offsets: String,
    },
    /// The clocks of this zone skip or repeat the time.
    #[error("the clocks of {0} change at that time: replace the zone with its offset")]
    ClockChange(String),
}

/// The [`nanoseconds`](super::nanoseconds) of a text, which may also have a style and a zone of PostgreSQL. `None` if it is no
/// date.
///
/// # Errors
/// It is a date, but names no single moment.
pub fn typed(text: &str) -> Result<Option<u64>, UnclearTime> {
    let text = text.trim();
    let read = |style: &StaticFormatDescription| {
        let mut parsed = Parsed::new();
        let rest = parsed.parse_items(text.as_bytes(), style).ok()?;
        Some((
            PrimitiveDateTime::try_from(parsed).ok()?.assume_utc(),
            std::str::from_utf8(rest).ok()?,
        ))
    };
    let mut readings = STYLES.iter().filter_map(read);
    let Some((local, zone)) = readings.next() else {
        return Ok(super::nanoseconds(text));
    };
    if readings.any(|(other, _)| other != local) {
        return Err(UnclearTime::Order);
    }
    let offset_s = offset_s(zone.trim_start(), local.unix_timestamp())?;
    Ok(u64::try_from(local.unix_timestamp_nanos() - i128::from(offset_s) * 1_000_000_000).ok())
}

/// `local_s` counts from 1970 by the zone's clocks.
fn offset_s(zone: &str, local_s: i64) -> Result<i32, UnclearTime> {
    if matches!(zone, "" | "Z" | "z") {
        return Ok(0);
    }
    if let Ok(offset) = UtcOffset::parse(zone, OFFSET) {
        return Ok(offset.whole_seconds());
    }
    let (zones, unknown) = (TimeZoneDatabase::bundled(), || {
        UnclearTime::UnknownZone(zone.to_owned())
    });
    if zone.contains('/') {
        let rules = zones
            .get(zone)
            .ok()
            .filter(|rules| !rules.is_unknown())
            .ok_or_else(unknown)?;
        let local = TimeZone::UTC
            .to_datetime(jiff::Timestamp::from_second(local_s).map_err(|_| unknown())?);
        let moment = rules.to_ambiguous_timestamp(local).unambiguous();
        return moment
            .map(|moment| rules.to_offset(moment).seconds())
            .map_err(|_| UnclearTime::ClockChange(zone.to_owned()));
    }
    // The whole year counts. In July, only Manila has PST, but the user may still mean Los Angeles.
    let year = (-2..2).filter_map(|quarter| {
        jiff::Timestamp::from_second(local_s + quarter * QUARTER_OF_YEAR_S).ok()
    });
    let mut offsets = BTreeSet::new();
    for rules in zones
        .available()
        .filter_map(|name| zones.get(name.as_str()).ok())
    {
        let periods = year.clone().map(|moment| rules.to_offset_info(moment));
        let named = periods.filter(|period| period.abbreviation().eq_ignore_ascii_case(zone));
        offsets.extend(named.map(|period| period.offset()));
    }
    match Vec::from_iter(offsets)[..] {
        [] => Err(unknown()),
        [only] => Ok(only.seconds()),
        ref several => Err(UnclearTime::AmbiguousZone {
            zone: zone.to_owned(),
            offsets: Vec::from_iter(several.iter().map(Offset::to_string)).join(" or "),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_of_psql_and_of_its_log() {
        let expected = crate::moment::nanoseconds("2027-01-09T14:05:00.123456Z");
        for text in [
            "2027-01-09T14:05:00.123456Z",
            "2027-01-09 14:05:00.123456",
            " 2027-01-09 14:05:00.123456+00 ",
            "2027-01-09 19:35:00.123456+05:30",
            "2027-01-09 10:35:00.123456-03:30",
            "2027-01-09 19:50:00.123456 +0545",
            "2027-01-09 11:05:00.123456 -03",
            "2027-01-09 14:05:00.123456 UTC",
            "2027-01-09 14:05:00.123456 GMT",
            "2027-01-09 09:05:00.123456 EST",
            "2027-01-09 19:35:00.123456 Asia/Kolkata",
            "09.01.2027 15:05:00.123456 CET",
            "Sat Jan 09 23:05:00.123456 2027 JST",
            "Sat 09 Jan 14:05:00.123456 2027 utc",
        ] {
            assert_eq!(typed(text), Ok(expected), "{text}");
        }
        for text in ["25/01/2027 14:05:00 UTC", "01/25/2027 14:05:00 UTC"] {
            assert_eq!(typed(text), typed("2027-01-25T14:05Z"), "{text}");
        }
        for text in ["10m", "1798985100", "2027-02-30 14:05:00 UTC", ""] {
            assert_eq!(typed(text), Ok(None), "{text}");
        }
    }

    #[test]
    fn nothing_is_guessed() {
        for (text, expected) in [
            (
                "2027-01-09 14:05:00 IST",
                "time zone IST is ambiguous: replace it with +01 or +02 or +05:30",
            ),
            ("2027-01-09 14:05:00 CST", "time zone CST is ambiguous"),
            (
                "2027-07-09 14:05:00 PST",
                "time zone PST is ambiguous: replace it with -08 or +08",
            ),
            (
                "01/09/2027 14:05:00 UTC",
                "the order of day and month is ambiguous",
            ),
            ("2027-01-09 14:05:00 UTC+3", "unknown time zone \"UTC+3\""),
            ("2027-01-09 02:05:00 PM", "unknown time zone \"PM\""),
            (
                "2027-10-31 02:30:00 Europe/Berlin",
                "the clocks of Europe/Berlin change",
            ),
        ] {
            let refusal = typed(text).unwrap_err().to_string();
            assert!(refusal.starts_with(expected), "{text}: {refusal}");
        }
    }
}
