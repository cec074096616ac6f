//! Random specifications of services and their tasks. The large ones are boxed, because those of a whole snapshot
//! would overflow the stack of a test.

use swarmlet_core::model::{LocalKind as Kind, LocalPath, OneOff, OneOffCommand};

use super::*;

pub(super) fn resources() -> impl Strategy<Value = Resources> {
    let generic = btree_map(text(), any::<u64>(), 0..3);
    (any::<[u64; 3]>(), generic).prop_map(|([nano_cpus, memory_bytes, pids], generic)| Resources {
        nano_cpus,
        memory_bytes,
        pids,
        generic,
    })
}

pub(super) fn health() -> impl Strategy<Value = HealthCheck> {
    let test = prop_oneof![
        Just(HealthTest::Inherit),
        text().prop_map(HealthTest::Shell),
        vec(text(), 0..3).prop_map(HealthTest::Exec),
        Just(HealthTest::Disabled),
    ];
    (test, group()).prop_map(|(test, timing)| HealthCheck { test, timing })
}

pub(super) fn mount() -> impl Strategy<Value = Mount> {
    let kind = one_of(&[MountKind::Bind, MountKind::Volume, MountKind::Tmpfs]);
    (kind, text(), text(), any::<bool>(), mount_options()).prop_map(
        |(kind, source, target, read_only, options)| Mount {
            kind,
            source,
            target,
            read_only,
            options,
        },
    )
}

fn local_path() -> impl Strategy<Value = LocalPath> {
    let kind = one_of(&[Kind::Directory, Kind::ReadOnly, Kind::Writable, Kind::Kept]);
    (text(), kind, any::<[u32; 3]>(), option::of(mount()))
        .prop_map(|(target, kind, [uid, gid, mode], earlier)| LocalPath {
            target,
            kind,
            uid,
            gid,
            mode,
            earlier,
        })
        .boxed()
}

fn sidecar() -> impl Strategy<Value = Sidecar> {
    let amounts = (resources(), resources());
    let after = vec(dependency(), 0..2);
    (
        text(),
        amounts,
        option::of(log_driver()),
        after,
        any::<bool>(),
    )
        .prop_map(
            |(name, (limits, reservations), log_driver, after, may_complete)| Sidecar {
                name,
                resources: ResourceRequirements {
                    limits,
                    reservations,
                },
                log_driver,
                after,
                may_complete,
            },
        )
        .boxed()
}

pub(super) fn container() -> impl Strategy<Value = ContainerSpec> {
    let list = || vec(text(), 0..3);
    let first = (text(), list(), list(), list(), labels());
    let second = (
        (
            vec(mount(), 0..2),
            references(),
            references(),
            vec(local_path(), 0..2),
        ),
        option::of(health()),
        option::of(text().prop_map(RegistryAuth)),
        option::of(check::check()),
        group::<ContainerSettings>(),
        vec(platform(), 0..3),
        engine_options(),
    );
    let third = (option::of(stored_image::content()), option::of(sidecar()));
    (first, second, third)
        .prop_map(|(first, second, (stored_image, sidecar))| {
            let (image, entrypoint, args, env, labels) = first;
            let (files, health, registry_auth, check, settings, platforms, engine) = second;
            let (mounts, secrets, configs, local) = files;
            ContainerSpec {
                image,
                entrypoint,
                args,
                env,
                labels,
                mounts,
                secrets,
                configs,
                local,
                health,
                registry_auth,
                stored_image,
                check,
                sidecar,
                settings,
                platforms,
                engine,
            }
        })
        .boxed()
}

pub(super) fn placement() -> impl Strategy<Value = Placement> {
    let op = one_of(&[ConstraintOp::Equal, ConstraintOp::NotEqual]);
    let constraint =
        (text(), op, text()).prop_map(|(key, op, value)| Constraint { key, op, value });
    let preferences = ["node.labels.zone", "engine.labels.rack", "node.hostname"];
    let preference =
        one_of(&preferences).prop_map(|attribute| Preference::spread(attribute).unwrap());
    (
        vec(constraint, 0..3),
        vec(preference, 0..3),
        any::<u32>(),
        vec(platform(), 0..3),
        option::of(one_of(&[Order::Spread, Order::Binpack])),
    )
        .prop_map(
            |(constraints, preferences, max_replicas, platforms, strategy)| Placement {
                constraints,
                preferences,
                max_replicas,
                platforms,
                strategy,
            },
        )
}

pub(super) fn log_driver() -> impl Strategy<Value = LogDriver> {
    (text(), labels()).prop_map(|(name, options)| LogDriver { name, options })
}

