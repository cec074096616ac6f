//! Random commands and log entries.

use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use swarmlet_core::command::{Command, NewTask, Proposal};

use super::https::{account, certificate};
use super::*;

/// One strategy for each variant of [`Command`].
pub(crate) fn commands() -> Vec<BoxedStrategy<Command>> {
    let mut all = cluster_commands();
    all.extend(node_commands());
    all.extend(restoration::commands());
    all.push(stored_image::command());
    all.extend(volume_commands());
    all.extend(service_commands());
    all.push(backup_schedule::command());
    all.extend(task_commands());
    all.extend(lifecycle::commands());
    all.extend(deployment::commands());
    all
}

fn volume_commands() -> Vec<BoxedStrategy<Command>> {
    use swarmlet_core::model::{ReportedVolume, VolumeCopy, VolumeRemoval, VolumeReport};
    let copy = || {
        (text(), node_id(), text()).prop_map(|(name, node, identity)| {
            Box::new(VolumeCopy {
                name,
                node,
                identity,
            })
        })
    };
    let volume = (text(), text(), any::<u64>(), any::<bool>()).prop_map(
        |(name, identity, driver, is_shared)| ReportedVolume {
            left: (!is_shared).then(|| LeftCopy {
                at: Timestamp(driver),
                stack: name.clone(),
            }),
            stamp: is_shared.then(|| VolumeStamp {
                since: Timestamp(driver),
                identity: name.clone(),
                hostname: identity.clone(),
                data: (driver % 2 == 0).then_some(Timestamp(driver / 2)),
            }),
            name,
            identity,
            driver,
            is_shared,
        },
    );
    let removal =
        (text(), text(), version(), text()).prop_map(|(name, identity, requested, error)| {
            VolumeRemoval {
                name,
                identity,
                requested,
                error,
            }
        });
    vec![
        (
            node_id(),
            vec(volume, 0..3),
            vec(text(), 0..3),
            any::<bool>(),
            vec(removal, 0..3),
        )
            .prop_map(|(node, present, gone, is_partial, refused)| {
                Command::ReportVolumes(Box::new(VolumeReport {
                    node,
                    present,
                    gone,
                    is_partial,
                    refused,
                }))
            })
            .boxed(),
        copy().prop_map(Command::UseVolume).boxed(),
        any::<u64>()
            .prop_map(|number| Command::ReleaseHostPath {
                id: ServiceId::from_random(number.into()),
                path: Box::new(host_path(number)),
            })
            .boxed(),
        any::<u128>()
            .prop_map(|bits| Command::RepeatSteps {
                id: ServiceId::from_random(bits),
            })
            .boxed(),
        any::<u128>()
            .prop_map(|bits| Command::EndRepeat {
                id: ServiceId::from_random(bits),
            })
            .boxed(),
        copy().prop_map(Command::RemoveVolumeCopy).boxed(),
    ]
}

fn cluster_commands() -> Vec<BoxedStrategy<Command>> {
    vec![
        (cluster(), node())
            .prop_map(|(cluster, node)| Command::InitCluster {
                cluster: Box::new(cluster),
                node: Box::new(node),
            })
            .boxed(),
        (version(), cluster_spec())
            .prop_map(|(expected, spec)| Command::UpdateCluster { expected, spec })
            .boxed(),
        (role(), join_secret())
            .prop_map(|(role, secret)| Command::RotateJoinSecret { role, secret })
            .boxed(),
        (node_id(), any::<u64>())
            .prop_map(|(node, term)| Command::Lead(Leader { node, term }))
            .boxed(),
        any::<u32>()
            .prop_map(|schema| Command::RaiseSchema { schema })
            .boxed(),
    ]
}

fn node_commands() -> Vec<BoxedStrategy<Command>> {
    vec![
        node()
            .prop_map(|node| Command::AddNode {
                node: Box::new(node),
            })
            .boxed(),
        (node_id(), version(), node_spec())
            .prop_map(|(id, expected, spec)| Command::UpdateNode { id, expected, spec })
            .boxed(),
        (node_id(), description())
            .prop_map(|(id, description)| Command::DescribeNode {
                id,
                description: Box::new(description),
            })
            .boxed(),
        (node_id(), node_state(), text())
            .prop_map(|(id, state, message)| Command::ReportNode { id, state, message })
            .boxed(),
        (node_id(), vec(port_problem(), 0..3))
            .prop_map(|(id, problems)| Command::ReportPorts { id, problems })
            .boxed(),
        (node_id(), vec(problem(), 0..3))
            .prop_map(|(id, problems)| Command::ReportProblems { id, problems })
            .boxed(),
        (node_id(), option::of(manager()))
            .prop_map(|(id, manager)| Command::SetManager { id, manager })
            .boxed(),
        node_id().prop_map(|id| Command::RemoveNode { id }).boxed(),
        network()
            .prop_map(|network| Command::CreateNetwork {
                id: network.id,
                spec: network.spec,
            })
            .boxed(),
        network_id()
            .prop_map(|id| Command::RemoveNetwork { id })
            .boxed(),
        (file(), any::<bool>())
            .prop_map(|(file, replace)| Command::CreateFile {
                id: file.id,
                kind: file.kind,
                spec: file.spec,
                replace,
            })
            .boxed(),
        (file_id(), version(), labels())
            .prop_map(|(id, expected, labels)| Command::LabelFile {
                id,
                expected,
                labels,
            })
            .boxed(),
        file_id().prop_map(|id| Command::RemoveFile { id }).boxed(),
        file_id().prop_map(|id| Command::RetireFile { id }).boxed(),
        text()
            .prop_map(|name| Command::RemoveVolume { name })
            .boxed(),
        primary::note()
            .prop_map(|note| Command::NotePrimary(Box::new(note)))
            .boxed(),
        (service_id(), release::failed_requests())
            .prop_map(|(id, found)| Command::NoteFailedRequests {
                id,
                found: Box::new(found),
            })
            .boxed(),
        release::step()
            .prop_map(|step| Command::StepRelease(Box::new(step)))
            .boxed(),
        notifier::notifier()
            .prop_map(|new| Command::PutNotifier(Box::new(new)))
            .boxed(),
        operation::operation()
            .prop_map(|new| Command::BeginOperation(Box::new(new)))
            .boxed(),
        operation::step().prop_map(Command::StepOperation).boxed(),
        job_run::step().prop_map(Command::StepJob).boxed(),
        account()
            .prop_map(|account| Command::SetAcmeAccount(Box::new(account)))
            .boxed(),
        (certificate().prop_map(Box::new), version())
            .prop_map(|(certificate, account)| Command::PutCertificate {
                certificate,
                account,
            })
            .boxed(),
    ]
}

