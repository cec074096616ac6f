use super::*;
use crate::model::{DeploymentId, StackChange, TaskState};
use crate::testing::{World, service_id, spec};

fn decide(rounds: &mut Rounds, world: &World, leader_for: Duration) -> Vec<Command> {
    let heard = Heard {
        leader_for,
        ..Heard::default()
    };
    let decisions = rounds.decide(&world.state, heard, world.now, 7);
    decisions.into_iter().map(Command::from).collect()
}

#[test]
fn an_idle_round_is_cheap_until_a_change_or_a_deadline() {
    let (mut world, mut rounds) = (World::new(1), Rounds::default());
    assert_eq!(decide(&mut rounds, &world, Duration::ZERO), []);
    assert!(rounds.is_settled(&world.state, Timestamp(u64::MAX)));
    let mut web = spec("web", 1);
    web.task.restart.delay = Some(Duration::from_secs(5));
    world.create(1, web);
    assert_eq!(decide(&mut rounds, &world, Duration::ZERO).len(), 1);
    assert!(
        !rounds.is_settled(&world.state, world.now),
        "the proposal may be lost"
    );

    world.settle();
    world.report(&world.members()[0].id, TaskState::Failed);
    world.settle();
    assert_eq!(decide(&mut rounds, &world, Duration::ZERO), []);
    assert!(rounds.is_settled(&world.state, world.now));
    world.now = rounds.deadline().unwrap();
    assert_ne!(decide(&mut rounds, &world, Duration::ZERO), []);
}

#[test]
fn a_new_leader_leaves_deployments_alone() {
    let (mut world, mut rounds) = (World::new(1), Rounds::default());
    let id = DeploymentId::from_random(1);
    let change = StackChange::RemoveService(service_id(1));
    world.propose(deployment::staging(&id, 0, vec![change]));
    world.pass(Duration::from_secs(3600));
    assert_eq!(decide(&mut rounds, &world, REPORTS_ARRIVE / 2), []);
    assert_eq!(
        decide(&mut rounds, &world, REPORTS_ARRIVE),
        [Command::DiscardStaged { id }]
    );
    assert!(!rounds.are_chores_due(REPORTS_ARRIVE + CHORES_EVERY / 2));
    assert!(rounds.are_chores_due(REPORTS_ARRIVE + CHORES_EVERY));
}

#[test]
fn a_decision_waits_for_the_schema_that_it_needs() {
    const LATER: &[Feature] = &[Feature {
        name: "tasks",
        schema: u32::MAX,
        is_used: |asked| matches!(asked, Asked::Command(Command::CreateTask { .. })),
    }];
    let mut world = World::new(1);
    world.create(1, spec("web", 1));
    assert_eq!(decide(&mut Rounds::new(LATER), &world, Duration::ZERO), []);
}
