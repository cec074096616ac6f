//! Placement: which nodes may run the tasks of a service, and how the tasks are spread.

use std::fmt;
use std::str::FromStr;

use serde::Serialize;
use serde::ser::SerializeMap;

use super::Cidr;
use super::node::Platform;
use super::settings::Strategy;

/// Where the tasks of a service may run.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Placement {
    /// Conditions that a node must all meet.
    pub constraints: Vec<Constraint>,
    /// The tasks are spread evenly over the values of the first preference. Within each value, they are spread
    /// over those of the second one, and so on.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub preferences: Vec<Preference>,
    /// Maximum number of the service's tasks on one node; zero means no limit.
    #[serde(skip_serializing_if = "is_zero")]
    pub max_replicas: u32,
    /// The platforms that the image supports; a node must match one of them. Empty means any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub platforms: Vec<Platform>,
    /// Which of several suitable nodes is preferred.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub strategy: Option<Strategy>,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

impl Placement {
    /// The strategy in effect.
    #[must_use]
    pub fn strategy(&self) -> Strategy {
        self.strategy.unwrap_or_default()
    }

    /// The same placement with all defaults filled in.
    #[must_use]
    pub fn in_effect(&self) -> Self {
        Self {
            strategy: Some(self.strategy()),
            ..self.clone()
        }
    }
}

/// An attribute of nodes that tasks are spread over, such as `node.labels.zone`. Nodes without the label form one
/// group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Preference(String);

impl Preference {
    /// The attribute.
    #[must_use]
    pub fn attribute(&self) -> &str {
        &self.0
    }

    /// A preference for an attribute; `None` if nodes have no such attribute.
    #[must_use]
    pub fn spread(attribute: &str) -> Option<Self> {
        let attribute = in_lower_case(attribute);
        (is_attribute(&attribute) && attribute != "node.ip").then_some(Self(attribute))
    }
}

/// The error for an invalid preference.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPreference {
    /// The text does not contain `=`.
    #[error("placement preference must be of the format \"<strategy>=<arg>\", not {0:?}")]
    Format(String),
    /// The text does not begin with `spread`.
    #[error("unsupported placement preference {0:?} (only spread is supported)")]
    Strategy(String),
    /// Nodes have no such attribute.
    #[error(
        "cannot spread over {0:?}: expected node.labels.NAME, engine.labels.NAME, node.id, \
         node.hostname, node.role, node.platform.os or node.platform.arch"
    )]
    Attribute(String),
}

impl FromStr for Preference {
    type Err = InvalidPreference;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (strategy, attribute) = text
            .split_once('=')
            .ok_or_else(|| InvalidPreference::Format(text.to_owned()))?;
        if strategy.trim() != "spread" {
            return Err(InvalidPreference::Strategy(strategy.trim().to_owned()));
        }
        let attribute = attribute.trim();
        Self::spread(attribute).ok_or_else(|| InvalidPreference::Attribute(attribute.to_owned()))
    }
}

impl fmt::Display for Preference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "spread={}", self.0)
    }
}

impl Serialize for Preference {
    /// Serialises as Docker's API does: `{"Spread":{"SpreadDescriptor":"node.labels.zone"}}`.
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let spread = std::collections::BTreeMap::from([("SpreadDescriptor", &self.0)]);
        let mut map = serializer.serialize_map(Some(1))?;
        map.serialize_entry("Spread", &spread)?;
        map.end()
    }
}

/// A condition on a node, such as `node.labels.zone==a`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Constraint {
    /// The attribute to compare: `node.id`, `node.hostname`, `node.role`, `node.ip`, `node.platform.os`,
    /// `node.platform.arch`, `node.labels.…` or `engine.labels.…`.
    pub key: String,
    /// Whether the attribute must equal the value or must differ from it.
    pub op: ConstraintOp,
    /// The value to compare with: a text, or for `node.ip` an address or a CIDR block.
    pub value: String,
}

/// The operator of a constraint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConstraintOp {
    /// `==`
    Equal,
    /// `!=`
    NotEqual,
}

/// The error for an invalid constraint.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidConstraint {
    /// The text has another form, or names an attribute that nodes do not have.
    #[error(
        "invalid constraint {0:?}: expected KEY==VALUE or KEY!=VALUE with KEY one of node.id, \
         node.hostname, node.role, node.ip, node.platform.os, node.platform.arch, \
         node.labels.NAME, engine.labels.NAME"
    )]
    Form(String),
    /// `node.ip` is compared with something that is not an address, so no node could match.
    #[error(
        "invalid constraint {0:?}: node.ip is compared with an address or a CIDR block, such as \
         10.0.0.7 or 10.0.0.0/24"
    )]
    Address(String),
    /// The role does not exist.
    #[error("invalid constraint {0:?}: node.role is manager or worker")]
    Role(String),
}

