//! Selects events.

use anyhow::{Result, bail};
use swarmlet_core::events::{Action, Kind};
use swarmlet_proto::v1;

use crate::args::Filter;
use crate::commands::check_filters;

/// Refuses unknown keys, kinds and actions.
pub(super) fn check(filters: &[Filter]) -> Result<()> {
    let kinds = Kind::ALL.map(|kind| kind.to_string());
    let mut known = vec!["type", "event"];
    known.extend(kinds.iter().map(String::as_str));
    check_filters(filters, &known)?;
    let actions = Action::ALL.map(|action| group(&action.to_string()).to_owned());
    for Filter { key, value } in filters {
        let known: &[String] = match key.as_str() {
            "type" => &kinds,
            "event" => &actions,
            _ => continue,
        };
        if !known.iter().any(|known| known == group(value)) {
            let mut known = known.to_vec();
            known.dedup();
            let known = known.join(", ");
            bail!("invalid value '{value}' of filter '{key}': expected one of {known}");
        }
    }
    Ok(())
}

/// Whether an event matches the filters. Filters with the same key are alternatives.
pub(super) fn passes(filters: &[Filter], event: &v1::Event) -> bool {
    crate::commands::passes(filters, |key, value| match key {
        "type" => event.kind == value,
        "event" => event.action == value || group(&event.action) == value,
        "service" if event.kind != "service" => {
            is_named(&event.service_id, detail(event, key), value)
        }
        "node" if event.kind != "node" => is_named(&event.node_id, detail(event, key), value),
        kind => event.kind == kind && is_named(&event.id, &event.name, value),
    })
}

/// `health_status` for `health_status: healthy`, as in Docker.
fn group(action: &str) -> &str {
    action.split(':').next().unwrap_or(action)
}

fn detail<'a>(event: &'a v1::Event, name: &str) -> &'a str {
    event.details.get(name).map_or("", String::as_str)
}

/// Whether the value is the name, the identifier, or the identifier as tables show it.
fn is_named(id: &str, name: &str, value: &str) -> bool {
    const SHORT: usize = 12;
    name == value || (value.len() >= SHORT && id.starts_with(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task() -> v1::Event {
        let details = [("service", "web"), ("node", "host2"), ("exitCode", "1")];
        v1::Event {
            kind: "task".to_owned(),
            action: "die".to_owned(),
            id: "0123456789abcdefghijklmno".to_owned(),
            name: "web.1".to_owned(),
            service_id: "service0000000000000000id".to_owned(),
            node_id: "node0000000000000000000id".to_owned(),
            details: details
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into(),
            ..v1::Event::default()
        }
    }

    fn filters(texts: &[&str]) -> Vec<Filter> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn a_task_is_found_by_its_service_and_its_node() {
        let check = |texts: &[&str], expected: bool| {
            assert_eq!(passes(&filters(texts), &task()), expected, "{texts:?}");
        };
        check(&[], true);
        check(&["type=task", "event=die"], true);
        check(&["type=node", "type=task"], true);
        check(&["type=node"], false);
        check(&["event=start"], false);
        check(&["service=web"], true);
        check(&["service=we"], false);
        check(&["service=service0000000000000000id"], true);
        check(&["node=host2"], true);
        check(&["node=host1"], false);
        check(&["node=node00000000"], true);
        check(&["task=web.1"], true);
        check(&["task=0123456789ab"], true);
        check(&["task=0123"], false);
        check(&["volume=web.1"], false);
    }

    #[test]
    fn services_and_nodes_are_found_by_their_names() {
        let service = v1::Event {
            kind: "service".to_owned(),
            name: "web".to_owned(),
            ..v1::Event::default()
        };
        assert!(passes(&filters(&["service=web"]), &service));
        assert!(!passes(&filters(&["node=web"]), &service));
    }

    #[test]
    fn health_is_one_event_with_two_values() {
        let event = v1::Event {
            action: "health_status: healthy".to_owned(),
            ..v1::Event::default()
        };
        assert!(passes(&filters(&["event=health_status"]), &event));
        assert!(passes(&filters(&["event=health_status: healthy"]), &event));
        assert!(!passes(
            &filters(&["event=health_status: unhealthy"]),
            &event
        ));
    }

    #[test]
    fn unknown_filters_are_refused() {
        let check = |text: &str, expected: &str| {
            let error = check(&filters(&[text])).unwrap_err();
            assert_eq!(error.to_string(), expected);
        };
        check(
            "container=x",
            "invalid filter 'container': expected one of type, event, node, service, task, network, secret, config, volume, certificate, deployment, cluster, user",
        );
        check(
            "event=created",
            "invalid value 'created' of filter 'event': expected one of create, update, remove, wait, assign, start, \
             health_status, oom, drain, stop, die, call, refuse",
        );
        check(
            "type=container",
            "invalid value 'container' of filter 'type': expected one of node, service, task, network, secret, config, \
             volume, certificate, deployment, cluster, user",
        );
        super::check(&filters(&["event=health_status: healthy", "type=node"])).unwrap();
    }
}
