use super::*;
use crate::model::{Blob, ModeKind, Mount, MountKind, Role, ServiceSpec};
use crate::testing::{World, node, node_id, service_id, spec, volume};

const CPU: u64 = 1_000_000_000;

/// Nodes with four processors. The first is outside the group and paused, the next two are managers.
struct Case {
    world: World,
    group: HostGroup,
    heard: Heard,
    scaler: HostScaler,
}

impl Case {
    fn new(hosts: u8) -> Self {
        let mut world = World::new(1);
        world.availability(1, crate::model::Availability::Pause);
        let group = HostGroup {
            name: "g".to_owned(),
            min: 1,
            max: 6,
            desired: hosts.into(),
            has_hook: true,
            ..HostGroup::default()
        };
        let spec = ClusterSpec {
            scale_hosts: Some(ScaleHosts::Both),
            ..ClusterSpec::default()
        };
        world.ok(Command::UpdateCluster {
            expected: world.state.cluster().unwrap().version,
            spec,
        });
        let mut case = Self {
            world,
            group,
            heard: Heard::default(),
            scaler: HostScaler::default(),
        };
        (2..2 + hosts).for_each(|number| case.join(number));
        case
    }

    fn join(&mut self, number: u8) {
        let mut node = node(number);
        node.spec.role = if number < 4 {
            Role::Manager
        } else {
            Role::Worker
        };
        node.lifecycle.instance = Some(format!("i-{number}"));
        self.group.instances.extend(node.lifecycle.instance.clone());
        self.heard.used.insert(node.id.clone(), HostUse::default());
        self.world.ok(Command::AddNode {
            node: Box::new(node),
        });
        self.world.propose(crate::volumes::report(
            &self.world.state,
            &node_id(number),
            &Default::default(),
        ));
    }

    fn create(&mut self, replicas: u32, cpus: u64, edit: impl FnOnce(&mut ServiceSpec)) {
        let mut web = spec("web", replicas);
        web.task.resources.reservations.nano_cpus = cpus * CPU;
        edit(&mut web);
        self.world.create(1, web);
    }

    /// Returns the reason of the last decision.
    fn run(&mut self, seconds: u64) -> String {
        for _ in 0..seconds / 10 {
            self.world.settle();
            self.world.run_all();
            self.world.pass(Duration::from_secs(10));
            self.heard.group = Some(Ok(self.group.clone()));
            self.world.propose(
                self.scaler
                    .decide(&self.world.state, &self.heard, self.world.now),
            );
        }
        status(&self.world.state).unwrap().reason.clone()
    }

    fn order(&self) -> Option<Order> {
        order(&self.world.state, &self.group)
    }

    fn waits(&self) -> bool {
        outlook(
            &self.world.state,
            self.world.state.service(&service_id(1)).unwrap(),
        )
        .is_some()
    }
}

fn constrained(text: &str) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| spec.task.placement.constraints.push(text.parse().unwrap())
}

fn mounting(mount: Mount) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| spec.task.containers[0].mounts.push(mount)
}

#[test]
fn the_group_grows_once_by_what_the_tasks_need() {
    let mut case = Case::new(2);
    case.create(7, 2, |_| {});
    case.run(20);
    assert!(case.waits() && case.order().is_none());
    assert_eq!(
        case.run(10),
        "group g grows to 4 hosts: tasks of web need more capacity"
    );
    assert_eq!(case.order(), Some(Order::Grow(4)));
    case.group.desired = 4;
    for number in [4, 5] {
        case.scaler = HostScaler::default();
        case.run(200);
        assert!(case.waits() && case.order().is_none());
        case.join(number);
    }
    assert_eq!(
        case.run(10),
        "group g keeps 4 hosts: no task waits for a new host"
    );
}

#[test]
fn no_host_is_added_that_would_not_help() {
    let loads: [fn(&mut Case); 6] = [
        |it| {
            it.create(3, 4, |web| {
                web.name = format!("{}_web", crate::selftest::stack_name(1))
            })
        },
        |it| it.create(1, 5, |_| {}),
        |it| it.create(3, 4, constrained("node.role==manager")),
        |it| it.create(3, 4, constrained("node.hostname==n3")),
        |it| it.create(3, 4, mounting(volume("data"))),
        |it| {
            let mut agent = ServiceSpec {
                mode: ModeKind::Global.initial(),
                ..spec("agent", 1)
            };
            agent.task.resources.reservations.nano_cpus = CPU;
            it.world.create(2, agent);
            it.run(10);
            it.create(1, 4, |_| {});
        },
    ];
    for (number, load) in loads.into_iter().enumerate() {
        let mut case = Case::new(2);
        load(&mut case);
        case.run(60);
        assert!(case.world.state.unplaced_tasks().next().is_some());
        assert!(!case.waits() && case.order().is_none(), "{number}");
    }
}

