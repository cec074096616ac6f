//! Records of the roles in a service.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use swarmlet_core::model::{PrimaryClaim, PrimaryNote, PrimaryStatus, Switchover};
use swarmlet_core::primary::PrimaryRoute;

use super::{node_id, service_id, task_id, text, timestamp, version};

pub(super) const CLAIMS: [PrimaryClaim; 3] = [
    PrimaryClaim::Passes,
    PrimaryClaim::Fails,
    PrimaryClaim::Unanswered,
];

pub(super) fn status() -> BoxedStrategy<PrimaryStatus> {
    let switchover = (timestamp(), any::<bool>(), option::of(node_id()));
    let switchover = switchover.prop_map(|(since, has_failed, drained_node)| Switchover {
        since,
        has_failed,
        drained_node,
    });
    let times = vec(option::of(timestamp()), 4);
    (
        version(),
        option::of(task_id()),
        any::<u32>(),
        times,
        option::of(switchover),
        vec(text(), 0..3),
    )
        .prop_map(
            |(version, task, slot, times, switchover, empty_volumes)| PrimaryStatus {
                version,
                task,
                slot,
                since: times[0],
                awaits_restore: slot % 2 == 0,
                awaits_dump: slot % 3 == 0,
                deposed_slots: Vec::from_iter(1..slot % 4),
                failover_at: times[1],
                vacant_since: times[2],
                contested_since: times[3],
                switchover,
                empty_volumes,
            },
        )
        .boxed()
}

pub(super) fn note() -> impl Strategy<Value = PrimaryNote> {
    (service_id(), status(), vec(text(), 0..3)).prop_map(|(service, status, lost_volumes)| {
        PrimaryNote {
            service,
            status,
            lost_volumes,
        }
    })
}

pub(super) fn route() -> impl Strategy<Value = PrimaryRoute> {
    prop_oneof![
        Just(PrimaryRoute::Vacant),
        task_id().prop_map(PrimaryRoute::Serving),
        task_id().prop_map(PrimaryRoute::Unconfirmed),
    ]
}
