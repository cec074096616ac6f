//! Random deployments, and their commands.

use swarmlet_core::command::Command;
use swarmlet_core::model::{
    BackupLease, CreatedVolume, Expiry, OperationId, Provenance, StackAction, StackInstance,
    StackPhase, StackStep,
};

use super::*;

fn lease_id() -> impl Strategy<Value = OperationId> {
    any::<u128>().prop_map(OperationId::from_random)
}

fn deployment_id() -> impl Strategy<Value = DeploymentId> {
    any::<u128>().prop_map(DeploymentId::from_random)
}

fn failure() -> impl Strategy<Value = Option<Failure>> {
    let parts = (text(), text(), option::of(task_id()));
    option::of(parts.prop_map(|(service, reason, task)| Failure {
        service,
        reason,
        task,
    }))
}

pub(super) fn gate() -> impl Strategy<Value = Gate> {
    let milestones = [
        Milestone::Steps,
        Milestone::Promotion,
        Milestone::Success,
        Milestone::Takeover,
    ];
    let prerequisite = (text(), one_of(&milestones))
        .prop_map(|(service, milestone)| Prerequisite { service, milestone });
    (any::<(u32, Option<u32>, bool)>(), vec(prerequisite, 0..3)).prop_map(
        |((deployment, replicas, is_closed), after)| Gate {
            deployment,
            after,
            replicas,
            is_closed,
        },
    )
}

fn change() -> BoxedStrategy<StackChange> {
    prop_oneof![
        network().prop_map(|Network { id, spec, .. }| StackChange::PutNetwork { id, spec }),
        file().prop_map(|StoredFile { id, kind, spec, .. }| StackChange::PutFile {
            id,
            kind,
            spec
        }),
        file_id().prop_map(StackChange::RestoreFile),
        file_id().prop_map(StackChange::RetireFile),
        (service_id(), gate()).prop_map(|(id, Gate { after, .. })| StackChange::Gate { id, after }),
        (service_id(), service_spec().boxed()).prop_map(|(id, spec)| StackChange::PutService {
            id,
            spec: Box::new(spec)
        }),
        service_id().prop_map(StackChange::RemoveService),
    ]
    .boxed()
}

fn new_deployment() -> impl Strategy<Value = NewDeployment> {
    let numbers = any::<(u32, u32, Option<u32>, bool)>();
    let provenance = (text(), any::<bool>(), text(), option::of(timestamp()));
    let provenance = provenance.prop_map(|(commit, is_dirty, message, began_at)| Provenance {
        commit,
        is_dirty,
        message,
        began_at,
    });
    (
        deployment_id(),
        text(),
        text(),
        provenance.boxed(),
        numbers,
        duration(),
        option::of(0..3_u64).prop_map(swarmlet_proto::expiry_change),
    )
        .prop_map(
            |(
                id,
                stack,
                user,
                provenance,
                (number, changes, restores, rolls_back),
                patience,
                expiry,
            )| {
                NewDeployment {
                    id,
                    stack,
                    number,
                    user,
                    provenance,
                    changes,
                    restores,
                    rolls_back,
                    patience,
                    expiry,
                }
            },
        )
}

pub(crate) fn deployment() -> impl Strategy<Value = Deployment> {
    use DeploymentState::{Failed, RolledBack, Running, Succeeded};
    let action = one_of(&[
        AppliedAction::Created,
        AppliedAction::Updated,
        AppliedAction::Removed,
    ]);
    let applied =
        (text(), text(), action).prop_map(|(kind, name, action)| Applied { kind, name, action });
    let result = (
        option::of(timestamp()),
        one_of(&[Running, Succeeded, Failed, RolledBack]),
        failure(),
    );
    let lists = (
        vec(service_spec().boxed(), 0..3),
        vec(file_id(), 0..3),
        vec(applied, 0..3),
        vec(text(), 0..3),
    );
    (new_deployment(), timestamp(), result, lists).prop_map(
        |(new, started_at, (ended_at, state, failure), (services, files, applied, completed))| {
            Deployment {
                id: new.id,
                stack: new.stack,
                number: new.number,
                user: new.user,
                provenance: new.provenance,
                started_at,
                first_start: ended_at.map(|_| started_at),
                ended_at,
                state,
                failure,
                restores: new.restores,
                rolls_back: new.rolls_back,
                patience: new.patience,
                others: services.iter().skip(1).cloned().collect(),
                services,
                files,
                applied,
                completed,
            }
        },
    )
}