#[test]
fn a_deployment_stops_waiting_for_hosts_that_do_not_come() {
    let faults: [(&str, Change); 4] = [
        ("is down or cannot run", |it| {
            it.run(40);
            it.group.desired = 3;
            it.join(4);
            it.world.node_is(4, crate::model::NodeState::Down);
        }),
        ("maximum of 2 hosts", |it| it.group.max = 2),
        ("cannot grow group g: denied", |it| {
            it.heard.refusal = Some("denied".to_owned())
        }),
        ("have not joined within 15 minutes", |it| {
            it.group.desired = 3
        }),
    ];
    for (expected, fault) in faults {
        let mut case = Case::new(2);
        case.create(3, 4, |_| {});
        fault(&mut case);
        assert!(
            case.run(1000).contains(expected) && !case.waits(),
            "{expected}"
        );
        let findings = crate::findings::all(&case.world.state, case.world.now);
        assert!(
            findings
                .iter()
                .any(|it| it.kind == "scaling-failed" && it.text.contains(expected))
        );
    }
}

#[test]
fn a_spare_host_leaves_after_its_time_and_is_checked_again_before_the_call() {
    let mut case = Case::new(3);
    case.create(3, 1, |_| {});
    case.run(890);
    assert_eq!(case.order(), None);
    case.run(30);
    assert!(case.world.state.cluster().unwrap().is_spare(&node_id(4)));
    case.run(20);
    assert_eq!(case.order(), None, "its task has not stopped");
    let old = case
        .world
        .state
        .tasks_on(&node_id(4))
        .next()
        .unwrap()
        .id
        .clone();
    case.world.report(&old, crate::model::TaskState::Shutdown);
    assert_eq!(case.order(), Some(Order::Terminate("i-4".to_owned())));
    case.world.scale(1, 6);
    case.run(10);
    assert_eq!(case.world.spread(), [0, 3, 3, 0]);
    case.world.update(1, |it| it.task.force_update += 1);
    assert_eq!(case.order(), None);
    assert!(case.run(10).ends_with("an update is in progress or paused"));
}

type Change = fn(&mut Case);

#[test]
fn a_host_that_is_needed_stays_with_a_reason() {
    let reasons: [(&str, Change); 15] = [
        ("label swarmlet.keep", |it| {
            it.create(
                3,
                0,
                mounting(Mount {
                    kind: MountKind::Bind,
                    source: "/srv".to_owned(),
                    ..volume("data")
                }),
            );
            it.run(10);
            it.world.propose(Vec::from_iter(mark(&it.world.state)));
            it.world.ok(Command::RemoveService { id: service_id(1) });
            for task in it.world.members() {
                it.world.report(&task.id, crate::model::TaskState::Shutdown);
            }
        }),
        ("70 % of their CPU", |it| {
            it.create(2, 0, constrained("node.hostname!=n2"));
            it.heard
                .used
                .values_mut()
                .for_each(|it| it.cpu_permille = 400);
        }),
        ("its minimum", |it| it.group.min = 3),
        ("no termination hook", |it| it.group.has_hook = false),
        ("instance refresh", |it| it.group.is_refreshing = true),
        ("n4 is protected", |it| {
            it.group.protected = ["i-4".to_owned()].into()
        }),
        ("not reported", |it| it.heard.used.clear()),
        ("70 % of their CPU", |it| {
            it.heard
                .used
                .values_mut()
                .for_each(|it| it.cpu_permille = 500)
        }),
        ("80 % of their memory", |it| {
            it.heard
                .used
                .values_mut()
                .for_each(|it| it.memory_bytes = 5 << 30)
        }),
        ("fit nowhere else", |it| it.create(3, 3, |_| {})),
        ("n4 has a volume", |it| {
            it.create(
                3,
                0,
                mounting(Mount {
                    source: "data-{{.Node.ID}}".to_owned(),
                    ..volume("data")
                }),
            )
        }),
        ("that tasks write to", |it| {
            it.create(
                3,
                0,
                mounting(Mount {
                    kind: MountKind::Bind,
                    source: "/srv".to_owned(),
                    ..volume("data")
                }),
            )
        }),
        ("runs a job", |it| {
            it.create(1, 0, |spec| spec.mode = ModeKind::GlobalJob.initial())
        }),
        ("zone with fewer hosts", |it| {
            it.world.label(4, Node::ZONE, "b")
        }),
        ("last copy of an image", |it| {
            let digest = format!("sha256:{}", "0".repeat(64)).parse().unwrap();
            let blob = Blob {
                digest,
                bytes: 1,
                holders: vec![node_id(4)],
                leased_until: Timestamp(u64::MAX),
                saved_in: Default::default(),
            };
            it.world.state = it.world.state.clone().with_images(Vec::new(), vec![blob]);
        }),
    ];
    for (expected, change) in reasons {
        let mut case = Case::new(3);
        change(&mut case);
        let reason = case.run(1000);
        assert!(
            reason.contains(expected) && case.order().is_none(),
            "{expected}: {reason}"
        );
    }
    assert!(Case::new(2).run(1000).ends_with("all are managers"));
}
