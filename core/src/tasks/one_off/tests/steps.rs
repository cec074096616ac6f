use super::*;

const FIRST: &str = "web-pre-start-1";
const SECOND: &str = "web-pre-start-2";

fn with_steps(words: &[&str]) -> ServiceSpec {
    ServiceSpec {
        pre_start: words.iter().copied().map(command).collect(),
        ..spec("web", 2)
    }
}

/// `web` runs with two tasks, after one step.
fn serving() -> World {
    let mut world = World::new(2);
    world.create(1, with_steps(&["migrate"]));
    world.settle();
    reach(&mut world, FIRST, TaskState::Complete);
    world.run_all();
    world.settle();
    world.pass(Duration::from_secs(60));
    assert_eq!(placed(&world), ["whoami", "whoami"]);
    world
}

fn release(world: &mut World, image: &str) {
    world.update(1, |spec| spec.task.containers[0].image = image.to_owned());
    world.settle();
}

/// The images of the members of `web` that have a node, sorted.
fn placed(world: &World) -> Vec<String> {
    let mut members = world.members();
    members.retain(|task| task.service_name == "web" && task.node.is_some());
    let images = members.iter().map(|it| it.spec.containers[0].image.clone());
    let mut images: Vec<String> = images.collect();
    images.sort();
    images
}

fn failure(world: &World, service: u8) -> Option<String> {
    let goal = Goal {
        aim: Aim::Update,
        since: world.now,
        earlier_update: None,
        patience: verdict::PATIENCE,
    };
    let report = verdict::judge(&world.state, &service_id(service), &goal, world.now);
    report.failure().map(|failure| failure.reason.clone())
}

fn update_state(world: &World) -> Option<UpdateState> {
    web(world).update_status.as_ref().map(|status| status.state)
}

const FAILED: &str = "service web: pre_start step 1 failed (web-pre-start-1): no reason given";

#[test]
fn steps_run_in_order_after_the_dependencies_and_before_the_first_tasks() {
    let mut world = World::new(2);
    world.create(2, spec("db", 1));
    let mut service = with_steps(&["migrate", "seed"]);
    service.depends_on = vec![Dependency {
        service: "db".to_owned(),
        condition: Condition::Healthy,
    }];
    world.create(1, service);
    world.settle();
    assert!(jobs(&world).is_empty());
    reach(&mut world, "db", TaskState::Running);
    assert_eq!(jobs(&world), [FIRST]);
    assert_eq!(task_of(&world, FIRST).spec.containers[0].args, ["migrate"]);
    reach(&mut world, FIRST, TaskState::Complete);
    assert_eq!(jobs(&world), [FIRST, SECOND]);
    let reason = task_of(&world, "web").status.error.unwrap();
    assert_eq!(reason, "its pre_start steps must complete first");
    assert!(placed(&world).is_empty());
    reach(&mut world, SECOND, TaskState::Complete);
    assert_eq!(placed(&world).len(), 2);
    assert_eq!(jobs(&world), [FIRST, SECOND], "their logs stay");
}

#[test]
fn scaling_and_restarts_run_no_step() {
    let mut world = serving();
    world.scale(1, 3);
    world.settle();
    reach(&mut world, "web", TaskState::Failed);
    assert_eq!(placed(&world).len(), 3);
    assert_eq!(world.members().len(), 3);
}

#[test]
fn a_failed_step_keeps_the_old_tasks_and_runs_again_when_the_update_continues() {
    let mut world = serving();
    release(&mut world, "v2");
    assert_eq!(task_of(&world, FIRST).spec.containers[0].image, "v2");
    assert_eq!(failure(&world, 1), None);
    reach(&mut world, FIRST, TaskState::Failed);
    assert_eq!(failure(&world, 1).as_deref(), Some(FAILED));
    assert_eq!(update_state(&world), Some(UpdateState::Paused));

    // A replacement must not run ahead of the step either.
    reach(&mut world, "web", TaskState::Failed);
    world.run_all();
    world.settle();
    assert_eq!(placed(&world), ["whoami", "whoami"]);
    assert!(!needs_another_run(&world.state, web(&world)));

    release(&mut world, "v2");
    assert_eq!(failure(&world, 1), None);
    reach(&mut world, FIRST, TaskState::Complete);
    assert!(placed(&world).contains(&"v2".to_owned()));
}

#[test]
fn a_service_without_a_working_version_does_not_run_ahead_of_its_steps() {
    let mut world = World::new(1);
    world.create(1, spec("web", 1));
    world.settle();
    world.update(1, |spec| {
        spec.pre_start = vec![command("migrate")];
        spec.task.containers[0].image = "v2".to_owned();
    });
    world.settle();
    reach(&mut world, "web", TaskState::Failed);
    assert!(!placed(&world).contains(&"v2".to_owned()));
    reach(&mut world, FIRST, TaskState::Complete);
    assert!(placed(&world).contains(&"v2".to_owned()));
}

