//! Events as sentences. `swarmlet events` prints them in the format of Docker instead.

use swarmlet_core::model::Timestamp;
use swarmlet_proto::v1;

use super::model::Level;
use crate::output::title;

/// These add nothing to the sentence about an update.
const ROUTINE_REASONS: [&str; 3] = [
    "update in progress",
    "update completed",
    "rollback completed",
];

/// Such as `Task web.2 failed on host2: exit status 1`.
pub(crate) fn event_line(event: &v1::Event) -> (String, Level) {
    let detail = |name: &str| detail(event, name).unwrap_or_default();
    let v1::Event {
        kind, name, action, ..
    } = event;
    let mut text = match (kind.as_str(), action.as_str()) {
        ("user", _) => return (user_sentence(event), Level::Good),
        ("task", _) => format!("Task {name} {}", task_predicate(event)),
        ("deployment", _) => format!(
            "Deployment {} of stack {name} {}",
            detail("number"),
            deployment_predicate(event)
        ),
        ("certificate", "create") => format!("The certificate for {name} was issued"),
        ("certificate", "update") => format!("The certificate for {name} was renewed"),
        ("certificate", "wait") => format!("The certificate for {name} could not be obtained"),
        ("cluster", _) => format!("The cluster's number of hosts is now {}", detail("hosts")),
        ("node", "create") => format!("Node {name} joined as a {}", detail("role")),
        (_, "create") => format!("{} {name} was created", title(kind)),
        (_, "remove") => format!("{} {name} was removed", title(kind)),
        (_, "update") => format!("{} {name} {}", title(kind), update_predicate(event)),
        // An action of a later version.
        _ => format!("{} {name}: {action}", title(kind)),
    };
    let only_repeats = !detail("leader.new").is_empty()
        || (!detail("updatestate.new").is_empty()
            && ROUTINE_REASONS.contains(&event.reason.as_str()));
    if !event.reason.is_empty() && !only_repeats {
        text = format!(
            "{text}: {}",
            Vec::from_iter(event.reason.split_whitespace()).join(" ")
        );
    }
    let is_bad = matches!(detail("state"), "failed" | "rejected" | "orphaned")
        || matches!(detail("state.new"), "unknown" | "down" | "failed")
        || matches!(
            detail("updatestate.new"),
            "paused" | "rollback_started" | "rollback_paused"
        )
        || action.ends_with(": unhealthy")
        || event.details.contains_key("problem.new");
    (text, if is_bad { Level::Bad } else { Level::Good })
}

fn detail<'a>(event: &'a v1::Event, name: &str) -> Option<&'a str> {
    event
        .details
        .get(name)
        .map(String::as_str)
        .filter(|value| !value.is_empty())
}

fn task_predicate(event: &v1::Event) -> String {
    let verb = match (event.action.as_str(), detail(event, "state")) {
        ("create", _) => "was created",
        ("wait", _) => "is waiting",
        ("assign", _) => "was scheduled",
        ("start", _) => "started",
        ("health_status: healthy", _) => "is healthy again",
        ("health_status: unhealthy", _) => "is unhealthy",
        ("oom", _) => "ran out of memory",
        ("update", _) => "has a closed port",
        ("drain", _) => "is draining its connections",
        ("stop", _) => "is stopping",
        ("die", Some("complete")) => "exited with code 0",
        ("die", Some("shutdown")) => "stopped",
        ("die", Some("rejected")) => "could not start",
        ("die", Some("orphaned")) => "was lost",
        ("die", _) => "failed",
        ("remove", _) => "was removed",
        (action, _) => action,
    };
    match detail(event, "node") {
        Some(node) => format!("{verb} on {node}"),
        None => verb.to_owned(),
    }
}

fn deployment_predicate(event: &v1::Event) -> String {
    match (
        event.action.as_str(),
        detail(event, "state.new"),
        detail(event, "user"),
    ) {
        ("create", _, Some(user)) => format!("was started by {user}"),
        ("create", _, None) => "started".to_owned(),
        (_, Some("rolled back"), _) => "was rolled back".to_owned(),
        (_, state, _) => state.unwrap_or("is failing").to_owned(),
    }
}

