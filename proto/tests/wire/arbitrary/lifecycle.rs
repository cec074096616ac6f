//! Random notices, trust in AWS, and autoscaling.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use swarmlet_core::command::Command;
use swarmlet_core::model::{
    Autoscale, Availability, AwsTrust, HostPhase, HostScaling, Lifecycle, Notice, NoticeKind,
    ScaleHosts, Scaling,
};

use super::{node_id, one_of, role, service_id, text, timestamp, version};

fn availability() -> impl Strategy<Value = Availability> {
    one_of(&[
        Availability::Active,
        Availability::Pause,
        Availability::Drain,
    ])
}

fn notice() -> BoxedStrategy<Option<Notice>> {
    let kind = one_of(&[
        NoticeKind::Risk,
        NoticeKind::Reboot,
        NoticeKind::Stop,
        NoticeKind::Termination,
    ]);
    let parts = (kind, text(), option::of(timestamp()), availability());
    option::of(parts.prop_map(|(kind, reason, deadline, imposes)| Notice {
        kind,
        reason,
        deadline,
        imposes,
    }))
    .boxed()
}

pub(super) fn lifecycle() -> BoxedStrategy<Lifecycle> {
    (
        option::of(text()),
        option::of(text()),
        any::<Option<bool>>(),
        option::of(timestamp()),
        notice(),
        option::of(availability()),
    )
        .prop_map(
            |(instance, iam_role, eligible, role_changed_at, notice, availability_before)| {
                Lifecycle {
                    instance,
                    iam_role,
                    eligible,
                    role_changed_at,
                    notice,
                    availability_before,
                }
            },
        )
        .boxed()
}

pub(super) fn trust() -> BoxedStrategy<Option<AwsTrust>> {
    let parts = (text(), text(), vec(text(), 0..3), vec(text(), 0..3));
    option::of(
        parts.prop_map(|(name, account, manager_roles, worker_roles)| AwsTrust {
            name,
            account,
            manager_roles,
            worker_roles,
        }),
    )
    .boxed()
}

pub(super) fn autoscale() -> BoxedStrategy<Option<Autoscale>> {
    option::of(
        any::<(u32, u32, Option<u32>)>().prop_map(|(min, max, cpu_percent)| Autoscale {
            min,
            max,
            cpu_percent,
        }),
    )
    .boxed()
}

pub(super) fn scaling() -> BoxedStrategy<Option<Scaling>> {
    option::of((timestamp(), text()).prop_map(|(at, reason)| Scaling { at, reason })).boxed()
}

pub(super) fn commands() -> Vec<BoxedStrategy<Command>> {
    vec![
        (node_id(), version(), role())
            .prop_map(|(id, expected, role)| Command::SetRole { id, expected, role })
            .boxed(),
        (node_id(), notice())
            .prop_map(|(id, notice)| Command::SetNotice { id, notice })
            .boxed(),
        (node_id(), text(), text())
            .prop_map(|(id, instance, zone)| Command::SetInstance { id, instance, zone })
            .boxed(),
        (service_id(), version(), any::<u32>(), text())
            .prop_map(|(id, expected, replicas, reason)| Command::Autoscale {
                id,
                expected,
                replicas,
                reason,
            })
            .boxed(),
    ]
}

pub(super) fn scale_hosts() -> impl Strategy<Value = Option<ScaleHosts>> {
    option::of(proptest::sample::select(vec![
        ScaleHosts::Grow,
        ScaleHosts::Both,
    ]))
}

pub(super) fn host_scaling() -> impl Strategy<Value = Option<HostScaling>> {
    use HostPhase::{Growing, Refused, Shrinking, Steady, Stuck};
    let phase = proptest::sample::select(vec![Steady, Growing, Stuck, Shrinking, Refused]);
    let parts = (
        phase,
        any::<u32>(),
        option::of(node_id()),
        text(),
        timestamp(),
    );
    option::of(
        parts.prop_map(|(phase, capacity, leaving, reason, since)| HostScaling {
            phase,
            capacity,
            leaving,
            reason,
            since,
        }),
    )
}
