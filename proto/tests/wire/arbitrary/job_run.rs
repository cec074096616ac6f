//! The runs of jobs with triggers.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use swarmlet_core::model::{JobAction, JobOutcome, JobRun, JobRuns, JobStep};

use super::{service_id, text, timestamp, version};

pub(super) fn runs() -> BoxedStrategy<JobRuns> {
    let times = (timestamp(), option::of(timestamp()));
    (times, any::<bool>(), vec(run(), 0..3))
        .prop_map(|((handled, queued), requested, history)| JobRuns {
            handled,
            queued,
            requested,
            history,
        })
        .boxed()
}

fn run() -> impl Strategy<Value = JobRun> {
    let maybe = || option::of(timestamp());
    let times = (maybe(), timestamp(), maybe());
    (any::<(u64, u32)>(), version(), times, outcome(), text()).prop_map(
        |((number, skipped), version, (due, started_at, ended_at), outcome, message)| JobRun {
            number,
            version,
            due,
            started_at,
            ended_at,
            outcome,
            message,
            skipped,
        },
    )
}

fn outcome() -> impl Strategy<Value = JobOutcome> {
    select(vec![
        JobOutcome::Running,
        JobOutcome::Succeeded,
        JobOutcome::Failed,
        JobOutcome::TimedOut,
        JobOutcome::Interrupted,
        JobOutcome::Missed,
    ])
}

pub(super) fn step() -> impl Strategy<Value = JobStep> {
    let action = select(vec![
        JobAction::Start,
        JobAction::Queue,
        JobAction::Skip,
        JobAction::End,
    ]);
    let times = (option::of(timestamp()), timestamp());
    (service_id(), version(), action, times, outcome(), text()).prop_map(
        |(service, expected, action, (due, until), outcome, message)| JobStep {
            service,
            expected,
            action,
            due,
            until,
            outcome,
            message,
        },
    )
}
