use super::*;
use crate::model::{
    Attachment, Content, FileId, FileReference, FileSpec, NetworkId, NetworkSpec, ReportedVolume,
    ServiceSpec, TaskState, VolumeReport,
};
use crate::round::Heard;
use crate::testing::{World, node_id, spec, volume};
use crate::{findings, invariants};

const RUN: &str = "swarmlet-selftest-0000002a";

fn put_file(world: &mut World, kind: FileKind, name: String) {
    let number = world.state.version().0;
    let content = Content(number.to_string().into_bytes());
    world.ok(Command::CreateFile {
        id: FileId::from_random(number.into()),
        kind,
        spec: FileSpec {
            name,
            content,
            ..FileSpec::default()
        },
        replace: true,
    });
}

fn report_volumes(world: &mut World, node: u8, present: &[&str], gone: &[&str]) {
    let copy = |name: &&str| ReportedVolume {
        name: (*name).to_owned(),
        identity: format!("on{node}"),
        ..ReportedVolume::default()
    };
    world.ok(Command::ReportVolumes(Box::new(VolumeReport {
        node: node_id(node),
        present: present.iter().map(copy).collect(),
        gone: gone.iter().map(|name| (*name).to_owned()).collect(),
        is_partial: false,
        refused: Vec::new(),
    })));
}

fn attach(spec: &mut ServiceSpec, stack: &str) {
    let network = format!("{stack}_default");
    spec.task.networks = vec![Attachment {
        network,
        aliases: Vec::new(),
    }];
}

/// A stack with one object of each kind. Its volume has a copy on both nodes.
fn add_stack(world: &mut World, number: u8, stack: &str) {
    put_file(world, FileKind::Config, lease_name(stack));
    put_file(world, FileKind::Secret, format!("{stack}_token"));
    let name = format!("{stack}_default");
    world.ok(Command::CreateNetwork {
        id: NetworkId::from_random(number.into()),
        spec: NetworkSpec {
            name,
            ..NetworkSpec::default()
        },
    });
    let (mut store, data) = (spec(&format!("{stack}_store"), 1), format!("{stack}_data"));
    attach(&mut store, stack);
    store.task.containers[0].secrets = vec![FileReference::new(&format!("{stack}_token"))];
    store.task.containers[0].mounts = vec![volume(&data)];
    store.normalize();
    world.create(number, store);
    play(world);
    for node in [1, 2] {
        report_volumes(world, node, &[&data], &[]);
    }
}

fn world() -> World {
    let mut world = World::new(2);
    for number in [1, 2] {
        let mut description = Box::new(
            world
                .state
                .node(&node_id(number))
                .unwrap()
                .description
                .clone(),
        );
        description.relay_port = 2374;
        world.ok(Command::DescribeNode {
            id: node_id(number),
            description,
        });
        report_volumes(&mut world, number, &[], &[]);
    }
    add_stack(&mut world, 1, "swarmlet-selftest-shop");
    add_stack(&mut world, 2, RUN);
    world
}

/// Plays the leader, and nodes that do what they are told.
fn play(world: &mut World) {
    for _ in 0..5 {
        let heard = Heard {
            leader_for: Duration::from_secs(60),
            ..Heard::default()
        };
        world.settle_with(&heard, |command| {
            !matches!(command, Command::ReportNode { .. })
        });
        world.run_all();
        let tasks = world
            .state
            .tasks()
            .filter(|task| task.is_live() && task.desired > TaskState::Running);
        for id in Vec::from_iter(tasks.map(|task| task.id.clone())) {
            world.report(&id, TaskState::Shutdown);
        }
        for node in [1, 2] {
            let removals = world
                .state
                .node_volumes(&node_id(node))
                .unwrap()
                .removals
                .clone();
            for removal in removals {
                report_volumes(world, node, &[], &[&removal.name]);
            }
        }
    }
}

fn all_names(state: &State) -> Vec<String> {
    let mut all: Vec<String> = names(state).cloned().collect();
    all.extend(state.tasks().map(|task| task.service_name.clone()));
    all
}

