mod removals;

use std::time::Duration;

use super::*;
use crate::command::Command;
use crate::diagnosis::{Failing, Heard, Observation, ProbedPort};
use crate::drain::{Acks, NodeAck};
use crate::guard_delivery::GuardChanges;
use crate::model::{Closed, Content, FileId, FileKind, FileSpec, LbPolicy, NodeDescription};
use crate::schema::{self, Asked, FEATURES};
use crate::testing::{World, ingress, node, node_id, service_id, spec};
use crate::{endpoints, private_ports};

const ALLOWED: &str = "a.test/ allow=10.0.0.0/8";

/// A service whose routes on port 80 are written as `NAME/PATH OPTION=VALUE…`.
fn site(name: &str, routes: &[&str]) -> ServiceSpec {
    let mut spec = spec(name, 1);
    for written in routes {
        let mut words = written.split(' ');
        let (host, path) = words.next().unwrap().split_once('/').unwrap();
        let mut port = ingress(80, 8080);
        let route = port.options.route.get_or_insert_default();
        (route.hosts, route.path) = (vec![host.to_owned()], format!("/{path}"));
        for (key, value) in words.map(|word| word.split_once('=').unwrap()) {
            RouteOption::named(key)
                .unwrap()
                .set(&mut port.options.route, value)
                .unwrap();
        }
        spec.ports.push(port);
    }
    spec.normalize();
    spec
}

fn running(routes: &[&str]) -> World {
    let mut world = World::new(1);
    put_secret(&mut world, 1, "ann:one");
    world.create(1, site("web", routes));
    world.settle();
    world.run_all();
    world
}

fn put_secret(world: &mut World, number: u128, text: &str) {
    let spec = FileSpec {
        name: "users".to_owned(),
        content: Content(text.into()),
        ..FileSpec::default()
    };
    world.ok(Command::CreateFile {
        id: FileId::from_random(number),
        kind: FileKind::Secret,
        spec,
        replace: true,
    });
}

fn roll_back(world: &mut World) -> String {
    let id = service_id(1);
    let expected = world.state.service(&id).unwrap().version;
    world.ok(Command::RollbackService {
        id: id.clone(),
        expected,
        message: "failed".to_owned(),
    });
    world
        .state
        .service(&id)
        .unwrap()
        .update_status
        .clone()
        .unwrap()
        .message
}

#[test]
fn a_guard_closes_the_task_ports_unless_another_port_has_the_target() {
    for (routes, expected) in [
        (&[ALLOWED][..], true),
        (&[ALLOWED, "b.test/"], false),
        (&["a.test/ response-timeout=1s"], false),
    ] {
        let table = endpoints::derive(&running(routes).state);
        assert_eq!(
            table.listeners[0].endpoints[0].is_private, expected,
            "{routes:?}"
        );
    }
    let (state, mut spec) = (running(&["a.test/"]).state, site("web", &[ALLOWED]));
    private_ports::replace_tasks(&state, state.service(&service_id(1)).unwrap(), &mut spec);
    assert_eq!(spec.task.force_update, 1);
}

#[test]
fn a_guard_replaces_the_tasks_that_a_failed_update_has_left() {
    let (mut world, mut spec) = (running(&["a.test/"]), site("web", &[ALLOWED]));
    world.update(1, |bad| {
        bad.ports.clone_from(&spec.ports);
        bad.task.containers[0].image = "bad".to_owned();
    });
    let service = world.state.service(&service_id(1)).unwrap();
    assert!(still_open(&world.state, service).is_some());
    crate::deployment::continue_service(&world.state, service, &mut spec);
    assert_eq!(spec.task.force_update, 1);
}

#[test]
fn a_guard_does_not_wait_for_the_handover_of_its_port() {
    for former in [site("web", &["a.test/"]).ports, vec![ingress(80, 8080)]] {
        let mut world = World::new(1);
        world.create(
            1,
            ServiceSpec {
                ports: former,
                ..spec("web", 1)
            },
        );
        world.settle();
        world.run_all();
        world.update(1, |spec| {
            spec.ports = site("web", &[ALLOWED]).ports;
            spec.ports[0].target = 9000;
        });
        let listeners = endpoints::derive(&world.state).listeners;
        assert_eq!(
            Vec::from_iter(listeners.iter().map(|it| it.options.is_guarded())),
            [true]
        );
    }
}

