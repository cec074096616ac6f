//! Applies commands to the state.
//!
//! `apply` is deterministic: the proposal contains all ids and times, so that every replica reaches the same
//! state. The state may have changed between the proposer's decision and its turn in the log. `apply` therefore
//! checks the proposer's assumptions again: the version it saw, that the task is still pending, that it still
//! fits. Stale commands are refused, and the deciders decide again.
//!
//! `apply` does not check whether a specification is well-formed. That happens before the proposal, because two
//! versions of the program may have different rules, and their replicas would diverge.
//!
//! A command that changes nothing succeeds without a changed object and a new version, so that repeated reports cost
//! nothing.

mod backup_schedule;
mod certificate;
mod cluster;
mod deployment;
mod failure;
mod file;
mod first_start;
mod format_1;
mod gate;
mod history;
mod host_path;
mod image;
mod job_run;
mod members;
mod network;
mod node;
mod notifier;
mod operation;
mod primary;
mod rebalance;
mod rejection;
mod release;
mod restarts;
mod restore;
mod restored_volume;
mod service;
mod slot_data;
mod stack;
mod task;
#[cfg(test)]
mod tests;
pub(crate) mod update;
mod volume;
mod volume_report;

pub use format_1::leave_format_1;
pub(crate) use image::expect_blobs;
pub use rejection::{NothingBefore, Rejection, RejectionKind};
pub(crate) use restore::is_usable;
pub(crate) use stack::check_deployment;

use crate::changed::Changed;
use crate::command::{Command, Proposal};
use crate::model::{Timestamp, Version};
use crate::state::State;
use service::PortCheck;

/// The result of one command.
pub type Outcome = Result<Vec<Changed>, Rejection>;

/// Version and time of a change.
#[derive(Debug, Clone, Copy)]
struct Change {
    index: Version,
    at: Timestamp,
}

/// Applies a log entry. The results have the order of the commands. A refused command leaves the state unchanged
/// and does not affect the others.
pub fn apply(state: &mut State, index: Version, proposal: &Proposal) -> Vec<Outcome> {
    state.version = index;
    // A new leader may not know the cluster's time yet. Its entries must not be older than earlier ones.
    state.time = state.time.max(proposal.at);
    let change = Change {
        index,
        at: state.time,
    };
    let commands = proposal.commands.iter();
    let outcomes = commands.map(|command| one(state, change, command));
    let outcomes = outcomes.collect();
    if state.is_format_1() {
        // Its snapshots have no time, and a manager that applies the log must reach the same state.
        state.time = Timestamp(0);
    }
    outcomes
}