impl Constraint {
    /// Checks a constraint from any source.
    ///
    /// # Errors
    /// [`InvalidConstraint`] if no node could ever match it as written.
    pub fn check(&self) -> Result<(), InvalidConstraint> {
        if !is_attribute(&self.key) || self.value.is_empty() {
            return Err(InvalidConstraint::Form(self.to_string()));
        }
        if self.key == "node.ip" && self.value.parse::<Cidr>().is_err() {
            return Err(InvalidConstraint::Address(self.to_string()));
        }
        let is_role = |role: &&str| self.value.eq_ignore_ascii_case(role);
        if self.key == "node.role" && !["manager", "worker"].iter().any(is_role) {
            return Err(InvalidConstraint::Role(self.to_string()));
        }
        Ok(())
    }
}

impl FromStr for Constraint {
    type Err = InvalidConstraint;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let invalid = || InvalidConstraint::Form(text.to_owned());
        let ops = [("==", ConstraintOp::Equal), ("!=", ConstraintOp::NotEqual)];
        let (position, op) = ops
            .into_iter()
            .filter_map(|(sign, op)| Some((text.find(sign)?, op)))
            .min_by_key(|(position, _)| *position)
            .ok_or_else(invalid)?;
        let (key, value) = (text[..position].trim(), text[position + 2..].trim());
        let constraint = Self {
            key: in_lower_case(key),
            op,
            value: value.to_owned(),
        };
        constraint.check()?;
        Ok(constraint)
    }
}

impl fmt::Display for Constraint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let op = match self.op {
            ConstraintOp::Equal => "==",
            ConstraintOp::NotEqual => "!=",
        };
        write!(f, "{}{op}{}", self.key, self.value)
    }
}

impl Serialize for Constraint {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// Docker also accepts `node.Labels.zone` and `Node.Role`. The name of a label keeps its case.
fn in_lower_case(attribute: &str) -> String {
    let second_dot = attribute.match_indices('.').nth(1);
    let (kind, label) = attribute.split_at(second_dot.map_or(attribute.len(), |(at, _)| at));
    kind.to_ascii_lowercase() + label
}

/// Whether constraints and preferences may use this attribute.
fn is_attribute(key: &str) -> bool {
    let label = |prefix| {
        key.strip_prefix(prefix)
            .is_some_and(|name: &str| !name.is_empty())
    };
    matches!(
        key,
        "node.id"
            | "node.hostname"
            | "node.role"
            | "node.ip"
            | "node.platform.os"
            | "node.platform.arch"
    ) || label("node.labels.")
        || label("engine.labels.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_operator_of_a_constraint_counts() {
        for (text, key, op, value) in [
            ("node.id==a!=b", "node.id", ConstraintOp::Equal, "a!=b"),
            ("node.id!=a==b", "node.id", ConstraintOp::NotEqual, "a==b"),
        ] {
            let found: Constraint = text.parse().unwrap();
            assert_eq!((found.key.as_str(), found.op), (key, op));
            assert_eq!(found.value, value);
        }
        for text in ["node.id", "node.id==", "==a", "zone==a"] {
            let error = text.parse::<Constraint>();
            assert_eq!(error, Err(InvalidConstraint::Form(text.to_owned())));
        }
    }

    #[test]
    fn constraints_on_addresses_can_be_read() {
        #[track_caller]
        fn check(text: &str, expected: Option<&str>) {
            let found = text.parse::<Constraint>();
            let found = found.err().map(|error| error.to_string());
            assert_eq!(found.as_deref(), expected, "{text}");
        }
        check("node.ip==10.0.0.7", None);
        check("node.ip != 10.0.0.0/24", None);
        check("node.ip==2001:db8::/32", None);
        check(
            "node.ip==10.0.0.300",
            Some(
                "invalid constraint \"node.ip==10.0.0.300\": node.ip is compared with an address \
                 or a CIDR block, such as 10.0.0.7 or 10.0.0.0/24",
            ),
        );
        check("node.role==Worker", None);
        check(
            "node.role==wroker",
            Some("invalid constraint \"node.role==wroker\": node.role is manager or worker"),
        );
        for unreadable in ["node.ip==ten", "node.ip!=ten", "node.ip==10.0.0.0/33"] {
            let error = unreadable.parse::<Constraint>();
            assert_eq!(
                error,
                Err(InvalidConstraint::Address(unreadable.to_owned()))
            );
        }
    }

    #[test]
    fn preferences_are_read_in_dockers_words() {
        #[track_caller]
        fn check(text: &str, expected: Result<&str, &str>) {
            let found = text.parse::<Preference>().map_err(|e| e.to_string());
            let found = found.as_ref().map(Preference::attribute);
            assert_eq!(found.map_err(String::as_str), expected, "{text}");
        }
        check("spread=node.labels.zone", Ok("node.labels.zone"));
        check("spread=node.Labels.Zone", Ok("node.labels.Zone"));
        check("spread = engine.labels.rack", Ok("engine.labels.rack"));
        check(
            "zone",
            Err("placement preference must be of the format \"<strategy>=<arg>\", not \"zone\""),
        );
        check(
            "pack=node.labels.zone",
            Err("unsupported placement preference \"pack\" (only spread is supported)"),
        );
        for attribute in ["zone", "node.labels.", "node.ip"] {
            let error = format!("spread={attribute}").parse::<Preference>();
            assert_eq!(
                error,
                Err(InvalidPreference::Attribute(attribute.to_owned()))
            );
        }
    }
}
