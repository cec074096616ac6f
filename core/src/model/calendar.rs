//! The due times of a cron expression in a time zone.
//!
//! The rules of the zones are part of the program, so all hosts agree on them. Only deciders and validation use this
//! module, never `apply`: another release may have other rules.

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule};
use jiff::ZonedDateTime;
use jiff::tz::{TimeZone, TimeZoneDatabase};

use super::invalid::InvalidSpec;
use super::time::Timestamp;

/// The fields of an expression, each with its values.
const FIELDS: [(&str, &str); 5] = [
    ("minute", "0 to 59"),
    ("hour", "0 to 23"),
    ("day of the month", "1 to 31"),
    ("month", "1 to 12 or JAN to DEC"),
    (
        "day of the week",
        "0 to 7 (0 and 7 are Sunday) or MON to SUN",
    ),
];

/// The short forms of a crontab.
const MACROS: [(&str, &str); 7] = [
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
    ("@monthly", "0 0 1 * *"),
    ("@weekly", "0 0 * * 0"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@hourly", "0 * * * *"),
];

/// The last value of each field, and the names of its values from 1.
const VALUES: [(u8, &str); 5] = [
    (59, ""),
    (23, ""),
    (31, ""),
    (
        12,
        "january february march april may june july august september october november december",
    ),
    (
        6,
        "monday tuesday wednesday thursday friday saturday sunday",
    ),
];

/// An expression that lists every value of every field is shorter.
const MAX_BYTES: usize = 500;

/// A valid cron expression with its time zone.
#[derive(Debug, Clone)]
pub struct Calendar {
    cron: Cron,
    zone: TimeZone,
}

impl Calendar {
    /// Reads the syntax of a crontab: five fields with lists, ranges, steps and names, or a form such as `@daily`.
    /// `zone` is an IANA name.
    ///
    /// # Errors
    /// The zone is unknown, or the expression is wrong. The text has the column of the mistake.
    pub fn new(expression: &str, zone: &str) -> Result<Self, InvalidSpec> {
        if expression.len() > MAX_BYTES {
            return Err(InvalidSpec(format!(
                "the schedule is too long: at most {MAX_BYTES} characters"
            )));
        }
        let invalid = |why: String| InvalidSpec(format!("invalid schedule {expression:?}: {why}"));
        let cron = parser().parse(&numeric(expression).map_err(invalid)?);
        Ok(Self {
            cron: cron.map_err(|error| invalid(error.to_string()))?,
            zone: time_zone(zone)?,
        })
    }

    /// Checks an expression, and that its days exist.
    ///
    /// # Errors
    /// As [`new`](Self::new), or the expression never matches.
    pub fn check_expression(expression: &str) -> Result<(), InvalidSpec> {
        match Self::new(expression, "UTC")?.next(Timestamp(0)) {
            Some(_) => Ok(()),
            None => Err(InvalidSpec(format!(
                "invalid schedule {expression:?}: that day does not exist in the selected months"
            ))),
        }
    }

    /// Whether a valid expression has only the syntax of Compose, which versions before 0.4 read.
    #[must_use]
    pub fn is_numeric(expression: &str) -> bool {
        numeric(expression).map_or(true, |text| {
            text.split(' ').eq(expression.split_whitespace())
        })
    }

    /// Checks the name of a time zone.
    ///
    /// # Errors
    /// The zone is unknown.
    pub fn check_zone(name: &str) -> Result<(), InvalidSpec> {
        time_zone(name).map(drop)
    }

    /// The first due time that is later than `after`.
    ///
    /// A fixed time of day is due once on the day of a clock change: after the gap if the clock skips it, and at its
    /// first occurrence if the clock repeats it. With `*` or a step as minute or hour, the expression follows the clock.
    #[must_use]
    pub fn next(&self, after: Timestamp) -> Option<Timestamp> {
        let start = local(after, self.zone.clone())?;
        let next = self.cron.find_next_occurrence(&start, false).ok()?;
        let next = u64::try_from(next.timestamp().as_millisecond()).ok()?;
        Some(Timestamp(next))
    }

    /// All due times that are later than `after`.
    pub fn times(&self, after: Timestamp) -> impl Iterator<Item = Timestamp> {
        std::iter::successors(self.next(after), |last| self.next(*last))
    }
}

/// A time as people read it in a zone: `Mon 2027-01-04 03:00 CET`.
pub(super) fn local_text(at: Timestamp, zone: &str) -> String {
    match local(at, time_zone(zone).unwrap_or(TimeZone::UTC)) {
        Some(time) => time.strftime("%a %Y-%m-%d %H:%M %Z").to_string(),
        None => at.to_string(),
    }
}

/// The whole second that contains `at`.
fn local(at: Timestamp, zone: TimeZone) -> Option<ZonedDateTime> {
    let second = jiff::Timestamp::from_second(i64::try_from(at.0 / 1000).ok()?).ok()?;
    Some(ZonedDateTime::new(second, zone))
}

fn time_zone(name: &str) -> Result<TimeZone, InvalidSpec> {
    let zone = TimeZoneDatabase::bundled().get(name).ok();
    zone.filter(|zone| !zone.is_unknown()).ok_or_else(|| {
        InvalidSpec(format!(
            "unknown time zone {name:?}: expected an IANA name, such as Europe/Berlin or UTC"
        ))
    })
}

/// By default, the library treats `30 2,14 * * *` as an interval, and would skip or repeat its run at 02:30.
fn parser() -> CronParser {
    let builder = CronParser::builder();
    builder.fixed_time_rule(FixedTimeRule::NoWildcard).build()
}

/// The expression with numbers only, or its first mistake. The library's errors have no position, so it gets each entry
/// alone. It also accepts seconds and letters such as `L`, which a crontab does not.
fn numeric(expression: &str) -> Result<String, String> {
    if expression.trim_start().starts_with('@') {
        let found = MACROS
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(expression.trim()));
        return found.map(|(_, fields)| (*fields).to_owned()).ok_or_else(|| {
            "expected @hourly, @daily, @weekly, @monthly, @yearly, or five fields such as \"*/15 * * * *\"".to_owned()
        });
    }
    let count = expression.split_whitespace().count();
    if count != FIELDS.len() {
        return Err(format!(
            "expected 5 fields, but found {count}: write MINUTE HOUR DAY MONTH WEEKDAY, such as \"30 2 * * *\""
        ));
    }
    let is_allowed = |c: char| c.is_ascii_digit() || "*-/".contains(c);
    let (mut end, mut fields) = (0, Vec::new());
    for (index, field) in expression.split_whitespace().enumerate() {
        let mut start = end + expression[end..].find(field).unwrap_or(0);
        end = start + field.len();
        let mut entries = Vec::new();
        for entry in field.split(',') {
            let (numbers, mut alone) = (numeric_entry(entry, index), ["*"; FIELDS.len()]);
            alone[index] = &numbers;
            let is_plain = !entry.is_empty() && numbers.chars().all(is_allowed);
            if !is_plain || parser().parse(&alone.join(" ")).is_err() {
                let column = expression[..start].chars().count() + 1;
                let (name, values) = FIELDS[index];
                return Err(format!(
                    "{entry:?} at column {column} is not a valid {name}: expected *, a number from {values}, a range \
                     such as 1-5, or a step such as */2 or 1-5/2"
                ));
            }
            start += entry.len() + 1;
            entries.push(numbers);
        }
        fields.push(entries.join(","));
    }
    Ok(fields.join(" "))
}

