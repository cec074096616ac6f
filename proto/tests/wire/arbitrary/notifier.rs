//! Random states of notifications.

use proptest::collection::vec;
use proptest::prelude::*;
use swarmlet_core::model::{Content, Incident, Notifier, NotifierPing, Timestamp};

use super::{text, version};

pub(crate) fn notifier() -> BoxedStrategy<Notifier> {
    let numbers = any::<([u64; 3], [u32; 2])>();
    let parts = (version(), text(), text(), vec(incident(), 0..3), numbers);
    let build = parts.prop_map(
        |(version, url, error, incidents, (times, [attempts, lost]))| {
            let [since, retry_at, paced_until] = times.map(Timestamp);
            Notifier {
                version,
                ping: (lost % 2 == 0).then(|| NotifierPing {
                    url: Content(error.clone().into_bytes()),
                    error: url.clone(),
                }),
                url: Content(url.into_bytes()),
                since,
                incidents,
                retry_at,
                paced_until,
                attempts,
                error,
                lost,
            }
        },
    );
    build.boxed()
}

fn incident() -> impl Strategy<Value = Incident> {
    let parts = (
        text(),
        text(),
        text(),
        text(),
        any::<([u64; 2], Option<u64>, [u32; 3])>(),
    );
    parts.prop_map(
        |(kind, subject, occurrence, text, (times, end, [untold, attempts, recoveries]))| {
            let [at, due_at] = times.map(Timestamp);
            Incident {
                kind,
                subject,
                occurrence,
                text,
                at,
                untold,
                attempts,
                due_at,
                end_due_at: end.map(Timestamp),
                recoveries,
            }
        },
    )
}
