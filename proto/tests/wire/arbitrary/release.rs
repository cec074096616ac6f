//! Random releases, their steps and their parts of the routing table.

use proptest::collection::vec;
use proptest::prelude::*;
use swarmlet_core::endpoints::Split;
use swarmlet_core::model::{
    Answers, AvoidedTask, FailedRequests, OutlierReason, Release, ReleaseCounts, ReleasePhase,
    ReleaseStep, RequestOutage, RequestTotals, Served, SuspectTasks, WaitTotals,
};

use super::{one_of, service_id, task_id, text, timestamp, version};

fn phase() -> impl Strategy<Value = ReleasePhase> {
    one_of(&[
        ReleasePhase::Starting,
        ReleasePhase::Offered,
        ReleasePhase::Baking,
        ReleasePhase::Checking,
        ReleasePhase::Promoted,
        ReleasePhase::Withdrawn,
    ])
}

fn served() -> impl Strategy<Value = Served> {
    let values = (
        any::<[u64; 3]>(),
        vec(any::<u64>(), 0..3),
        any::<Option<[u64; 7]>>(),
    );
    values.prop_map(|([requests, errors, timed], slower, answers)| Served {
        requests,
        errors,
        timed,
        slower,
        answers: answers.map(
            |[good, rejected, abandoned, waiting, pending, held, span_ms]| Answers {
                good,
                rejected,
                abandoned,
                waiting,
                pending,
                held,
                span_ms,
            },
        ),
    })
}

fn counts() -> impl Strategy<Value = ReleaseCounts> {
    (served(), served()).prop_map(|(new, old)| ReleaseCounts { new, old })
}

pub(super) fn release() -> BoxedStrategy<Box<Release>> {
    let values = (
        (phase(), any::<bool>(), text()),
        (timestamp(), timestamp()),
        (version(), version()),
        any::<[u32; 3]>(),
        (counts(), served()),
    );
    values
        .prop_map(|(state, times, versions, numbers, (counts, before))| {
            let (phase, is_warm, reason) = state;
            let [percent, new_restarts, old_restarts] = numbers;
            Box::new(Release {
                phase,
                since: times.0,
                percent,
                stable: versions.0,
                round: versions.1,
                is_warm,
                counts,
                counted_at: times.1,
                before,
                new_restarts,
                old_restarts,
                reason,
            })
        })
        .boxed()
}

pub(super) fn step() -> impl Strategy<Value = ReleaseStep> {
    let values = (
        service_id(),
        version(),
        phase(),
        any::<(u32, bool)>(),
        counts(),
        text(),
    );
    values.prop_map(
        |(service, expected, phase, (percent, is_warm), counts, message)| ReleaseStep {
            service,
            expected,
            phase,
            percent,
            is_warm,
            counts,
            message,
        },
    )
}

pub(super) fn splits() -> BoxedStrategy<Vec<Split>> {
    let tasks = || vec(task_id(), 0..3);
    let values = (
        service_id(),
        version(),
        any::<(u32, bool)>(),
        tasks(),
        tasks(),
    );
    let split = values.prop_map(|(service, round, (percent, is_timed), new, old)| Split {
        service,
        round,
        percent,
        is_timed,
        new,
        old,
    });
    vec(split, 0..2).boxed()
}

pub(crate) fn failed_requests() -> BoxedStrategy<FailedRequests> {
    let waits = any::<[u64; 4]>().prop_map(|[sent, answered, unanswered, abandoned]| WaitTotals {
        sent,
        answered,
        unanswered,
        abandoned,
    });
    let totals = (any::<[u64; 2]>(), waits).prop_map(|([requests, errors], waits)| RequestTotals {
        requests,
        errors,
        waits,
    });
    let outage = (timestamp(), totals).prop_map(|(since, totals)| RequestOutage { since, totals });
    let suspects = (proptest::option::of(timestamp()), vec(task_id(), 0..3))
        .prop_map(|(since, tasks)| SuspectTasks { since, tasks });
    let reason = one_of(&[
        OutlierReason::Slow,
        OutlierReason::Silent,
        OutlierReason::Failing,
    ]);
    let avoided = (task_id(), reason, timestamp()).prop_map(|(task, reason, since)| AvoidedTask {
        task,
        reason,
        since,
    });
    (
        proptest::option::of(outage),
        proptest::option::of(suspects),
        vec(avoided, 0..2),
    )
        .prop_map(|(outage, suspects, avoided)| FailedRequests {
            outage,
            suspects,
            avoided,
        })
        .boxed()
}
