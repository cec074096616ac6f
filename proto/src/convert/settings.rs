//! Generated from core/src/model/settings/table.rs by `make generate`. Do not edit.

use swarmlet_core::model::settings::*;

use super::field::{mirrored, record, settings};
use crate::v1;

mirrored!(UnhealthyAction { Restart, Eject });
mirrored!(RestartCondition { Any, OnFailure, None });
mirrored!(Concurrency { Forbid, Queue });
mirrored!(MissedFires { One, Skip });
mirrored!(LbPolicy { RoundRobin, LeastConn, SourceHash, Cookie });
mirrored!(EndpointMode { Vip, Dnsrr });
mirrored!(FailureAction { Pause, Continue, Rollback });
mirrored!(UpdateOrder { StopFirst, StartFirst });
mirrored!(UpdateStrategy { Rolling, BlueGreen });
mirrored!(Promotion { Auto, Manual });
mirrored!(Strategy { Spread, Binpack });

record!(ContainerSettings {;
    hostname = hostname,
    user = user,
    workdir = workdir,
    stop_signal = stop_signal,
    stop_grace_period = stop_grace_period_ns,
    unhealthy_action = unhealthy_action,
    domainname = domainname,
    aws_role = aws_role,
    instance_metadata = instance_metadata
});
settings!(ContainerSettings);

record!(EngineSettings {;
    init = init,
    tty = tty,
    open_stdin = open_stdin,
    read_only = read_only,
    privileged = privileged,
    docker_socket = docker_socket,
    shm_size = shm_size,
    oom_score_adj = oom_score_adj,
    ipc = ipc,
    pid = pid,
    userns = userns,
    runtime = runtime
});
settings!(EngineSettings);

record!(HealthTiming {;
    interval = interval_ns,
    timeout = timeout_ns,
    start_period = start_period_ns,
    start_interval = start_interval_ns,
    retries = retries
});
settings!(HealthTiming);

record!(CheckTiming {;
    interval = interval_ns,
    timeout = timeout_ns,
    rise = rise,
    fall = fall,
    start_period = start_period_ns,
    host = host
});
settings!(CheckTiming);

record!(PrimaryCheck {;
    http = http,
    port = port,
    command = command
});
settings!(PrimaryCheck);

record!(RestartPolicy {;
    condition = condition,
    delay = delay_ns,
    max_attempts = max_attempts,
    window = window_ns
});
settings!(RestartPolicy);

record!(Triggers {;
    schedule = schedule,
    timezone = timezone,
    concurrency = concurrency,
    missed_fires = missed_fires,
    timeout = timeout_ns,
    manual = manual
});
settings!(Triggers);

record!(LbConfig {;
    policy = policy,
    prefer_local = prefer_local,
    prefer_zone = prefer_zone,
    outlier_detection = outlier_detection,
    drain_timeout = drain_timeout_ns,
    endpoint_mode = endpoint_mode
});
settings!(LbConfig);

record!(ReleaseConfig {;
    strategy = strategy,
    canary = canary,
    bake = bake_ns,
    warm_up = warm_up_ns,
    promote = promote,
    test = test,
    fail_on_5xx = fail_on_5xx
});
settings!(ReleaseConfig);

record!(UpdateConfig {;
    parallelism = parallelism,
    delay = delay_ns,
    monitor = monitor_ns,
    max_failure_ratio = max_failure_ratio,
    failure_action = failure_action,
    order = order,
    min_healthy_percent = min_healthy_percent,
    max_percent = max_percent,
    progress_deadline = progress_deadline_ns
});
settings!(UpdateConfig);