pub(crate) fn staged() -> impl Strategy<Value = Staged> {
    (deployment_id(), timestamp(), vec(change(), 0..3)).prop_map(|(id, at, changes)| Staged {
        id,
        at,
        changes,
    })
}

pub(crate) fn stack() -> impl Strategy<Value = StackInstance> {
    use StackPhase::{Deleted, Deleting, Removed, Running};
    let expiry = (
        duration(),
        duration(),
        timestamp(),
        version(),
        any::<bool>(),
    );
    let expiry =
        expiry.prop_map(
            |(lifetime, remaining, counted_at, renewed, is_suspended)| Expiry {
                lifetime,
                remaining,
                counted_at,
                renewed,
                is_suspended,
            },
        );
    let volume =
        (text(), node_id(), option::of(text())).prop_map(|(name, node, identity)| CreatedVolume {
            name,
            node,
            identity,
        });
    let backup = (lease_id(), text(), timestamp()).prop_map(|(id, volume, until)| BackupLease {
        id,
        volume,
        until,
    });
    let times = (timestamp(), option::of(timestamp()), timestamp());
    let phase = one_of(&[Running, Removed, Deleting, Deleted]);
    (
        deployment_id(),
        text(),
        phase,
        times,
        (option::of(expiry), any::<bool>()),
        vec(volume, 0..3),
        vec(backup, 0..3),
    )
        .prop_map(
            |(
                id,
                name,
                phase,
                (since, ended_at, built_until),
                (expiry, began_as_preview),
                volumes,
                backups,
            )| StackInstance {
                id,
                name,
                phase,
                since,
                ended_at,
                built_until,
                expiry,
                began_as_preview,
                volumes,
                backups,
            },
        )
}

fn stack_action() -> impl Strategy<Value = StackAction> {
    prop_oneof![
        (version(), duration())
            .prop_map(|(renewed, remaining)| StackAction::CountDown { renewed, remaining }),
        any::<bool>().prop_map(|opens_routes| StackAction::Delete { opens_routes }),
        text().prop_map(StackAction::Keep),
        (lease_id(), text()).prop_map(|(id, volume)| StackAction::RenewBackup { id, volume }),
        lease_id().prop_map(StackAction::EndBackup),
        one_of(&[StackAction::Finish, StackAction::Forget]),
    ]
}

pub(super) fn commands() -> Vec<BoxedStrategy<Command>> {
    vec![
        (service_id(), deployment_id())
            .prop_map(|(id, deployment)| Command::OpenGate { id, deployment })
            .boxed(),
        (service_id(), version())
            .prop_map(|(id, expected)| Command::HandOver { id, expected })
            .boxed(),
        (service_id(), ".*", ".*")
            .prop_map(|(id, owner, path)| Command::NameVolume { id, owner, path })
            .boxed(),
        (deployment_id(), any::<u32>(), change())
            .prop_map(|(id, position, change)| Command::StageChange {
                id,
                position,
                change: Box::new(change),
            })
            .boxed(),
        deployment_id()
            .prop_map(|id| Command::DiscardStaged { id })
            .boxed(),
        new_deployment()
            .prop_map(|new| Command::StartDeployment(Box::new(new)))
            .boxed(),
        (deployment_id(), failure(), any::<bool>(), vec(text(), 0..3))
            .prop_map(|(id, failure, rolls_back, completed)| {
                Command::EndDeployment(Box::new(DeploymentEnd {
                    id,
                    failure,
                    rolls_back,
                    completed,
                }))
            })
            .boxed(),
        (deployment_id(), stack_action())
            .prop_map(|(id, action)| Command::StepStack(StackStep { id, action }))
            .boxed(),
        text()
            .prop_map(|stack| Command::ForgetStack { stack })
            .boxed(),
    ]
}
