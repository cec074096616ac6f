mod doubts;
mod recovery;

use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::model::{NodeState, ServiceMode, ServiceSpec, TaskState, VolumeCopy};
use crate::testing::{World, node, node_id, spec, volume};

fn plain(name: &str, identity: &str) -> ReportedVolume {
    ReportedVolume {
        name: name.to_owned(),
        identity: identity.to_owned(),
        ..ReportedVolume::default()
    }
}

fn list(volumes: &[ReportedVolume]) -> VolumeList {
    VolumeList {
        volumes: volumes.to_vec(),
        ..VolumeList::default()
    }
}

/// Reports a list, and checks that one command is enough.
fn tell(world: &mut World, number: u8, list: &VolumeList) {
    if let Some(command) = report(&world.state, &node_id(number), list) {
        world.ok(command);
    }
    assert_eq!(report(&world.state, &node_id(number), list), None);
}

fn has(world: &mut World, number: u8, volumes: &[ReportedVolume]) {
    tell(world, number, &list(volumes));
}

fn copy(number: u8, identity: &str) -> Box<VolumeCopy> {
    Box::new(VolumeCopy {
        name: "data".to_owned(),
        node: node_id(number),
        identity: identity.to_owned(),
    })
}

fn db() -> ServiceSpec {
    let mut spec = spec("db", 1);
    spec.task.containers[0].mounts = vec![volume("data")];
    spec
}

fn nfs(export: &str) -> ServiceSpec {
    let mut spec = db();
    let options = [("type", "nfs"), ("device", export)];
    let driver = &mut spec.task.containers[0].mounts[0].options.volume.driver;
    driver.options = options
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into();
    spec
}

fn share(export: &str) -> ReportedVolume {
    let spec = nfs(export);
    ReportedVolume {
        driver: spec.task.containers[0].mounts[0]
            .options
            .volume
            .driver
            .fingerprint(),
        is_shared: true,
        ..plain("data", "")
    }
}

/// Creates `db`, and returns the node of its task, or why it has none.
fn place(world: &mut World) -> Result<NodeId, String> {
    if world.state.service_named("db").is_none() {
        world.create(1, db());
    }
    world.settle();
    let task = world
        .state
        .tasks()
        .find(|task| task.service_name == "db")
        .unwrap();
    task.node
        .clone()
        .ok_or_else(|| task.status.error.clone().unwrap())
}

fn give_up(world: &mut World) {
    world.ok(Command::RemoveVolume {
        name: "data".to_owned(),
    });
}

#[test]
fn only_changes_enter_the_log() {
    let mut world = World::new(1);
    has(
        &mut world,
        1,
        &[plain("a", "1"), plain("b", "2"), plain("c", "3")],
    );
    let next = list(&[plain("d", "5"), plain("a", "1"), plain("b", "4")]);
    let Some(Command::ReportVolumes(news)) = report(&world.state, &node_id(1), &next) else {
        panic!("no report");
    };
    assert_eq!(news.present, [plain("d", "5"), plain("b", "4")]);
    assert_eq!(news.gone, ["c"]);
    tell(&mut world, 1, &next);
}

#[test]
fn nothing_is_missing_in_a_list_that_was_cut() {
    let mut world = World::new(1);
    has(&mut world, 1, &[plain("data", "1")]);
    world.ok(Command::UseVolume(copy(1, "1")));
    let many: Vec<_> = (0..1500)
        .map(|number| plain(&format!("v{number}"), "2"))
        .collect();
    let many = list(&many).bounded();
    assert_eq!((many.volumes.len(), many.is_partial), (1000, true));
    tell(&mut world, 1, &many);
    assert_eq!(place(&mut world), Ok(node_id(1)));
    let task = world.state.tasks().next().unwrap();
    assert_eq!(task.volume_identities["data"], "1", "the agent decides");
}