fn of_others(state: &State) -> Vec<String> {
    Vec::from_iter(
        all_names(state)
            .into_iter()
            .filter(|name| !name.starts_with(RUN)),
    )
}

#[test]
fn only_exact_names_belong_to_a_run() {
    assert_eq!(stack_name(42), RUN);
    assert_eq!(run_of(&format!("{RUN}_web_1")), Some(RUN));
    for name in [
        RUN,
        "swarmlet-selftest-0000002A_web",
        "swarmlet-selftest-2a_web",
        "x-swarmlet-selftest-0000002a_web",
    ] {
        assert_eq!(run_of(name), None, "{name}");
    }
    assert!(is_image(&image_name(RUN)));
    assert!(!is_image("swarmlet.local/selftest:latest") && !is_image("selftest:0000002a"));
}

#[test]
fn a_run_stays_while_its_lease_is_renewed_and_then_goes_without_a_trace() {
    let mut world = world();
    let (before, others) = (all_names(&world.state), of_others(&world.state));
    for _ in 0..3 {
        world.pass(LEASE - Duration::from_secs(1));
        assert_eq!(clean_up(&world.state, world.now), []);
        put_file(&mut world, FileKind::Config, lease_name(RUN));
    }
    play(&mut world);
    assert_eq!(all_names(&world.state).len(), before.len());
    world.pass(LEASE);
    play(&mut world);
    assert_eq!(all_names(&world.state), others);
}

#[test]
fn a_removed_lease_ends_a_run_at_once_and_a_network_in_use_is_not_asked_for_again_and_again() {
    let mut world = world();
    let mut guest = spec("guest", 1);
    attach(&mut guest, RUN);
    world.create(3, guest);
    let id = world
        .state
        .file_named(FileKind::Config, &lease_name(RUN))
        .unwrap()
        .id
        .clone();
    world.ok(Command::RemoveFile { id });
    play(&mut world);
    let left = all_names(&world.state)
        .into_iter()
        .filter(|name| name.starts_with(RUN));
    assert_eq!(Vec::from_iter(left), [format!("{RUN}_default")]);
    assert_eq!(clean_up(&world.state, world.now), []);
    invariants::check(&hide(&world.state)).unwrap();
}

#[test]
fn a_refused_removal_of_a_volume_is_repeated_after_a_pause() {
    let mut world = world();
    world.pass(LEASE);
    play(&mut world);
    report_volumes(&mut world, 1, &[&format!("{RUN}_data")], &[]);
    for command in clean_up(&world.state, world.now) {
        world.ok(command);
    }
    let requests_in_a_minute = |world: &World| {
        let times = (0..60).map(|second| world.now.after(Duration::from_secs(second)));
        times.flat_map(|now| clean_up(&world.state, now)).count()
    };
    assert_eq!(requests_in_a_minute(&world), 0);
    let mut refused = world
        .state
        .node_volumes(&node_id(1))
        .unwrap()
        .removals
        .clone();
    "volume is in use".clone_into(&mut refused[0].error);
    world.ok(Command::ReportVolumes(Box::new(VolumeReport {
        node: node_id(1),
        present: Vec::new(),
        gone: Vec::new(),
        is_partial: false,
        refused,
    })));
    assert_eq!(requests_in_a_minute(&world), 6);
}

#[test]
fn a_run_is_in_no_backup_and_has_no_findings() {
    let mut world = world();
    let hidden = hide(&world.state);
    assert_eq!(all_names(&hidden), of_others(&world.state));
    assert_eq!(hidden.version(), world.state.version());
    invariants::check(&hidden).unwrap();
    for stack in ["swarmlet-selftest-shop", RUN] {
        for node in [1, 2] {
            report_volumes(&mut world, node, &[], &[&format!("{stack}_data")]);
        }
    }
    let texts = Vec::from_iter(
        findings::all(&world.state, world.now)
            .into_iter()
            .map(|found| found.text),
    );
    assert!(
        texts
            .iter()
            .any(|text| text.contains("swarmlet-selftest-shop_data")),
        "{texts:?}"
    );
    assert!(!texts.iter().any(|text| text.contains(RUN)), "{texts:?}");
}
