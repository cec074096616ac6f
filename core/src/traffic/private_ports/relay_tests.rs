//! Targets behind TLS or an inherited guard.

use super::*;
use crate::command::Command;
use crate::model::{
    Closed, NodeDescription, PortTls, Problem, ProblemKind, RouteOption, RuntimeKind,
};
use crate::testing::{World, ingress, node, node_id, service_id, spec};
use crate::{diagnosis, endpoints, findings};

/// Each port is its published number and its options, and has the target 80.
fn site(name: &str, ports: &[&str]) -> ServiceSpec {
    let mut spec = spec(name, 1);
    for written in ports {
        let mut words = written.split(' ');
        let mut port = ingress(words.next().unwrap().parse().unwrap(), 80);
        let options = &mut port.options;
        for (key, value) in words.map(|word| word.split_once('=').unwrap_or((word, "true"))) {
            match key {
                "tls" | "raw" => {
                    options.tls = Some(PortTls {
                        names: vec!["a.test".to_owned()],
                        raw: key == "raw",
                        ..PortTls::default()
                    })
                }
                "host" => options
                    .route
                    .get_or_insert_default()
                    .hosts
                    .push(value.to_owned()),
                "path" => options.route.get_or_insert_default().path = value.to_owned(),
                _ => RouteOption::named(key)
                    .unwrap()
                    .set(&mut options.route, value)
                    .unwrap(),
            }
        }
        spec.ports.push(port);
    }
    spec.task.placement.constraints = vec![format!("node.id=={}", node_id(1)).parse().unwrap()];
    spec.normalize();
    spec
}

fn describe(world: &mut World, number: u8, edit: fn(&mut NodeDescription)) {
    let mut description = Box::new(node(number).description);
    description.relay_port = 2374;
    edit(&mut description);
    world.ok(Command::DescribeNode {
        id: node_id(number),
        description,
    });
}

/// One node cannot reach the relays of others.
fn close_relays(world: &mut World, from: u8, to: &[u8]) {
    let problems = to.iter().map(|to| Problem {
        since: world.now,
        kind: ProblemKind::Closed {
            to: diagnosis::place(&node(*to)),
            ports: vec![(2374, 2374)],
            found: Closed::Dropped,
            instead: None,
        },
    });
    world.ok(Command::ReportProblems {
        id: node_id(from),
        problems: problems.collect(),
    });
}

fn close_relay(world: &mut World) {
    close_relays(world, 2, &[1]);
}

/// Three nodes with relays, and a task on the first.
fn started(ports: &[&str], prepare: impl FnOnce(&mut World)) -> World {
    let mut world = World::new(3);
    (1..=3).for_each(|number| describe(&mut world, number, |_| {}));
    prepare(&mut world);
    world.create(1, site("web", ports));
    world.settle();
    world.run_all();
    world
}

fn is_relayed(world: &World) -> bool {
    let table = endpoints::derive(&world.state);
    let mut listeners = table.listeners.iter();
    listeners
        .find(|listener| listener.service == service_id(1))
        .unwrap()
        .endpoints[0]
        .is_private
}

fn bypass_remedy(world: &World) -> Option<String> {
    let mut found = findings::all(&world.state, world.now).into_iter();
    Some(
        found
            .find(|finding| finding.text.contains(" can bypass "))?
            .remedy,
    )
}

fn replaces(world: &World, ports: &[&str]) -> bool {
    let service = world.state.service(&service_id(1)).unwrap();
    let mut spec = ServiceSpec {
        ports: site("web", ports).ports,
        ..service.spec.clone()
    };
    replace_tasks(&world.state, service, &mut spec);
    spec.task.force_update != service.spec.task.force_update
}

#[test]
fn a_target_is_relayed_if_each_of_its_ports_terminates_tls_or_is_guarded() {
    for (ports, expected) in [
        (&["443 tls"][..], true),
        (&["443 raw"], true),
        (&["443 tls", "81 path=/ allow=10.0.0.0/8"], true),
        (&["443 tls", "81"], false),
        (&["443 tls", "81 path=/"], false),
        (&["443 tls passthrough"], false),
        (&["443 tls task-port"], false),
        (&["443 raw task-port"], false),
    ] {
        let world = started(ports, |_| {});
        assert_eq!(
            (is_relayed(&world), bypass_remedy(&world)),
            (expected, None),
            "{ports:?}"
        );
    }
    for port in ["81 task-port", "443 tls task-port allow=10.0.0.0/8"] {
        let error = site("web", &[port]).validate().unwrap_err();
        assert!(error.0.ends_with("remove task-port"), "{error}");
    }
}

