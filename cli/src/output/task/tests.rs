use std::time::Duration;

use swarmlet_core::model::{ContainerStatus, ImageContent, NodeState, Role};

use super::*;
use crate::output::samples::{NOW, node, service, task};
use crate::output::{Style, list};

/// Running tasks of `web` on host1 in slots from 1, which started 16 seconds ago.
fn rows(count: u32, state: NodeState, length: IdLength, edit: impl Fn(&mut Task)) -> Vec<TaskRow> {
    let (web, mut host) = (service(1, "web", count), node(1, "host1", Role::Worker));
    host.status.state = state;
    host.status.since = NOW;
    let tasks = (1..=count).map(|slot| {
        let mut task = task(&web, slot.into(), slot, TaskState::Running);
        task.node = Some(host.id.clone());
        edit(&mut task);
        task
    });
    let nodes = BTreeMap::from([(host.id.clone(), host.clone())]);
    let now = NOW.after(Duration::from_secs(10));
    tasks_by_slot(tasks.collect(), &nodes, &[], now, length)
}

#[track_caller]
fn check(state: NodeState, edit: impl Fn(&mut Task), current: &str, error: &str) {
    let row = rows(1, state, IdLength::Short, edit).remove(0);
    assert_eq!((&*row.current_state, &*row.error), (current, error));
}

fn closed(task: &mut Task) {
    task.status.container = Some(ContainerStatus::default().with_closed(&[80]));
}

#[test]
fn a_closed_port_is_shown_once_the_task_has_had_time() {
    let error = "nothing listens on 80";
    check(NodeState::Ready, closed, "Running 16 seconds ago", error);
    let young = |task: &mut Task| {
        closed(task);
        task.status.at = NOW.after(Duration::from_secs(5));
    };
    check(NodeState::Ready, young, "Running 5 seconds ago", "");
}

#[test]
fn a_task_on_a_lost_node_does_not_run() {
    let error = "its node is down; was running";
    check(NodeState::Down, closed, "Lost 10 seconds ago", error);
    let error = "its node is unreachable; was running";
    check(NodeState::Unknown, closed, "Lost 10 seconds ago", error);
    let ended = |task: &mut Task| task.status.state = TaskState::Complete;
    check(NodeState::Down, ended, "Complete 16 seconds ago", "");
}

#[test]
fn a_kill_for_memory_is_shown_once() {
    let killed = "a process was killed for memory";
    let later = "task: non-zero exit (3); earlier, a process was killed for memory";
    let itself = "task: non-zero exit (137): out of memory";
    for (error, expected) in [(None, killed), (Some(later), later), (Some(itself), itself)] {
        let edit = |task: &mut Task| {
            task.status.error = error.map(str::to_owned);
            task.status.container = Some(ContainerStatus {
                memory_kill: Some(NOW),
                ..ContainerStatus::default()
            });
        };
        check(NodeState::Ready, edit, "Running 16 seconds ago", expected);
    }
}

#[test]
fn a_long_error_stands_once_below_the_table() {
    let advice = "wait for it".repeat(30);
    for length in [IdLength::Short, IdLength::Full] {
        let edit = |task: &mut Task| task.status.error = Some(advice.clone());
        let rows = rows(5, NodeState::Ready, length, edit);
        assert!(rows[0].cells()[6].chars().count() <= FULL_ERROR_WIDTH + 2);
        let expected =
            format!("\nTASKS                     ERROR\nweb.1, web.2 and 3 more   {advice}\n");
        assert_eq!(long_errors(&rows), expected);
    }
    assert_eq!(
        long_errors(&rows(2, NodeState::Ready, IdLength::Short, closed)),
        ""
    );
}

#[test]
fn old_errors_stand_below_the_table_only_while_their_slot_has_trouble() {
    let shown = |length, successor| {
        let edit = |task: &mut Task| {
            task.status.state = successor;
            if std::mem::replace(&mut task.slot, 1) == 1 {
                task.desired = TaskState::Shutdown;
                task.status.state = TaskState::Failed;
                task.status.error = Some("long ".repeat(50));
            }
        };
        !long_errors(&rows(2, NodeState::Ready, length, edit)).is_empty()
    };
    assert!(shown(IdLength::Short, TaskState::Pending));
    assert!(!shown(IdLength::Short, TaskState::Running));
    assert!(shown(IdLength::Full, TaskState::Running));
}

#[test]
fn a_stored_image_shows_its_version() {
    let full = format!("shop:latest@{}", ImageContent::default().id());
    let built = |task: &mut Task| {
        task.spec.containers[0].image.clone_from(&full);
        task.spec.containers[0].stored_image = Some(ImageContent::default());
    };
    let image = |length| {
        rows(1, NodeState::Ready, length, built)[0]
            .cells()
            .remove(2)
    };
    assert_eq!(image(IdLength::Short), "shop:latest@000000000000");
    assert_eq!(image(IdLength::Full), full);
}

#[test]
fn only_a_table_with_roles_has_their_column() {
    let mut db = service(1, "db", 3);
    let states = [TaskState::Running, TaskState::Starting, TaskState::Failed];
    let tasks = Vec::from_iter((1..).zip(states).map(|(slot, state): (u32, _)| {
        let mut task = task(&db, slot.into(), slot, state);
        task.status.container = Some(ContainerStatus::default());
        task
    }));
    let last_words = |db: &Service| {
        let services = std::slice::from_ref(db);
        let rows = tasks_by_slot(
            tasks.clone(),
            &BTreeMap::new(),
            services,
            NOW,
            IdLength::Short,
        );
        let table = list(&rows, Style::Table).unwrap();
        Vec::from_iter(
            table
                .lines()
                .filter_map(|line| line.split_whitespace().last()),
        )
        .join(" ")
    };
    assert_eq!(last_words(&db), "PORTS ago ago ago");
    db.spec.primary.command = Some("is-primary".to_owned());
    db.primary.task = Some(tasks[1].id.clone());
    assert_eq!(last_words(&db), "ROLE standby primary ago");
}

#[test]
fn the_column_keeps_the_cause_of_an_exit() {
    let error = "task: non-zero exit (137): out of memory";
    let killed = |task: &mut Task| {
        task.status.state = TaskState::Failed;
        task.status.error = Some(error.to_owned());
        task.status.container.get_or_insert_default().exit_code = Some(137);
    };
    let cell = |length| {
        rows(1, NodeState::Ready, length, killed)[0]
            .cells()
            .remove(6)
    };
    assert_eq!(cell(IdLength::Short), "\"exit 137: out of memory\"");
    assert_eq!(cell(IdLength::Full), format!("\"{error}\""));
}