pub(super) fn task_spec() -> impl Strategy<Value = TaskSpec> {
    (
        vec(container(), 0..3),
        resources(),
        resources(),
        group::<RestartPolicy>(),
        placement(),
        any::<u64>(),
        (option::of(log_driver()), attachments(), any::<u32>()),
    )
        .prop_map(
            |(containers, limits, reservations, restart, placement, force_update, others)| {
                let (log_driver, networks, defaults) = others;
                TaskSpec {
                    containers,
                    resources: ResourceRequirements {
                        limits,
                        reservations,
                    },
                    restart,
                    placement,
                    force_update,
                    defaults,
                    log_driver,
                    networks,
                }
            },
        )
        .boxed()
}

pub(super) fn service_spec() -> impl Strategy<Value = ServiceSpec> {
    (
        (text(), text(), origins()),
        labels(),
        (service_mode(), lifecycle::autoscale(), group::<Triggers>()),
        task_spec(),
        (vec(port_spec(), 0..3), vec(dependency(), 0..3), one_offs()),
        (
            group::<LbConfig>(),
            group::<ReleaseConfig>(),
            group::<PrimaryCheck>(),
        ),
        group::<UpdateConfig>(),
        group::<UpdateConfig>(),
    )
        .prop_map(
            |(
                (name, docker_form, origins),
                labels,
                (mode, autoscale, triggers),
                task,
                (ports, depends_on, (pre_start, one_off)),
                (lb, release, primary),
                update,
                rollback,
            )| {
                ServiceSpec {
                    name,
                    labels,
                    mode,
                    task: task.into(),
                    triggers,
                    primary,
                    ports,
                    lb,
                    update,
                    release,
                    rollback,
                    depends_on,
                    pre_start,
                    one_off,
                    docker_form,
                    origins,
                    autoscale,
                }
            },
        )
        .boxed()
}

fn origins() -> impl Strategy<Value = Origins> {
    (btree_map(text(), any::<u64>(), 0..3), vec(text(), 0..3))
        .prop_map(|(by_hand, from_file)| Origins { by_hand, from_file })
}

fn one_offs() -> BoxedStrategy<(Vec<OneOffCommand>, Option<OneOff>)> {
    let (words, word) = (|| vec(text(), 0..3), || option::of(text()));
    let texts = ((words(), words(), words()), (word(), word(), word()));
    let command = (texts, any::<Option<bool>>()).prop_map(
        |(((entrypoint, args, env), (image, user, workdir)), privileged)| OneOffCommand {
            image,
            entrypoint,
            args,
            env,
            user,
            workdir,
            privileged,
        },
    );
    let mark = any::<(u128, u64, Option<u32>)>().prop_map(|(parent, version, step)| OneOff {
        parent: ServiceId::from_random(parent),
        version: Version(version),
        step,
    });
    (vec(command, 0..3), option::of(mark)).boxed()
}

fn dependency() -> impl Strategy<Value = Dependency> {
    let conditions = [Condition::Started, Condition::Healthy, Condition::Completed];
    (text(), one_of(&conditions)).prop_map(|(service, condition)| Dependency { service, condition })
}

pub(super) fn service_mode() -> impl Strategy<Value = ServiceMode> {
    prop_oneof![
        any::<u32>().prop_map(|replicas| ServiceMode::Replicated { replicas }),
        Just(ServiceMode::Global {}),
        any::<(u32, u32)>().prop_map(|(max_concurrent, total_completions)| {
            ServiceMode::ReplicatedJob {
                max_concurrent,
                total_completions,
            }
        }),
        Just(ServiceMode::GlobalJob {}),
    ]
}

pub(super) fn update_state() -> impl Strategy<Value = UpdateState> {
    one_of(&[
        UpdateState::Updating,
        UpdateState::Paused,
        UpdateState::Completed,
        UpdateState::RollbackStarted,
        UpdateState::RollbackPaused,
        UpdateState::RollbackCompleted,
    ])
}

pub(super) fn update_status() -> impl Strategy<Value = UpdateStatus> {
    (
        update_state(),
        timestamp(),
        option::of(timestamp()),
        text(),
        any::<u32>(),
        any::<u32>(),
        option::of(task_id()),
        option::of(release::release()),
        vec(any::<u16>(), 0..3),
    )
        .prop_map(
            |(
                state,
                started_at,
                completed_at,
                message,
                slots,
                failures,
                failed_task,
                release,
                kept_ports,
            )| {
                UpdateStatus {
                    state,
                    started_at,
                    completed_at,
                    message,
                    slots,
                    failures,
                    failed_task,
                    release,
                    kept_ports,
                }
            },
        )
}
