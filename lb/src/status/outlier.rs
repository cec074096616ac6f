//! Endpoints that are avoided because they do worse than their peers.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Why an endpoint is avoided.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OutlierReason {
    /// Requests to the endpoint get 5xx or end without an answer.
    Failing,
    /// The endpoint answers much more slowly than its peers.
    Slow,
    /// The endpoint has stopped answering.
    Silent,
}

/// An endpoint that connections between containers avoid.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkOutlier {
    /// The service's label from the table.
    pub service: String,
    /// The endpoint's label from the table.
    pub id: String,
    /// If the endpoint is avoided on several ports, the reason on the lowest one.
    pub reason: OutlierReason,
}

impl OutlierReason {
    /// The word in JSON and in metrics.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::Failing => "failing",
            Self::Slow => "slow",
            Self::Silent => "silent",
        }
    }
}

impl fmt::Display for OutlierReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Failing => "fails more requests than its peers",
            Self::Slow => "responds much more slowly than its peers",
            Self::Silent => "does not answer",
        })
    }
}
