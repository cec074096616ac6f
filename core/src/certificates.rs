//! Decides when to order the certificate of a published name, and what follows from each result.
//!
//! The leader talks to the authority. ARCHITECTURE.md describes the flow under "HTTPS".

mod schedule;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use crate::command::Command;
use crate::drain::Acks;
use crate::model::{AcmeAccount, AcmeOrder, Certificate, Node, NodeState, Timestamp};
use crate::state::State;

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