#[test]
fn a_rollback_keeps_the_current_passwords_and_a_new_guard() {
    let guarded = ["a.test/ basic-auth=users"];
    let mut world = running(&guarded);
    put_secret(&mut world, 2, "ann:two");
    world.update(1, |spec| {
        spec.ports = site("web", &guarded).ports;
        spec.task.force_update += 1;
    });
    assert_eq!(roll_back(&mut world), "failed");
    assert_eq!(
        endpoints::derive(&world.state).https.passwords[0].content.0,
        b"ann:two"
    );
    assert_eq!(
        rules::file::user(&world.state, &FileId::from_random(2)),
        Some("web")
    );

    let mut world = running(&["a.test/"]);
    world.update(1, |spec| {
        spec.ports = site("web", &guarded).ports;
        spec.task.force_update += 1;
    });
    assert_eq!(
        roll_back(&mut world),
        "failed; the rollback keeps basic-auth on port 80 (a.test) for service web"
    );
    world.pass(Duration::from_secs(60));
    world.settle();
    let status = world
        .state
        .service(&service_id(1))
        .unwrap()
        .update_status
        .clone();
    assert!(
        status
            .unwrap()
            .message
            .starts_with("rollback completed; the rollback keeps basic-auth")
    );
}

#[test]
fn each_way_around_a_guard_gets_one_warning() {
    let state = running(&[ALLOWED]).state;
    for (name, routes, expected) in [
        ("web", &[ALLOWED][..], None),
        ("web", &[], None),
        ("web", &["a.test/"], Some("loses its guard allow")),
        ("web", &["b.test/"], Some("loses its guard allow")),
        (
            "web",
            &["a.test/ basic-auth=users"],
            Some("loses its guard allow"),
        ),
        (
            "web",
            &[ALLOWED, "b.test/"],
            Some("leads to the same target"),
        ),
        (
            "api",
            &["a.test/api"],
            Some("direct connections to the tasks"),
        ),
        ("api", &["a.test/api allow=::1"], None),
        ("api", &["b.test/api"], None),
        ("renamed", &["a.test/"], Some("without its guard allow")),
        ("renamed", &[ALLOWED], None),
        (
            "web",
            &["a.test/ allow=::1 trust-proxy=::/0"],
            Some("any client can bypass"),
        ),
    ] {
        let found = warnings(&state, &site(name, routes));
        assert_eq!(found.len(), expected.iter().len(), "{routes:?}: {found:?}");
        assert!(
            expected.is_none_or(|part| found[0].contains(part)),
            "{found:?}"
        );
    }
}

#[test]
fn options_are_refused_where_they_cannot_work() {
    let refusal = |spec: &ServiceSpec, edit: fn(&mut NodeDescription)| {
        let mut world = running(&["a.test/"]);
        let mut description = Box::new(node(1).description);
        edit(&mut description);
        world.ok(Command::DescribeNode {
            id: node_id(1),
            description,
        });
        match spec
            .validate()
            .and_then(|()| admit(&world.state, None, spec))
        {
            Ok(()) => schema::check(&world.state, FEATURES, Asked::Service(spec))
                .unwrap_err()
                .to_string(),
            Err(error) => error.to_string(),
        }
    };
    let guarded = site("web", &[ALLOWED]);
    assert!(refusal(&guarded, |it| it.runtime = RuntimeKind::Process).contains("as processes"));
    assert!(refusal(&guarded, |it| it.schema = 2).contains("`allow` of a port needs a newer"));
    for (route, expected) in [
        ("a.test/admin allow=::1", "applies to whole host names"),
        ("b.test/ redirect-to=c.test", "not a name of this port"),
        ("b.test/x redirect-to=b.test", "applies to whole host names"),
    ] {
        assert!(
            refusal(&site("api", &[route]), |_| {}).contains(expected),
            "{route}"
        );
    }
    let mut sticky = site("web", &["a.test/"]);
    sticky.lb.policy = Some(LbPolicy::Cookie);
    assert!(refusal(&sticky, |it| it.schema = 2).contains("cookie` needs a newer"));
    sticky.ports = vec![ingress(80, 80)];
    assert!(refusal(&sticky, |_| {}).contains("add path=/"));
}

#[test]
fn passwords_are_read_as_editors_save_them() {
    for (text, expected) in [
        (
            "\u{feff}# staff\r\nann:a:b c \r\n\r\nbö:é\rcy:$x",
            Ok(vec!["ann:a:b c", "bö:é", "cy:$x"]),
        ),
        (
            "ann:a\nsecret",
            Err("line 2 is missing a user or a password"),
        ),
        ("ann:", Err("line 1 is missing a user or a password")),
        (
            "ann:$apr1$x",
            Err("line 1 has a hash instead of the password"),
        ),
        ("a\0:\0b\0", Err("it is not UTF-8")),
        ("\n", Err("it has 0 users, not 1 to 1000")),
    ] {
        assert_eq!(
            passwords(&Content(text.into())),
            expected.map_err(str::to_owned)
        );
    }
}

