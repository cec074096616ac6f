//! Events in the form of `docker events`:
//!
//! ```text
//! 2026-11-23T03:20:08.001Z task die 50qe8lfnxaxk (name=ng.1, exitCode=1, node=host2): exit status 1
//! ```

use std::collections::BTreeMap;

use serde::Serialize;
use swarmlet_core::model::Timestamp;
use swarmlet_proto::v1;

use crate::template::Template;

/// Displayed length of an identifier.
const SHORT: usize = 12;

/// Formats an event as a line of text.
pub(crate) fn event_line(event: &v1::Event) -> String {
    let is_named = event.id != event.name;
    let (id, name) = match is_named {
        true => (
            event.id.get(..SHORT).unwrap_or(&event.id),
            Some(&event.name),
        ),
        // A volume or a certificate has only a name.
        false => (event.name.as_str(), None),
    };
    let name = name.map(|name| format!("name={name}"));
    let details = event.details.iter();
    let details = details.map(|(key, value)| format!("{key}={value}"));
    let all: Vec<String> = name.into_iter().chain(details).collect();
    let v1::Event { kind, action, .. } = event;
    let mut line = format!("{} {kind} {action} {id}", Timestamp(event.at_ms));
    if !all.is_empty() {
        line += &format!(" ({})", all.join(", "));
    }
    if !event.reason.is_empty() {
        // An error of an engine may have several lines.
        let reason: Vec<&str> = event.reason.split_whitespace().collect();
        line += &format!(": {}", reason.join(" "));
    }
    super::line(&line)
}

/// Formats an event as a line of JSON, with Docker's fields, the log index and the reason.
///
/// # Errors
/// None in practice: every value can be written as JSON.
pub(crate) fn event_json(event: &v1::Event) -> Result<String, serde_json::Error> {
    let ids = [("serviceID", &event.service_id), ("nodeID", &event.node_id)];
    let ids = ids.into_iter().filter(|(_, id)| !id.is_empty());
    let details = event.details.iter();
    let attributes = details
        .map(|(key, value)| (key.as_str(), value.as_str()))
        .chain(ids.map(|(key, id)| (key, id.as_str())))
        .chain([("name", event.name.as_str())])
        .collect();
    let object = Object {
        kind: &event.kind,
        action: &event.action,
        actor: Actor {
            id: &event.id,
            attributes,
        },
        scope: "swarm",
        time: event.at_ms / 1000,
        time_nano: event.at_ms * 1_000_000,
        index: event.index,
        reason: &event.reason,
    };
    Ok(serde_json::to_string(&object)? + "\n")
}

/// Formats an event with a template.
///
/// # Errors
/// The template does not fit the event.
pub(crate) fn event_text(event: &v1::Event, template: &Template) -> anyhow::Result<String> {
    let json: serde_json::Value = serde_json::from_str(&event_json(event)?)?;
    // Templates name the fields of Go's struct, which differ from these keys of its JSON.
    let of_struct = serde_json::json!({"Scope": json["scope"], "Time": json["time"], "TimeNano": json["timeNano"]});
    template.line(&json, &serde_json::Value::Null, &of_struct)
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Object<'a> {
    #[serde(rename = "Type")]
    kind: &'a str,
    action: &'a str,
    actor: Actor<'a>,
    #[serde(rename = "scope")]
    scope: &'a str,
    #[serde(rename = "time")]
    time: u64,
    #[serde(rename = "timeNano")]
    time_nano: u64,
    index: u64,
    reason: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Actor<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    attributes: BTreeMap<&'a str, &'a str>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event() -> v1::Event {
        let details = [("exitCode", "1"), ("node", "host2"), ("service", "ng")];
        v1::Event {
            index: 42,
            at_ms: 1_764_385_208_001,
            kind: "task".to_owned(),
            action: "die".to_owned(),
            id: "50qe8lfnxaxk0000000000000".to_owned(),
            name: "ng.1".to_owned(),
            node_id: "n2".to_owned(),
            details: details
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into(),
            reason: "exit status 1:\n  no such file".to_owned(),
            ..v1::Event::default()
        }
    }

    #[test]
    fn an_event_is_one_line() {
        assert_eq!(
            event_line(&event()),
            "2025-11-29T03:00:08.001Z task die 50qe8lfnxaxk (name=ng.1, exitCode=1, node=host2, service=ng): exit \
             status 1: no such file\n"
        );
        let volume = v1::Event {
            kind: "volume".to_owned(),
            action: "remove".to_owned(),
            id: "data".to_owned(),
            name: "data".to_owned(),
            ..v1::Event::default()
        };
        assert_eq!(
            event_line(&volume),
            "1970-01-01T00:00:00.000Z volume remove data\n"
        );
    }

    #[test]
    fn json_has_dockers_fields() {
        assert_eq!(
            event_json(&event()).unwrap(),
            "{\"Type\":\"task\",\"Action\":\"die\",\"Actor\":{\"ID\":\"50qe8lfnxaxk0000000000000\",\"Attributes\":\
             {\"exitCode\":\"1\",\"name\":\"ng.1\",\"node\":\"host2\",\"nodeID\":\"n2\",\"service\":\"ng\"}},\
             \"scope\":\"swarm\",\"time\":1764385208,\"timeNano\":1764385208001000000,\"Index\":42,\
             \"Reason\":\"exit status 1:\\n  no such file\"}\n"
        );
    }
}
