//! `container:NAME` in `network_mode` and `volumes_from`, where NAME is the `container_name` of a service.

use std::collections::BTreeMap;

use crate::yaml::{Node, Value};

/// Replaces these references in the merged file with references to the services. An unknown or ambiguous name stays, and
/// the reader of its key reports it.
pub(crate) fn resolve(document: &mut Node) {
    let mut owners: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for service in document.get("services").into_iter().flat_map(Node::entries) {
        if let Some(name) = service.value.get("container_name").and_then(Node::text) {
            owners
                .entry(name.to_owned())
                .or_default()
                .push(service.key.clone());
        }
    }
    let replace = |value: &mut Value, prefix: &str| {
        if let Value::Scalar { text, .. } = value
            && let Some(reference) = text.strip_prefix("container:")
        {
            let (name, mode) = reference.split_at(reference.find(':').unwrap_or(reference.len()));
            if let Some([service]) = owners.get(name).map(Vec::as_slice) {
                *text = format!("{prefix}{service}{mode}");
            }
        }
    };
    for section in ["services", "jobs"] {
        let Some(Value::Map(services)) = value_at(document, section) else {
            continue;
        };
        for service in services {
            if let Some(mode) = value_at(&mut service.value, "network_mode") {
                replace(mode, "service:");
            }
            if let Some(Value::List(sources)) = value_at(&mut service.value, "volumes_from") {
                for source in sources {
                    replace(&mut source.value, "");
                }
            }
        }
    }
}

fn value_at<'a>(node: &'a mut Node, key: &str) -> Option<&'a mut Value> {
    Some(&mut node.get_mut(key)?.value)
}