#[test]
fn a_failed_change_of_the_steps_alone_holds_no_replacement_back() {
    let mut world = serving();
    world.update(1, |spec| spec.pre_start = vec![command("broken")]);
    world.settle();
    reach(&mut world, FIRST, TaskState::Failed);
    reach(&mut world, "web", TaskState::Failed);
    assert_eq!(placed(&world), ["whoami", "whoami"]);
}

#[test]
fn a_failed_first_deployment_fails_its_dependants_and_needs_another_run() {
    let mut world = World::new(1);
    world.create(1, with_steps(&["migrate", "seed"]));
    let mut proxy = spec("proxy", 1);
    proxy.depends_on = vec![Dependency {
        service: "web".to_owned(),
        condition: Condition::Started,
    }];
    world.create(2, proxy);
    world.settle();
    assert!(!needs_another_run(&world.state, web(&world)));
    reach(&mut world, FIRST, TaskState::Rejected);
    assert_eq!(jobs(&world), [FIRST]);
    let waits = format!("service proxy keeps waiting: {FAILED}");
    assert_eq!(failure(&world, 2), Some(waits));
    assert!(needs_another_run(&world.state, web(&world)));

    world.update(1, |spec| spec.task.force_update += 1);
    world.settle();
    assert!(placed(&world).is_empty());
    reach(&mut world, FIRST, TaskState::Complete);
    reach(&mut world, SECOND, TaskState::Complete);
    assert!(!placed(&world).is_empty());
}

#[test]
fn a_rollback_runs_no_step_and_keeps_the_failed_one_for_a_while() {
    let mut world = serving();
    world.update(1, |spec| {
        spec.update.failure_action = Some(FailureAction::Rollback);
        spec.pre_start = vec![command("broken")];
    });
    world.settle();
    reach(&mut world, FIRST, TaskState::Failed);
    assert_eq!(web(&world).spec.pre_start, [command("migrate")]);
    assert_eq!(failure(&world, 1).as_deref(), Some(FAILED));
    assert_eq!(world.members().len(), 2);
    assert_eq!(jobs(&world), [FIRST]);
    world.now = deadlines(&world.state).next().unwrap();
    world.settle();
    assert!(jobs(&world).is_empty());
}

#[test]
fn changed_steps_run_and_replace_no_task() {
    let mut world = serving();
    let before = world.members();
    world.update(1, |spec| spec.pre_start = vec![command("other")]);
    world.settle();
    assert_eq!(task_of(&world, FIRST).spec.containers[0].args, ["other"]);
    reach(&mut world, FIRST, TaskState::Complete);
    assert_eq!(update_state(&world), Some(UpdateState::Completed));
    assert_eq!(world.members(), before);
}

#[test]
fn a_running_step_finishes_before_that_of_the_next_version_starts() {
    let mut world = serving();
    release(&mut world, "v2");
    reach(&mut world, FIRST, TaskState::Running);
    let running = task_of(&world, FIRST);
    release(&mut world, "v3");
    assert_eq!(task_of(&world, FIRST), running);
    reach(&mut world, FIRST, TaskState::Complete);
    assert_eq!(task_of(&world, FIRST).spec.containers[0].image, "v3");
    assert_eq!(placed(&world), ["whoami", "whoami"]);
}

#[test]
fn two_leaders_create_one_step_and_it_goes_with_its_service() {
    let mut world = World::new(1);
    world.create(1, with_steps(&["migrate"]));
    let [one, other] = [1, 2].map(|seed| {
        let mut random = crate::random::Random::new(seed);
        crate::one_off::steps::start_next(&world.state, web(&world), &mut random).unwrap()
    });
    world.ok(one);
    assert!(world.try_one(other).is_err());
    assert_eq!(jobs(&world), [FIRST]);
    world.ok(Command::RemoveService { id: service_id(1) });
    assert!(jobs(&world).is_empty());
}

#[test]
fn a_service_with_the_name_of_a_step_is_not_taken_for_it() {
    let mut world = World::new(1);
    world.create(2, spec(FIRST, 1));
    world.create(1, with_steps(&["migrate"]));
    world.settle();
    reach(&mut world, FIRST, TaskState::Complete);
    let reason = failure(&world, 1).unwrap();
    assert!(reason.ends_with("rename that service"), "{reason}");
    assert!(placed(&world).is_empty());
}

