//! What happens to tasks.

use super::{Action, Draft};
use crate::model::{ContainerStatus, Reach, Task, TaskState};

pub(super) fn created(task: &Task, cause: &str) -> Draft {
    let reason = match cause {
        "" => task.status.message.as_str(),
        cause => cause,
    };
    let image = task.spec.container().map(|container| &container.image);
    let draft = Draft::new(Action::Create).because(reason);
    match image {
        Some(image) => draft.with("image", &image),
        None => draft,
    }
}

pub(super) fn changed(before: &Task, after: &Task, cause: &str) -> Vec<Draft> {
    let mut drafts: Vec<Draft> = step(before, after, cause).into_iter().collect();
    let restarts = after.status.restarts();
    if restarts > before.status.restarts() {
        // One report may bring both the second start of a short job and its end.
        drafts.retain(|draft| draft.action != Action::Start);
        let draft = Draft::new(Action::Start).with("restarts", &restarts);
        drafts.insert(0, draft.because("its node has started it again"));
    }
    let kill = |task: &Task| task.status.container.as_ref()?.memory_kill;
    if kill(after).is_some() && kill(after) != kill(before) {
        // A kill comes after the start and before the end.
        let place = if after.is_live() { drafts.len() } else { 0 };
        let draft = Draft::new(Action::Oom).because(ContainerStatus::MEMORY_KILL);
        drafts.insert(place, draft);
    }
    drafts.extend(closed_port(before, after));
    drafts
}

/// A port that has stopped answering, or a new cause of a closed port. Every task starts with closed ports, so that is
/// no event.
fn closed_port(before: &Task, after: &Task) -> Option<Draft> {
    let probed = after.status.container.as_ref()?.probed.as_ref()?;
    let mut closed = probed.closed.iter().filter(|_| after.is_member());
    closed.find_map(|&target| {
        let (was, is) = (before.reach(target), after.reach(target));
        let is_news = was == Reach::Answers || (was != is && !probed.sockets.is_empty());
        let Reach::Closed(port) = is else { return None };
        let draft = Draft::new(Action::Update).with("port", &target);
        is_news.then(|| draft.because(port.to_string()))
    })
}

/// The most important change of a task's state; `None` if it only took another step towards its start or its end.
fn step(before: &Task, after: &Task, cause: &str) -> Option<Draft> {
    let (was, is) = (&before.status, &after.status);
    let ejected = |task: &Task| task.status.container.as_ref().is_some_and(|c| c.ejected);
    let error = || is.error.clone().unwrap_or_default();
    if !after.is_live() {
        return before.is_live().then(|| died(after));
    }
    if is.state == TaskState::Running && was.state < TaskState::Running {
        return Some(Draft::new(Action::Start));
    }
    if after.desired > TaskState::Running && before.desired <= TaskState::Running {
        return Some(Draft::new(Action::Stop).because(cause));
    }
    if after.draining.is_some() && before.draining.is_none() {
        return Some(Draft::new(Action::Drain).because(cause));
    }
    match (ejected(before), ejected(after)) {
        (false, true) => return Some(Draft::new(Action::Unhealthy).because(error())),
        (true, false) => return Some(Draft::new(Action::Healthy)),
        _ => {}
    }
    if after.node.is_some() && before.node.is_none() {
        return Some(Draft::new(Action::Assign).because(cause));
    }
    let waits = is.state == TaskState::Pending && is.error.is_some() && is.error != was.error;
    waits.then(|| Draft::new(Action::Wait).because(error()))
}

fn died(task: &Task) -> Draft {
    let status = &task.status;
    let exit_code = status.container.as_ref().and_then(|c| c.exit_code);
    // For other tasks, the message only repeats the state.
    let has_message = status.state == TaskState::Orphaned || task.node.is_none();
    let reason = match &status.error {
        _ if has_message => status.message.as_str(),
        Some(error) => error,
        None => "",
    };
    let draft = Draft::new(Action::Die)
        .with("state", &status.state)
        .because(reason);
    match exit_code {
        Some(code) => draft.with("exitCode", &code),
        None => draft,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Probed, Timestamp};
    use crate::testing::{World, ingress, spec};

    /// Replays reports about a task with the target 8080, and returns the events of each.
    fn told(reports: &[(TaskState, ContainerStatus)]) -> Vec<String> {
        let mut world = World::new(1);
        let mut web = spec("web", 1);
        web.ports = vec![ingress(80, 8080)];
        world.create(1, web);
        world.settle();
        let mut task = world.members().remove(0);
        let tell = |(state, container): &(TaskState, ContainerStatus)| {
            let before = task.clone();
            task.status.state = *state;
            task.status.container = Some(container.clone());
            let drafts = changed(&before, &task, "");
            let texts = drafts
                .iter()
                .map(|it| format!("{} {}", it.action, it.reason));
            texts.collect::<String>().trim().to_owned()
        };
        reports.iter().map(tell).collect()
    }

    #[test]
    fn a_kill_is_told_once_and_apart_from_the_end() {
        let killed = |at| ContainerStatus {
            memory_kill: Some(Timestamp(at)),
            ..ContainerStatus::default()
        };
        let (runs, failed) = (TaskState::Running, TaskState::Failed);
        let oom = "oom a process was killed for memory";
        let reports = [(runs, killed(1)), (runs, killed(2)), (failed, killed(2))];
        assert_eq!(told(&reports), [&format!("start {oom}"), oom, "die"]);
        assert_eq!(told(&[(failed, killed(1))]), [format!("{oom}die")]);
    }

    #[test]
    fn a_closed_port_is_told_if_it_has_a_cause_or_has_answered() {
        let closed = |ports| ContainerStatus::default().with_closed(ports);
        let explained = ContainerStatus {
            probed: Some(Probed {
                closed: vec![8080],
                sockets: vec!["0.0.0.0:80".parse().unwrap()],
                ..Probed::default()
            }),
            ..ContainerStatus::default()
        };
        let (open, shut) = (closed(&[]), closed(&[8080]));
        let reports = [&shut, &explained, &explained, &open, &shut];
        let expected = [
            "start",
            "update nothing listens on 8080; the task listens on 80",
            "",
            "",
            "update nothing listens on 8080",
        ];
        let reports = reports.map(|container| (TaskState::Running, container.clone()));
        assert_eq!(told(&reports), expected);
    }

    #[test]
    fn a_second_start_is_an_event_even_if_it_arrives_with_the_end() {
        let report = |state, restarts| {
            (
                state,
                ContainerStatus {
                    restarts,
                    ..ContainerStatus::default()
                },
            )
        };
        let (runs, complete) = (TaskState::Running, TaskState::Complete);
        let again = "start its node has started it again";
        let reports = [
            report(runs, 0),
            report(runs, 1),
            report(runs, 1),
            report(complete, 2),
        ];
        assert_eq!(told(&reports), ["start", again, "", &format!("{again}die")]);
    }
}
