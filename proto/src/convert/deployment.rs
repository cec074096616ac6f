//! Converts deployments and verdicts.

use swarmlet_core::model::{
    Applied, AppliedAction, Deployment, DeploymentEnd, DeploymentState, Failure, NewDeployment,
    Provenance, StackChange, Staged,
};
use swarmlet_core::verdict::{
    Aim, Goal, JobProgress, Progress, Report, ServedPort, SlotProgress, Verdict,
};

use super::Malformed;
use super::field::{Field, Result, malformed, mirrored, nested, record, settings};
use crate::v1;
use crate::v1::service_report::Verdict as Ended;
use crate::v1::stack_change::Kind;

mirrored!(DeploymentState {
    Running,
    Succeeded,
    Failed,
    RolledBack
});
mirrored!(AppliedAction {
    Created,
    Updated,
    Removed
});
mirrored!(Aim {
    Tasks,
    Update,
    Rollback
});

record!(Deployment {
    id, stack, number, user, provenance, state, failure, restores, rolls_back, services, others, files, applied, completed;
    started_at = started_at_ms, ended_at = ended_at_ms, first_start = first_start_ms, patience = patience_ns
});
record!(Provenance { commit, is_dirty, message; began_at = began_at_ms });
settings!(Provenance);
record!(Failure { service, reason; task = task_id });
record!(Applied { kind, name, action });
record!(Staged { id, changes; at = at_ms });
record!(NewDeployment { id, stack, number, user, provenance, changes, restores, rolls_back; patience = patience_ns, expiry = lifetime_ns });
record!(DeploymentEnd {
    id,
    failure,
    rolls_back,
    completed
});
record!(Goal { aim; since = since_ms, earlier_update = earlier_update_ms, patience = patience_ns });
record!(Progress {
    name, total, running, relieving, slots, waits_for, rolling_back, release, by_node, nowhere, job, outlook,
    running_work, advice;
    watching = watching_ns
});
record!(JobProgress { completed, at_once });
record!(SlotProgress {
    position,
    node,
    state,
    error
});
record!(ServedPort {
    published,
    protocol,
    is_local,
    has_tls,
    answers
});
nested!(
    Applied,
    Failure,
    JobProgress,
    Progress,
    ServedPort,
    SlotProgress,
    StackChange
);

impl Field<u64> for usize {
    fn encode(&self) -> u64 {
        *self as u64
    }

    fn decode(field: &str, value: u64) -> Result<Self> {
        Self::try_from(value).map_err(|error| malformed(field, error))
    }
}

impl From<&StackChange> for v1::StackChange {
    fn from(change: &StackChange) -> Self {
        let kind = match change {
            StackChange::PutNetwork { id, spec } => Kind::PutNetwork(v1::PutNetwork {
                id: id.encode(),
                spec: Some(spec.into()),
            }),
            StackChange::PutFile { id, kind, spec } => Kind::PutFile(v1::PutFile {
                id: id.encode(),
                kind: kind.encode(),
                spec: Some(spec.into()),
            }),
            StackChange::RestoreFile(id) => Kind::RestoreFile(id.encode()),
            StackChange::RetireFile(id) => Kind::RetireFile(id.encode()),
            StackChange::PutService { id, spec } => Kind::PutService(v1::PutService {
                id: id.encode(),
                spec: Some(spec.as_ref().into()),
            }),
            StackChange::RemoveService(id) => Kind::RemoveService(id.encode()),
            StackChange::Gate { id, after } => Kind::Gate(v1::PutGate {
                id: id.encode(),
                after: after.encode(),
            }),
        };
        Self { kind: Some(kind) }
    }
}

impl TryFrom<v1::StackChange> for StackChange {
    type Error = Malformed;

    fn try_from(message: v1::StackChange) -> Result<Self> {
        let unknown = || malformed("kind", "missing, or unknown");
        Ok(match message.kind.ok_or_else(unknown)? {
            Kind::PutNetwork(put) => Self::PutNetwork {
                id: Field::decode("id", put.id)?,
                spec: super::field::required("spec", put.spec)?,
            },
            Kind::PutFile(put) => Self::PutFile {
                id: Field::decode("id", put.id)?,
                kind: Field::decode("kind", put.kind)?,
                spec: Field::decode("spec", put.spec)?,
            },
            Kind::RestoreFile(id) => Self::RestoreFile(Field::decode("restore_file", id)?),
            Kind::RetireFile(id) => Self::RetireFile(Field::decode("retire_file", id)?),
            Kind::PutService(put) => Self::PutService {
                id: Field::decode("id", put.id)?,
                spec: Field::decode("spec", put.spec)?,
            },
            Kind::RemoveService(id) => Self::RemoveService(Field::decode("remove_service", id)?),
            Kind::Gate(put) => Self::Gate {
                id: Field::decode("id", put.id)?,
                after: Field::decode("after", put.after)?,
            },
        })
    }
}

impl From<&Report> for v1::ServiceReport {
    fn from(report: &Report) -> Self {
        Self {
            verdict: match &report.verdict {
                Verdict::Open => None,
                Verdict::Converged => Some(Ended::Converged(true)),
                Verdict::Failed(failure) => Some(Ended::Failed(failure.into())),
            },
            progress: report.progress.encode(),
            ports: report.ports.encode(),
            warnings: report.warnings.clone(),
            notes: report.notes.clone(),
        }
    }
}

impl TryFrom<v1::ServiceReport> for Report {
    type Error = Malformed;

    fn try_from(message: v1::ServiceReport) -> Result<Self> {
        Ok(Self {
            verdict: match message.verdict {
                None => Verdict::Open,
                Some(Ended::Converged(_)) => Verdict::Converged,
                Some(Ended::Failed(failure)) => Verdict::Failed(Field::decode("failed", failure)?),
            },
            progress: Field::decode("progress", message.progress)?,
            ports: Field::decode("ports", message.ports)?,
            warnings: message.warnings,
            notes: message.notes,
        })
    }
}