#[test]
fn a_step_of_another_registry_gets_no_credentials() {
    for (image, is_kept) in [("one.example/tools", true), ("other.example/tools", false)] {
        let mut service = with_steps(&["migrate"]);
        service.pre_start[0].image = Some(image.to_owned());
        let container = &mut service.task.containers[0];
        container.image = "one.example/web".to_owned();
        container.entrypoint = vec!["serve".to_owned()];
        container.registry_auth = Some(RegistryAuth("secret".to_owned()));
        let mut world = World::new(1);
        world.create(1, service);
        world.settle();
        let step = task_of(&world, FIRST).spec.containers[0].clone();
        assert_eq!(step.registry_auth.is_some(), is_kept, "{image}");
        assert_eq!((step.image.as_str(), step.entrypoint.len()), (image, 0));
    }
}

#[test]
fn invalid_steps_are_refused_with_their_number() {
    let check = |edit: fn(&mut ServiceSpec), expected: &str| {
        let mut service = with_steps(&["migrate", "seed"]);
        edit(&mut service);
        let error = service.validate().unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    };
    check(
        |spec| spec.pre_start[1].args.clear(),
        "pre_start step 2: it has no command",
    );
    check(
        |spec| spec.pre_start[0].workdir = Some("app".to_owned()),
        "pre_start step 1: invalid working directory",
    );
    check(
        |spec| {
            spec.mode = ServiceMode::Global {};
            spec.task.containers[0].mounts = vec![volume("data")];
        },
        "pre_start runs on one node",
    );
}

#[test]
fn a_step_that_hangs_fails_the_deployment_and_is_stopped_only_by_the_user() {
    let mut world = serving();
    release(&mut world, "v2");
    reach(&mut world, FIRST, TaskState::Running);
    let hanging = task_of(&world, FIRST);
    world.pass(Duration::from_secs(599));
    world.settle();
    assert_eq!(failure(&world, 1), None);
    world.now = deadlines(&world.state).next().unwrap();
    // A corrected version cannot start its steps either.
    for image in ["v2", "v3"] {
        release(&mut world, image);
        let reason = failure(&world, 1).unwrap();
        assert!(reason.contains("is still running after 600 s"), "{reason}");
        assert_eq!(update_state(&world), Some(UpdateState::Paused));
        assert_eq!(task_of(&world, FIRST), hanging);
    }
    let id = hanging.service;
    world.ok(Command::RemoveService { id });
    world.settle();
    reach(&mut world, FIRST, TaskState::Shutdown);
    assert!(jobs(&world).is_empty());
    assert_eq!(placed(&world), ["whoami", "whoami"]);

    release(&mut world, "v3");
    reach(&mut world, FIRST, TaskState::Complete);
    assert!(placed(&world).contains(&"v3".to_owned()));
}

#[test]
fn a_step_follows_its_service_from_a_lost_node() {
    let mut service = spec("web", 1);
    service.task.containers[0].mounts = vec![Mount {
        kind: MountKind::Bind,
        ..volume("/mnt/shared")
    }];
    let mut world = World::new(2);
    world.create(1, service);
    world.settle();
    world.run_all();
    world.update(1, |spec| spec.pre_start = vec![command("migrate")]);
    world.settle_with(&Default::default(), |command| {
        !matches!(command, Command::AssignTask { .. })
    });
    let id = world
        .members()
        .into_iter()
        .find_map(|task| task.node)
        .unwrap();
    let lost = Some(id.clone());
    let (state, message) = (NodeState::Down, String::new());
    world.ok(Command::ReportNode { id, state, message });
    world.settle();
    let node = task_of(&world, FIRST).node;
    assert!(node.is_some() && node != lost, "{:?}", world.lines());
}

/// Four tasks of `web` serve a port, and the step of an update with a release has begun.
fn releasing(edit: fn(&mut ServiceSpec)) -> World {
    let mut service = spec("web", 4);
    service.ports = vec![ingress(80, 80)];
    let mut world = World::new(2);
    world.create(1, service);
    world.settle();
    world.run_all();
    world.pass(Duration::from_secs(60));
    world.update(1, |spec| {
        spec.pre_start = vec![command("migrate")];
        spec.task.containers[0].image = "v2".to_owned();
        edit(spec);
    });
    world.settle();
    assert!(web(&world).undecided_release().is_some());
    world
}

const RELEASES: [fn(&mut ServiceSpec); 2] = [
    |spec| spec.release.canary = "25%".parse().ok(),
    |spec| spec.release.strategy = Some(crate::model::UpdateStrategy::BlueGreen),
];

