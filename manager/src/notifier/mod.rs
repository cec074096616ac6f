//! Posts notifications to the URL of `cluster update --notify`, and pings that of `--notify-ping`, while this manager leads.
//!
//! `core::notifications` has the design and all decisions. `webhook` has the message and the request, and `service` the
//! calls of users. `full_disks` posts the one failure that the log cannot record. These loops are separate from the control
//! loop, which never waits for a network.

mod full_disks;
mod service;
mod webhook;

use std::time::Duration;

use swarmlet_core::command::Command;
use swarmlet_core::events::{Begin, Event, Kind};
use swarmlet_core::model::{Content, Notifier, OperationKind, Version};
use swarmlet_core::notifications::{self, LOOK_BACK, Message};
use swarmlet_core::state::State;
use swarmlet_http_client::HttpClient;
use swarmlet_proto::beat;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::leader::leads;
use crate::propose::{self, Refused};
use crate::raft::Raft;
pub(crate) use service::NotificationsService;

/// Time between two looks at the state.
const ROUND: Duration = Duration::from_secs(1);

/// The same while the state does not change. Findings then only grow older.
const IDLE_ROUND: Duration = Duration::from_secs(10);

/// Time between two pings, which is the shortest period of common receivers.
const PING: Duration = Duration::from_secs(60);

/// How often a change is repeated after another one came first. Only the loop, backups and users write.
const MAX_CONFLICTS: usize = 20;

pub(crate) async fn run(raft: Raft, stop: CancellationToken) {
    let work = async {
        let (mut cursor, mut looked, mut pinged) = (None, None, None);
        // It reads the host's trusted roots only once.
        let client = HttpClient::default();
        loop {
            beat::next(ROUND).await;
            let state = raft.state();
            let notifier = state.notifier().filter(|_| leads(&raft));
            // A cluster that cannot write heals nothing, so the receiver must raise its alarm.
            if notifier.is_none_or(|it| it.ping.is_none()) || raft.full_disks().is_some() {
                pinged = None;
            } else if pinged.is_none_or(|at: Instant| at.elapsed() + ROUND >= PING) {
                pinged = ping(&raft, &client).await;
            }
            let Some(notifier) = notifier.filter(|it| it.is_on()) else {
                cursor = None;
                continue;
            };
            let is_seen = |(version, at): (Version, Instant)| {
                version == state.version() && at.elapsed() < IDLE_ROUND
            };
            if looked.is_some_and(is_seen) && !notifications::is_due(notifier, raft.now()) {
                continue;
            }
            let begin = || raft.begin_events(Begin::Since(raft.now().before(LOOK_BACK)));
            match round(&raft, cursor.get_or_insert_with(begin)).await {
                Ok(()) => looked = Some((state.version(), Instant::now())),
                // The next round decides again.
                Err(refused) => {
                    tracing::debug!(?refused, "a change of notifications was not written")
                }
            }
        }
    };
    let both = async { tokio::join!(work, full_disks::run(&raft)) };
    stop.run_until_cancelled(both).await;
}

/// Tells the user that a backup, a restore or a move has failed. `what` is `cluster` or `volume NAME`; `reason` must contain no secret.
///
/// Call it on the leader, once for each failure. It logs the failure, and does not wait for the delivery. Without a
/// URL, nothing is sent. Repeated failures of the same `what` do not flood the receiver.
pub(crate) async fn failed(raft: &Raft, kind: OperationKind, what: &str, reason: &str) {
    tracing::error!(what, reason, "a {kind} has failed");
    let state = raft.state();
    let mut words = what.split(' ');
    if words.any(|name| state.is_volume_of_preview(name)) {
        return;
    }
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

/// Sends a ping, and returns when it began. `None` unless a quorum confirms that this manager leads.
async fn ping(raft: &Raft, client: &HttpClient) -> Option<Instant> {
    let state = raft.linearizable().await.ok()?;
    let (url, began) = (&state.notifier()?.ping.as_ref()?.url, Instant::now());
    let error = webhook::ping(client, url).await.err().unwrap_or_default();
    let recorded = edit(raft, |notifier, _| {
        if let Some(ping) = notifier.ping.as_mut().filter(|it| it.url == *url) {
            ping.error.clone_from(&error);
        }
    });
    // If the log refuses this result, it gets that of the next ping.
    drop(recorded.await);
    Some(began)
}

/// `cursor` is the last log entry whose events are recorded.
async fn round(raft: &Raft, cursor: &mut Version) -> Result<(), Refused> {
    let (events, read) = service_events(raft, *cursor);
    let begun = edit(raft, |notifier, state| {
        if !notifier.is_on() {
            return None;
        }
        notifications::observe(notifier, state, &events, raft.now());
        let message = notifications::begin(notifier, raft.now())?;
        Some((notifier.url.clone(), message))
    });
    let begun = begun.await?.flatten();
    *cursor = read;
    let Some((url, message)) = begun else {
        return Ok(());
    };
    let result = post(raft, &url, &message).await;
    let ended = edit(raft, |notifier, _| {
        // The failure of an earlier receiver says nothing about the present one.
        if result.is_ok() || notifier.url == url {
            notifications::end(notifier, &message, result.clone(), raft.now());
        }
    });
    ended.await.map(drop)
}

async fn post(raft: &Raft, url: &Content, message: &Message) -> Result<(), String> {
    let body = webhook::body(&name(&raft.state()), message);
    let result = webhook::post(url, body).await;
    result.inspect_err(|error| tracing::warn!(error, "cannot deliver a notification"))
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

/// Changes the record, and returns once the change is in the log. `None` if there is no record.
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
