//! Checks the age of the last scheduled backup, and whether attempts fail.

use std::time::Duration;

use swarmlet_core::model::{BackupSchedule, Timestamp};
use tokio::time::timeout;

use super::Finding;
use crate::client::Client;
use crate::commands::backup_schedule::inspect;
use crate::output::{ago, counted};
use crate::values::shown_duration;

const SUBJECT: &str = "backups";

/// The leader has just answered another request.
const DEADLINE: Duration = Duration::from_secs(5);

/// Asks a manager. There are no findings without a schedule.
pub(super) async fn look(client: &Client) -> Vec<Finding> {
    let reason = match timeout(DEADLINE, inspect(client)).await {
        Ok(Ok(Some((schedule, now)))) => return judge(&schedule, now),
        Ok(Ok(None)) => return Vec::new(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the managers do not respond".to_owned(),
    };
    let found = format!("cannot read the schedule: {reason}");
    vec![Finding::warning(SUBJECT, found, "try again in a moment")]
}

fn judge(schedule: &BackupSchedule, now: Timestamp) -> Vec<Finding> {
    let place = &schedule.destination;
    let age = |time| ago(now.since(time)).to_lowercase();
    let found = match &schedule.last_good {
        Some(good) => format!("the last complete set in {place} is {} old", age(good.set)),
        None => format!("{place} has no complete set yet"),
    };
    let mut findings = vec![match schedule.is_overdue(now) {
        true => Finding::warning(
            SUBJECT,
            format!(
                "{found}, although one is due every {}",
                shown_duration(schedule.interval)
            ),
            "run `swarmlet cluster backups run`, which shows what fails",
        ),
        false => Finding::ok(SUBJECT, found),
    }];
    if let Some(failure) = schedule
        .last_failure
        .as_ref()
        .filter(|_| schedule.failures > 0)
    {
        let attempts = counted(schedule.failures as usize, "attempt");
        findings.push(Finding::warning(
            SUBJECT,
            format!(
                "{attempts} failed, last at {}: {}",
                failure.at, failure.reason
            ),
            "remove the cause, then run `swarmlet cluster backups run`",
        ));
    }
    findings
}

#[cfg(test)]
mod tests {
    use swarmlet_core::backup_schedule::{Settings, configured};
    use swarmlet_core::model::GoodBackup;

    use super::*;

    #[test]
    fn old_backups_and_failures_are_warnings() {
        let hour = |hours: u64| Timestamp(hours * 3_600_000);
        let settings = Settings {
            destination: "s3://shop".parse().ok(),
            ..Settings::default()
        };
        let mut schedule = configured(None, &settings, hour(0)).unwrap();
        let lines = |schedule: &BackupSchedule, hours| {
            let findings = judge(schedule, hour(hours)).into_iter();
            Vec::from_iter(findings.map(|it| format!("{:?}: {}", it.level, it.found)))
        };
        assert_eq!(
            lines(&schedule, 1),
            ["Ok: s3://shop has no complete set yet"]
        );
        schedule.fail(hour(0), "denied", hour(1));
        assert_eq!(
            lines(&schedule, 49),
            [
                "Warning: s3://shop has no complete set yet, although one is due every 24h0m0s",
                "Warning: 1 attempt failed, last at 1970-01-01T01:00:00.000Z: denied"
            ]
        );
        schedule.succeed(GoodBackup {
            set: hour(50),
            at: hour(51),
            bytes: 1,
            volumes: 0,
        });
        assert_eq!(
            lines(&schedule, 53),
            ["Ok: the last complete set in s3://shop is 3 hours old"]
        );
        assert!(
            lines(&schedule, 99)[0]
                .starts_with("Warning: the last complete set in s3://shop is 2 days old")
        );
    }
}
