//! The JSON of `service inspect` and `node inspect`.
//!
//! The model leaves out settings that were not given. Scripts read them nevertheless, so this output has the defaults
//! in effect, and `null` or zero for settings without a default.

use std::fmt;

use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use swarmlet_core::model::Service;

/// Fields that are always present: the path of their object, their names, and their value if the model has none. A path
/// passes through lists.
type Always = (
    &'static [&'static str],
    &'static [&'static str],
    Option<u64>,
);

const AMOUNTS: &[&str] = &["NanoCPUs", "MemoryBytes"];
const BOUNDS: &[&str] = &["MinHealthyPercent", "MaxPercent"];

const OF_A_SPECIFICATION: [Always; 7] = [
    (
        &["TaskTemplate", "Containers"],
        &["Hostname", "User", "Dir", "StopSignal"],
        None,
    ),
    (
        &["TaskTemplate", "Containers", "Healthcheck"],
        &[
            "Interval",
            "Timeout",
            "StartPeriod",
            "StartInterval",
            "Retries",
        ],
        None,
    ),
    (&["TaskTemplate", "Resources", "Limits"], AMOUNTS, Some(0)),
    (
        &["TaskTemplate", "Resources", "Reservations"],
        AMOUNTS,
        Some(0),
    ),
    (&["TaskTemplate", "Placement"], &["MaxReplicas"], Some(0)),
    (&["UpdateConfig"], BOUNDS, None),
    (&["RollbackConfig"], BOUNDS, None),
];

/// Services with the settings in effect.
pub(crate) fn services_json(services: &[Service]) -> serde_json::Result<String> {
    let in_effect = |service: &Service| Service {
        spec: service.spec_with_orders().in_effect(),
        previous_spec: (service.previous_spec.as_ref()).map(|spec| Box::new(spec.in_effect())),
        ..service.clone()
    };
    let mut json = Json::of(&services.iter().map(in_effect).collect::<Vec<_>>())?;
    for spec in ["Spec", "PreviousSpec"] {
        for (path, names, value) in OF_A_SPECIFICATION {
            json.complete(&[&[spec], path].concat(), names, value);
        }
    }
    json.text()
}

/// A list of nodes. A node that reserves a resource for the system entirely has zero of it.
pub(crate) fn nodes_json(nodes: &[impl Serialize]) -> serde_json::Result<String> {
    let mut json = Json::of(&nodes)?;
    json.complete(&["Description", "Resources"], AMOUNTS, Some(0));
    json.text()
}

/// Unlike [`Value`], this keeps the order of fields, which is Docker's.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Json {
    Object(Fields),
    List(Vec<Json>),
    Plain(Value),
}

impl Json {
    fn of(value: &impl Serialize) -> serde_json::Result<Self> {
        serde_json::from_str(&serde_json::to_string(value)?)
    }

    /// Adds the missing fields to each object at `path`.
    fn complete(&mut self, path: &[&str], names: &[&str], value: Option<u64>) {
        match (self, path) {
            (Self::List(items), _) => {
                for item in items {
                    item.complete(path, names, value);
                }
            }
            (Self::Object(Fields(fields)), [first, rest @ ..]) => {
                if let Some((_, inner)) = fields.iter_mut().find(|(name, _)| name == first) {
                    inner.complete(rest, names, value);
                }
            }
            (Self::Object(Fields(fields)), []) => {
                for &name in names {
                    if fields.iter().all(|(found, _)| found != name) {
                        fields.push((name.to_owned(), Self::Plain(value.into())));
                    }
                }
            }
            (Self::Plain(_), _) => {}
        }
    }

    fn text(&self) -> serde_json::Result<String> {
        Ok(serde_json::to_string_pretty(self)? + "\n")
    }
}

#[derive(Default)]
struct Fields(Vec<(String, Json)>);

impl Serialize for Fields {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

impl<'de> Deserialize<'de> for Fields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for Fields {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(field) = map.next_entry()? {
            self.0.push(field);
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swarmlet_core::model::{Resources, Role};

    use super::super::samples::{node, service};
    use super::*;

    #[test]
    fn settings_have_the_given_value_or_the_one_in_effect() {
        let mut web = service(1, "web", 1);
        web.previous_spec = Some(Box::new(web.spec.clone()));
        web.spec.update.parallelism = Some(3);
        web.spec.update.max_percent = Some(150);
        let text = services_json(&[web]).unwrap();
        assert!(text.starts_with("[\n  {\n    \"ID\": "), "{text}");
        let shown: Value = serde_json::from_str(&text).unwrap();
        for (path, expected) in [
            ("Spec/UpdateConfig/Parallelism", json!(3)),
            ("Spec/UpdateConfig/MaxPercent", json!(150)),
            ("Spec/UpdateConfig/MinHealthyPercent", json!(null)),
            ("Spec/DrainTimeout", json!(10_000_000_000_u64)),
            ("Spec/TaskTemplate/Restart/Condition", json!("any")),
            ("Spec/TaskTemplate/Resources/Limits/NanoCPUs", json!(0)),
            ("Spec/TaskTemplate/Containers/0/Healthcheck", json!(null)),
            ("PreviousSpec/UpdateConfig/Parallelism", json!(1)),
            ("PreviousSpec/TaskTemplate/Containers/0/User", json!(null)),
        ] {
            let found = shown[0].pointer(&format!("/{path}"));
            assert_eq!(found, Some(&expected), "{path}");
        }
    }

    #[test]
    fn a_node_without_free_resources_shows_zero() {
        let mut node = node(1, "one", Role::Worker);
        node.description.resources = Resources::default();
        let shown: Value = serde_json::from_str(&nodes_json(&[node]).unwrap()).unwrap();
        let expected = json!({"NanoCPUs": 0, "MemoryBytes": 0});
        assert_eq!(shown[0]["Description"]["Resources"], expected);
    }
}
