//! Decides when to order the certificate of a published name, and what follows from each result.
//!
//! Certificates are part of the routing table. An acknowledged table therefore also means that a balancer has the
//! certificates and answers the challenges of this version.
//!
//! A port with `cert=SECRET` uses one version of this secret. The leader checks the content when the service changes.
//! Every other name gets a separate certificate by ACME, so that one wrong name blocks no other.
//!
//! ```text
//!           order           challenge in the table        all balancers have it        authority has asked
//! wanted ─────────▶ ordered ──────────────────────▶ shown ─────────────────────▶ ready ───────────────────▶ issued
//!    ▲                                                                                                        │
//!    └────────────── a failed order, after a pause; or the time to renew: ARI, else 2/3 of the lifetime ──────┘
//! ```
//!
//! This module decides the next step for each name. The leader carries it out (`manager/src/acme`), apart from its
//! control loop, and writes the result to the log. The authority is the source of truth for the progress of an order;
//! the state has what is needed to continue it.
//!
//! # Invariants
//!
//! - The account's key is in the log before the authority sees it. An order's URL and key are in the log before the
//!   authority is asked to validate or to issue. A new leader therefore never causes a second account or certificate.
//! - The authority is told "ready" only after the balancer of every node that is not down has acknowledged the
//!   challenge.
//! - A certificate is replaced only by a new one that fits its name and key. No failure removes it.
//! - Pauses after failures are in the state, so a change of leader does not shorten them.
//! - A certificate that no port uses stays until it expires: publishing the name again needs no new order.
//! - No call returns a private key, and no key is stored unencrypted. Every node has the keys of all published names.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | the leader dies during an order | the next leader continues the same order |
//! | a former leader finishes a step late | `apply` refuses it, because the record has another version |
//! | the authority is unreachable, or refuses | the old certificate stays. `certificate ls` and events show the reason and the next attempt. |
//! | the name does not lead to the cluster | the same. The pauses stay below Let's Encrypt's limit of 5 failures per hour. |
//! | a proxy in front terminates TLS, or a port is closed | the next order uses the other challenge (`challenge.rs`) |
//! | a request to the authority gets no answer | the same order continues: only a verdict ends it |
//! | a ready node does not acknowledge | the order waits, and names the node |
//! | a node cannot listen on the port | the order continues: the name may not lead there, and one node must not let all certificates expire |
//! | a wrong clock or a wrong advice makes a new certificate due | the next order waits for an hour, or a tenth of the lifetime |
//! | another authority is set | after a confirmation, each name gets a new certificate, and keeps the old one until then |
//! | all managers are lost, and a host reboots | it serves the certificates of its last table; nothing is renewed |
//! | a name has no certificate yet | handshakes for it fail |

mod challenge;
mod schedule;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use crate::command::Command;
use crate::drain::Acks;
use crate::model::{AcmeAccount, AcmeOrder, Certificate, Node, NodeState, Timestamp};
use crate::state::State;

pub use challenge::{Challenge, challenges, validation_advice};
pub use schedule::{Advice, Setback};

/// What the leader must do for a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Order a certificate, or continue the order in the record.
    Obtain,
    /// Ask the authority when to renew the certificate.
    AskForRenewal,
}

/// The published names without a certificate from a secret.
#[must_use]
pub fn wanted(state: &State) -> BTreeSet<&str> {
    let services = state.services().filter(|service| !service.removing);
    let ports = services.flat_map(|service| service.spec.tls());
    let ordered = ports.filter(|tls| tls.secret.is_none());
    ordered
        .flat_map(|tls| &tls.names)
        .map(String::as_str)
        .collect()
}

/// The record of a name; an empty one if none is stored.
#[must_use]
pub fn record(state: &State, name: &str) -> Certificate {
    state
        .certificate(name)
        .cloned()
        .unwrap_or_else(|| Certificate {
            name: name.to_owned(),
            ..Certificate::default()
        })
}

/// The steps that are due, those that have waited longest first. Names that fail again and again therefore cannot keep
/// the others waiting.
#[must_use]
pub fn due<'a>(state: &'a State, account: &AcmeAccount, now: Timestamp) -> Vec<(&'a str, Step)> {
    let unknown = Certificate::default();
    let mut steps: Vec<_> = wanted(state)
        .into_iter()
        .map(|name| {
            (
                next(state.certificate(name).unwrap_or(&unknown), account, now),
                name,
            )
        })
        .filter(|((at, _), _)| *at <= now)
        .collect();
    steps.sort_by_key(|((at, _), _)| *at);
    steps
        .into_iter()
        .map(|((_, step), name)| (name, step))
        .collect()
}

/// The next step for a name, and its time.
fn next(record: &Certificate, account: &AcmeAccount, now: Timestamp) -> (Timestamp, Step) {
    if let Some(failure) = &record.failure {
        return (failure.retry_at, Step::Obtain);
    }
    match &record.issued {
        Some(issued)
            if record.order.is_none() && issued.directory == account.authority.directory =>
        {
            if issued.renew_at <= now {
                (issued.renew_at, Step::Obtain)
            } else {
                (issued.ask_at, Step::AskForRenewal)
            }
        }
        _ => (Timestamp::default(), Step::Obtain),
    }
}

/// The nodes whose balancers may not know the challenge of an order yet. The authority connects from several
/// places, and one wrong answer fails the order. Unlike a drain, this wait has no deadline after which a node is ignored.
#[must_use]
pub fn awaited<'a>(state: &'a State, acks: &Acks, order: &AcmeOrder) -> Vec<&'a Node> {
    // A node that is only silent may still serve. It becomes ready or down within seconds.
    let serving = state
        .nodes()
        .filter(|node| node.status.state != NodeState::Down);
    let is_behind = |node: &&Node| {
        acks.nodes
            .get(&node.id)
            .is_none_or(|ack| ack.version < order.shown)
    };
    serving.filter(is_behind).collect()
}

/// Ends the orders of names that are no longer published. A certificate stays until it expires, and a pause until it
/// ends: removing and deploying an application again must not run into the authority's rate limits.
#[must_use]
pub fn clean_up(state: &State, account: &AcmeAccount, now: Timestamp) -> Vec<Command> {
    let wanted = wanted(state);
    let unused = state
        .certificates()
        .filter(|record| !wanted.contains(record.name.as_str()));
    let cleaned = unused.filter_map(|record| {
        let mut rest = record.clone();
        rest.order = None;
        rest.issued.take_if(|issued| issued.not_after <= now);
        rest.failure.take_if(|failure| failure.retry_at <= now);
        (rest != *record).then(|| put(rest, account))
    });
    cleaned.collect()
}

/// The command that stores a record, unless the record or the account has changed since they were read.
#[must_use]
pub fn put(record: Certificate, account: &AcmeAccount) -> Command {
    Command::PutCertificate {
        certificate: Box::new(record),
        account: account.version,
    }
}
