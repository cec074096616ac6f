//! Golden values of the frozen rules.
//!
//! The values change only together with the schema version. During an upgrade, managers of two releases apply the
//! same log, and if they disagree on a rule, their states differ for ever. To change a rule, raise
//! [`Cluster::SCHEMA`], keep the old rule for states of an older schema, and keep its values here.

use std::collections::BTreeMap;

use super::*;
use crate::command::NewTask;
use crate::model::{
    Availability, Cidr, Cluster, NodeId, NodeState, PortMode, Probe, RegistryAuth, Resources,
    RestartHistory, ServiceMode, ServiceSpec, Task, TaskId, TaskSpec, TaskState, TaskStatus,
    Timestamp, Version,
};
use crate::testing::{World, ingress, node, node_id, observed, service_id, spec};

/// The schema of the values below. Schemas 2 to 6 have the same ones.
const SCHEMA: u32 = 7;

#[test]
fn the_values_are_those_of_the_schema_in_use() {
    assert_eq!(
        Cluster::SCHEMA,
        SCHEMA,
        "with a new schema, check that the old rules are kept for the old one"
    );
}

#[test]
fn a_default_that_is_given_changes_nothing() {
    let plain = spec("ng", 1);
    let given = ServiceSpec {
        lb: plain.lb.in_effect(),
        update: plain.update.in_effect(),
        rollback: plain.rollback.in_effect(),
        ..plain.clone()
    };
    assert_ne!(given, plain);
    assert_eq!(given.in_effect(), plain.in_effect());
}

#[test]
fn defaults_are_compared_by_every_manager() {
    let mut service = spec("ng", 1);
    service.task.containers[0].check = Some(Probe::Tcp { port: None }.into());
    let ServiceSpec {
        task, lb, update, ..
    } = service.in_effect();
    let TaskSpec {
        containers,
        restart,
        placement,
        ..
    } = &*task;
    let defaults = (lb, update, restart, placement.strategy);
    assert_eq!(
        serde_json::to_string(&defaults).unwrap(),
        "[{\"LBPolicy\":\"round-robin\",\"LBPreferLocal\":false,\"LBPreferZone\":false,\"LBOutlierDetection\":true,\"DrainTimeout\":10000000000,\"EndpointMode\":\"vip\"},\
         {\"Parallelism\":1,\"Delay\":0,\"Monitor\":5000000000,\"MaxFailureRatio\":0.0,\
         \"FailureAction\":\"pause\",\"Order\":\"stop-first\",\"ProgressDeadline\":600000000000},\
         {\"Condition\":\"any\",\"Delay\":0,\"MaxAttempts\":0,\"Window\":0},\"spread\"]"
    );
    assert_eq!(
        serde_json::to_string(&service.in_effect().release).unwrap(),
        "{\"Strategy\":\"rolling\",\"Canary\":0.0,\"Bake\":300000000000,\"WarmUp\":30000000000,\"Promote\":\"auto\",\
         \"FailOn5xx\":true}"
    );
    let container = &containers[0];
    let container = (&container.settings, &container.engine, &container.check);
    assert_eq!(
        serde_json::to_string(&container).unwrap(),
        "[{\"StopGracePeriod\":10000000000,\"UnhealthyAction\":\"restart\",\"InstanceMetadata\":false},\
         {\"TTY\":false,\"OpenStdin\":false,\"ReadOnly\":false,\"Privileged\":false,\"OomScoreAdj\":0},\
         {\"Probe\":{\"Tcp\":{\"Port\":null}},\"Interval\":2000000000,\"Timeout\":1000000000,\
         \"Rise\":2,\"Fall\":3,\"StartPeriod\":60000000000,\"Host\":\"localhost\"}]"
    );
}

#[test]
fn a_run_of_a_minute_is_stable() {
    let (_, task) = running(spec("ng", 1));
    let check = |state, ran_for_ms: u64, expected| {
        let status = TaskStatus {
            at: Timestamp(5_000),
            ..observed(&task, state)
        };
        assert_eq!(was_stable(&status, Timestamp(5_000 + ran_for_ms)), expected);
    };
    check(TaskState::Running, 59_999, false);
    check(TaskState::Running, 60_000, true);
    check(TaskState::Starting, 60_000, false);
}

/// One node with a running task of service 1.
fn running(spec: ServiceSpec) -> (World, Task) {
    let mut world = World::new(1);
    world.create(1, spec);
    world.settle();
    world.run_all();
    let task = world.members().remove(0);
    (world, task)
}

