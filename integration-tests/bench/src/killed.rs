//! Classifies the connections that failed while servers were killed.
//!
//! A connection that started after a server had ended cannot have used that server. If it fails, the balancer should
//! have chosen another one. The remaining failures are the requests in flight: those that the server was handling, and
//! those in the queues of its sockets.

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::{
    client::Outcome,
    table::{Figure, Sample},
};

/// The name of the table.
pub(crate) const TABLE: &str = "killed servers";

/// No request that meets a dying server is older than this.
const OLDEST_NS: u64 = 500_000_000;

/// `died_ns` has the ends of the servers. `unserved` is the balancer's count of connections without an endpoint.
pub(crate) fn sample(outcome: &Outcome, died_ns: &[u64], unserved: u64) -> Result<Sample> {
    let (avoidable, in_flight) = classify(outcome, died_ns, unserved)?;
    Ok(vec![
        (Figure::Total("connections"), outcome.number("done")?),
        (
            Figure::Total("refused"),
            outcome.failed_with("refused") as f64,
        ),
        (
            Figure::Total("failed after the server's end"),
            avoidable as f64,
        ),
        (Figure::Total("failed in flight"), in_flight as f64),
        (
            Figure::Shown("slowest request, ms"),
            outcome.number("slowest_us")? / 1e3,
        ),
    ])
}

fn classify(outcome: &Outcome, died_ns: &[u64], unserved: u64) -> Result<(u64, u64)> {
    let failed = outcome.failed();
    let begun = outcome.0["failed_begun_ns"].as_array();
    let begun = begun.context("no times of failures in the client's report")?;
    ensure!(
        failed == begun.len() as u64,
        "{failed} failures are too many to classify"
    );
    let in_flight = |begun: &u64| {
        died_ns
            .iter()
            .any(|died| (*begun..begun + OLDEST_NS).contains(died))
    };
    let in_flight = begun
        .iter()
        .filter_map(Value::as_u64)
        .filter(in_flight)
        .count() as u64;
    Ok((
        (failed - in_flight).max(unserved),
        in_flight.saturating_sub(unserved),
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn failures_are_told_apart_by_when_they_began() {
        let second = 1_000_000_000;
        let died = [10 * second + 5_000, 20 * second + 5_000];
        let check = |begun: &[u64], unserved, expected| {
            let report = json!({"failed": {"reset": begun.len()}, "failed_begun_ns": begun});
            assert_eq!(
                classify(&Outcome(report), &died, unserved).unwrap(),
                expected,
                "{begun:?}"
            );
        };
        check(&[], 0, (0, 0));
        // Just before a kill, and while the process was ending.
        check(&[10 * second - 1_000, 20 * second + 4_000], 0, (0, 2));
        // After the process had ended, long before any kill, and after all kills.
        check(&[10 * second + 6_000, 3 * second, 21 * second], 0, (3, 0));
        // The balancer's counter takes precedence.
        check(&[10 * second - 1_000], 1, (1, 0));
        let too_many = json!({"failed": {"reset": 2}, "failed_begun_ns": [1]});
        assert!(classify(&Outcome(too_many), &died, 0).is_err());
    }

    #[test]
    fn refusals_are_counted_separately() {
        let report = json!({
            "failed": {"send: Connection refused (os error 111)": 2, "closed after 0 bytes": 1},
            "failed_begun_ns": [1, 2, 3], "done": 9, "slowest_us": 1_000,
        });
        let sample = sample(&Outcome(report), &[], 0).unwrap();
        assert!(
            sample.contains(&(Figure::Total("refused"), 2.0)),
            "{sample:?}"
        );
    }
}
