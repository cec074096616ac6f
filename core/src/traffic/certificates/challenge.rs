//! Chooses how the authority validates a name. A name keeps its challenge until that fails.

use std::fmt;
use std::time::Duration;

use super::Setback;
use crate::endpoints::{self, Listener};
use crate::model::{AcmeOrder, Certificate, NodeState, Timestamp};
use crate::rules::is_in_force;
use crate::state::State;

/// Balancers of earlier schemas do not answer HTTP-01.
const HTTP_SCHEMA: u32 = 5;

/// Minutes to wait after both challenges have failed; the last value repeats. Let's Encrypt allows five failures at once,
/// and one more every 12 minutes. It pauses a name after weeks of hourly failures, so the last values are longer.
const AFTER_BOTH: [u64; 6] = [5, 20, 30, 60, 120, 360];

/// A way to prove that a name leads to the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Challenge {
    /// TLS-ALPN-01, on port 443. It fails behind a proxy that terminates TLS.
    TlsAlpn,
    /// HTTP-01, on port 80.
    Http,
}

/// The challenges that the balancers can answer, the preferred one first.
#[must_use]
pub fn challenges(state: &State, record: &Certificate) -> &'static [Challenge] {
    if !answers_http(state) {
        &[Challenge::TlsAlpn]
    } else if record.prefers_http {
        &[Challenge::Http, Challenge::TlsAlpn]
    } else {
        &[Challenge::TlsAlpn, Challenge::Http]
    }
}

/// What a user should check after a failed validation. The authority tries only one address of a name from each place.
#[must_use]
pub fn validation_advice(state: &State) -> String {
    let down = state.nodes().filter(|node| !node.is_ready());
    let down = Vec::from_iter(down.map(|node| node.description.hostname.as_str()));
    let mut advice = String::new();
    if !down.is_empty() {
        advice = format!(
            "These nodes are down, so no DNS record of the name may point to them: {}. ",
            down.join(", ")
        );
    }
    advice += "Check that its A and AAAA records point to the nodes, and that port 443 is open to the internet as plain TCP";
    if answers_http(state) {
        advice += ", or port 80 for HTTP";
    }
    advice
}

/// The number of the port does not matter, because a load balancer in front may map port 80 to it.
fn answers_http(state: &State) -> bool {
    let mut serving = state
        .nodes()
        .filter(|node| node.status.state != NodeState::Down);
    if !is_in_force(state, HTTP_SCHEMA) || serving.any(|node| node.description.schema < HTTP_SCHEMA)
    {
        return false;
    }
    let table = endpoints::derive(state);
    let is_plain_http =
        |listener: &Listener| listener.options.tls.is_none() && listener.options.reads_http();
    table.https.redirect.is_some() || table.listeners.iter().any(is_plain_http)
}

impl fmt::Display for Challenge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::TlsAlpn => "tls-alpn-01",
            Self::Http => "http-01",
        })
    }
}

impl AcmeOrder {
    /// The challenge that the order has prepared.
    #[must_use]
    pub fn challenge_kind(&self) -> Challenge {
        if self.key_authorization.is_empty() {
            Challenge::TlsAlpn
        } else {
            Challenge::Http
        }
    }
}

impl Certificate {
    /// Records that the authority could not validate the name, and switches the challenge. After both challenges, the
    /// reason has both errors, because either may show the cause.
    pub fn not_validated(
        &mut self,
        state: &State,
        failed: Challenge,
        detail: &str,
        now: Timestamp,
    ) {
        let advice = format!(". {}", validation_advice(state));
        let first = self
            .failure
            .as_ref()
            .filter(|failure| failure.refusals % 2 == 1 && answers_http(state));
        let reason = match first.map(|failure| failure.reason.as_str()) {
            Some(first) => {
                let first = first.strip_suffix(&advice).unwrap_or(first);
                format!("{first} (then with {failed}: {detail}){advice}")
            }
            None => {
                format!("the certificate authority could not validate the name: {detail}{advice}")
            }
        };
        self.failed(Setback::Refused, &reason, now);
        self.switch_challenge(state, failed, now);
    }

    /// Follows [`Certificate::failed`] if the authority could not validate the name. Each attempt tries both challenges.
    pub fn switch_challenge(&mut self, state: &State, failed: Challenge, now: Timestamp) {
        if !answers_http(state) {
            return;
        }
        self.prefers_http = failed == Challenge::TlsAlpn;
        if let Some(failure) = &mut self.failure {
            let pairs = (failure.refusals as usize / 2).clamp(1, AFTER_BOTH.len());
            let minutes = if failure.refusals % 2 == 1 {
                0
            } else {
                AFTER_BOTH[pairs - 1]
            };
            failure.retry_at = now.after(Duration::from_secs(60 * minutes));
        }
    }
}
