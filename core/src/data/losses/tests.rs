use super::*;
use crate::model::{Mount, MountKind, NAMESPACE_LABEL, NodeState, ReportedVolume, VolumeList};
use crate::testing::{World, node, node_id, spec, volume};
use crate::{command::Command, findings};

const DATABASE: &str = "/var/lib/postgresql/data";

/// `how` has the words `external`, `ro`, `bind`, `nfs=EXPORT`, `subpath=PATH` and `on=HOST`.
fn of_stack(stack: &str, source: &str, target: &str, how: &str) -> ServiceSpec {
    let mut spec = spec(&format!("{stack}_db"), 1);
    spec.labels
        .insert(NAMESPACE_LABEL.to_owned(), stack.to_owned());
    let mut mount = Mount {
        target: target.to_owned(),
        ..volume(source)
    };
    mount.options.volume.labels = spec.labels.clone();
    for word in how.split_whitespace() {
        match word.split_once('=').unwrap_or((word, "")) {
            ("external", _) => mount.options.volume.labels.clear(),
            ("ro", _) => mount.read_only = true,
            ("bind", _) => (mount.kind, mount.options) = (MountKind::Bind, Default::default()),
            ("nfs", export) => {
                mount.options.volume.driver.options =
                    [("device".to_owned(), export.to_owned())].into()
            }
            ("subpath", path) => mount.options.volume.subpath = path.to_owned(),
            (_, host) => {
                spec.task.placement.constraints =
                    vec![format!("node.hostname=={host}").parse().unwrap()]
            }
        }
    }
    spec.task.containers[0].mounts = vec![mount];
    spec
}

fn put(world: &World, spec: &ServiceSpec) -> &'static str {
    let request = Request::PutService {
        spec,
        new_files: &[],
        allows_data_loss: true,
    };
    match assess(&world.state, request) {
        Ok(losses) if losses.is_empty() => "accepted",
        Ok(_) => "warned",
        Err(refusal) => {
            assert_eq!(refusal.kind, RefusalKind::SecondWriter);
            "refused"
        }
    }
}

#[test]
fn a_stack_does_not_become_the_second_writer_of_a_database() {
    let slot = "data-{{.Task.Slot}}";
    let own = "{{.Service.Name}}-data";
    for (prod, staging, expected) in [
        (("data", DATABASE, ""), ("data", DATABASE, ""), "refused"),
        (("data", DATABASE, ""), ("data", "/backup", ""), "refused"),
        ((slot, DATABASE, ""), (slot, DATABASE, ""), "refused"),
        ((slot, DATABASE, ""), ("data-1", DATABASE, ""), "refused"),
        (
            ("a", DATABASE, "nfs=:/db"),
            ("b", DATABASE, "nfs=:/db/"),
            "refused",
        ),
        (
            ("/srv/db", DATABASE, "bind on=n1"),
            ("/srv/db", DATABASE, "bind"),
            "refused",
        ),
        (
            ("data", DATABASE, "subpath=a"),
            ("data", "/all", ""),
            "refused",
        ),
        (
            ("data", DATABASE, ""),
            ("data", DATABASE, "external"),
            "accepted",
        ),
        (
            ("data", DATABASE, "external"),
            ("data", DATABASE, ""),
            "refused",
        ),
        (("data", "/uploads", ""), ("data", "/uploads", ""), "warned"),
        (
            ("data", DATABASE, ""),
            ("data", "/backup", "external"),
            "accepted",
        ),
        (("data", DATABASE, ""), ("data", DATABASE, "ro"), "accepted"),
        ((own, DATABASE, ""), (own, DATABASE, ""), "accepted"),
        (
            ("data", DATABASE, "subpath=a"),
            ("data", DATABASE, "subpath=ab"),
            "accepted",
        ),
        (
            ("/srv/db", DATABASE, "bind on=n1"),
            ("/srv/db", DATABASE, "bind on=n2"),
            "accepted",
        ),
        (
            ("/srv/files", "/uploads", "bind"),
            ("/srv/files", "/uploads", "bind"),
            "accepted",
        ),
    ] {
        let mut world = World::new(2);
        let first = of_stack("prod", prod.0, prod.1, prod.2);
        world.create(1, first.clone());
        // A paused stack keeps its data.
        world.scale(1, 0);
        let second = of_stack("staging", staging.0, staging.1, staging.2);
        assert_eq!(put(&world, &second), expected, "{prod:?} and {staging:?}");

        world.scale(1, 1);
        world.create(2, second.clone());
        assert!(put(&world, &first) != "refused" && put(&world, &second) != "refused");
        let found = findings::all(&world.state, world.now);
        let is_found = found
            .iter()
            .any(|finding| finding.text.contains("two writers destroy"));
        let is_claimed_by_prod = staging.2 == "external" && staging.1 == DATABASE;
        assert_eq!(
            is_found,
            expected == "refused" || is_claimed_by_prod,
            "{prod:?} and {staging:?}"
        );
    }
}

#[test]
fn a_flag_gives_no_stack_the_database_of_another_one() {
    for (before, target, how, is_refused) in [
        (("own", DATABASE), DATABASE, "external", true),
        (("own", DATABASE), "/other", "external", true),
        (("own", DATABASE), "/other", "external ro", false),
        (("data", "/other"), "/elsewhere", "external", false),
        (("data", "/other"), DATABASE, "external", true),
        (("data", DATABASE), DATABASE, "external", false),
    ] {
        let mut world = World::new(1);
        world.create(1, of_stack("prod", "data", DATABASE, ""));
        world.create(2, of_stack("staging", before.0, before.1, "external"));
        let edited = of_stack("staging", "data", target, how);
        let answer = assess(&world.state, Request::EditService(&edited));
        assert_eq!(answer.is_err(), is_refused, "{before:?} to {target}");
    }
}

