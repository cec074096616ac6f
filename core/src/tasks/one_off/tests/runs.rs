use super::*;

fn running(edit: impl FnOnce(&mut ServiceSpec)) -> World {
    let mut service = spec("web", 1);
    edit(&mut service);
    let mut world = World::new(3);
    world.create(1, service);
    world.settle();
    world.run_all();
    world
}

fn mounting(mount: Mount) -> World {
    running(|spec| spec.task.containers[0].mounts = vec![mount])
}

fn path(source: &str) -> Mount {
    Mount {
        kind: MountKind::Bind,
        ..volume(source)
    }
}

fn derived(world: &World, command: &OneOffCommand) -> Result<ServiceSpec, NoRun> {
    let (id, streams) = (service_id(9), Streams::default());
    run(&world.state, web(world), &id, command, streams)
}

/// Starts a run of `web`, and returns the name of its job.
fn start(world: &mut World) -> String {
    let job = derived(world, &command("sh")).unwrap();
    let name = job.name.clone();
    world.create(9, job);
    world.settle();
    name
}

#[test]
fn a_run_has_no_port_and_no_name_of_its_service_and_is_no_part_of_the_stack() {
    let mut world = running(|spec| {
        spec.ports = vec![ingress(80, 80)];
        let stack = (NAMESPACE_LABEL.to_owned(), "shop".to_owned());
        spec.labels.extend([stack]);
        let container = &mut spec.task.containers[0];
        container.settings.hostname = Some("www".to_owned());
        container.env = vec!["A=1".to_owned(), "B=1".to_owned()];
        let route = ("traefik.enable".to_owned(), "true".to_owned());
        container.labels.extend([route]);
    });
    let mut parent = web(&world).clone();
    parent.spec.task.networks = vec![Attachment {
        network: Network::DEFAULT.to_owned(),
        aliases: vec!["api".to_owned()],
    }];
    let (id, mut asked) = (service_id(9), command("sh"));
    asked.env = vec!["B=2".to_owned()];
    let job = run(&world.state, &parent, &id, &asked, Streams::default()).unwrap();
    assert!(job.ports.is_empty() && job.task.networks[0].aliases.is_empty());
    let container = &job.task.containers[0];
    assert_eq!(container.settings.hostname, None);
    assert_eq!(container.env, ["A=1", "B=2"]);
    assert!(job.task.needs_client() && container.labels.len() == 1);

    start(&mut world);
    assert_eq!(world.state.services_of("shop").count(), 1);
}

#[test]
fn a_run_is_placed_with_the_data_although_the_service_fills_that_node() {
    let name = "{{.Service.Name}}-data-{{.Task.Slot}}";
    for mount in [volume("data"), volume(name), path("/srv/data")] {
        let mut world = running(|spec| {
            spec.task.containers[0].mounts = vec![mount];
            spec.task.resources.reservations.memory_bytes = 6 << 30;
        });
        let name = start(&mut world);
        let (own, task) = (task_of(&world, "web"), task_of(&world, &name));
        assert!(task.node.is_some());
        assert_eq!((task.volumes(), task.node), (own.volumes(), own.node));
    }
}

#[test]
fn a_run_of_a_global_service_ties_no_volume_to_a_node() {
    let mut world = running(|spec| {
        spec.mode = ServiceMode::Global {};
        spec.task.containers[0].mounts = vec![volume("data")];
    });
    start(&mut world);
    assert_eq!(world.members().len(), 4);
    assert_eq!(world.state.volumes().count(), 0);
}

#[test]
fn a_command_is_required_while_a_task_writes_to_the_data() {
    let read_only = Mount {
        read_only: true,
        ..volume("data")
    };
    for (mount, data) in [
        (volume("data"), Some("volume data")),
        (volume("{{.Service.Name}}"), Some("volume web")),
        (path("/srv/data"), Some("/srv/data")),
        (path("/etc/localtime"), None),
        (read_only, None),
    ] {
        let mut world = mounting(mount);
        let expected = data.map(|data| NoRun::NeedsCommand {
            task: "web.1".to_owned(),
            data: data.to_owned(),
            service: "web".to_owned(),
        });
        let bare = OneOffCommand::default();
        let without_entrypoint = OneOffCommand {
            entrypoint: vec![String::new()],
            ..bare.clone()
        };
        assert_eq!(derived(&world, &bare).err(), expected);
        assert_eq!(derived(&world, &without_entrypoint).err(), expected);
        assert!(derived(&world, &command("psql")).is_ok());

        world.scale(1, 0);
        world.settle();
        let job = derived(&world, &bare).unwrap();
        let name = job.name.clone();
        world.create(9, job);
        world.settle();
        let waits = task_of(&world, &name).node.is_none();
        assert_eq!(waits, expected.is_some(), "the service's task still stops");
        reach(&mut world, "web", TaskState::Shutdown);
        assert!(task_of(&world, &name).node.is_some());
    }
}

#[test]
fn the_job_stays_while_its_command_runs_and_goes_after_every_end() {
    for end in [TaskState::Complete, TaskState::Failed, TaskState::Rejected] {
        let mut world = running(|_| {});
        let name = start(&mut world);
        reach(&mut world, &name, TaskState::Running);
        world.pass(Duration::from_secs(24 * 3600));
        world.settle();
        reach(&mut world, &name, end);
        assert_eq!(jobs(&world), [name]);
        world.now = crate::next_deadline(&world.state, world.now).unwrap();
        world.settle();
        assert_eq!(world.state.services().count(), 1);
        assert_eq!(world.state.tasks().count(), 1);
    }
}

