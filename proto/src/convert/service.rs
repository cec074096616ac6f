//! Converts services.

use swarmlet_core::model::{
    Autoscale, Condition, Crash, Dependency, Gate, Milestone, Origins, PortSpec, Prerequisite,
    Rebalance, RestoredVolume, Scaling, Service, ServiceMode, ServiceRestarts, ServiceSpec,
    StepRepeat, UpdateStatus,
};

use super::Malformed;
use super::field::{Field, malformed, mirrored, nested, record, settings};
use crate::v1;
use crate::v1::service_spec::Mode;

mirrored!(Condition {
    Started,
    Healthy,
    Completed
});
mirrored!(StepRepeat { Undecided, Running });
record!(Dependency { service, condition });
mirrored!(Milestone {
    Steps,
    Promotion,
    Success,
    Takeover
});
record!(Prerequisite { service, milestone });
record!(Gate {
    deployment,
    after,
    replicas,
    is_closed
});
nested!(Dependency, Gate, Prerequisite);

impl Field<v1::FormerPorts> for Vec<PortSpec> {
    fn encode(&self) -> v1::FormerPorts {
        v1::FormerPorts {
            ports: self.iter().map(Into::into).collect(),
        }
    }

    fn decode(field: &str, value: v1::FormerPorts) -> Result<Self, Malformed> {
        Field::decode(field, value.ports)
    }
}

record!(Service {
    id, version, spec, spec_version, removing, previous_spec, update_status, rebalance, addresses, waiting,
    runs, scaling, gate, former_ports, prefers_start_first, failed_requests, is_retained, restored_volumes,
    stack_rollback_version, primary, restarts, has_slot_data, host_paths, step_repeat, has_default_backups;
    created_at = created_at_ms, updated_at = updated_at_ms
});
record!(ServiceRestarts {
    total,
    memory_kills,
    crashes,
    spec_version
});
settings!(ServiceRestarts);
record!(Crash { slot, is_out_of_memory; at = at_ms });
nested!(Crash);
record!(RestoredVolume { name, earlier_images; at = at_ms });
record!(Rebalance { moves_left; started_at = started_at_ms });
record!(Autoscale {
    min,
    max,
    cpu_percent
});
record!(Scaling { reason; at = at_ms });
nested!(
    Autoscale,
    RestoredVolume,
    Scaling,
    PortSpec,
    Rebalance,
    UpdateStatus
);
record!(ServiceSpec {
    name,
    labels,
    mode,
    autoscale,
    triggers,
    primary,
    task,
    ports,
    lb,
    update,
    release,
    rollback,
    depends_on,
    pre_start,
    one_off,
    docker_form,
    origins
});
nested!(ServiceSpec);
record!(Origins { by_hand, from_file });
settings!(Origins);

impl Field<Option<Mode>> for ServiceMode {
    fn encode(&self) -> Option<Mode> {
        Some(match *self {
            Self::Replicated { replicas } => Mode::Replicated(v1::Replicated { replicas }),
            Self::Global {} => Mode::Global(v1::Global {}),
            Self::ReplicatedJob {
                max_concurrent,
                total_completions,
            } => Mode::ReplicatedJob(v1::ReplicatedJob {
                max_concurrent,
                total_completions,
            }),
            Self::GlobalJob {} => Mode::GlobalJob(v1::GlobalJob {}),
        })
    }

    fn decode(field: &str, value: Option<Mode>) -> Result<Self, Malformed> {
        Ok(match value {
            Some(Mode::Replicated(v1::Replicated { replicas })) => Self::Replicated { replicas },
            Some(Mode::Global(v1::Global {})) => Self::Global {},
            Some(Mode::ReplicatedJob(job)) => Self::ReplicatedJob {
                max_concurrent: job.max_concurrent,
                total_completions: job.total_completions,
            },
            Some(Mode::GlobalJob(v1::GlobalJob {})) => Self::GlobalJob {},
            None => return Err(malformed(field, "missing, or unknown")),
        })
    }
}