#[test]
fn an_old_record_gets_its_identity_and_keeps_its_task() {
    let mut world = World::new(1);
    place(&mut world).unwrap();
    world.run_all();
    let before = world.members()[0].id.clone();
    has(&mut world, 1, &[plain("data", "1")]);
    world.settle();
    let [task] = &world.members()[..] else {
        panic!("{:?}", world.lines())
    };
    assert_eq!((&task.id, task.status.state), (&before, TaskState::Running));
    assert_eq!(task.volume_identities["data"], "1");
    // Only the first report counts.
    has(&mut world, 1, &[plain("data", "2")]);
    let volume = world.state.volume("data").unwrap();
    assert_eq!(presence(&world.state, volume), Presence::Replaced);
}

#[test]
fn a_volume_that_was_pruned_before_the_upgrade_is_missing() {
    let mut world = World::new(1);
    place(&mut world).unwrap();
    world.run_all();
    let id = world.members()[0].id.clone();
    world.report(&id, TaskState::Failed);
    has(&mut world, 1, &[]);
    let volume = world.state.volume("data").unwrap();
    assert_eq!(presence(&world.state, volume), Presence::Missing);
}

#[test]
fn an_external_volume_is_on_exactly_one_node() {
    let mut world = World::new(3);
    has(&mut world, 1, &[]);
    has(&mut world, 2, &[]);
    let error = external(&world.state, "data").unwrap_err();
    assert!(
        error.contains("not found on any node (the volumes of n3 are unknown"),
        "{error}"
    );
    has(&mut world, 2, &[plain("data", "2")]);
    assert_eq!(external(&world.state, "data"), Ok(Some(*copy(2, "2"))));
    has(&mut world, 3, &[plain("data", "3")]);
    let error = external(&world.state, "data").unwrap_err();
    assert!(error.contains("on several nodes (n2, n3)"), "{error}");
    world.ok(Command::UseVolume(copy(3, "3")));
    assert_eq!(external(&world.state, "data"), Ok(None));
    assert_eq!(place(&mut world), Ok(node_id(3)));
}

#[test]
fn an_external_share_is_used_on_a_node_that_defines_it() {
    let mut world = World::new(5);
    for number in [2, 4] {
        has(&mut world, number, &[share(":/a")]);
    }
    give_up(&mut world);
    assert_eq!(external(&world.state, "data"), Ok(None));
    assert!([node_id(2), node_id(4)].contains(&place(&mut world).unwrap()));
}

#[test]
fn volumes_of_global_services_need_no_choice() {
    let mut world = World::new(2);
    let mut agent = db();
    (agent.name, agent.mode) = ("agent".to_owned(), ServiceMode::Global {});
    world.create(2, agent);
    has(&mut world, 1, &[plain("data", "1")]);
    has(&mut world, 2, &[plain("data", "2")]);
    place(&mut world).unwrap();
}

#[test]
fn after_a_restore_a_new_volume_waits_for_all_reports() {
    let mut world = World::new(2);
    has(&mut world, 1, &[]);
    has(&mut world, 2, &[]);
    Arc::make_mut(world.state.cluster.as_mut().unwrap()).incarnation += 1;
    has(&mut world, 1, &[]);
    let reason = place(&mut world).unwrap_err();
    assert!(
        reason.starts_with("volume data may be on n2, whose"),
        "{reason}"
    );
    has(&mut world, 2, &[plain("data", "2")]);
    assert_eq!(place(&mut world), Ok(node_id(2)));
}

#[test]
fn only_the_same_host_with_the_same_volume_is_adopted() {
    for (hostname, identity, is_adopted) in
        [("n2", "1", true), ("n2", "2", false), ("clone", "1", false)]
    {
        // The old node is removed before or after the first report of the new one.
        for is_removed_first in [true, false] {
            let mut world = World::new(2);
            has(&mut world, 2, &[plain("data", "1")]);
            world.ok(Command::UseVolume(copy(2, "1")));
            world.node_is(2, NodeState::Down);
            let mut again = node(3);
            again.description.hostname = hostname.to_owned();
            world.ok(Command::AddNode {
                node: Box::new(again),
            });
            if !is_removed_first {
                has(&mut world, 3, &[plain("data", identity)]);
            }
            world.ok(Command::RemoveNode { id: node_id(2) });
            has(&mut world, 3, &[plain("data", identity)]);
            match place(&mut world) {
                Ok(node) => assert!(is_adopted && node == node_id(3)),
                Err(reason) => {
                    let offer = format!("`swarmlet volume use data {hostname}`");
                    assert!(!is_adopted && reason.contains(&offer), "{reason}");
                }
            }
        }
    }
}