/// Whether a slot of service 1 accepts a new task that replaces the given ones.
fn is_open(world: &World, slot: u32, replaces: &[TaskId]) -> bool {
    is_open_for(world, slot, None, replaces)
}

fn is_open_for(world: &World, slot: u32, home: Option<NodeId>, replaces: &[TaskId]) -> bool {
    let service = world.state.service(&service_id(1)).unwrap();
    let new = NewTask {
        id: TaskId::from_random(99),
        service: service.id.clone(),
        spec_version: service.spec_version,
        slot,
        home,
        replaces: replaces.to_vec(),
        desired: TaskState::Running,
        message: String::new(),
        restart: RestartHistory::default(),
    };
    slot::is_open(&world.state, service, &new)
}

#[test]
fn a_slot_has_one_task_and_at_most_one_replacement() {
    let (mut world, task) = running(spec("ng", 1));
    let known = [task.id.clone()];
    assert!(is_open(&world, 2, &[]));
    assert!(!is_open(&world, 1, &[]));
    assert!(!is_open(&world, 1, &[TaskId::from_random(7)]));
    assert!(is_open(&world, 1, &known));
    let elsewhere = Some(node_id(1));
    assert!(!is_open_for(&world, 1, elsewhere, &known));
    world.report(&task.id, TaskState::Failed);
    assert!(is_open(&world, 1, &[]));
}

#[test]
fn the_slot_of_a_completed_job_takes_no_task() {
    let mut job = spec("job", 1);
    job.mode = ServiceMode::ReplicatedJob {
        total_completions: 1,
        max_concurrent: 1,
    };
    let (mut world, task) = running(job);
    let service = |world: &World| world.state.service(&service_id(1)).unwrap().clone();
    assert!(!slot::has_completed(&service(&world), &task));
    world.report(&task.id, TaskState::Complete);
    let ended = world.state.task(&task.id).unwrap();
    assert!(slot::has_completed(&service(&world), ended));
    assert!(!is_open(&world, 1, &[]));
    let mut later = service(&world);
    later.spec_version = Version(u64::MAX);
    assert!(!slot::has_completed(&later, ended));
}

#[test]
fn a_node_holds_what_it_has_room_for() {
    let mut ng = spec("ng", 1);
    ng.task.resources.reservations = Resources {
        nano_cpus: 1_000_000_000,
        memory_bytes: 1 << 30,
        generic: [("gpu".to_owned(), 1)].into(),
        ..Resources::default()
    };
    ng.task.placement.max_replicas = 2;
    ng.ports = vec![crate::model::PortSpec {
        mode: PortMode::Host,
        ..ingress(80, 80)
    }];
    let world = World::new(2);
    let task = {
        let mut other = World::new(1);
        other.create(1, ng);
        let commands = crate::orchestrator::reconcile(&other.state, other.now, 1);
        other.propose(commands);
        other.members().remove(0)
    };
    let check = |edit: &dyn Fn(&mut crate::model::Node, &mut Task), expected| {
        let mut node = node(1);
        let resources = &mut node.description.resources;
        resources.nano_cpus = 1_000_000_000;
        resources.memory_bytes = 1 << 30;
        resources.generic = [("gpu".to_owned(), 1)].into();
        let mut task = task.clone();
        edit(&mut node, &mut task);
        let found = placement::check(&world.state, &node, &task);
        assert_eq!(found.map_err(|obstacle| obstacle.to_string()), expected);
    };
    let refused = |text: &str| Err(text.to_owned());
    check(&|_, _| (), Ok(()));
    check(&|_, task| task.home = Some(node_id(1)), Ok(()));
    check(
        &|_, task| task.home = Some(node_id(2)),
        refused("meant for another node"),
    );
    for state in [NodeState::Unknown, NodeState::Down] {
        check(
            &move |node, _| node.status.state = state,
            refused("not available for new tasks"),
        );
    }
    for availability in [Availability::Pause, Availability::Drain] {
        check(
            &move |node, _| node.spec.availability = availability,
            refused("not available for new tasks"),
        );
    }
    let short = || refused("insufficient resources");
    check(
        &|node, _| node.description.resources.nano_cpus -= 1,
        short(),
    );
    check(
        &|node, _| node.description.resources.memory_bytes -= 1,
        short(),
    );
    check(
        &|node, _| node.description.resources.generic = BTreeMap::new(),
        short(),
    );
    // Constraints are decided by the leader, not by these rules.
    check(
        &|_, task| {
            let constraint = "node.hostname==other".parse().unwrap();
            task.spec.placement.constraints.push(constraint);
        },
        Ok(()),
    );
}

