//! What a deployment holds back. `rollout/deployment/gate.rs` has the design.

use std::fmt;

use serde::Serialize;

/// Keeps a deployment's change from a service. The change itself is in the deployment.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Gate {
    /// The number of the deployment.
    pub deployment: u32,
    /// What must happen first.
    pub after: Vec<Prerequisite>,
    /// The service's number of tasks when the deployment began. Scaling since then outlasts the gate.
    #[serde(skip)]
    pub replicas: Option<u32>,
    /// Whether the deployment can no longer open it.
    #[serde(rename = "Closed")]
    pub is_closed: bool,
}

/// How far another service of the deployment must have come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Prerequisite {
    /// The other service's name.
    pub service: String,
    /// What it must reach.
    pub milestone: Milestone,
}

/// A point in the update of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Milestone {
    /// Its `pre_start` steps have completed.
    Steps,
    /// Its canary or blue-green update was promoted.
    Promotion,
    /// It has converged.
    Success,
    /// It has converged with a port of the service that waits, or cannot start next to that service.
    Takeover,
}

impl fmt::Display for Prerequisite {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let service = &self.service;
        match self.milestone {
            Milestone::Steps => write!(f, "the pre_start steps of {service}"),
            Milestone::Promotion => write!(f, "the promotion of {service}"),
            Milestone::Success | Milestone::Takeover => f.write_str(service),
        }
    }
}

impl fmt::Display for Gate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = self.deployment;
        if self.is_closed {
            return write!(
                f,
                "deployment {number} failed before it reached this service: fix the cause, and deploy the stack again"
            );
        }
        let after: Vec<String> = self.after.iter().map(ToString::to_string).collect();
        write!(
            f,
            "deployment {number} first waits for {}",
            after.join(", ")
        )
    }
}
