//! A path keeps its volume when the rest of the file changes.

use std::io;

use swarmlet_compose::{Deployed, Errors, Source, Stack, stack_in};

/// Translates services that are written as `NAME MOUNT…`. `top` is the rest of the file.
fn translated(deployed: &Deployed, services: &[&str], top: &str) -> Result<Stack, Errors> {
    let services = services.iter().map(|line| {
        let (name, mounts) = line.split_once(' ').unwrap();
        let profiles = if name == "off" && top.contains("x-off") {
            "p"
        } else {
            ""
        };
        format!("  {name}: {{image: i, profiles: [{profiles}], volumes: [{mounts}]}}\n")
    });
    let text = format!("services:\n{}{top}", services.collect::<String>());
    let source = Source {
        directory: "/s".into(),
        ..Source::default()
    };
    stack_in(deployed, &source, &|path| match path.to_str() {
        Some("/s/compose.yaml") => Ok(text.clone().into_bytes().into()),
        _ => Err(io::ErrorKind::NotFound.into()),
    })
}

/// A cluster whose services have these volumes at `/d`, and that has further volumes.
fn cluster(services: &[(&str, &str)], volumes: &[&str]) -> Deployed {
    let spec = |(name, volume): &(&str, &str)| {
        let stack = translated(&Deployed::default(), &[&format!("{name} ./x:/d")], "");
        let mut spec = stack.unwrap().services.remove(0).spec;
        spec.task.containers[0].mounts[0].source = (*volume).to_owned();
        spec
    };
    Deployed {
        runs_only_images: false,
        services: services.iter().map(spec).collect(),
        volumes: volumes.iter().map(|name| (*name).to_owned()).collect(),
    }
}

/// `expected` has the volumes of all mounts in the order of the services, or a part of the error.
#[track_caller]
fn check(deployed: &Deployed, services: &[&str], top: &str, expected: Result<&str, &str>) {
    let found = translated(deployed, services, top).map(|stack| {
        let containers = stack
            .services
            .iter()
            .flat_map(|one| &one.spec.task.containers);
        let mounts = containers.flat_map(|one| &one.mounts);
        mounts
            .map(|mount| mount.source.as_str())
            .collect::<Vec<_>>()
            .join(" ")
    });
    match (found, expected) {
        (Ok(found), Ok(expected)) => assert_eq!(found, expected),
        (Err(found), Err(part)) => assert!(found.to_string().contains(part), "{found}"),
        (found, expected) => panic!("{found:?} instead of {expected:?}"),
    }
}

const DATA: &str = "volumes: {data: }";
const BOTH: [&str; 2] = ["db ./data:/d", "cache data:/d"];

#[test]
fn a_new_volume_cannot_take_the_name_of_a_path() {
    let running = cluster(&[("db", "s_data")], &["s_data"]);
    check(
        &running,
        &BOTH,
        DATA,
        Err("the path /s/data has its data in volume s_data, and the volume data"),
    );
    check(
        &running,
        &BOTH,
        "volumes: {data: {name: other}}",
        Ok("s_data other"),
    );
    let external = "volumes: {data: {name: s_data, external: true}}";
    check(
        &running,
        &BOTH,
        external,
        Err("has its data in volume s_data"),
    );
    for unrelated in [
        DATA,
        "networks: {data: }",
        "secrets: {data: {external: true, name: s_data}}",
    ] {
        check(&running, &BOTH[..1], unrelated, Ok("s_data"));
        check(&Deployed::default(), &BOTH[..1], unrelated, Ok("s_data"));
    }
    let inactive = cluster(&[("off", "s_data")], &[]);
    let services = ["off ./data:/d", "cache data:/d"];
    check(
        &inactive,
        &services,
        "x-off:\nvolumes: {data: }",
        Err("has its data in volume s_data"),
    );
    check(
        &Deployed::default(),
        &services,
        "x-off:\nvolumes: {data: }",
        Ok("s_data"),
    );
}

