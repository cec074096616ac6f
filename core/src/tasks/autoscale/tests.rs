use super::*;
use crate::edit::{self, ServiceEdit, ServiceSettings};
use crate::model::{ServiceMode, ServiceSpec, UpdateState};
use crate::testing::{World, service_id, spec};

const RANGE: Autoscale = Autoscale {
    min: 2,
    max: 6,
    cpu_percent: None,
};

struct Case {
    world: World,
    autoscaler: Autoscaler,
}

impl Case {
    /// Tasks that have left their first 30 s behind.
    fn new(replicas: u32, edit: impl FnOnce(&mut ServiceSpec)) -> Self {
        let mut world = World::new(2);
        let mut spec = ServiceSpec {
            autoscale: Some(RANGE),
            ..spec("web", replicas)
        };
        edit(&mut spec);
        world.create(1, spec);
        world.settle();
        world.run_all();
        world.pass(WARM_UP);
        Self {
            world,
            autoscaler: Autoscaler::default(),
        }
    }

    fn service(&self) -> &Service {
        self.world.state.service(&service_id(1)).unwrap()
    }

    /// Lets tasks use these percentages of a processor; the others report nothing. Returns the number of tasks.
    fn run(&mut self, seconds: u64, percents: &[u64]) -> u32 {
        let world = &mut self.world;
        for _ in 0..seconds {
            let used = world
                .members()
                .into_iter()
                .zip(percents)
                .map(|(task, percent)| {
                    (
                        task.id,
                        CpuUse {
                            nano_cpus: ONE_CPU / 100 * percent,
                            age: world.now.since(task.created_at),
                        },
                    )
                });
            let commands = self
                .autoscaler
                .decide(&world.state, &used.collect(), world.now);
            for command in commands {
                world.ok(command);
                world.settle();
                world.run_all();
            }
            world.pass(Duration::from_secs(1));
        }
        self.service().spec.mode.replicas().unwrap()
    }
}

#[test]
fn lasting_load_adds_tasks_and_their_start_does_not_count() {
    let mut case = Case::new(2, |_| {});
    assert_eq!(case.run(7, &[100; 2]), 2);
    assert_eq!(case.run(60, &[60; 2]), 2);
    assert_eq!(case.run(7, &[100; 2]), 2);
    assert_eq!(case.run(1, &[100; 2]), 4);
    assert_eq!(
        case.service().scaling.as_ref().unwrap().reason,
        "scaled from 2 to 4 tasks: they used 100 % CPU, and the target is 60 %"
    );
    assert_eq!(case.run(36, &[100; 4]), 4);
    assert_eq!(case.run(1, &[100; 4]), 6);
    assert_eq!(case.run(60, &[100; 6]), 6);
}

#[test]
fn tasks_are_removed_slowly_and_only_with_complete_data() {
    let mut case = Case::new(4, |_| {});
    assert_eq!(case.run(400, &[]), 4);
    assert_eq!(case.run(400, &[0; 3]), 4);
    assert_eq!(
        case.run(400, &[41; 4]),
        4,
        "three tasks would be near the target"
    );
    assert_eq!(case.run(300, &[40; 4]), 4);
    assert_eq!(case.run(60, &[1; 4]), 3);
    assert_eq!(case.run(1, &[1; 3]), 2);
    assert_eq!(case.run(400, &[0; 2]), 2);
}

#[test]
fn percentages_refer_to_the_reservation_or_else_the_limit() {
    for (reservation, limit, expected) in [(25, 50, 6), (0, 50, 3), (0, 0, 2)] {
        let mut case = Case::new(2, |spec| {
            spec.task.resources.reservations.nano_cpus = ONE_CPU / 100 * reservation;
            spec.task.resources.limits.nano_cpus = ONE_CPU / 100 * limit;
        });
        assert_eq!(case.run(10, &[40; 2]), expected);
    }
}

#[test]
fn an_update_suspends_scaling_and_a_rollback_keeps_the_range() {
    let mut case = Case::new(2, |_| {});
    case.world.update(1, |spec| spec.task.force_update += 1);
    assert_eq!(case.run(60, &[100; 2]), 2);
    let (id, message) = (service_id(1), String::new());
    let expected = case.service().version;
    case.world.ok(Command::SetUpdateStatus {
        id: id.clone(),
        expected,
        state: UpdateState::Paused,
        message: message.clone(),
    });
    let wider = Some(Autoscale { max: 9, ..RANGE });
    case.world.update(1, |spec| spec.autoscale = wider);
    assert!(!case.service().is_updating());
    assert_eq!(case.run(60, &[100; 2]), 2);
    let late = Command::Autoscale {
        id: id.clone(),
        expected,
        replicas: 3,
        reason: String::new(),
    };
    assert!(case.world.refusal(late).contains("out of sequence"));
    let expected = case.service().version;
    case.world.ok(Command::RollbackService {
        id,
        expected,
        message,
    });
    assert_eq!(case.service().spec.autoscale, wider);
}

#[test]
fn the_number_of_tasks_belongs_to_the_autoscaler() {
    let scaled = ServiceSpec {
        autoscale: Some(RANGE),
        ..spec("web", 5)
    };
    let mut deployed = spec("web", 1);
    edit::keep_autoscaling(&scaled, &mut deployed);
    assert_eq!(deployed, scaled);
    assert!(
        edit::scaled(&scaled, 3)
            .unwrap_err()
            .0
            .contains("--no-autoscale")
    );

    let check = |before: &ServiceSpec, change: &dyn Fn(&mut ServiceSettings), expected: &str| {
        let (mut spec, mut edit) = (before.clone(), ServiceEdit::default());
        change(&mut edit.set);
        let edited = edit.apply(&mut spec).map_err(|error| error.to_string());
        spec.normalize();
        let found = match edited.and(spec.validate().map_err(|error| error.0)) {
            Ok(()) => format!(
                "{:?} {:?}",
                spec.mode.replicas(),
                spec.autoscale.map(|one| one.to_string())
            ),
            Err(error) => error,
        };
        assert!(found.contains(expected), "{found}");
    };
    let range = |min, max| {
        move |set: &mut ServiceSettings| {
            set.autoscale = Some(Autoscale {
                min,
                max,
                cpu_percent: None,
            })
        }
    };
    check(
        &scaled,
        &range(1, 3),
        "Some(3) Some(\"1..3 tasks at 60 % CPU",
    );
    check(&scaled, &range(4, 3), "invalid autoscale range 4..3");
    check(&scaled, &range(0, 3), "invalid autoscale range 0..3");
    check(
        &scaled,
        &|set| set.autoscale_cpu = Some(70),
        "2..6 tasks at 70 %",
    );
    check(
        &scaled,
        &|set| set.autoscale_cpu = Some(0),
        "invalid autoscale target",
    );
    check(&scaled, &|set| set.replicas = Some(3), "--no-autoscale");
    check(
        &scaled,
        &|set| (set.replicas, set.no_autoscale) = (Some(1), true),
        "Some(1) None",
    );
    check(
        &spec("web", 1),
        &|set| set.autoscale_cpu = Some(70),
        "--autoscale MIN..MAX",
    );
    check(
        &ServiceSpec {
            mode: ServiceMode::Global {},
            ..spec("web", 1)
        },
        &range(1, 3),
        "replicated mode",
    );
}

#[test]
fn tasks_that_fit_on_no_node_are_removed_after_the_load() {
    let mut case = Case::new(2, |spec| spec.task.placement.max_replicas = 1);
    assert_eq!(case.run(8, &[100; 2]), 4);
    assert_eq!(case.run(400, &[0; 4]), 2);
}
