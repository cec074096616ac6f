//! Posts that the cluster cannot write its log, and that it can again. The record of this is only in memory.

use swarmlet_core::model::Notifier;
use swarmlet_core::notifications::{self, WriteStatus};
use swarmlet_proto::beat;

use super::{ROUND, post};
use crate::raft::Raft;

/// Never returns.
pub(super) async fn run(raft: &Raft) {
    let (mut unstored, mut last) = (Notifier::default(), WriteStatus::Unclear);
    loop {
        beat::next(ROUND).await;
        let (state, now) = (raft.state(), raft.now());
        let url = state
            .notifier()
            .map(|it| String::from_utf8_lossy(&it.url.0));
        notifications::set_url(&mut unstored, &url.unwrap_or_default(), now);
        if !unstored.is_on() {
            continue;
        }
        // For a moment, a new leader still has the news of its predecessor. So a status counts from its second round.
        let before = std::mem::replace(&mut last, status(raft));
        if before == last {
            notifications::observe_writes(&mut unstored, &state, &last, now);
        }
        if let Some(message) = notifications::begin(&mut unstored, now) {
            let result = post(raft, &unstored.url, &message).await;
            notifications::end(&mut unstored, &message, result, raft.now());
        }
    }
}

fn status(raft: &Raft) -> WriteStatus {
    let leadership = *raft.watch_leadership().borrow();
    match raft.full_disks() {
        Some(disks) if leadership.is_self => WriteStatus::Refused(disks),
        None if leadership.leader.is_some() => WriteStatus::Works,
        _ => WriteStatus::Unclear,
    }
}