#[test]
fn a_route_that_loses_the_guard_of_another_one_is_named() {
    for (owner, heir, expected) in [
        (ALLOWED, "a.test/api", 1),
        (ALLOWED, "a.test/api allow=::1", 0),
        (ALLOWED, "b.test/api", 0),
        ("*.a.test/ allow=::1", "x.a.test/api", 1),
        ("*.a.test/ allow=::1", "x.a.test/", 0),
    ] {
        let mut world = running(&[owner]);
        world.create(2, site("api", &[heir]));
        let count = |changed: &[&ServiceSpec], removed: &[&str]| {
            let warnings = opened(world.state.services(), changed, |it| {
                removed.contains(&it.spec.name.as_str())
            });
            assert!(
                warnings
                    .iter()
                    .all(|it| it.contains("api is no longer protected by the option allow"))
            );
            warnings.len()
        };
        assert_eq!(count(&[], &["web"]), expected, "{heir}");
        assert_eq!(
            count(&[&site("web", &["c.test/ allow=::1"])], &[]),
            expected,
            "{heir}"
        );
        assert_eq!(count(&[&site("renamed", &[owner])], &["web"]), 0);
        assert_eq!(count(&[], &["web", "api"]), 0);
        assert_eq!(count(&[], &[]), 0);

        let is_refused = |changed: &[&ServiceSpec], removed: &[&str]| {
            let is_removed = |service: &Service| removed.contains(&service.spec.name.as_str());
            check_removal(world.state.services(), changed, is_removed, |_| false).is_err()
        };
        assert_eq!(is_refused(&[], &["web"]), expected == 1, "{heir}");
        let mut retargeted = site("api", &[heir]);
        retargeted.ports[0].target += 1;
        assert_eq!(
            is_refused(&[&retargeted], &["web"]),
            expected == 1,
            "{heir}"
        );
        assert!(!is_refused(&[], &["web", "api"]));
        assert!(!is_refused(&[&site("web", &["c.test/"])], &[]));

        let own = site("api", &[&format!("{heir} allow=::2")]);
        let has_gap = |removed: &str| {
            gap(world.state.services(), &[&own], |it| {
                it.spec.name == removed
            })
            .is_some()
        };
        assert_eq!(
            (has_gap("web"), has_gap("")),
            (expected == 1, false),
            "{heir}"
        );
    }
}

/// A leader that has observed a world, in which node 2 has acknowledged that table and no later one.
struct Delivering {
    world: World,
    changes: GuardChanges,
    acks: Acks,
    heard: Heard,
}

impl Delivering {
    fn new(route: &str) -> Self {
        let mut world = World::new(2);
        put_secret(&mut world, 1, "ann:one\nbob:two");
        world.create(1, site("web", &[route]));
        let mut description = Box::new(node(2).description);
        description.relay_port = 2374;
        let id = node_id(2);
        world.ok(Command::DescribeNode { id, description });
        let mut leader = Self {
            world,
            changes: GuardChanges::default(),
            acks: Acks::default(),
            heard: Heard::default(),
        };
        leader.acknowledge(2);
        leader.counts();
        leader
    }

    fn acknowledge(&mut self, node: u8) {
        let ack = NodeAck {
            version: self.world.state.version(),
            ..NodeAck::default()
        };
        self.acks.hear(&node_id(node), ack);
    }

    fn publish(&mut self, route: &str) {
        let ports = site("web", &[route]).ports;
        self.world.update(1, |spec| spec.ports.clone_from(&ports));
    }

    /// How many nodes are lacking, and how many are off.
    fn counts(&mut self) -> (usize, usize) {
        self.acknowledge(1);
        let state = &self.world.state;
        self.changes.observe(state);
        let found = self
            .changes
            .delivery(state, &self.acks, &self.heard, |_| true);
        (found.lacking.len(), found.off.len())
    }
}

