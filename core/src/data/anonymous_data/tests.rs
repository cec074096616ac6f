use super::*;
use crate::command::Command;
use crate::model::{
    ContainerStatus, ReportedVolume, ServiceMode, TaskState, VolumeCopy, VolumeFiles, VolumeList,
};
use crate::testing::{World, node_id, observed, service_id, spec, volume};

fn at(target: &str, source: &str) -> Mount {
    let target = target.to_owned();
    Mount {
        target,
        ..volume(source)
    }
}

fn running(edit: impl FnOnce(&mut ServiceSpec)) -> World {
    let (mut world, mut db) = (World::new(1), spec("db", 1));
    edit(&mut db);
    world.create(1, db);
    world.settle();
    world.run_all();
    world
}

fn report(world: &mut World, edit: impl Fn(&mut ContainerStatus)) {
    for task in world.members() {
        let mut status = Box::new(observed(&task, TaskState::Running));
        edit(
            status
                .container
                .insert(task.status.container.unwrap_or_default()),
        );
        world.ok(Command::ReportTask {
            by: task.node,
            id: task.id,
            status,
        });
    }
}

fn empty_name(spec: &mut ServiceSpec) {
    spec.labels
        .insert(NAMESPACE_LABEL.to_owned(), "shop".to_owned());
    spec.task.containers[0].mounts = vec![at("/pg", ""), at("/logs", "data")];
}

fn above_empty_mount(replicas: u32, path: &str) -> World {
    let mut world = running(|spec| {
        spec.mode = ServiceMode::Replicated { replicas };
        spec.task.containers[0].mounts = vec![at(&format!("{path}/data"), "data")];
    });
    assert_eq!(
        change(&world, force),
        Ok(()),
        "the node has seen no data yet"
    );
    report(&mut world, |status| {
        status.volume_files = Some(VolumeFiles {
            above_empty_mount: vec![path.to_owned()],
            ..VolumeFiles::default()
        });
    });
    world
}

fn change(world: &World, edit: impl FnOnce(&mut ServiceSpec)) -> Result<(), String> {
    let service = world.state.service(&service_id(1)).unwrap();
    let mut spec = service.spec.clone();
    edit(&mut spec);
    admit(&world.state, service, &spec).map_err(|error| error.0)
}

fn force(spec: &mut ServiceSpec) {
    spec.task.force_update += 1;
}

fn mount(world: &World, source: &str) -> Result<(), String> {
    change(world, |spec| {
        spec.task.containers[0].mounts = vec![at("/pg/", source)]
    })
}

fn restore(world: &mut World, name: &str) {
    assert!(is_advised_copy(&world.state, name));
    let (name, node, identity) = (name.to_owned(), node_id(1), "1".to_owned());
    let copy = ReportedVolume {
        name: name.clone(),
        identity: identity.clone(),
        ..ReportedVolume::default()
    };
    let list = VolumeList {
        volumes: vec![copy],
        ..VolumeList::default()
    };
    world.ok(crate::volumes::report(&world.state, &node, &list).unwrap());
    world.ok(Command::UseVolume(Box::new(VolumeCopy {
        name,
        node,
        identity,
    })));
}

#[test]
fn everything_that_replaces_the_task_is_refused() {
    for world in [running(empty_name), above_empty_mount(1, "/pg")] {
        let scale = |replicas| {
            change(&world, |spec| {
                spec.mode = ServiceMode::Replicated { replicas }
            })
        };
        assert_eq!(
            [0, 1, 2].map(|count| scale(count).is_ok()),
            [false, true, true]
        );
        let state = &world.state;
        for refusal in [
            change(&world, force).err(),
            mount(&world, "data").err(),
            hinders_copy(state, "data"),
            hinders_move(state, "data"),
            hinders_rebalance(state, state.service(&service_id(1)).unwrap()),
        ] {
            assert!(
                refusal
                    .unwrap()
                    .contains(":/pg/. - | swarmlet volume restore --node")
            );
        }
    }
}

#[test]
fn only_a_complete_copy_of_a_paused_task_ends_the_refusal() {
    for mut world in [running(empty_name), above_empty_mount(1, "/pg")] {
        report(&mut world, |status| status.ejected = true);
        assert!(mount(&world, "db-saved1").is_err());
        restore(&mut world, "db-saved1");
        assert_eq!(mount(&world, "db-saved1"), Ok(()));
        assert!(mount(&world, "data").is_err());
        report(&mut world, |status| status.ejected = false);
        assert!(mount(&world, "db-saved1").is_err());
    }
}

#[test]
fn each_replica_needs_its_copy() {
    let mut world = above_empty_mount(2, "/pg");
    report(&mut world, |status| status.ejected = true);
    restore(&mut world, "db-saved1-1");
    let error = mount(&world, "db-saved1-{{.Task.Slot}}").unwrap_err();
    assert!(error.contains(" db-saved1-2 -`"), "{error}");
    restore(&mut world, "db-saved1-2");
    assert_eq!(mount(&world, "db-saved1-{{.Task.Slot}}"), Ok(()));
}

#[test]
fn a_path_is_quoted_for_the_shell() {
    let error = change(&above_empty_mount(1, "/my data"), force).unwrap_err();
    assert!(error.contains(":/my data/.' - |"), "{error}");
}

#[test]
fn a_volume_that_is_anonymous_on_purpose_hinders_nothing() {
    let edits: [fn(&mut ServiceSpec); 3] = [
        |spec| spec.labels.clear(),
        |spec| spec.docker_form = "{}".into(),
        |spec| {
            let mut before = spec.clone();
            before.task.containers[0].mounts.clear();
            crate::edit::note_changes_by_hand(&before, spec);
        },
    ];
    for edit in edits {
        let world = running(|spec| {
            empty_name(spec);
            edit(spec);
        });
        assert_eq!(change(&world, force), Ok(()));
    }
}

#[test]
fn no_change_returns_from_a_saved_copy_to_an_anonymous_volume() {
    let world = running(|spec| spec.task.containers[0].mounts = vec![at("/pg", "db-saved1")]);
    for (mount, is_admitted) in [
        (at("/pg/data", "data"), false),
        (at("/pg", ""), false),
        (at("/pg", "other"), true),
        (at("/moved", "db-saved1"), true),
    ] {
        let result = change(&world, |spec| spec.task.containers[0].mounts = vec![mount]);
        assert_eq!(result.is_ok(), is_admitted, "{result:?}");
    }
}