#[test]
fn a_node_holds_a_port_once_and_no_more_tasks_than_allowed() {
    let mut ng = spec("ng", 1);
    ng.task.placement.max_replicas = 1;
    ng.ports = vec![crate::model::PortSpec {
        mode: PortMode::Host,
        ..ingress(80, 80)
    }];
    let (world, task) = running(ng);
    let check = |edit: fn(&mut Task), expected| {
        let mut task = task.clone();
        edit(&mut task);
        let found = placement::check(&world.state, &node(1), &task);
        assert_eq!(found.unwrap_err().to_string(), expected);
    };
    check(|_| (), "host-mode port already in use");
    check(
        |task| task.ports = Vec::new(),
        "max replicas per node limit exceed",
    );
}

#[test]
fn tasks_are_outdated_by_what_they_can_notice() {
    let (world, task) = running({
        let mut ng = spec("ng", 1);
        ng.ports = vec![ingress(80, 8080)];
        ng.task.containers[0].check = Some(Probe::Tcp { port: None }.into());
        ng
    });
    let check = |edit: fn(&mut ServiceSpec), expected| {
        let mut service = world.state.service(&service_id(1)).unwrap().clone();
        service.spec_version = Version(u64::MAX);
        edit(&mut service.spec);
        assert_eq!(service.is_outdated(&task), expected);
    };
    check(|_| (), false);
    check(|spec| spec.name = "other".to_owned(), false);
    check(
        |spec| spec.mode = ServiceMode::Replicated { replicas: 9 },
        false,
    );
    check(
        |spec| spec.task.containers[0].registry_auth = Some(RegistryAuth("e30=".to_owned())),
        false,
    );
    check(
        |spec| {
            spec.task.containers[0]
                .platforms
                .push(node(1).description.platform)
        },
        false,
    );
    check(
        |spec| spec.ports[0].options.accept_proxy = vec!["10.0.0.0/8".parse::<Cidr>().unwrap()],
        false,
    );
    check(
        |spec| spec.ports[0].options.forward = crate::model::Forward::Kernel,
        false,
    );
    // Every default is given, the port of the check included.
    check(
        |spec| {
            *spec = spec.in_effect();
            let check = spec.task.containers[0].check.as_ref().unwrap();
            assert_eq!(check.probe, Probe::Tcp { port: Some(8080) });
        },
        false,
    );
    check(
        |spec| spec.task.containers[0].check = Some(Probe::Tcp { port: Some(1) }.into()),
        true,
    );
    check(|spec| spec.ports[0].published = 81, true);
    check(|spec| spec.ports.clear(), true);
    check(|spec| spec.task.force_update += 1, true);
    check(|spec| spec.task.containers[0].image = "v2".to_owned(), true);
    check(
        |spec| spec.task.containers[0].env.push("A=1".to_owned()),
        true,
    );
    fn tty(spec: &mut ServiceSpec, tty: bool) {
        spec.task.containers[0].engine.settings.tty = Some(tty);
    }
    check(|spec| tty(spec, false), false);
    check(|spec| tty(spec, true), true);
}

#[test]
fn a_rollback_takes_later_credentials_of_the_same_registry() {
    let with = |image: &str, auth: Option<&str>| {
        let mut task = (*spec("ng", 1).task).clone();
        task.containers[0].image = image.to_owned();
        task.containers[0].registry_auth = auth.map(|text| RegistryAuth(text.to_owned()));
        task
    };
    let check = |later: &str, auth: Option<&str>, expected: &str| {
        let mut task = with("registry.example.com/web:1", Some("old"));
        task.renew_credentials(&with(later, auth));
        let found = task.containers[0].registry_auth.as_ref().unwrap();
        assert_eq!(found.0, expected, "{later}");
    };
    check("registry.example.com/web:2", Some("new"), "new");
    check("registry.example.com/web:2", None, "old");
    check("other.example.com/web:2", Some("new"), "old");
}

#[test]
fn only_the_port_of_a_node_is_bound_to_an_address_by_its_task() {
    let at = |mode, address: Option<&str>| crate::model::PortSpec {
        mode,
        address: address.map(|text| text.parse().unwrap()),
        ..ingress(80, 80)
    };
    for (mode, is_same) in [(PortMode::Ingress, true), (PortMode::Host, false)] {
        let (any, local) = (at(mode, None), at(mode, Some("127.0.0.1")));
        assert_eq!(any.is_same_to_tasks(&local), is_same);
    }
}
