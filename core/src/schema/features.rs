//! The list of features that wait for an upgrade.

use super::{
    Asked, CHANGED_FILES, DEPLOYMENTS, FACTS, Feature, LIVE_BACKUPS, LOCAL_PATHS, ORIGINS,
    PORT_HISTORY, PREVIEWS, PROPERTIES, RECOVERY, RESTORES, SIDECAR_VOLUMES, VOLUME_FILES,
};
use crate::command::Command;
use crate::model::{DiskUser, Forward, LbPolicy, ProblemKind};

/// Every feature that was added after the first schema. A commit that adds a value, a field or a kind of object
/// also adds an entry here, whether users ask for it or nodes report it. A row of the table of settings needs none.
pub const FEATURES: &[Feature] = &[
    Feature {
        name: "`x-backup: postgres-continuous`",
        schema: 6,
        is_used: |asked| match asked {
            Asked::Service(spec) => spec.has_continuous_backup(),
            Asked::Command(Command::SetBackupSchedule { schedule, .. }) => schedule
                .as_ref()
                .is_some_and(|schedule| !schedule.wal.is_empty()),
            _ => false,
        },
    },
    PREVIEWS,
    // They are never refused: only services with default backups get test restores, and the leader leaves the rest out.
    Feature {
        name: "default backups",
        schema: crate::rules::DEFAULT_BACKUPS,
        is_used: |asked| match asked {
            Asked::Command(Command::SetBackupSchedule { schedule, .. }) => schedule
                .iter()
                .any(|schedule| schedule.skips_test_restores || !schedule.test_restores.is_empty()),
            Asked::Command(Command::NoteBackup(note)) => note.backup.rewritten_files.is_some(),
            _ => false,
        },
    },
    // Only managers see them, and only an instance gets such a command.
    Feature {
        name: "the instances of stacks",
        schema: crate::rules::STACK_INSTANCES,
        is_used: |asked| matches!(asked, Asked::Command(Command::StepStack(_))),
    },
    // Only managers see it, and only a service with such a record gets it.
    Feature {
        name: "the release of a host path",
        schema: crate::rules::host_paths::SCHEMA,
        is_used: |asked| matches!(asked, Asked::Command(Command::ReleaseHostPath { .. })),
    },
    // They are never refused: only a state with this schema leads to them.
    Feature {
        name: "the latest state, and repeated steps",
        schema: crate::rules::WHOLE_RESTORES,
        is_used: |asked| match asked {
            Asked::Command(Command::RepeatSteps { .. } | Command::EndRepeat { .. }) => true,
            Asked::Command(Command::SetBackupSchedule { schedule, .. }) => schedule
                .iter()
                .any(|schedule| schedule.latest_state.is_some()),
            _ => false,
        },
    },
    LIVE_BACKUPS,
    PROPERTIES,
    Feature {
        name: "`cluster update --metrics-allow`",
        schema: 5,
        is_used: |asked| matches!(asked, Asked::Command(Command::UpdateCluster { spec, .. }) if spec.metrics_allow.is_some()),
    },
    Feature {
        name: "`cluster update --task-ports-allow`",
        schema: crate::rules::private_ports::FILTER_SCHEMA,
        is_used: |asked| matches!(asked, Asked::Command(Command::UpdateCluster { spec, .. }) if !spec.task_ports_allow.is_empty()),
    },
    Feature {
        name: "the roles of tasks",
        schema: 5,
        is_used: |asked| matches!(asked, Asked::Command(Command::NotePrimary(_))),
    },
    Feature {
        name: "the MTU of a network",
        schema: 2,
        is_used: |asked| matches!(asked, Asked::Network(spec) if spec.mtu.is_some()),
    },
    Feature {
        name: "reports of impairments",
        schema: 2,
        is_used: |asked| matches!(asked, Asked::Problem(ProblemKind::Impaired(_))),
    },
    Feature {
        name: "reports of stopped daemons",
        schema: 2,
        is_used: |asked| matches!(asked, Asked::Problem(ProblemKind::Silent)),
    },
    Feature {
        name: "`cluster update --notify`",
        schema: 2,
        is_used: |asked| matches!(asked, Asked::Command(Command::PutNotifier(_))),
    },
    Feature {
        name: "a canary or a blue-green update",
        schema: 2,
        is_used: |asked| matches!(asked, Asked::Command(Command::StepRelease(_))),
    },
    Feature {
        name: "a schedule of backups",
        schema: 2,
        is_used: |asked| matches!(asked, Asked::Command(Command::SetBackupSchedule { .. })),
    },
    Feature {
        name: "`--backup-at` or `--backup-verify`",
        schema: crate::rules::RECOVERY,
        is_used: |asked| match asked {
            Asked::Command(Command::SetBackupSchedule { schedule, .. }) => {
                schedule.iter().any(|it| it.at.is_some() || it.verifies)
            }
            _ => false,
        },
    },
    // It is never refused: the leader records nothing about the destination under an earlier schema.
    Feature {
        name: "checks of the destination of backups",
        schema: crate::rules::CHECKED_BACKUPS,
        is_used: |asked| match asked {
            Asked::Command(Command::SetBackupSchedule { schedule, .. }) => {
                schedule.iter().any(|schedule| schedule.observed.is_some())
            }
            _ => false,
        },
    },
    Feature {
        name: "`cluster update --notify-ping`",
        schema: crate::rules::RECOVERY,
        is_used: |asked| matches!(asked, Asked::Command(Command::PutNotifier(it)) if it.ping.is_some()),
    },
    Feature {
        name: "a run of a job with triggers",
        schema: 2,
        is_used: |asked| matches!(asked, Asked::Command(Command::StepJob(_))),
    },
    Feature {
        name: "`pre_start`",
        schema: 2,
        is_used: |asked| matches!(asked, Asked::Service(spec) if !spec.pre_start.is_empty()),
    },
    Feature {
        name: "`swarmlet run`",
        schema: 2,
        is_used: |asked| matches!(asked, Asked::Service(spec) if spec.one_off.is_some()),
    },
    Feature {
        name: "a route by host name or path",
        schema: 2,
        is_used: |asked| match asked {
            Asked::Service(spec) => spec.ports.iter().any(|port| port.options.route.is_some()),
            _ => false,
        },
    },
    Feature {
        name: "the kernel path",
        schema: 2,
        is_used: |asked| match asked {
            Asked::Service(spec) => spec.ports.iter().any(|it| !it.options.forward.is_proxy()),
            Asked::Network(spec) => spec.forward == Forward::Kernel,
            _ => false,
        },
    },
    ORIGINS,
    // They are never refused: `defaults::choose` leaves them out, and older workers ignore them.
    Feature {
        name: "the defaults of version 0.2",
        schema: 2,
        is_used: |asked| match asked {
            Asked::Command(
                Command::CreateService { spec, .. } | Command::UpdateService { spec, .. },
            ) => spec.task.has_compose_defaults(),
            _ => false,
        },
    },
    Feature {
        name: "reports of full disks under mounts",
        schema: 2,
        is_used: |asked| {
            matches!(
                asked,
                Asked::Problem(ProblemKind::Disk {
                    user: DiskUser::Mount,
                    ..
                })
            )
        },
    },
    Feature {
        name: "reports of volumes",
        schema: 2,
        is_used: |asked| {
            matches!(
                asked,
                Asked::Command(
                    Command::ReportVolumes(_)
                        | Command::UseVolume(_)
                        | Command::RemoveVolumeCopy(_)
                )
            )
        },
    },
    // This entry also stands for the statuses of sidecars, which only tasks of such a service have.
    Feature {
        name: "a task of several containers",
        schema: 2,
        is_used: |asked| matches!(asked, Asked::Service(spec) if spec.task.has_sidecars()),
    },
    LOCAL_PATHS,
    RESTORES,
    Feature {
        name: "replacing the backup key",
        schema: crate::rules::RECOVERY,
        is_used: |asked| matches!(asked, Asked::Command(Command::ReplaceBackupKey(_))),
    },
    Feature {
        name: "storing images in the cluster",
        schema: 2,
        is_used: |asked| match asked {
            Asked::Service(spec) => !spec.task.blobs().is_empty(),
            _ => matches!(asked, Asked::Command(Command::ChangeImages(_))),
        },
    },
    FACTS,
    SIDECAR_VOLUMES,
    VOLUME_FILES,
    CHANGED_FILES,
    // It is never refused: `volumes::report` leaves the marks out, and only reports of changed files lead to the command.
    Feature {
        name: "the slot data of tasks",
        schema: crate::rules::SLOT_DATA,
        is_used: |asked| match asked {
            Asked::Command(Command::ReportVolumes(report)) => {
                report.present.iter().any(|copy| copy.left.is_some())
            }
            _ => matches!(asked, Asked::Command(Command::NameVolume { .. })),
        },
    },
    PORT_HISTORY,
    Feature {
        name: "a backup, restore or move of a volume",
        schema: 2,
        is_used: |asked| {
            matches!(
                asked,
                Asked::Command(Command::BeginOperation(_) | Command::StepOperation(_))
            )
        },
    },
    DEPLOYMENTS,
    Feature {
        name: "a secret in a variable",
        schema: 3,
        is_used: |asked| match asked {
            Asked::Service(spec) => spec
                .variables()
                .any(|(_, entry)| crate::model::secrets_in(entry).next().is_some()),
            _ => false,
        },
    },
    Feature {
        name: "`cluster update --scale-hosts`",
        schema: 3,
        is_used: |asked| match asked {
            Asked::Command(Command::UpdateCluster { spec, .. }) => {
                spec.scale_hosts.is_some() || spec.shrink_after.is_some()
            }
            _ => matches!(asked, Asked::Command(Command::ScaleHosts { .. })),
        },
    },
    Feature {
        name: "records of failed requests",
        schema: crate::rules::FAILED_REQUESTS,
        is_used: |asked| matches!(asked, Asked::Command(Command::NoteFailedRequests { .. })),
    },
    Feature {
        name: "records of unanswered requests",
        schema: crate::rules::UNANSWERED_REQUESTS,
        is_used: |asked| match asked {
            Asked::Command(Command::NoteFailedRequests { found, .. }) => {
                found.outage.is_some_and(|outage| outage.is_silence())
            }
            _ => false,
        },
    },
    Feature {
        name: "`--lb-policy cookie`",
        schema: 3,
        is_used: |asked| matches!(asked, Asked::Service(spec) if spec.lb.policy() == LbPolicy::Cookie),
    },
    Feature {
        name: "`x-backup` with `load`, `postgres` or `mariadb`",
        schema: crate::rules::RECOVERY,
        is_used: |asked| matches!(asked, Asked::Service(spec) if spec.has_load_marks()),
    },
    Feature {
        name: "a schedule with names, with `@`, or with a step such as `5/15`",
        schema: 4,
        is_used: |asked| match asked {
            Asked::Service(spec) => spec
                .triggers
                .schedule
                .iter()
                .any(|text| !crate::model::Calendar::is_numeric(text)),
            _ => false,
        },
    },
    RECOVERY,
    // Only managers see them. `apply` records neither gates nor former ports under an earlier schema.
    Feature {
        name: "the gates of deployments",
        schema: crate::rules::GATES,
        is_used: |asked| {
            matches!(
                asked,
                Asked::Command(Command::OpenGate { .. } | Command::HandOver { .. })
            )
        },
    },
];
