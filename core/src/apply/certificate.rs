//! Commands about certificates that the cluster orders.

use std::sync::Arc;

use super::{Change, Outcome, Rejection};
use crate::changed::Changed;
use crate::model::{AcmeAccount, Certificate, Version};
use crate::state::State;

pub(super) fn set_account(state: &mut State, change: Change, account: &AcmeAccount) -> Outcome {
    if account_version(state) != account.version {
        return Err(Rejection::OutOfSequence);
    }
    if state.acme_account() == Some(account) {
        return Ok(Vec::new());
    }
    state.acme_account = Some(Arc::new(AcmeAccount {
        version: change.index,
        ..account.clone()
    }));
    // Orders and pauses belong to the earlier authority.
    let without_order = |known: &Certificate| Certificate {
        order: None,
        failure: None,
        ..known.clone()
    };
    let records: Vec<_> = state.certificates().map(without_order).collect();
    let changed = records
        .into_iter()
        .filter_map(|record| store(state, change, record));
    Ok(changed.chain([Changed::Cluster]).collect())
}

pub(super) fn put(
    state: &mut State,
    change: Change,
    new: &Certificate,
    account: Version,
) -> Outcome {
    let known = state.certificate(&new.name);
    let version = known.map(|known| known.version).unwrap_or_default();
    if version != new.version || account_version(state) != account {
        return Err(Rejection::OutOfSequence);
    }
    let mut new = new.clone();
    if let Some(order) = &mut new.order {
        // The record's own version would not do: it also grows with changes that make no new routing table, so no
        // balancer would acknowledge it.
        let before = known.and_then(|known| known.order.as_ref());
        let same = before.filter(|before| {
            before.challenge == order.challenge
                && before.key_authorization == order.key_authorization
        });
        order.shown = same.map_or(change.index, |before| before.shown);
    }
    Ok(store(state, change, new).into_iter().collect())
}

fn store(state: &mut State, change: Change, mut record: Certificate) -> Option<Changed> {
    let name = record.name.clone();
    if state.certificate(&name) == Some(&record) {
        return None;
    }
    if (&record.issued, &record.order, &record.failure) == (&None, &None, &None) {
        state.certificates.remove(&name)?;
    } else {
        record.version = change.index;
        state.certificates.insert(name.clone(), Arc::new(record));
    }
    Some(Changed::Certificate(name))
}

fn account_version(state: &State) -> Version {
    state
        .acme_account()
        .map(|account| account.version)
        .unwrap_or_default()
}
