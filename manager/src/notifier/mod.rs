//! Posts notifications to the URL of `cluster update --notify`, while this manager leads.
//!
//! `core::notifications` has the design and all decisions. `webhook` has the message and the request, and `service` the
//! calls of users. This loop is separate from the control loop, which never waits for a network.

mod service;
mod webhook;

use std::time::Duration;

use swarmlet_core::command::Command;
use swarmlet_core::events::{Begin, Event, Kind};
use swarmlet_core::model::{Notifier, OperationKind, Version};
use swarmlet_core::notifications::{self, LOOK_BACK};
use swarmlet_core::state::State;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::leader::leads;
use crate::propose::{self, Refused};
use crate::raft::Raft;
pub(crate) use service::NotificationsService;

/// Time between two looks at the state.
const ROUND: Duration = Duration::from_secs(1);

/// How often a change is repeated after another one came first. Only the loop, backups and users write.
const MAX_CONFLICTS: usize = 20;

pub(crate) async fn run(raft: Raft, stop: CancellationToken) {
    let work = async {
        let mut cursor = None;
        loop {
            sleep(ROUND).await;
            if !leads(&raft) || raft.state().notifier().is_none() {
                cursor = None;
                continue;
            }
            let begin = || raft.begin_events(Begin::Since(raft.now().before(LOOK_BACK)));
            if let Err(refused) = round(&raft, cursor.get_or_insert_with(begin)).await {
                // The next round decides again.
                tracing::debug!(?refused, "a change of notifications was not written");
            }
        }
    };
    stop.run_until_cancelled(work).await;
}

/// Tells the user that a backup, a restore or a move has failed. `what` is `cluster` or `volume NAME`; `reason` must contain no secret.
///
/// Call it on the leader, once for each failure. It logs the failure, and does not wait for the delivery. Without a
/// URL, nothing is sent. Repeated failures of the same `what` do not flood the receiver.
pub(crate) async fn failed(raft: &Raft, kind: OperationKind, what: &str, reason: &str) {
    tracing::error!(what, reason, "a {kind} has failed");
    let note =
        |it: &mut Notifier, _: &State| notifications::failed(it, kind, what, reason, raft.now());
    if let Err(refused) = edit(raft, note).await {
        tracing::error!(
            what,
            ?refused,
            "cannot record the notification about a failed {kind}"
        );
    }
}

/// `cursor` is the last log entry whose events are recorded.
async fn round(raft: &Raft, cursor: &mut Version) -> Result<(), Refused> {
    let (events, read) = service_events(raft, *cursor);
    let begun = edit(raft, |notifier, state| {
        notifications::observe(notifier, state, &events, raft.now());
        let message = notifications::begin(notifier, raft.now())?;
        Some((notifier.url.clone(), message))
    });
    let begun = begun.await?.flatten();
    *cursor = read;
    let Some((url, message)) = begun else {
        return Ok(());
    };
    let body = webhook::body(&name(&raft.state()), &message);
    let result = webhook::post(&url, body).await;
    if let Err(error) = &result {
        tracing::warn!(error, "cannot deliver a notification");
    }
    let ended = edit(raft, |notifier, _| {
        // The failure of an earlier receiver says nothing about the present one.
        if result.is_ok() || notifier.url == url {
            notifications::end(notifier, &message, result.clone(), raft.now());
        }
    });
    ended.await.map(drop)
}

/// The events of services after a log entry, and the last entry that was read.
fn service_events(raft: &Raft, mut cursor: Version) -> (Vec<Event>, Version) {
    let mut events = Vec::new();
    loop {
        let page = raft.events_after(cursor);
        cursor = page.cursor;
        if page.entries.is_empty() {
            return (events, cursor);
        }
        let all = page.entries.iter().flat_map(|entry| entry.iter());
        events.extend(all.filter(|event| event.kind == Kind::Service).cloned());
    }
}

/// Changes the record, and returns once the change is in the log. `None` if notifications are off.
async fn edit<T>(
    raft: &Raft,
    change: impl Fn(&mut Notifier, &State) -> T,
) -> Result<Option<T>, Refused> {
    let mut conflicts = 0;
    loop {
        let state = raft.state();
        let Some(before) = state.notifier() else {
            return Ok(None);
        };
        let mut notifier = before.clone();
        let result = change(&mut notifier, &state);
        if notifier == *before {
            return Ok(Some(result));
        }
        match propose::one(raft, Command::PutNotifier(Box::new(notifier))).await {
            Err(Refused::OutOfSequence(_)) if conflicts < MAX_CONFLICTS => conflicts += 1,
            written => return written.map(|_| Some(result)),
        }
    }
}

/// How messages name the cluster.
fn name(state: &State) -> String {
    let name = state.cluster().map(|cluster| match &cluster.spec.aws {
        Some(aws) => aws.name.clone(),
        None => cluster.id.to_string(),
    });
    name.unwrap_or_default()
}