fn update_predicate(event: &v1::Event) -> String {
    let change = |(key, value): (&String, &String)| {
        Some(match (key.as_str(), value.as_str()) {
            ("leader.new", _) => "became the leader".to_owned(),
            ("state.new", "unknown") => "is not responding".to_owned(),
            ("state.new", state) => format!("is {state}"),
            ("role.new", role) => format!("became a {role}"),
            ("availability.new", availability) => format!("was set to {availability}"),
            ("version.new", version) => format!("now runs swarmlet {version}"),
            ("problem.new", _) => "has a problem".to_owned(),
            ("problem.old", problem) => format!("recovered from the problem \"{problem}\""),
            ("port", port) => format!("reported on port {port}"),
            ("image.new", image) => format!("was changed to image {image}"),
            ("replicas.new", replicas) => format!("was scaled to {replicas}"),
            ("updatestate.new", "updating") => "started an update".to_owned(),
            ("updatestate.new", "completed") => "finished its update".to_owned(),
            ("updatestate.new", "paused") => "paused its update".to_owned(),
            ("updatestate.new", "rollback_started") => "started a rollback".to_owned(),
            ("updatestate.new", "rollback_paused") => "paused its rollback".to_owned(),
            ("updatestate.new", "rollback_completed") => "was rolled back".to_owned(),
            _ => return None,
        })
    };
    let changes = Vec::from_iter(event.details.iter().filter_map(change));
    if changes.is_empty() {
        return "was updated".to_owned();
    }
    changes.join(" and ")
}

fn user_sentence(event: &v1::Event) -> String {
    let call = ["call", "object"]
        .into_iter()
        .filter_map(|name| detail(event, name));
    let outcome = match detail(event, "outcome") {
        Some("failed") => ", which failed",
        Some("refused") => ", which was denied",
        Some("unknown") => ", with an unknown result",
        _ => "",
    };
    format!(
        "User {} ran `{}`{outcome}",
        event.name,
        Vec::from_iter(call).join(" ")
    )
}

/// Hours, minutes and seconds in UTC, like all times that swarmlet prints.
pub(crate) fn time(at: Timestamp) -> String {
    let text = at.to_string();
    text.get(11..19).unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `event` is the kind, name and action, and then the details.
    #[track_caller]
    fn check(event: &str, expected: &str, level: Level) {
        let mut parts = event.split(',').map(str::to_owned);
        let [kind, name, action] = [(); 3].map(|()| parts.next().unwrap());
        let pair = |part: String| {
            part.split_once('=')
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
        };
        let details = parts.filter_map(pair).collect();
        let event = v1::Event {
            kind,
            name,
            action,
            details,
            ..v1::Event::default()
        };
        assert_eq!(event_line(&event), (expected.to_owned(), level));
    }

    #[test]
    fn events_are_sentences() {
        let (good, bad) = (Level::Good, Level::Bad);
        check(
            "deployment,prom,update,number=3,state.old=failed,state.new=rolled back",
            "Deployment 3 of stack prom was rolled back",
            good,
        );
        check(
            "deployment,prom,update,number=3,state.new=failed",
            "Deployment 3 of stack prom failed",
            bad,
        );
        check(
            "task,web.1,die,state=complete,node=host2",
            "Task web.1 exited with code 0 on host2",
            good,
        );
        check(
            "task,web.1,die,state=rejected",
            "Task web.1 could not start",
            bad,
        );
        check(
            "node,host3,update,state.old=ready,state.new=unknown",
            "Node host3 is not responding",
            bad,
        );
        check(
            "service,web,update,replicas.old=1,replicas.new=3,updatestate.new=updating",
            "Service web was scaled to 3 and started an update",
            good,
        );
        check(
            "user,ann,refuse,call=service rm,object=web,outcome=refused",
            "User ann ran `service rm web`, which was denied",
            good,
        );
        check("volume,data,update", "Volume data was updated", good);
        check("volume,data,snapshot", "Volume data: snapshot", good);
    }
}