/// `1-5` for `MON-FRI`, and `5-59/15` for the minutes `5/15`.
fn numeric_entry(entry: &str, field: usize) -> String {
    let (last, names) = VALUES[field];
    let (range, step) = entry.split_at(entry.find('/').unwrap_or(entry.len()));
    let number = |word: &str| {
        let is_meant = |name: &str| {
            [name, &name[..3]]
                .iter()
                .any(|form| form.eq_ignore_ascii_case(word))
        };
        names
            .split_whitespace()
            .position(is_meant)
            .map_or(word.to_owned(), |position| (position + 1).to_string())
    };
    // Sunday begins a range as 0, and ends it as 7.
    let first = |word: &str| {
        if word.to_ascii_lowercase().starts_with("sun") {
            number(word).replace('7', "0")
        } else {
            number(word)
        }
    };
    match range.split_once('-') {
        Some((from, to)) if from.eq_ignore_ascii_case(to) => format!("{0}-{0}{step}", first(from)),
        Some((from, to)) => format!("{}-{}{step}", first(from), number(to)),
        None if step.is_empty() || range == "*" => format!("{}{step}", first(range)),
        None => format!("{}-{last}{step}", first(range)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::moment::nanoseconds;

    #[track_caller]
    fn check(expression: &str, zone: &str, after: &str, expected: &[&str]) {
        let after = Timestamp(nanoseconds(after).unwrap() / 1_000_000);
        let calendar = Calendar::new(expression, zone).unwrap();
        let times = calendar.times(after).take(expected.len());
        let found: Vec<String> = times.map(|at| local_text(at, zone)).collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn a_due_time_is_not_its_own_successor() {
        let next = ["Mon 2027-01-04 03:00 UTC", "Tue 2027-01-05 03:00 UTC"];
        check("0 3 * * *", "UTC", "2027-01-04T02:59:59.999Z", &next);
        check("0 3 * * *", "UTC", "2027-01-04T03:00:00Z", &next[1..]);
        check("0 3 * * *", "UTC", "2027-01-04T03:00:00.001Z", &next[1..]);
    }

    #[test]
    fn days_are_composes() {
        for sunday in ["0 0 * * 0", "0 0 * * 7"] {
            check(sunday, "UTC", "2027-01-01", &["Sun 2027-01-03 00:00 UTC"]);
        }
        let either = ["Mon 2027-01-04 00:00 UTC", "Tue 2027-01-05 00:00 UTC"];
        check("0 0 5 * 1", "UTC", "2027-01-01", &either);
        let leap = ["Tue 2028-02-29 00:00 UTC"];
        check("0 0 29 2 *", "UTC", "2027-01-01", &leap);
    }

    #[test]
    fn a_fixed_time_is_due_once_when_the_clock_changes() {
        let zone = "Europe/Berlin";
        let spring = ["Sun 2027-03-28 03:00 CEST", "Sun 2027-03-28 14:30 CEST"];
        check("30 2,14 * * *", zone, "2027-03-28T00:00Z", &spring);
        let autumn = ["Sun 2027-10-31 02:30 CEST", "Sun 2027-10-31 14:30 CET"];
        check("30 2,14 * * *", zone, "2027-10-31T00:00Z", &autumn);
        // The search begins at 02:10 of the repeated hour.
        check("30 2,14 * * *", zone, "2027-10-31T01:10Z", &autumn[1..]);
    }

    #[test]
    fn an_interval_follows_the_clock() {
        let zone = "Europe/Berlin";
        let spring = ["Sun 2027-03-28 01:30 CET", "Sun 2027-03-28 03:30 CEST"];
        check("30 * * * *", zone, "2027-03-28T00:00Z", &spring);
        let autumn = ["Sun 2027-10-31 02:30 CEST", "Sun 2027-10-31 02:30 CET"];
        check("30 * * * *", zone, "2027-10-31T00:00Z", &autumn);
    }

    #[test]
    fn mistakes_have_their_position() {
        for (expression, expected) in [
            ("60 * * * *", "\"60\" at column 1 is not a valid minute"),
            ("0  1,24 * * *", "\"24\" at column 6 is not a valid hour"),
            (
                "0 0 0 * *",
                "\"0\" at column 5 is not a valid day of the month",
            ),
            ("0 0 L * *", "\"L\" at column 5"),
            ("0 0 * 5-2 *", "\"5-2\" at column 7 is not a valid month"),
            (
                "0 0 * * MO",
                "\"MO\" at column 9 is not a valid day of the week",
            ),
            (
                "0 0 MON * *",
                "\"MON\" at column 5 is not a valid day of the month",
            ),
            ("0 0 * * FRI-MON", "\"FRI-MON\" at column 9"),
            ("*/0 * * * *", "\"*/0\" at column 1"),
            ("60/10 * * * *", "\"60/10\" at column 1"),
            ("1, * * * *", "\"\" at column 3"),
            ("0\u{a0}0 é * *", "\"é\" at column 5"),
            ("@reboot", "expected @hourly, @daily"),
            ("0 0 3 * * *", "expected 5 fields, but found 6"),
            (
                "0 0 30 2 *",
                "that day does not exist in the selected months",
            ),
        ] {
            let error = Calendar::check_expression(expression).unwrap_err().0;
            assert!(error.contains(expected), "{expression}: {error}");
        }
        assert_eq!(Calendar::check_expression("*/15 8-18/2 1,15 * 1-5"), Ok(()));
    }

    #[test]
    fn the_forms_of_a_crontab_mean_their_numbers() {
        for (expression, expected) in [
            ("@daily", "0 0 * * *"),
            (" @Weekly ", "0 0 * * 0"),
            ("5/15 2/6 * * *", "5-59/15 2-23/6 * * *"),
            ("0 9 * jan,July-SEP MON-FRI", "0 9 * 1,7-9 1-5"),
            (
                "0 9 * * sun,SAT-SUN,sunday-tue,SUN-SUN,mon/2",
                "0 9 * * 0,6-7,0-2,0-0,1-6/2",
            ),
        ] {
            assert_eq!(numeric(expression).as_deref(), Ok(expected));
            assert!(!Calendar::is_numeric(expression) && Calendar::is_numeric(expected));
        }
        let weekend = [
            "Sat 2027-01-02 00:05 UTC",
            "Sat 2027-01-02 00:45 UTC",
            "Sun 2027-01-03 00:05 UTC",
        ];
        check("5/40 0 * * SAT-SUN", "UTC", "2027-01-01", &weekend);
    }

    #[test]
    fn zones_have_iana_names() {
        for name in ["Europe/Berln", "+01:00", "Etc/Unknown", "../etc/passwd"] {
            assert!(Calendar::check_zone(name).is_err(), "{name}");
        }
        assert_eq!(Calendar::check_zone("america/new_york"), Ok(()));
    }
}