#[test]
fn only_a_conflict_that_exists_is_tolerated() {
    for (source, prod, apart, together) in [
        ("/srv/db", "bind on=n1", "bind on=n2", "bind"),
        ("data", "subpath=prod", "subpath=staging", "subpath=prod"),
    ] {
        let mut world = World::new(2);
        world.create(1, of_stack("prod", source, DATABASE, prod));
        world.create(2, of_stack("staging", source, DATABASE, apart));
        let changed = of_stack("staging", source, DATABASE, together);
        assert_eq!(put(&world, &changed), "refused", "{together}");
    }
}

#[test]
fn a_paused_database_does_not_start_beside_another_one_on_its_files() {
    let mut world = World::new(2);
    let [prod, staging] = ["prod", "staging"].map(|stack| of_stack(stack, "data", DATABASE, ""));
    world.create(1, prod.clone());
    world.create(2, staging.clone());
    world.scale(2, 0);
    assert_eq!(
        [put(&world, &prod), put(&world, &staging)],
        ["warned", "refused"]
    );
    world.scale(1, 0);
    assert_eq!(
        [put(&world, &prod), put(&world, &staging)],
        ["warned", "warned"]
    );
}

#[test]
fn a_name_of_two_nodes_is_refused_with_both_identifiers() {
    let mut world = World::new(2);
    world.node_is(2, NodeState::Down);
    let mut namesake = node(3);
    namesake.description.hostname = node(2).description.hostname;
    let names = [
        namesake.description.hostname.clone(),
        node_id(2).to_string(),
    ];
    world.ok(Command::AddNode {
        node: Box::new(namesake),
    });
    for action in [NodeAction::Drain, NodeAction::Demote, NodeAction::Remove] {
        let refusal = assess(&world.state, Request::ChangeNodes(&names[..1], action)).unwrap_err();
        assert_eq!(refusal.kind, RefusalKind::AmbiguousNode);
        assert!(
            [2, 3]
                .iter()
                .all(|&number| refusal.text.contains(node_id(number).as_str()))
        );
        assert_eq!(
            assess(&world.state, Request::ChangeNodes(&names[1..], action)),
            Ok(Vec::new())
        );
    }
}

#[test]
fn a_database_does_not_start_empty_because_its_mount_has_changed() {
    // Each change is `SOURCE:TARGET`, `PGDATA=PATH` or a command, separated by commas.
    let server = |image: &str, changes: &str| {
        let mut spec = of_stack("prod", "data", DATABASE, "");
        let container = &mut spec.task.containers[0];
        container.image = image.to_owned();
        for change in changes.split_terminator(", ") {
            let mount = &mut container.mounts[0];
            match change.split_once(':') {
                Some(("none", _)) => container.mounts.clear(),
                Some(("tmpfs", _)) => {
                    (mount.kind, mount.source, mount.options) =
                        (MountKind::Tmpfs, String::new(), Default::default())
                }
                Some((source, "")) => mount.source = source.to_owned(),
                Some((source, target)) => {
                    (mount.source, mount.target) = (source.to_owned(), target.to_owned())
                }
                None if change.contains('=') => container.env.push(change.to_owned()),
                None => container.args = vec![change.to_owned()],
            }
        }
        spec
    };
    let mut world = World::new(1);
    world.create(1, server("postgres:16", ""));
    world.settle();
    world.run_all();
    let copy = ReportedVolume {
        name: "data".to_owned(),
        identity: "a".to_owned(),
        ..ReportedVolume::default()
    };
    let list = VolumeList {
        volumes: vec![copy],
        ..VolumeList::default()
    };
    world.ok(volumes::report(&world.state, &node_id(1), &list).unwrap());
    for (image, changes, allows_data_loss, is_refused) in [
        ("postgres:16", "dat:", false, true),
        ("postgres:16", "none:", false, true),
        ("postgres:16.1", "none:", false, true),
        ("postgres:16", ":", false, true),
        ("postgres:16", "tmpfs:", false, true),
        (
            "postgres:16",
            "prod_db.var.lib.postgresql.data.{{.Task.Slot}}:",
            false,
            true,
        ),
        ("postgres:16", "data-{{.Task.Slot}}:", false, false),
        ("postgres:16.3-alpine", "dat:", false, true),
        ("postgres:16.3", "data:/var/lib/postgresql", false, true),
        ("postgres:16", "data:/var/lib/postgres/data", false, true),
        ("postgres:16", "data:/var/lib/postgresql", false, true),
        ("postgres:16", "PGDATA=/other", false, true),
        (
            "postgres:16",
            "PGDATA=/var/lib/postgresql/data/new",
            false,
            true,
        ),
        ("postgres:16", "dat:", true, false),
        ("postgres:17", "data-17:", false, false),
        ("postgres:18", "data:/var/lib/postgresql", false, false),
        ("postgres:16", "data:/pg, PGDATA=/pg", false, false),
        (
            "postgres:16",
            "PGDATA=/var/lib/postgresql/data",
            false,
            false,
        ),
        (
            "postgres:16",
            "data:/var/lib/postgresql/data/",
            false,
            false,
        ),
        ("postgres:16", "pg_resetwal", false, false),
        ("nginx", "none:", false, false),
        ("postgres:16", "", false, false),
    ] {
        let request = Request::PutService {
            spec: &server(image, changes),
            new_files: &[],
            allows_data_loss,
        };
        assert_eq!(
            assess(&world.state, request).is_err(),
            is_refused,
            "{image} {changes}"
        );
    }
}
