//! Events as short lines.

use swarmlet_core::model::Timestamp;
use swarmlet_proto::v1;

use super::model::Level;

/// `task web.2 die on host2: exit status 1`.
pub(crate) fn event_line(event: &v1::Event) -> (String, Level) {
    let detail = |name: &str| event.details.get(name).map_or("", String::as_str);
    let v1::Event {
        kind,
        name,
        action,
        reason,
        ..
    } = event;
    if kind == "user" {
        let call = format!("{} {}", detail("call"), detail("object"));
        return (
            format!("user {name}: {} ({})", call.trim_end(), detail("outcome")),
            Level::Good,
        );
    }
    let mut text = format!("{kind} {name} {action}");
    if kind == "task" && !detail("node").is_empty() {
        text += &format!(" on {}", detail("node"));
    }
    if reason.is_empty() {
        let changed = event.details.iter().filter(|(key, _)| key.contains('.'));
        let changed: Vec<String> = changed
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        if !changed.is_empty() {
            text += &format!(": {}", changed.join(" "));
        }
    } else {
        text += &format!(
            ": {}",
            reason.split_whitespace().collect::<Vec<_>>().join(" ")
        );
    }
    let is_bad = matches!(detail("state"), "failed" | "rejected" | "orphaned")
        || matches!(detail("state.new"), "unknown" | "down")
        || matches!(
            detail("updatestate.new"),
            "paused" | "rollback_started" | "rollback_paused"
        )
        || action.ends_with(": unhealthy")
        || event.details.contains_key("problem.new");
    (text, if is_bad { Level::Bad } else { Level::Good })
}

/// Hours, minutes and seconds in UTC, like all times that swarmlet prints.
pub(crate) fn time(at: Timestamp) -> String {
    let text = at.to_string();
    text.get(11..19).unwrap_or_default().to_owned()
}