#[test]
fn a_job_without_a_node_or_with_a_lost_one_is_removed() {
    for is_placed in [false, true] {
        let mut world = mounting(volume("data"));
        let id = task_of(&world, "web").node.unwrap();
        if is_placed {
            let name = start(&mut world);
            reach(&mut world, &name, TaskState::Running);
        }
        let (state, message) = (NodeState::Down, String::new());
        world.ok(Command::ReportNode { id, state, message });
        if !is_placed {
            start(&mut world);
        }
        world.settle();
        world.pass(PLACE_WITHIN);
        world.settle();
        assert_eq!(world.state.services().count(), 1, "{:?}", world.lines());
    }
}

#[test]
fn a_run_of_a_scheduled_job_has_no_schedule_and_respects_its_triggers() {
    let world = running(|_| {});
    let mut parent = web(&world).clone();
    parent.spec.mode = crate::model::ModeKind::ReplicatedJob.initial();
    parent.spec.triggers.schedule = Some("0 3 * * *".to_owned());
    let (id, bare) = (service_id(9), OneOffCommand::default());
    let job = run(&world.state, &parent, &id, &bare, Streams::default());
    assert!(!job.unwrap().is_triggered());
    parent.spec.triggers.manual = Some(false);
    let job = run(&world.state, &parent, &id, &bare, Streams::default());
    assert_eq!(job, Err(NoRun::OnlyScheduled("web".to_owned())));
}

#[test]
fn a_long_name_stays_valid() {
    let world = running(|spec| spec.name = "w".repeat(63));
    assert_eq!(derived(&world, &command("sh")).unwrap().name.len(), 63);
}

/// `web` has this mount, and is scaled to zero.
fn stopped(mount: Mount) -> World {
    let mut world = mounting(mount);
    world.scale(1, 0);
    world.settle();
    reach(&mut world, "web", TaskState::Shutdown);
    world
}

/// The job of a run without a command.
fn bare(world: &World, name: &str) -> ServiceSpec {
    ServiceSpec {
        name: name.to_owned(),
        ..derived(world, &OneOffCommand::default()).unwrap()
    }
}

/// The services whose live tasks have a node.
fn writers(world: &World) -> Vec<&str> {
    let tasks = world.state.tasks();
    let placed = tasks.filter(|task| task.is_live() && task.node.is_some());
    placed.map(|task| task.service_name.as_str()).collect()
}

fn kinds_of_data() -> [Mount; 5] {
    [
        volume("data"),
        volume("{{.Service.Name}}-{{.Task.Slot}}"),
        path("/srv/data"),
        path("/srv/{{.Node.Hostname}}"),
        path("/tmp/data"),
    ]
}

#[test]
fn of_two_simultaneous_runs_without_a_command_one_waits() {
    for mount in kinds_of_data() {
        let mut world = stopped(mount);
        let [one, two] = ["one", "two"].map(|name| bare(&world, name));
        world.create(8, one);
        world.create(9, two);
        world.settle();
        let [first] = writers(&world)[..] else {
            panic!("{:?}", world.lines());
        };
        let (first, second) = match first {
            "one" => ("one", "two"),
            _ => ("two", "one"),
        };
        let reason = task_of(&world, second).status.error.unwrap();
        assert!(reason.ends_with("must be the only writer"), "{reason}");
        reach(&mut world, first, TaskState::Complete);
        assert_eq!(writers(&world), [second]);
    }
}

#[test]
fn a_service_waits_until_the_run_of_its_program_has_stopped() {
    for mount in kinds_of_data() {
        let mut world = stopped(mount);
        world.create(8, bare(&world, "one"));
        world.settle();
        reach(&mut world, "one", TaskState::Running);
        world.scale(1, 1);
        world.settle();
        assert_eq!(writers(&world), ["one"]);
        let waiting = task_of(&world, "web");
        let reason = waiting.status.error.unwrap();
        assert!(reason.ends_with("`swarmlet service rm one`"), "{reason}");

        // A leader that has not seen the run is refused.
        let refusal = world.refusal(Command::AssignTask {
            id: waiting.id,
            expected: waiting.version,
            node: task_of(&world, "one").node.unwrap(),
        });
        assert!(refusal.contains(&reason), "{refusal}");

        let client = start(&mut world);
        assert!(task_of(&world, &client).node.is_some(), "it has a command");
        reach(&mut world, &client, TaskState::Complete);

        world.ok(Command::RemoveService { id: service_id(8) });
        world.settle();
        assert_eq!(writers(&world), ["one"], "it still stops");
        reach(&mut world, "one", TaskState::Shutdown);
        assert_eq!(writers(&world), ["web"]);
    }
}

#[test]
fn a_run_without_a_command_gives_way_to_a_service_that_starts_at_the_same_time() {
    for mount in kinds_of_data() {
        let mut world = stopped(mount);
        world.create(8, bare(&world, "one"));
        world.scale(1, 1);
        world.settle();
        assert_eq!(writers(&world), ["web"]);
        world.pass(PLACE_WITHIN);
        world.settle();
        assert!(jobs(&world).is_empty());
    }
}
