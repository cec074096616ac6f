//! What the command of an update waits for, and what it says about that.

use super::*;

/// An update of three replicas whose first new tasks have just started.
fn updating(parallelism: u32) -> Waiting {
    let mut waiting = Waiting::converged(3, |spec| {
        spec.update.order = Some(UpdateOrder::StartFirst);
        spec.update.parallelism = Some(parallelism);
    });
    waiting.world.update(1, |spec| spec.task.force_update += 1);
    waiting.again(Aim::Update);
    proceed(&mut waiting, 0);
    waiting
}

/// Lets tasks start and stop until the update needs time to pass. Old tasks end with this exit code.
fn proceed(waiting: &mut Waiting, code: i32) {
    for _ in 0..6 {
        waiting.world.settle();
        waiting.world.run_all();
        let leaving = waiting.world.state.tasks();
        let leaving = leaving.filter(|task| task.is_live() && !task.is_member());
        for task in Vec::from_iter(leaving.cloned()) {
            let (id, desired) = (task.id.clone(), TaskState::Shutdown);
            waiting.world.ok(Command::SetDesired { id, desired });
            let mut status = observed(&task, TaskState::Shutdown);
            status.container.get_or_insert_default().exit_code = Some(code);
            waiting.world.ok(Command::ReportTask {
                id: task.id,
                by: task.node,
                status: Box::new(status),
            });
        }
    }
}

fn after(waiting: &mut Waiting, time: Duration, code: i32) -> String {
    waiting.world.pass(time);
    proceed(waiting, code);
    waiting.verdict()
}

#[test]
fn the_command_watches_the_last_tasks_while_the_update_does() {
    let mut waiting = updating(1);
    assert_eq!(after(&mut waiting, MONITOR, 0), "open");
    assert_eq!(after(&mut waiting, MONITOR - MOMENT, 0), "open");
    assert_eq!(after(&mut waiting, MOMENT, 0), "converged");
    assert_eq!(waiting.report().notes, [""; 0]);
}

#[test]
fn tasks_that_start_together_share_one_monitor_time() {
    let mut waiting = updating(0);
    assert_eq!(after(&mut waiting, MONITOR - MOMENT, 0), "open");
    assert_eq!(waiting.world.members().len(), 6);
    assert_eq!(after(&mut waiting, MOMENT, 0), "converged");
}

#[test]
fn an_exit_of_the_last_task_within_its_monitor_time_fails_the_command() {
    let mut waiting = updating(1);
    after(&mut waiting, MONITOR, 0);
    after(&mut waiting, MONITOR - MOMENT, 0);
    let members = waiting.world.members();
    let last = members.iter().max_by_key(|task| task.version).unwrap();
    waiting.world.report(&last.id, TaskState::Failed);
    waiting.world.settle();
    let verdict = waiting.verdict();
    assert!(verdict.starts_with("service update paused"), "{verdict}");
}

#[test]
fn only_the_command_that_waited_for_kills_gets_a_note() {
    let mut waiting = updating(1);
    after(&mut waiting, MONITOR, 137);
    assert_eq!(after(&mut waiting, MONITOR, 137), "converged");
    let notes = waiting.report().notes;
    assert!(matches!(&notes[..], [note] if note.contains("init: true")));
    waiting.again(Aim::Update);
    assert_eq!(waiting.report().notes, [""; 0]);
}

#[test]
fn a_drain_and_a_stop_name_their_own_limits() {
    let mut waiting = Waiting::converged(1, |spec| {
        spec.ports = vec![ingress(80, 80)];
        spec.lb.drain_timeout = Some(Duration::from_secs(10));
    });
    let old = waiting.world.members().remove(0).id;
    waiting.world.update(1, |spec| spec.task.force_update += 1);
    waiting.again(Aim::Update);
    waiting.tell(1, TaskState::Ready, |_| {});
    waiting.world.pass(Duration::from_millis(3_500));
    let outlook = waiting.report().progress.outlook.unwrap();
    assert_eq!(
        outlook,
        "task web.1 finishes its connections for at most 7s"
    );
    let desired = TaskState::Shutdown;
    waiting.world.ok(Command::SetDesired { id: old, desired });
    let outlook = waiting.report().progress.outlook.unwrap();
    assert_eq!(outlook, "task web.1 stops within its grace period of 10s");
}
