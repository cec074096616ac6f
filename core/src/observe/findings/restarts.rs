//! Tasks that crash again and again, but run too long in between for a crash loop.

use std::collections::BTreeMap;

use super::Finding;
use super::FindingLevel::Warning;
use crate::model::{ContainerStatus, Crash, Service, ServiceRestarts, Timestamp};
use crate::state::State;

/// One finding for the service, about the slot that crashed last. A new version of the tasks ends it.
pub(super) fn find(state: &State, service: &Service, now: Timestamp) -> Option<Finding> {
    let (name, record) = (&service.spec.name, &service.restarts);
    if service.removing || record.spec_version != service.spec_version {
        return None;
    }
    let mut slots: BTreeMap<u32, Vec<&Crash>> = BTreeMap::new();
    for crash in &record.crashes {
        if now.since(crash.at) < ServiceRestarts::WINDOW {
            slots.entry(crash.slot).or_default().push(crash);
        }
    }
    slots.retain(|_, crashes| crashes.len() >= ServiceRestarts::REPEATED);
    let repeated = slots.iter().filter_map(|(slot, crashes)| {
        let mut tasks = state.tasks_in(&service.id, *slot);
        Some((
            tasks.find(|task| task.is_member())?,
            crashes.first()?,
            crashes.last()?,
        ))
    });
    let (task, first, last) = repeated.max_by_key(|(_, _, last)| last.at)?;
    let text = format!(
        "task {} has crashed {} times since {}, last at {}",
        task.name(),
        ServiceRestarts::REPEATED,
        first.at,
        last.at
    );
    let (text, remedy) = if last.is_out_of_memory {
        (
            format!("{text}: {}", ContainerStatus::OUT_OF_MEMORY),
            format!("fix its memory leak, or raise its memory limit: see `swarmlet stats {name}`"),
        )
    } else {
        (text, format!("read `swarmlet service logs {name}`"))
    };
    // Under the check `services`, clients would expect the condition of the service to show it.
    let found = Warning.of("restarts", text, &remedy);
    Some(found.posted("slow-crash-loop", name, Some(now)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use super::*;
    use crate::command::Command;
    use crate::model::{TaskState, TaskStatus};
    use crate::testing::{World, service_id, spec};

    const HOUR: Duration = Duration::from_secs(3600);
    const KILLED: &str = "task: non-zero exit (137): out of memory";

    fn web(replicas: u32) -> World {
        let mut world = World::new(1);
        world.create(1, spec("web", replicas));
        restart(&mut world);
        world
    }

    fn restart(world: &mut World) {
        world.settle();
        world.pass(Duration::from_secs(40));
        world.settle();
        world.run_all();
    }

    fn report(
        world: &mut World,
        slot: u32,
        edit: impl FnOnce(&mut TaskStatus, &mut ContainerStatus),
    ) {
        let task = world
            .members()
            .into_iter()
            .find(|task| task.slot == slot)
            .unwrap();
        let mut status = task.status;
        let mut container = status.container.take().unwrap_or_default();
        container.id = "a".to_owned();
        edit(&mut status, &mut container);
        status.container = Some(container);
        world.ok(Command::ReportTask {
            id: task.id,
            by: task.node,
            status: Box::new(status),
        });
    }

    fn end_after(world: &mut World, run: Duration, slot: u32, state: TaskState) {
        world.pass(run);
        report(world, slot, |status, _| {
            status.state = state;
            status.error = (state == TaskState::Failed).then(|| KILLED.to_owned());
        });
        restart(world);
    }

    fn found(world: &World) -> Option<Finding> {
        let all = crate::findings::all(&world.state, world.now);
        all.into_iter()
            .find(|finding| finding.kind == "slow-crash-loop")
    }

    fn counts(world: &World) -> (u64, u64) {
        let record = &world.state.service(&service_id(1)).unwrap().restarts;
        (record.total, record.memory_kills)
    }

    #[test]
    fn the_third_crash_of_a_day_is_posted_until_a_day_has_passed_or_the_tasks_change() {
        let mut world = web(2);
        for crashes in 1..=20 {
            end_after(&mut world, HOUR, 2, TaskState::Failed);
            assert_eq!(found(&world).is_some(), crashes >= 3);
        }
        let finding = found(&world).unwrap();
        assert!(
            finding.text.starts_with("task web.2 has crashed 3 times"),
            "{finding:?}"
        );
        assert!(finding.text.ends_with(": out of memory"), "{finding:?}");
        assert_eq!(
            (finding.posted_from, counts(&world)),
            (Some(world.now), (20, 20))
        );
        let service = world.state.service(&service_id(1)).unwrap();
        assert_eq!(service.restarts.crashes.len(), 3);
        assert_eq!(
            find(&world.state, service, world.now.after(HOUR * 22)),
            None
        );

        world.scale(1, 3);
        assert!(found(&world).is_some());
        world.update(1, |spec| spec.task.resources.limits.memory_bytes = 1 << 30);
        assert_eq!((found(&world), counts(&world)), (None, (20, 20)));
    }

    #[test]
    fn clean_exits_and_rare_early_or_scattered_failures_are_only_counted() {
        for (run, slots, state) in [
            (HOUR, [1, 1, 1], TaskState::Complete),
            (HOUR * 13, [1, 1, 1], TaskState::Failed),
            (Duration::from_secs(5), [1, 1, 1], TaskState::Failed),
            (HOUR, [1, 2, 3], TaskState::Failed),
        ] {
            let mut world = web(3);
            for slot in slots {
                end_after(&mut world, run, slot, state);
            }
            assert_eq!((found(&world), counts(&world).0), (None, 3));
        }
    }

    #[test]
    fn a_kill_and_a_restart_in_place_count_once() {
        let mut world = web(1);
        report(&mut world, 1, |_, _| {});
        report(&mut world, 1, |_, container| container.restarts = 2);
        report(&mut world, 1, |_, container| {
            *container = ContainerStatus::default()
        });
        report(&mut world, 1, |_, container| container.restarts = 3);
        report(&mut world, 1, |_, container| {
            container.memory_kill = Some(Timestamp(1))
        });
        assert_eq!(counts(&world), (3, 1));
        end_after(&mut world, Duration::ZERO, 1, TaskState::Failed);
        assert_eq!(counts(&world), (4, 1));
    }

    #[test]
    fn nothing_is_recorded_while_an_older_manager_runs() {
        let mut world = web(1);
        Arc::make_mut(world.state.cluster.as_mut().unwrap()).schema = 5;
        report(&mut world, 1, |status, _| status.state = TaskState::Failed);
        let service = world.state.service(&service_id(1)).unwrap();
        assert_eq!(service.restarts, ServiceRestarts::default());
    }
}
