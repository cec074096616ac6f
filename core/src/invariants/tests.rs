use std::sync::Arc;

use super::*;
use crate::model::{NodeId, Service, Task, TaskId, TaskState, Timestamp, Version, Volume};
use crate::testing::{World, ingress, node_id, service_id, spec, volume};

fn running() -> State {
    let mut world = World::new(2);
    let mut ng = spec("ng", 2);
    ng.ports = vec![ingress(80, 80)];
    world.create(1, ng);
    world.settle();
    world.run_all();
    check_converged(&world.state).unwrap();
    world.state
}

fn first(state: &State) -> Task {
    state.tasks().next().unwrap().clone()
}

/// Damages a state, and expects the rule to detect it.
#[track_caller]
fn broken(expected: &str, damage: impl FnOnce(&mut State)) {
    let mut state = running();
    damage(&mut state);
    let violation = check(&state).unwrap_err().to_string();
    assert!(violation.contains(expected), "{violation}");
}

/// Same as `broken`, for a task.
#[track_caller]
fn broken_task(expected: &str, damage: impl FnOnce(&mut Task)) {
    broken(expected, |state| {
        let id = first(state).id;
        state.edit_task(&id, damage).unwrap();
    });
}

/// Makes an invalid step, and expects the rule to detect it.
#[track_caller]
fn bad_step(expected: &str, damage: impl FnOnce(&mut State, Version)) {
    let before = running();
    let mut after = before.clone();
    after.version = Version(before.version.0 + 1);
    let version = after.version;
    damage(&mut after, version);
    let violation = check_step(&before, &after).unwrap_err().to_string();
    assert!(violation.contains(expected), "{violation}");
}

#[track_caller]
fn bad_task_step(expected: &str, damage: impl FnOnce(&mut Task)) {
    bad_step(expected, |state, version| {
        let id = first(state).id;
        let edit = |task: &mut Task| {
            task.version = version;
            damage(task);
        };
        state.edit_task(&id, edit).unwrap();
    });
}

fn data(version: Version, node: NodeId) -> Volume {
    Volume {
        name: "data".to_owned(),
        version,
        created_at: Timestamp(0),
        node,
        hostname: "n1".to_owned(),
        is_per_node: false,
        data_since: None,
        outdated_until: None,
        incomplete: None,
        is_partial_copy: false,
        filled_at: None,
        abandoned_copy: None,
        last_backup: None,
        identity: None,
    }
}

#[test]
fn volumes_do_not_move() {
    let mut before = running();
    before.version = Version(500);
    let mut after = before.clone();
    after.version = Version(501);
    let keep = |state: &mut State, volume: Volume| {
        state.volumes.insert("data".to_owned(), Arc::new(volume));
    };
    keep(&mut before, data(Version(500), node_id(1)));
    keep(&mut after, data(Version(501), node_id(2)));
    let violation = check_step(&before, &after).unwrap_err().to_string();
    assert!(violation.contains("volume data moved"), "{violation}");
}

#[test]
fn a_third_member_is_noticed_when_it_is_added() {
    bad_step("grew to 3 members", |state, version| {
        for number in 0..2 {
            let id = TaskId::from_random(number);
            state.put_task(Arc::new(Task {
                id,
                version,
                ..first(state)
            }));
        }
    });
}

#[test]
fn broken_states_are_noticed() {
    broken("has no service", |state| {
        state.services.remove(&service_id(1));
    });
    broken("on a node that does not exist", |state| {
        state.nodes.remove(&node_id(1));
    });
    broken("two services named ng", |state| {
        let mut twin: Service = state.service(&service_id(1)).unwrap().clone();
        twin.id = service_id(2);
        state.services.insert(service_id(2), Arc::new(twin));
    });
    broken("publish 80", |state| {
        let mut twin: Service = state.service(&service_id(1)).unwrap().clone();
        twin.id = service_id(2);
        twin.spec.name = "web".to_owned();
        state.services.insert(service_id(2), Arc::new(twin));
    });
    broken("without a cluster", |state| state.cluster = None);
    broken("has 3 members", |state| {
        for number in 0..2 {
            let mut task = first(state);
            task.id = TaskId::from_random(number);
            state.put_task(Arc::new(task));
        }
    });
    broken_task("was assigned but has no node", |task| task.node = None);
    broken_task("only valid as a desired state", |task| {
        task.status.state = TaskState::Remove
    });
}

#[test]
fn bad_steps_are_noticed() {
    bad_step("version", |state, version| {
        state.version = Version(version.0 - 1)
    });
    bad_step("has version", |state, _| {
        let id = first(state).id;
        for ended in [TaskState::Failed, TaskState::Orphaned] {
            state
                .edit_task(&id, |task| task.status.state = ended)
                .unwrap();
            let violation = check_converged(state).unwrap_err().to_string();
            let expected = format!("should run but is {ended}");
            assert!(violation.contains(&expected), "{violation}");
        }
        state
            .edit_task(&id, |task| task.desired = TaskState::Shutdown)
            .unwrap();
    });
    bad_step("was deleted without a request", |state, _| {
        state.services.remove(&service_id(1));
    });
    bad_step("was deleted in state running", |state, _| {
        let id = first(state).id;
        state.remove_task(&id);
    });
    bad_step("the cluster is gone", |state, _| state.cluster = None);
    bad_step("overcommitted", |state, version| {
        let mut task = first(state);
        task.id = TaskId::from_random(1);
        task.version = version;
        task.spec.resources.reservations.nano_cpus = u64::MAX;
        state.put_task(Arc::new(task));
    });
    for (home, expected) in [
        (1, "but volume data is on Some"),
        (2, "but volume data is on None"),
    ] {
        bad_step(expected, |state, version| {
            let mut task = first(state);
            task.id = TaskId::from_random(1);
            task.version = version;
            task.spec.containers[0].mounts = vec![volume("data")];
            task.node = Some(node_id(2));
            state.put_task(Arc::new(task));
            if home == 1 {
                let home = data(version, node_id(1));
                state.volumes.insert("data".to_owned(), Arc::new(home));
            }
        });
    }
    bad_task_step("observed state went back", |task| {
        task.status.state = TaskState::Ready;
    });
    bad_task_step("desired state went back", |task| {
        task.desired = TaskState::Ready
    });
    bad_task_step("moved to another node", |task| task.node = Some(node_id(9)));
    bad_task_step("an immutable field changed", |task| {
        task.spec_version = Version(0)
    });
}

#[test]
fn what_is_not_converged_is_named() {
    let mut state = running();
    let id = first(&state).id;
    state
        .edit_task(&id, |task| task.status.state = TaskState::Starting)
        .unwrap();
    let violation = check_converged(&state).unwrap_err().to_string();
    assert!(
        violation.contains("should run but is starting"),
        "{violation}"
    );
    for ended in [TaskState::Failed, TaskState::Orphaned] {
        state
            .edit_task(&id, |task| task.status.state = ended)
            .unwrap();
        let violation = check_converged(&state).unwrap_err().to_string();
        let expected = format!("should run but is {ended}");
        assert!(violation.contains(&expected), "{violation}");
    }
    state
        .edit_task(&id, |task| task.desired = TaskState::Shutdown)
        .unwrap();
    let violation = check_converged(&state).unwrap_err().to_string();
    assert!(
        violation.contains("has 1 tasks instead of 2"),
        "{violation}"
    );
}