#[test]
fn a_collision_is_an_error_until_the_user_names_the_volume() {
    let named = "db {type: bind, source: ./data, target: /d, x-volume: db}";
    for deployed in [
        Deployed::default(),
        cluster(&[("cache", "s_data")], &["s_data"]),
    ] {
        check(
            &deployed,
            &BOTH,
            DATA,
            Err("would both be stored in volume s_data"),
        );
        check(
            &deployed,
            &[named, BOTH[1], "c ./data:/c"],
            DATA,
            Ok("s_db s_data s_db"),
        );
    }
    let empty = Deployed::default();
    check(
        &empty,
        &["a ./a/b:/d", "b ./a-b:/d"],
        "",
        Err("would both be stored in volume s_a-b"),
    );
    check(
        &empty,
        &["a /a/b, /a-b"],
        "",
        Err("would both be stored in volume s_a.a-b"),
    );
    let running = cluster(&[("b", "s_a-b")], &[]);
    check(
        &running,
        &["a ./a/b:/d", "b ./a-b:/d"],
        "",
        Err("services.a.volumes[0]"),
    );
}

#[test]
fn numbered_names_of_an_earlier_release_stay() {
    let running = cluster(
        &[("db", "s_data-2"), ("cache", "s_data")],
        &["s_data", "s_data-2"],
    );
    check(&running, &BOTH, DATA, Ok("s_data-2 s_data"));
    check(&running, &BOTH[..1], "", Ok("s_data-2"));
    check(
        &running,
        &["new ./data:/n", BOTH[0]],
        "",
        Ok("s_data-2 s_data-2"),
    );
    check(
        &running,
        &[BOTH[0], "c ./data-2:/d"],
        "",
        Err("would both be stored in volume s_data-2"),
    );
    check(
        &running,
        &[BOTH[0], "cache ./data:/d"],
        "",
        Err("s_data or s_data-2"),
    );

    let running = cluster(&[("a", "s_a-b"), ("b", "s_a-b-2")], &[]);
    check(
        &running,
        &["a ./a/b:/d", "b ./a-b:/d"],
        "",
        Ok("s_a-b s_a-b-2"),
    );
    check(
        &running,
        &["b ./a-b:/d", "a ./a/b:/d"],
        "",
        Ok("s_a-b-2 s_a-b"),
    );
    check(&running, &["b ./a-b:/d"], "", Ok("s_a-b-2"));
    check(&running, &["renamed ./a-b:/d"], "", Err("x-volume: a-b-2"));

    let running = cluster(&[("a", "s_a.d-2.{{.Task.Slot}}")], &[]);
    check(&running, &["a /d"], "", Ok("s_a.d-2.{{.Task.Slot}}"));
}

#[test]
fn volumes_are_found_again_after_the_stack_was_removed() {
    let both = cluster(&[], &["s_data", "s_data-2"]);
    check(&both, &BOTH, DATA, Ok("s_data-2 s_data"));
    check(
        &both,
        &BOTH[..1],
        "",
        Err("may be in volume s_data or s_data-2"),
    );
    check(
        &both,
        &["a ./data:/d", "b ./data-2:/d"],
        "",
        Ok("s_data s_data-2"),
    );
    check(
        &cluster(&[], &["s_data-2"]),
        &BOTH[..1],
        "networks: {data: }",
        Ok("s_data-2"),
    );
    check(
        &cluster(&[], &["s_data", "s_data-2024"]),
        &BOTH[..1],
        "",
        Ok("s_data"),
    );
}

#[test]
fn an_empty_name_is_the_default_unless_the_service_has_an_anonymous_volume() {
    let (new, old) = (Deployed::default(), cluster(&[("a", "")], &[]));
    let own = "volumes: {data: {name: '${N:-}', x-backup: true}}";
    check(&new, &["a data:/d"], own, Ok("s_data"));
    check(&old, &["a data:/d", "b data:/d"], own, Ok(" s_data"));
    check(&old, &["a data:/d"], "volumes: {data: }", Ok("s_data"));
    for external in ["{external: true, name: ''}", "{external: {name: ''}}"] {
        let top = format!("volumes: {{data: {external}}}");
        check(
            &new,
            &["a data:/d"],
            &top,
            Err("the name of external volume data is empty"),
        );
        check(&old, &["a data:/d"], &top, Ok(""));
    }
}
