//! The output of a dry run.

use serde::Serialize;
use swarmlet_core::difference::Difference;
use swarmlet_core::model::printable;
use swarmlet_proto::v1;

use super::Row;

/// One line of a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct PlanRow {
    action: String,
    kind: String,
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    from: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    to: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    changes: Vec<Difference>,
}

impl From<v1::PlanStep> for PlanRow {
    fn from(step: v1::PlanStep) -> Self {
        let changes = step.differences.into_iter();
        let changes = changes.map(|v1::plan_step::Difference { field, old, new }| Difference {
            field,
            old,
            new,
        });
        Self {
            action: step.action,
            kind: step.kind,
            name: step.name,
            from: step.from,
            to: step.to,
            reason: step.reason,
            changes: changes.collect(),
        }
    }
}

impl Row for PlanRow {
    const HEADERS: &'static [&'static str] = &["ACTION", "OBJECT", "FROM", "TO", "REASON"];

    fn cells(&self) -> Vec<String> {
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        vec![
            self.action.clone(),
            format!("{} {}", self.kind, self.name),
            text(&self.from),
            text(&self.to),
            text(&self.reason),
        ]
    }

    fn below(&self) -> String {
        if self.changes.is_empty() {
            return String::new();
        }
        let title = format!("\nChanges of {} {}:\n", self.kind, printable(&self.name));
        let changes = self.changes.iter();
        changes.fold(title, |text, change| text + &format!("  {change}\n"))
    }

    fn id(&self) -> &str {
        &self.name
    }
}