/// The settings that were added after schema 1: each one's schema, and its paths from `Snapshot`.
pub(super) const LATER: &[(u32, &[u32])] = &[
    (2, &[4, 5, 8, 1, 6, 190]), // ContainerSettings.domainname
    (2, &[4, 8, 8, 1, 6, 190]), // ContainerSettings.domainname
    (2, &[5, 7, 1, 6, 190]), // ContainerSettings.domainname
    (2, &[6, 1, 6, 190]), // ContainerSettings.domainname
    (2, &[160, 700, 11, 1, 6, 190]), // ContainerSettings.domainname
    (2, &[900, 12, 8, 1, 6, 190]), // ContainerSettings.domainname
    (2, &[900, 16, 8, 1, 6, 190]), // ContainerSettings.domainname
    (2, &[901, 3, 5, 2, 8, 1, 6, 190]), // ContainerSettings.domainname
    (3, &[4, 5, 8, 1, 6, 480]), // ContainerSettings.aws_role
    (3, &[4, 8, 8, 1, 6, 480]), // ContainerSettings.aws_role
    (3, &[5, 7, 1, 6, 480]), // ContainerSettings.aws_role
    (3, &[6, 1, 6, 480]), // ContainerSettings.aws_role
    (3, &[160, 700, 11, 1, 6, 480]), // ContainerSettings.aws_role
    (3, &[900, 12, 8, 1, 6, 480]), // ContainerSettings.aws_role
    (3, &[900, 16, 8, 1, 6, 480]), // ContainerSettings.aws_role
    (3, &[901, 3, 5, 2, 8, 1, 6, 480]), // ContainerSettings.aws_role
    (7, &[4, 5, 8, 1, 6, 1230]), // ContainerSettings.instance_metadata
    (7, &[4, 8, 8, 1, 6, 1230]), // ContainerSettings.instance_metadata
    (7, &[5, 7, 1, 6, 1230]), // ContainerSettings.instance_metadata
    (7, &[6, 1, 6, 1230]), // ContainerSettings.instance_metadata
    (7, &[160, 700, 11, 1, 6, 1230]), // ContainerSettings.instance_metadata
    (7, &[900, 12, 8, 1, 6, 1230]), // ContainerSettings.instance_metadata
    (7, &[900, 16, 8, 1, 6, 1230]), // ContainerSettings.instance_metadata
    (7, &[901, 3, 5, 2, 8, 1, 6, 1230]), // ContainerSettings.instance_metadata
    (2, &[4, 5, 8, 1, 30, 3, 6]), // CheckTiming.host
    (2, &[4, 8, 8, 1, 30, 3, 6]), // CheckTiming.host
    (2, &[5, 7, 1, 30, 3, 6]), // CheckTiming.host
    (2, &[6, 1, 30, 3, 6]), // CheckTiming.host
    (2, &[160, 700, 11, 1, 30, 3, 6]), // CheckTiming.host
    (2, &[900, 12, 8, 1, 30, 3, 6]), // CheckTiming.host
    (2, &[900, 16, 8, 1, 30, 3, 6]), // CheckTiming.host
    (2, &[901, 3, 5, 2, 8, 1, 30, 3, 6]), // CheckTiming.host
    (5, &[4, 5, 600, 1]), // PrimaryCheck.http
    (5, &[4, 8, 600, 1]), // PrimaryCheck.http
    (5, &[5, 600, 1]), // PrimaryCheck.http
    (5, &[900, 12, 600, 1]), // PrimaryCheck.http
    (5, &[900, 16, 600, 1]), // PrimaryCheck.http
    (5, &[901, 3, 5, 2, 600, 1]), // PrimaryCheck.http
    (5, &[4, 5, 600, 2]), // PrimaryCheck.port
    (5, &[4, 8, 600, 2]), // PrimaryCheck.port
    (5, &[5, 600, 2]), // PrimaryCheck.port
    (5, &[900, 12, 600, 2]), // PrimaryCheck.port
    (5, &[900, 16, 600, 2]), // PrimaryCheck.port
    (5, &[901, 3, 5, 2, 600, 2]), // PrimaryCheck.port
    (5, &[4, 5, 600, 3]), // PrimaryCheck.command
    (5, &[4, 8, 600, 3]), // PrimaryCheck.command
    (5, &[5, 600, 3]), // PrimaryCheck.command
    (5, &[900, 12, 600, 3]), // PrimaryCheck.command
    (5, &[900, 16, 600, 3]), // PrimaryCheck.command
    (5, &[901, 3, 5, 2, 600, 3]), // PrimaryCheck.command
    (2, &[4, 5, 340, 1]), // Triggers.schedule
    (2, &[4, 8, 340, 1]), // Triggers.schedule
    (2, &[900, 12, 340, 1]), // Triggers.schedule
    (2, &[900, 16, 340, 1]), // Triggers.schedule
    (2, &[901, 3, 5, 2, 340, 1]), // Triggers.schedule
    (2, &[4, 5, 340, 2]), // Triggers.timezone
    (2, &[4, 8, 340, 2]), // Triggers.timezone
    (2, &[900, 12, 340, 2]), // Triggers.timezone
    (2, &[900, 16, 340, 2]), // Triggers.timezone
    (2, &[901, 3, 5, 2, 340, 2]), // Triggers.timezone
    (2, &[4, 5, 340, 3]), // Triggers.concurrency
    (2, &[4, 8, 340, 3]), // Triggers.concurrency
    (2, &[900, 12, 340, 3]), // Triggers.concurrency
    (2, &[900, 16, 340, 3]), // Triggers.concurrency
    (2, &[901, 3, 5, 2, 340, 3]), // Triggers.concurrency
    (2, &[4, 5, 340, 4]), // Triggers.missed_fires
    (2, &[4, 8, 340, 4]), // Triggers.missed_fires
    (2, &[900, 12, 340, 4]), // Triggers.missed_fires
    (2, &[900, 16, 340, 4]), // Triggers.missed_fires
    (2, &[901, 3, 5, 2, 340, 4]), // Triggers.missed_fires
    (2, &[4, 5, 340, 5]), // Triggers.timeout
    (2, &[4, 8, 340, 5]), // Triggers.timeout
    (2, &[900, 12, 340, 5]), // Triggers.timeout
    (2, &[900, 16, 340, 5]), // Triggers.timeout
    (2, &[901, 3, 5, 2, 340, 5]), // Triggers.timeout
    (2, &[4, 5, 340, 6]), // Triggers.manual
    (2, &[4, 8, 340, 6]), // Triggers.manual
    (2, &[900, 12, 340, 6]), // Triggers.manual
    (2, &[900, 16, 340, 6]), // Triggers.manual
    (2, &[901, 3, 5, 2, 340, 6]), // Triggers.manual
    (4, &[4, 5, 10, 4]), // LbConfig.prefer_zone
    (4, &[4, 8, 10, 4]), // LbConfig.prefer_zone
    (4, &[900, 12, 10, 4]), // LbConfig.prefer_zone
    (4, &[900, 16, 10, 4]), // LbConfig.prefer_zone
    (4, &[901, 3, 5, 2, 10, 4]), // LbConfig.prefer_zone
    (4, &[4, 5, 10, 5]), // LbConfig.outlier_detection
    (4, &[4, 8, 10, 5]), // LbConfig.outlier_detection
    (4, &[900, 12, 10, 5]), // LbConfig.outlier_detection
    (4, &[900, 16, 10, 5]), // LbConfig.outlier_detection
    (4, &[901, 3, 5, 2, 10, 5]), // LbConfig.outlier_detection
    (2, &[4, 5, 380, 1]), // ReleaseConfig.strategy
    (2, &[4, 8, 380, 1]), // ReleaseConfig.strategy
    (2, &[900, 12, 380, 1]), // ReleaseConfig.strategy
    (2, &[900, 16, 380, 1]), // ReleaseConfig.strategy
    (2, &[901, 3, 5, 2, 380, 1]), // ReleaseConfig.strategy
    (2, &[4, 5, 380, 2]), // ReleaseConfig.canary
    (2, &[4, 8, 380, 2]), // ReleaseConfig.canary
    (2, &[900, 12, 380, 2]), // ReleaseConfig.canary
    (2, &[900, 16, 380, 2]), // ReleaseConfig.canary
    (2, &[901, 3, 5, 2, 380, 2]), // ReleaseConfig.canary
    (2, &[4, 5, 380, 3]), // ReleaseConfig.bake
    (2, &[4, 8, 380, 3]), // ReleaseConfig.bake
    (2, &[900, 12, 380, 3]), // ReleaseConfig.bake
    (2, &[900, 16, 380, 3]), // ReleaseConfig.bake
    (2, &[901, 3, 5, 2, 380, 3]), // ReleaseConfig.bake
    (2, &[4, 5, 380, 4]), // ReleaseConfig.warm_up
    (2, &[4, 8, 380, 4]), // ReleaseConfig.warm_up
    (2, &[900, 12, 380, 4]), // ReleaseConfig.warm_up
    (2, &[900, 16, 380, 4]), // ReleaseConfig.warm_up
    (2, &[901, 3, 5, 2, 380, 4]), // ReleaseConfig.warm_up
    (2, &[4, 5, 380, 5]), // ReleaseConfig.promote
    (2, &[4, 8, 380, 5]), // ReleaseConfig.promote
    (2, &[900, 12, 380, 5]), // ReleaseConfig.promote
    (2, &[900, 16, 380, 5]), // ReleaseConfig.promote
    (2, &[901, 3, 5, 2, 380, 5]), // ReleaseConfig.promote
    (2, &[4, 5, 380, 6]), // ReleaseConfig.test
    (2, &[4, 8, 380, 6]), // ReleaseConfig.test
    (2, &[900, 12, 380, 6]), // ReleaseConfig.test
    (2, &[900, 16, 380, 6]), // ReleaseConfig.test
    (2, &[901, 3, 5, 2, 380, 6]), // ReleaseConfig.test
    (4, &[4, 5, 380, 7]), // ReleaseConfig.fail_on_5xx
    (4, &[4, 8, 380, 7]), // ReleaseConfig.fail_on_5xx
    (4, &[900, 12, 380, 7]), // ReleaseConfig.fail_on_5xx
    (4, &[900, 16, 380, 7]), // ReleaseConfig.fail_on_5xx
    (4, &[901, 3, 5, 2, 380, 7]), // ReleaseConfig.fail_on_5xx
];