#[test]
fn a_task_keeps_its_port_unless_every_node_reaches_its_relay_and_doctor_says_why() {
    let older: fn(&mut World) = |world| describe(world, 2, |node| node.schema = 4);
    for (obstacle, remedy) in [
        (older, "upgrade all nodes, then"),
        (
            |world| describe(world, 2, |node| node.relay_port = 0),
            "has no container network",
        ),
        (
            |world| describe(world, 1, |node| node.runtime = RuntimeKind::Process),
            // The packet filter protects the port of a process.
            "",
        ),
        (close_relay, "open TCP port 2374"),
        (
            |world| (2..=3).for_each(|from| close_relays(world, from, &[5 - from])),
            "open TCP port 2374",
        ),
    ] {
        let mut world = started(&["443 tls"], obstacle);
        assert!(!is_relayed(&world), "{remedy}");
        let found = bypass_remedy(&world).unwrap_or_default();
        assert!(found.contains(remedy), "{remedy}");
        assert_eq!(found.is_empty(), remedy.is_empty(), "{found}");
        let before = world.members();
        describe(&mut world, 2, |_| {});
        world.settle();
        assert_eq!(world.members(), before);
        assert!(!replaces(&world, &["443 tls"]));
    }
}

#[test]
fn an_inherited_guard_closes_the_ports_of_new_tasks_and_replaces_none() {
    let guard = |world: &mut World| {
        world.create(
            2,
            site(
                "root",
                &[
                    "80 host=a.test allow=10.0.0.0/8",
                    "443 tls allow=10.0.0.0/8",
                ],
            ),
        );
    };
    let api = ["80 host=a.test path=/api"];
    assert!(is_relayed(&started(&api, guard)));
    assert!(is_relayed(&started(
        &["443 tls path=/api task-port"],
        guard
    )));
    assert!(!is_relayed(&started(
        &["80 host=a.test host=b.test path=/api"],
        guard
    )));
    let mut world = started(&api, |_| {});
    guard(&mut world);
    world.settle();
    assert!(!is_relayed(&world) && !replaces(&world, &api));
    assert_eq!(
        bypass_remedy(&world).unwrap(),
        "replace its tasks with `swarmlet service update --force web`"
    );
}

#[test]
fn only_a_change_that_opens_or_closes_the_task_port_replaces_tasks() {
    for (before, after, expected) in [
        ("443", "443 tls", true),
        ("443 tls", "443", true),
        ("443 tls", "443 tls task-port", true),
        ("443 tls task-port", "443 tls", true),
        ("443 tls", "443 tls http1-only", false),
        ("443", "443 tls task-port", false),
    ] {
        assert_eq!(
            replaces(&started(&[before], |_| {}), &[after]),
            expected,
            "{before} to {after}"
        );
        assert!(!replaces(&started(&[before], close_relay), &[after]));
    }
}

#[test]
fn only_the_node_that_cannot_reach_relayed_tasks_is_unhealthy() {
    let no_relay: fn(&mut World) = |world| describe(world, 2, |node| node.relay_port = 0);
    for (port, fault, expected) in [
        ("443 tls", no_relay, [0, 1]),
        ("443 tls", |world| close_relays(world, 2, &[1, 3]), [0, 1]),
        ("443 tls", close_relay, [0, 0]),
        (
            "443 tls",
            |world| (2..=3).for_each(|from| close_relays(world, from, &[1, 5 - from])),
            [0, 0],
        ),
        ("443 tls", |_| {}, [0, 0]),
        ("443", no_relay, [0, 0]),
    ] {
        let mut world = started(&[port], |_| {});
        fault(&mut world);
        let (table, problems) = (
            endpoints::derive(&world.state),
            diagnosis::all(&world.state),
        );
        let lines = [1, 2].map(|number| {
            endpoints::unserved_without_relay(&table, &node_id(number), &problems).len()
        });
        assert_eq!(lines, expected, "{port}");
    }
}

#[test]
fn an_older_cluster_warns_of_public_metrics_until_it_has_the_setting() {
    let mut world = World::new(1);
    let warns = |world: &World| {
        findings::all(&world.state, world.now)
            .iter()
            .any(|found| found.check == "metrics")
    };
    assert!(!warns(&world));
    describe(&mut world, 1, |node| node.address = [192, 0, 2, 1].into());
    assert!(warns(&world) && endpoints::derive(&world.state).metrics_readers.is_none());
    let mut cluster = world.state.cluster().unwrap().clone();
    cluster.spec.metrics_allow = Some(Vec::new());
    world.ok(Command::UpdateCluster {
        expected: cluster.version,
        spec: cluster.spec,
    });
    assert!(!warns(&world));
    assert_eq!(
        endpoints::derive(&world.state).metrics_readers,
        Some(vec!["192.0.2.1".parse().unwrap()])
    );
}