#[test]
fn a_record_from_a_backup_is_adopted_although_no_volume_has_changed() {
    let mut world = World::new(1);
    has(&mut world, 1, &[plain("data", "1")]);
    world.ok(Command::UseVolume(copy(1, "1")));
    Arc::make_mut(world.state.volumes.get_mut("data").unwrap()).node = node_id(9);
    has(&mut world, 1, &[plain("data", "1")]);
    assert_eq!(place(&mut world), Ok(node_id(1)));
}

#[test]
fn only_a_left_over_copy_is_removed() {
    let mut world = World::new(2);
    has(&mut world, 1, &[plain("data", "1")]);
    has(&mut world, 2, &[plain("data", "2")]);
    world.ok(Command::UseVolume(copy(1, "1")));
    let refusal = world.refusal(Command::RemoveVolumeCopy(copy(1, "1")));
    assert!(refusal.contains("the one that tasks use"), "{refusal}");
    world.refusal(Command::RemoveVolumeCopy(copy(2, "earlier")));
    world.ok(Command::RemoveVolumeCopy(copy(2, "2")));
    let refusal = world.refusal(Command::UseVolume(copy(2, "2")));
    assert!(refusal.contains("is being removed"), "{refusal}");

    let pending = |world: &World| {
        let list = world.state.node_volumes(&node_id(2)).unwrap();
        list.pending_removals().cloned().collect::<Vec<_>>()
    };
    let mut refusing = list(&[plain("data", "2")]);
    refusing.refused = pending(&world);
    refusing.refused[0].error = "in use".to_owned();
    tell(&mut world, 2, &refusing);
    assert_eq!(pending(&world), []);
    // The error of the first request does not answer the second one.
    world.ok(Command::RemoveVolumeCopy(copy(2, "2")));
    tell(&mut world, 2, &refusing);
    assert_eq!(pending(&world).len(), 1);
    has(&mut world, 2, &[plain("data", "later")]);
    assert_eq!(pending(&world), []);
}

#[test]
fn options_that_would_have_no_effect_are_refused() {
    let mut world = World::new(2);
    let check = |world: &World, before: Option<ServiceSpec>, spec: ServiceSpec| {
        check_drivers(&world.state, before.as_ref(), &spec).map_err(|error| error.0)
    };
    has(&mut world, 1, &[]);
    assert_eq!(check(&world, Some(nfs(":/a")), nfs(":/b")), Ok(()));
    has(&mut world, 2, &[share(":/a")]);
    for (before, spec) in [
        (Some(nfs(":/a")), nfs(":/b")),
        (None, nfs(":/b")),
        (Some(nfs(":/a")), db()),
    ] {
        let error = check(&world, before, spec).unwrap_err();
        assert!(
            error.contains("exists on n2") && error.contains("volume rm --node"),
            "{error}"
        );
    }
    for (before, spec) in [
        (Some(nfs(":/b")), nfs(":/b")),
        (None, nfs(":/a")),
        (None, db()),
    ] {
        assert_eq!(check(&world, before, spec), Ok(()));
    }
    has(&mut world, 2, &[plain("data", "1"), plain("data-2", "2")]);
    let error = check(&world, Some(db()), nfs(":/a")).unwrap_err();
    assert!(
        !error.contains("volume rm"),
        "it would delete data: {error}"
    );
    let mut slots = nfs(":/a");
    slots.mode = slots.mode.scaled(3).unwrap();
    slots.task.containers[0].mounts[0].source = "data-{{.Task.Slot}}".to_owned();
    assert!(check(&world, None, slots).unwrap_err().contains("data-2"));
}

/// A cluster that was just restored. `data` is recorded on the first node, which has reported again, and is left over on
/// the third, which is down.
fn restored() -> World {
    let mut world = World::new(3);
    has(&mut world, 1, &[plain("data", "1")]);
    has(&mut world, 2, &[]);
    has(&mut world, 3, &[plain("data", "3")]);
    world.ok(Command::UseVolume(copy(1, "1")));
    world.node_is(3, NodeState::Down);
    Arc::make_mut(world.state.cluster.as_mut().unwrap()).incarnation = world.now.0;
    has(&mut world, 1, &[plain("data", "1")]);
    world
}