#[test]
fn only_a_stricter_guard_is_awaited() {
    let (staff, wide) = (
        "a.test/ basic-auth=users",
        "a.test/ allow=10.0.0.0/8 allow=::1",
    );
    for (before, after, users, expected) in [
        ("a.test/", ALLOWED, "", 1),
        ("a.test/", staff, "", 1),
        (ALLOWED, staff, "", 1),
        (wide, ALLOWED, "", 1),
        (ALLOWED, "b.test/ allow=10.0.0.0/8", "", 1),
        (staff, staff, "ann:one", 1),
        (staff, staff, "ann:new\nbob:two", 1),
        (staff, staff, "ann:one\nbob:two\ncy:three", 0),
        (staff, "a.test/ basic-auth=users response-timeout=1s", "", 0),
        (ALLOWED, wide, "", 0),
        (ALLOWED, "a.test/", "", 0),
    ] {
        let mut leader = Delivering::new(before);
        if !users.is_empty() {
            put_secret(&mut leader.world, 2, users);
        }
        leader.publish(after);
        assert_eq!(
            leader.counts(),
            (expected, 0),
            "{before} to {after} {users}"
        );
        leader.world.update(1, |spec| spec.task.force_update += 1);
        assert_eq!(leader.counts(), (expected, 0), "after another change");
        leader.acknowledge(2);
        assert_eq!(leader.counts(), (0, 0));
    }
}

#[test]
fn a_silent_node_without_tasks_lacks_a_guard_unless_its_host_is_off() {
    let mut leader = Delivering::new("a.test/");
    leader.world.node_is(2, NodeState::Unknown);
    leader.publish(ALLOWED);
    assert_eq!(leader.counts(), (1, 0), "not tried yet");
    for (found, expected) in [(Closed::Refused, (1, 0)), (Closed::Dropped, (0, 1))] {
        let failing =
            [ProbedPort::Tasks, ProbedPort::Relay, ProbedPort::Cluster].map(|port| Failing {
                node: node_id(2),
                port,
                found,
                lasting: Duration::from_secs(3),
            });
        let seen = Observation {
            failing: failing.into(),
            ..Observation::default()
        };
        leader.heard.observations.insert(node_id(1), seen);
        assert_eq!(leader.counts(), expected);
    }
}

#[test]
fn a_new_leader_knows_whether_a_node_fell_silent_before_the_guard() {
    for (seconds, expected) in [(0, 1), (60, 0)] {
        let mut leader = Delivering::new("a.test/");
        leader.publish(ALLOWED);
        leader.world.pass(Duration::from_secs(seconds));
        leader.world.node_is(2, NodeState::Unknown);
        (leader.changes, leader.acks) = Default::default();
        assert_eq!(leader.counts(), (expected, 0));
    }
}

#[test]
fn a_restore_names_who_returns_and_no_password() {
    let mut leader = Delivering::new("a.test/ basic-auth=users allow=::1 allow=::2");
    let backup = leader.world.state.clone();
    let spec = &backup.service(&service_id(1)).unwrap().spec;
    assert_eq!(returning(&backup, &backup, spec), [""; 0]);
    put_secret(&mut leader.world, 2, "ann:new\ncy:three");
    leader.publish("a.test/ basic-auth=users allow=::1");
    let expected = [
        "these users again: bob",
        "the earlier passwords of these users: ann",
        "these networks again: ::2/128",
    ];
    assert_eq!(
        returning(&leader.world.state, &backup, spec),
        expected.map(|end| format!("port 80 (a.test) of service web accepts {end}"))
    );
}

/// Like [`site`], with the name in `tls=`.
fn secure(name: &str, route: &str) -> ServiceSpec {
    let mut spec = site(name, &[route]);
    let options = &mut spec.ports[0].options;
    options.tls.get_or_insert_default().names =
        std::mem::take(&mut options.route.as_mut().unwrap().hosts);
    spec
}

#[test]
fn passthrough_conflicts_with_a_guard_that_can_match_its_name() {
    for (guarded, passed, conflicts) in [
        ("a.test", "a.test", true),
        ("*.test", "a.test", true),
        ("a.test", "*.test", true),
        ("*.test", "a.b.test", false),
        ("b.test", "a.test", false),
    ] {
        let guarded = secure("web", &format!("{guarded}/ allow=::1"));
        let passed = secure("own", &format!("{passed}/ passthrough=true"));
        for (one, other) in [(&guarded, &passed), (&passed, &guarded)] {
            let conflict = one.ports[0].conflict(&other.ports[0]);
            assert_eq!(
                matches!(conflict, Some(crate::model::Conflict::Guard(_))),
                conflicts,
                "{:?}",
                one.ports
            );
        }
    }
}

#[test]
fn passthrough_needs_no_certificate_and_excludes_other_options() {
    let mut world = World::new(1);
    world.create(1, secure("own", "*.test/ passthrough=true"));
    assert!(crate::certificates::wanted(&world.state).is_empty());
    for (route, expected) in [
        ("a.test/ passthrough=true allow=::1", "remove allow or"),
        ("a.test/api passthrough=true", "remove path or"),
        ("a.test/ trust-header=X-User", "add trust-proxy"),
    ] {
        let error = secure("own", route).validate().unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
