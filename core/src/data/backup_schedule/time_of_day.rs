//! Sets that begin at a time of day.
//!
//! The state has the next due time, so that no manager reads the rules of a time zone while it waits.

use std::time::Duration;

use super::Settings;
use crate::model::{BackupSchedule, BackupTime, Calendar, InvalidSpec, Timestamp};

const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// Gives a schedule the time of day of the user's settings, or else that of `known`.
pub(super) fn configure(
    schedule: &mut BackupSchedule,
    known: Option<&BackupSchedule>,
    given: &Settings,
    now: Timestamp,
) -> Result<(), InvalidSpec> {
    let before = known.and_then(|it| it.at.as_ref());
    let time = given.at.as_ref().or(before.map(|it| &it.time));
    let Some(time) = time.filter(|time| *time != "none") else {
        schedule.at = None;
        return match given.timezone {
            Some(_) => Err(InvalidSpec(
                "--backup-timezone needs a time of day: add --backup-at HH:MM".to_owned(),
            )),
            None => Ok(()),
        };
    };
    let zone = given.timezone.as_ref().or(before.map(|it| &it.timezone));
    let at = BackupTime {
        time: time.clone(),
        timezone: zone.map_or("UTC", String::as_str).to_owned(),
        next: before.map_or(now, |it| it.next),
    };
    calendar(&at, schedule.interval)?;
    let is_same = before == Some(&at) && known.is_some_and(|it| it.interval == schedule.interval);
    schedule.at = Some(at);
    if !is_same {
        plan(schedule, now);
    }
    Ok(())
}

/// Chooses the next due time after `now`.
pub(super) fn plan(schedule: &mut BackupSchedule, now: Timestamp) {
    let interval = schedule.interval;
    let latest = schedule.latest().filter(|_| interval > DAY);
    // The days in between are skipped, even if the clock changes on one of them.
    let after = latest.map_or(now, |set| now.max(set.after(interval).before(HOUR * 22)));
    if let Some(at) = &mut schedule.at {
        let next = calendar(at, interval).ok().and_then(|it| it.next(after));
        // Another release may not know the zone.
        at.next = next.unwrap_or(now.after(interval));
    }
}

fn calendar(at: &BackupTime, interval: Duration) -> Result<Calendar, InvalidSpec> {
    let number = |text: &str, end: u32| {
        let is_plain = text.len() <= 2 && text.bytes().all(|it| it.is_ascii_digit());
        text.parse::<u32>().ok().filter(|it| is_plain && *it < end)
    };
    let parts = at
        .time
        .split_once(':')
        .filter(|(_, minute)| minute.len() == 2);
    let Some((hour, minute)) =
        parts.and_then(|(hour, minute)| number(hour, 24).zip(number(minute, 60)))
    else {
        return Err(InvalidSpec(format!(
            "invalid time of day {:?}: expected 00:00 to 23:59, or none; set the time zone with --backup-timezone",
            at.time
        )));
    };
    let is_days = interval.as_nanos().is_multiple_of(DAY.as_nanos());
    let step = [1, 2, 3, 4, 6, 8, 12]
        .into_iter()
        .find(|hours| HOUR * *hours == interval);
    let Some(step) = step.or(is_days.then_some(24)) else {
        return Err(InvalidSpec(format!(
            "a backup every {interval:?} has no fixed time of day: set --backup-interval to 1h, 2h, 3h, 4h, 6h, 8h, 12h \
             or whole days, or pass --backup-at none"
        )));
    };
    let hours = (0..24).filter(|it| it % step == hour % step);
    let hours: Vec<String> = hours.map(|it: u32| it.to_string()).collect();
    Calendar::new(&format!("{minute} {} * * *", hours.join(",")), &at.timezone)
}

#[cfg(test)]
mod tests {
    use super::super::configured;
    use super::*;
    use crate::model::GoodBackup;

    /// 2026-10-23T12:00:00Z. Two days later, Berlin repeats the hour from 02:00.
    const NOON: Timestamp = Timestamp(1_792_756_800_000);

    fn settings(at: &str, zone: &str, hours: u32) -> Settings {
        Settings {
            destination: "s3://shop".parse().ok(),
            interval: Some(HOUR * hours),
            at: Some(at.to_owned()),
            timezone: Some(zone.to_owned()),
            ..Settings::default()
        }
    }

    /// Makes the next set, and returns its day and time in UTC.
    fn make(schedule: &mut BackupSchedule, takes: Duration) -> String {
        let set = schedule.next_set();
        schedule.begin(set);
        schedule.succeed(GoodBackup {
            set,
            at: set.after(takes),
            bytes: 1,
            volumes: 0,
        });
        set.to_string()[8..16].to_owned()
    }

    #[test]
    fn sets_keep_their_local_time() {
        for (at, hours, takes, expected) in [
            ("2:30", 24, 0, "23T12:00 24T00:30 25T00:30 26T01:30"),
            ("15:00", 24, 0, "23T12:00 23T13:00 24T13:00 25T14:00"),
            ("17:00", 48, 0, "23T12:00 24T15:00 26T16:00 28T16:00"),
            ("21:15", 6, 0, "23T12:00 23T13:15 23T19:15 24T01:15"),
            ("21:15", 6, 7, "23T12:00 23T19:15 24T07:15 24T19:15"),
        ] {
            let given = settings(at, "Europe/Berlin", hours);
            let mut schedule = configured(None, &given, NOON).unwrap();
            let sets = [(); 4].map(|()| make(&mut schedule, HOUR * takes));
            assert_eq!(sets.join(" "), expected);
        }
    }

    #[test]
    fn a_new_time_starts_no_set_and_a_repeated_command_skips_none() {
        let mut schedule = configured(None, &settings("11:00", "UTC", 24), NOON).unwrap();
        make(&mut schedule, HOUR);
        let given = settings("03:00", "UTC", 24);
        let changed = configured(Some(&schedule), &given, NOON.after(HOUR * 20)).unwrap();
        assert_eq!(changed.next_set(), NOON.after(HOUR * 39));
        for given in [given, Settings::default()] {
            let again = configured(Some(&changed), &given, NOON.after(HOUR * 40));
            assert_eq!(again.unwrap(), changed);
        }
    }

    #[test]
    fn mistakes_are_named() {
        let check = |at, zone, hours, expected: &str| {
            let error = configured(None, &settings(at, zone, hours), NOON).unwrap_err();
            assert!(error.0.contains(expected), "{at}: {error}");
        };
        for at in [
            "",
            "3",
            "24:00",
            "3:60",
            "3:5",
            "+3:00",
            "*:00",
            "03:00 UTC",
        ] {
            check(at, "UTC", 24, "invalid time of day");
        }
        check("03:00", "Berlin", 24, "unknown time zone");
        check("03:00", "UTC", 5, "no fixed time of day");
        check("03:00", "UTC", 36, "no fixed time of day");
        check("none", "UTC", 24, "needs a time of day");
    }
}