#[test]
fn after_a_restore_the_source_of_a_later_move_is_not_used() {
    let check = |then: fn(&mut World)| {
        let mut world = restored();
        let reason = place(&mut world).unwrap_err();
        assert!(
            reason.starts_with("volume data may have moved to n2 after"),
            "{reason}"
        );
        then(&mut world);
        place(&mut world)
    };
    assert_eq!(check(|world| has(world, 2, &[])), Ok(node_id(1)));
    assert_eq!(
        check(|world| world.node_is(2, NodeState::Down)),
        Ok(node_id(1))
    );
    let reason = check(|world| has(world, 2, &[plain("data", "2")])).unwrap_err();
    assert!(
        reason.starts_with("volume data may be outdated on n1"),
        "{reason}"
    );
}

#[test]
fn the_target_of_a_later_move_may_be_a_new_node() {
    for (identity, hours, is_used) in [
        ("4", 1, false),
        ("4", 25, true),
        ("1", 1, true),
        ("3", 1, true),
    ] {
        let mut world = restored();
        has(&mut world, 2, &[]);
        world.pass(Duration::from_secs(hours * 3600));
        let node = Box::new(node(4));
        world.ok(Command::AddNode { node });
        has(&mut world, 4, &[plain("data", identity)]);
        assert_eq!(
            place(&mut world).is_ok(),
            is_used,
            "{identity} after {hours} h"
        );
    }
}

#[test]
fn the_choice_of_an_outdated_copy_gets_a_warning() {
    let mut world = World::new(2);
    let warning = |world: &World, number| outdated_choice(&world.state, "data", &node_id(number));
    has(&mut world, 1, &[plain("data", "1")]);
    has(&mut world, 2, &[plain("data", "2")]);
    assert_eq!(warning(&world, 2), None, "no task has used a copy");
    world.ok(Command::UseVolume(copy(1, "1")));
    assert_eq!(warning(&world, 1), None);
    assert!(
        warning(&world, 2)
            .unwrap()
            .starts_with("tasks last used volume data on n1")
    );
    give_up(&mut world);
    assert!(
        warning(&world, 2)
            .unwrap()
            .contains("was removed from the cluster earlier")
    );
}

#[test]
fn a_command_does_not_wait_for_a_volume_that_is_gone() {
    use crate::verdict::{Aim, Goal, PATIENCE, judge};
    let mut world = World::new(1);
    has(&mut world, 1, &[plain("data", "first")]);
    place(&mut world).unwrap();
    world.run_all();
    has(&mut world, 1, &[]);
    world.scale(1, 2);
    world.settle();
    let goal = Goal {
        aim: Aim::Tasks,
        since: world.now,
        earlier_update: None,
        patience: PATIENCE,
    };
    let report = judge(
        &world.state,
        &crate::testing::service_id(1),
        &goal,
        world.now.after(PATIENCE),
    );
    assert!(
        report
            .failure()
            .is_some_and(|it| it.reason.contains("volume data no longer exists")),
        "{report:?}"
    );
}

#[test]
fn a_left_over_copy_is_deleted_only_while_the_current_one_is_available() {
    let losses: [fn(&mut World); 3] = [
        |world| world.node_is(1, NodeState::Down),
        |world| has(world, 1, &[]),
        |world| has(world, 1, &[plain("data", "3")]),
    ];
    for lose in losses {
        let mut world = World::new(2);
        has(&mut world, 1, &[plain("data", "1")]);
        has(&mut world, 2, &[plain("data", "2")]);
        world.ok(Command::UseVolume(copy(1, "1")));
        let refusal = |world: &World| hinders_removal(&world.state, "data", &node_id(2));
        assert_eq!(refusal(&world), None);
        lose(&mut world);
        assert!(
            refusal(&world)
                .unwrap()
                .contains("on n2 may be the last one")
        );
        give_up(&mut world);
        assert_eq!(refusal(&world), None);
    }
}