#[test]
fn a_release_starts_its_tasks_and_its_clock_after_the_steps() {
    let heard = crate::release::Heard {
        counted: Vec::new(),
        leader_for: Duration::from_secs(3600),
    };
    for (edit, new) in RELEASES.into_iter().zip([1, 4]) {
        let mut world = releasing(edit);
        reach(&mut world, FIRST, TaskState::Failed);
        assert_eq!(failure(&world, 1).as_deref(), Some(FAILED));
        reach(&mut world, "web", TaskState::Failed);
        world.pass(Duration::from_secs(60));
        world.settle();
        world.run_all();
        assert_eq!(placed(&world), ["whoami"; 4]);

        release(&mut world, "v2");
        world.pass(Duration::from_secs(3600));
        assert!(crate::release::advance(&world.state, &heard, world.now).is_empty());
        assert_eq!(placed(&world), ["whoami"; 4]);
        reach(&mut world, FIRST, TaskState::Complete);
        assert_eq!(
            placed(&world),
            [vec!["v2"; new], vec!["whoami"; 4]].concat()
        );
        // The hour of the step does not count for the progress deadline.
        for command in crate::release::advance(&world.state, &heard, world.now) {
            world.ok(command);
        }
        assert_eq!(update_state(&world), Some(UpdateState::Updating));
    }
}

#[test]
fn the_steps_of_a_further_update_keep_the_deployed_tasks_and_not_the_unproven_ones() {
    for edit in RELEASES {
        let mut world = releasing(edit);
        reach(&mut world, FIRST, TaskState::Complete);
        world.run_all();
        // The tasks of the deployed version become the younger ones.
        world.pass(Duration::from_secs(60));
        for task in world.members() {
            if task.service_name == "web" && web(&world).is_outdated(&task) {
                world.report(&task.id, TaskState::Failed);
            }
        }
        world.settle();
        world.pass(Duration::from_secs(60));
        world.settle();
        world.run_all();
        release(&mut world, "v3");
        reach(&mut world, FIRST, TaskState::Failed);
        assert_eq!(placed(&world), ["whoami"; 4]);
    }
}

#[test]
fn a_version_whose_steps_have_not_completed_never_starts() {
    for keeps_steps in [true, false] {
        let mut world = World::new(2);
        world.create(1, with_steps(&["migrate"]));
        world.settle();
        // Another version, and the same one again after its update has paused.
        for image in ["v2", "v2"] {
            reach(&mut world, FIRST, TaskState::Failed);
            release(&mut world, image);
            assert!(placed(&world).is_empty(), "{:?}", world.lines());
        }
        reach(&mut world, FIRST, TaskState::Failed);
        world.update(1, |spec| {
            spec.task.containers[0].image = "v3".to_owned();
            spec.pre_start.retain(|_| keeps_steps);
        });
        world.settle();
        if keeps_steps {
            assert!(placed(&world).is_empty(), "{:?}", world.lines());
            reach(&mut world, FIRST, TaskState::Complete);
        }
        assert_eq!(placed(&world), ["v3", "v3"]);
    }
}

#[test]
fn a_removed_step_fails_and_runs_again_only_on_request() {
    use crate::removal::{ReliantRoutes, request};
    for (is_update, replicas) in [(true, 2), (true, 0), (false, 2), (false, 0)] {
        let mut world = if is_update { serving() } else { World::new(2) };
        if !is_update {
            world.create(1, with_steps(&["migrate"]));
        }
        world.scale(1, replicas);
        release(&mut world, if is_update { "v2" } else { "whoami" });
        reach(&mut world, FIRST, TaskState::Running);
        let job = world.state.service_named(FIRST).unwrap();
        let id = job.id.clone();
        world.ok(request(&world.state, job, ReliantRoutes::Refuse).unwrap());
        world.settle();
        reach(&mut world, FIRST, TaskState::Shutdown);
        world.pass(Duration::from_secs(3600));
        world.settle();
        assert!(jobs(&world).is_empty(), "{is_update} {replicas}");
        let reason = failure(&world, 1).unwrap();
        assert!(reason.contains("step 1 was removed"), "{reason}");

        let is_forced = needs_another_run(&world.state, web(&world));
        world.update(1, |spec| spec.task.force_update += u64::from(is_forced));
        world.settle();
        assert_eq!(jobs(&world), [FIRST]);
        assert_eq!(world.state.service(&id), None);
    }
}

#[test]
fn a_service_without_replicas_converges_only_after_its_steps() {
    let mut world = World::new(1);
    world.create(1, with_steps(&["migrate"]));
    world.scale(1, 0);
    world.settle();
    let goal = Goal {
        aim: Aim::Update,
        since: world.now,
        earlier_update: None,
        patience: verdict::PATIENCE,
    };
    let verdicts = [TaskState::Running, TaskState::Complete].map(|state| {
        reach(&mut world, FIRST, state);
        verdict::judge(&world.state, &service_id(1), &goal, world.now).verdict
    });
    assert_eq!(
        verdicts,
        [verdict::Verdict::Open, verdict::Verdict::Converged]
    );
}
