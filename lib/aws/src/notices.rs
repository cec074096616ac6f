//! Reads notices from the metadata service. A notice announces that the instance will go away.

use serde_json::Value;
use swarmlet_core::model::{Notice, NoticeKind, Timestamp};
use time::format_description::well_known::{Rfc2822, Rfc3339};
use time::{Duration, OffsetDateTime};

use crate::error::Result;
use crate::metadata::Metadata;

/// Maintenance is announced days ahead. This is enough to move all tasks.
const BEFORE_MAINTENANCE: Duration = Duration::minutes(10);

/// EC2 never withdraws a recommendation, although many instances are not interrupted. A group with capacity rebalancing
/// has replaced the instance by then.
const RECOMMENDATION_LASTS: Duration = Duration::minutes(30);

/// Each path with the function that reads it.
type Sign = (&'static str, fn(&str, OffsetDateTime) -> Option<Notice>);

/// Of two notices of one kind, the later one counts. Only that of a spot instance has a deadline.
const SIGNS: [Sign; 4] = [
    ("events/recommendations/rebalance", recommendation),
    ("events/maintenance/scheduled", maintenance),
    ("autoscaling/target-lifecycle-state", lifecycle),
    ("spot/instance-action", interruption),
];

impl Metadata {
    /// The most serious notice that is in force.
    pub async fn notice(&self, now: OffsetDateTime) -> Result<Option<Notice>> {
        let mut notices = Vec::new();
        for (path, read) in SIGNS {
            notices.extend(self.get(path).await?.and_then(|text| read(&text, now)));
        }
        Ok(notices.into_iter().max_by_key(|notice| notice.kind))
    }
}

/// The existence of this path is the notice, even if its content cannot be read.
fn interruption(text: &str, _: OffsetDateTime) -> Option<Notice> {
    let action: Value = serde_json::from_str(text).unwrap_or_default();
    let kind = match action["action"].as_str() {
        Some("terminate") => NoticeKind::Termination,
        _ => NoticeKind::Stop,
    };
    let at = moment(&action["time"]).and_then(|at| u64::try_from(at.unix_timestamp()).ok());
    Some(Notice {
        deadline: at.map(|seconds| Timestamp(seconds * 1000)),
        ..Notice::new(kind, "EC2 interrupts the spot instance")
    })
}

fn lifecycle(state: &str, _: OffsetDateTime) -> Option<Notice> {
    match state {
        "Terminated" | "Warmed:Terminated" => Some(Notice::new(
            NoticeKind::Termination,
            "the Auto Scaling group terminates the instance",
        )),
        _ => state
            .starts_with("Warmed:")
            .then(|| Notice::new(NoticeKind::Stop, "the instance belongs to a warm pool")),
    }
}

fn maintenance(text: &str, now: OffsetDateTime) -> Option<Notice> {
    let events: Vec<Value> = serde_json::from_str(text).ok()?;
    let read = |event: &Value| {
        let code = event["Code"].as_str()?;
        let kind = match code {
            "instance-retirement" | "instance-stop" => NoticeKind::Stop,
            _ => NoticeKind::Reboot,
        };
        let is_due =
            event["State"] == "active" && moment(&event["NotBefore"])? - now <= BEFORE_MAINTENANCE;
        is_due.then(|| Notice::new(kind, &format!("EC2 has scheduled the event {code}")))
    };
    events
        .iter()
        .filter_map(read)
        .max_by_key(|notice| notice.kind)
}

fn recommendation(text: &str, now: OffsetDateTime) -> Option<Notice> {
    let at = moment(&serde_json::from_str::<Value>(text).ok()?["noticeTime"])?;
    (now - at < RECOMMENDATION_LASTS)
        .then(|| Notice::new(NoticeKind::Risk, "EC2 may soon interrupt the spot instance"))
}

fn moment(value: &Value) -> Option<OffsetDateTime> {
    let text = value.as_str()?;
    OffsetDateTime::parse(text, &Rfc3339)
        .or_else(|_| OffsetDateTime::parse(text, &Rfc2822))
        .ok()
}