fn service_commands() -> Vec<BoxedStrategy<Command>> {
    vec![
        (service_id(), service_spec())
            .prop_map(|(id, spec)| Command::CreateService {
                id,
                spec: Box::new(spec),
            })
            .boxed(),
        (service_id(), version(), service_spec())
            .prop_map(|(id, expected, spec)| Command::UpdateService {
                id,
                expected,
                spec: Box::new(spec),
            })
            .boxed(),
        service_id()
            .prop_map(|id| Command::RemoveService { id })
            .boxed(),
        service_id()
            .prop_map(|id| Command::RemoveAndRetainService { id })
            .boxed(),
        service_id()
            .prop_map(|id| Command::DeleteService { id })
            .boxed(),
        (service_id(), version())
            .prop_map(|(id, expected)| Command::EndWait { id, expected })
            .boxed(),
        (service_id(), version(), any::<u32>())
            .prop_map(|(id, expected, moves)| Command::StartRebalance {
                id,
                expected,
                moves,
            })
            .boxed(),
        service_id()
            .prop_map(|id| Command::EndRebalance { id })
            .boxed(),
        (service_id(), version(), text())
            .prop_map(|(id, expected, message)| Command::RollbackService {
                id,
                expected,
                message,
            })
            .boxed(),
        (service_id(), version(), update_state(), text())
            .prop_map(|(id, expected, state, message)| Command::SetUpdateStatus {
                id,
                expected,
                state,
                message,
            })
            .boxed(),
    ]
}

fn task_commands() -> Vec<BoxedStrategy<Command>> {
    vec![
        new_task()
            .prop_map(|task| Command::CreateTask {
                task: Box::new(task),
            })
            .boxed(),
        (task_id(), version(), node_id())
            .prop_map(|(id, expected, node)| Command::AssignTask { id, expected, node })
            .boxed(),
        (task_id(), version(), text())
            .prop_map(|(id, expected, reason)| Command::ExplainTask {
                id,
                expected,
                reason,
            })
            .boxed(),
        task_id().prop_map(|id| Command::DrainTask { id }).boxed(),
        (task_id(), task_state())
            .prop_map(|(id, desired)| Command::SetDesired { id, desired })
            .boxed(),
        (task_id(), option::of(node_id()), task_status())
            .prop_map(|(id, by, status)| Command::ReportTask {
                id,
                by,
                status: Box::new(status),
            })
            .boxed(),
        task_id().prop_map(|id| Command::DeleteTask { id }).boxed(),
        (task_id(), version())
            .prop_map(|(id, expected)| Command::MoveTask { id, expected })
            .boxed(),
        task_id().prop_map(|id| Command::KeepTask { id }).boxed(),
    ]
}

fn new_task() -> impl Strategy<Value = NewTask> {
    let place = (any::<u32>(), option::of(node_id()), vec(task_id(), 0..3));
    let first = (task_id(), service_id(), version(), place);
    (first, task_state(), text(), restart_history()).prop_map(
        |((id, service, spec_version, (slot, home, replaces)), desired, message, restart)| {
            NewTask {
                id,
                service,
                spec_version,
                slot,
                home,
                replaces,
                desired,
                message,
                restart,
            }
        },
    )
}

pub(crate) fn proposal() -> impl Strategy<Value = Proposal> {
    let command = prop::strategy::Union::new(commands());
    let act = [(); 5]
        .map(|()| text())
        .prop_map(|[user, host, call, object, outcome]| Act {
            user,
            host,
            call,
            object,
            outcome,
        });
    let reasons = btree_map(0..4_usize, text(), 0..3);
    let parts = (timestamp(), vec(command, 0..4), reasons, vec(act, 0..2));
    parts.prop_map(|(at, commands, reasons, acts)| Proposal {
        acts,
        at,
        commands,
        reasons,
    })
}