#[expect(clippy::too_many_lines, reason = "one arm for each command")]
fn one(state: &mut State, change: Change, command: &Command) -> Outcome {
    if let Command::InitCluster { cluster, node } = command {
        return cluster::init(state, change, cluster, node);
    }
    if state.cluster.is_none() {
        return Err(Rejection::NoCluster);
    }
    match command {
        Command::InitCluster { .. } => Err(Rejection::ClusterExists),
        Command::UpdateCluster { expected, spec } => {
            cluster::update(state, change, *expected, spec)
        }
        Command::RotateJoinSecret { role, secret } => {
            cluster::rotate_secret(state, change, *role, secret)
        }
        Command::ShowBackupKey => restore::show_key(state, change),
        Command::ScaleHosts { expected, scaling } => {
            cluster::scale_hosts(state, change, *expected, scaling.as_ref())
        }
        Command::ReplaceBackupKey(key) => restore::replace_key(state, change, key),
        Command::Restore(restoration) => restore::restore(state, change, restoration),
        Command::NoteBackup(note) => Ok(volume::note_backup(state, change, note)),
        Command::RepeatSteps { id } => restore::repeat_steps(state, change, id),
        Command::EndRepeat { id } => restore::end_repeat(state, change, id),
        Command::EndReturn { volume } => restore::end_return(state, change, volume),
        Command::PutNotifier(new) => notifier::put(state, change, new),
        Command::Lead(leader) => cluster::lead(state, leader),
        Command::RaiseSchema { schema } => cluster::raise_schema(state, change, *schema),

        Command::AddNode { node } => node::add(state, change, node),
        Command::UpdateNode { id, expected, spec } => {
            node::update(state, change, id, *expected, spec)
        }
        Command::SetRole { id, expected, role } => {
            node::set_role(state, change, id, *expected, *role)
        }
        Command::SetNotice { id, notice } => node::set_notice(state, change, id, notice.as_ref()),
        Command::SetInstance { id, instance, zone } => {
            node::set_instance(state, change, id, instance, zone)
        }
        Command::DescribeNode { id, description } => node::describe(state, change, id, description),
        Command::ReportNode {
            id,
            state: reported,
            message,
        } => node::report(state, change, id, *reported, message),
        Command::ReportPorts { id, problems } => node::report_ports(state, change, id, problems),
        Command::ReportProblems { id, problems } => {
            node::report_problems(state, change, id, problems)
        }
        Command::SetManager { id, manager } => {
            node::set_manager(state, change, id, manager.as_ref())
        }
        Command::RemoveNode { id } => node::remove(state, change, id),

        Command::CreateNetwork { id, spec } => network::create(state, change, id, spec),
        Command::RemoveNetwork { id } => network::remove(state, id),

        Command::CreateFile {
            id,
            kind,
            spec,
            replace,
        } => file::create(state, change, id, *kind, spec, *replace),
        Command::LabelFile {
            id,
            expected,
            labels,
        } => file::label(state, change, id, *expected, labels),
        Command::RemoveFile { id } => file::remove(state, id),
        Command::RetireFile { id } => file::retire(state, change, id),
        Command::ChangeImages(what) => image::change(state, change, what),
        Command::ReportVolumes(report) => volume_report::report(state, change, report),
        Command::UseVolume(copy) => operation::check_free(state, &copy.name)
            .and_then(|()| volume_report::choose(state, change, copy)),
        Command::RemoveVolumeCopy(copy) => operation::check_free(state, &copy.name)
            .and_then(|()| volume_report::remove(state, change, copy)),
        Command::RemoveVolume { name } => {
            operation::check_free(state, name).and_then(|()| volume::remove(state, name))
        }
        Command::BeginOperation(new) => operation::begin(state, change, new),
        Command::StepOperation(step) => operation::step(state, change, step),

        Command::SetBackupSchedule { expected, schedule } => {
            backup_schedule::set(state, change, *expected, schedule.as_deref())
        }
        Command::SetAcmeAccount(account) => certificate::set_account(state, change, account),
        Command::PutCertificate {
            certificate,
            account,
        } => certificate::put(state, change, certificate, *account),

        Command::CreateService { id, spec } => {
            service::create(state, change, id, spec, PortCheck::Now)
        }
        Command::UpdateService { id, expected, spec } => {
            update::set_spec(state, change, id, *expected, spec, PortCheck::Now)
        }
        Command::Autoscale {
            id,
            expected,
            replicas,
            reason,
        } => service::autoscale(state, change, id, *expected, *replicas, reason),
        Command::RollbackService {
            id,
            expected,
            message,
        } => update::roll_back(state, change, id, *expected, message),
        Command::SetUpdateStatus {
            id,
            expected,
            state: reached,
            message,
        } => update::end(state, change, id, *expected, *reached, message),
        Command::ReleaseHostPath { id, path } => host_path::release(state, id, path),
        Command::NoteFailedRequests { id, found } => {
            service::note_failed_requests(state, id, found)
        }
        Command::NotePrimary(note) => primary::note(state, change, note),
        Command::StepRelease(step) => release::step(state, change, step),
        Command::OpenGate { id, deployment } => gate::open(state, change, id, deployment),
        Command::HandOver { id, expected } => gate::hand_over(state, change, id, *expected),
        Command::NameVolume { id, owner, path } => {
            slot_data::name_volume(state, change, id, owner, path)
        }
        Command::EndWait { id, expected } => update::end_wait(state, change, id, *expected),
        Command::StepJob(step) => job_run::step(state, change, step),
        Command::StartRebalance {
            id,
            expected,
            moves,
        } => rebalance::start(state, change, id, *expected, *moves),
        Command::EndRebalance { id } => rebalance::end(state, change, id),
        Command::RemoveService { id } => {
            service::remove(state, change, id).inspect(|_| stack::note_ends(state, change))
        }
        Command::RemoveAndRetainService { id } => service::remove_and_retain(state, change, id)
            .inspect(|_| stack::note_ends(state, change)),
        Command::DeleteService { id } => service::delete(state, change, id),

        Command::StageChange {
            id,
            position,
            change: part,
        } => deployment::stage(state, change, id, *position, part),
        Command::DiscardStaged { id } => deployment::discard(state, id),
        Command::StartDeployment(new) => deployment::start(state, change, new),
        Command::EndDeployment(end) => deployment::end(state, change, end),
        Command::ForgetStack { stack: name } => {
            deployment::forget_stack(state, name).inspect(|_| stack::note_ends(state, change))
        }
        Command::StepStack(step) => stack::step(state, change, step),

        Command::CreateTask { task } => task::create(state, change, task),
        Command::AssignTask { id, expected, node } => {
            task::assign(state, change, id, *expected, node)
        }
        Command::ExplainTask {
            id,
            expected,
            reason,
        } => task::explain(state, change, id, *expected, reason),
        Command::DrainTask { id } => task::drain(state, change, id),
        Command::MoveTask { id, expected } => rebalance::move_task(state, change, id, *expected),
        Command::KeepTask { id } => rebalance::keep_task(state, change, id),
        Command::SetDesired { id, desired } => task::set_desired(state, change, id, *desired),
        Command::ReportTask { id, by, status } => {
            task::report(state, change, id, by.as_ref(), status)
        }
        Command::DeleteTask { id } => task::delete(state, id),
    }
}
