//! Relative paths share their data as under Compose, and never leave the volume that has it.

use std::io;

use swarmlet_compose::{Access, Deployed, Found, Source, Stack, stack_in};
use swarmlet_core::model::{ContainerSpec, LocalKind, Mount, MountKind};

/// Translates services that are written as `NAME MOUNT, MOUNT`, on a machine whose user has the number `uid`.
fn translated(deployed: &Deployed, services: &[&str], uid: u32) -> Stack {
    let services = services.iter().map(|line| {
        let (name, mounts) = line.split_once(' ').unwrap();
        let mode = if name == "all" {
            "global"
        } else {
            "replicated"
        };
        format!("  {name}: {{image: i, deploy: {{mode: {mode}}}, volumes: [{mounts}]}}\n")
    });
    let text = format!("services:\n{}", services.collect::<String>());
    let source = Source {
        directory: "/s".into(),
        ..Source::default()
    };
    let access = |mode| Access {
        uid,
        gid: uid,
        mode,
    };
    let directory = |names: &[&str]| {
        let names = names.iter().map(ToString::to_string).collect();
        Ok(Found::Directory(names, access(0o750)))
    };
    let file = |mode| {
        let (content, access) = (b"1".to_vec(), access(mode));
        Ok(Found::File { content, access })
    };
    let stack = stack_in(deployed, &source, &|path| match path.to_str().unwrap() {
        "/s/compose.yaml" => Ok(text.clone().into_bytes().into()),
        "/s" => directory(&["compose.yaml", "conf"]),
        "/s/conf" => directory(&["empty", "key", "users"]),
        "/s/conf/empty" => directory(&[]),
        "/s/conf/key" => file(0o600),
        "/s/conf/users" => file(0o664),
        _ => Err(io::ErrorKind::NotFound.into()),
    });
    stack.unwrap()
}

fn first(mounts: &str) -> ContainerSpec {
    let stack = translated(&Deployed::default(), &[&format!("a {mounts}")], 501);
    stack.services[0].spec.task.containers[0].clone()
}

fn running(services: &[&str]) -> Deployed {
    let services = translated(&Deployed::default(), services, 501).services;
    Deployed {
        services: services.into_iter().map(|it| it.spec).collect(),
        ..Deployed::default()
    }
}

fn with_volumes(names: &[&str]) -> Deployed {
    Deployed {
        volumes: names.iter().map(ToString::to_string).collect(),
        ..Deployed::default()
    }
}

fn shown(mount: &Mount) -> String {
    let source = match (mount.kind, mount.options.volume.subpath.as_str()) {
        (MountKind::Tmpfs, _) => "memory".to_owned(),
        (_, "") => mount.source.clone(),
        (_, subpath) => format!("{}/{subpath}", mount.source),
    };
    let mode = if mount.read_only { ":ro" } else { "" };
    format!("{source}:{}{mode}", mount.target)
}

/// `expected` has the mounts of all services. `warning` is a part of a warning; empty if the volumes cause none.
#[track_caller]
fn check(deployed: &Deployed, services: &[&str], expected: &str, warning: &str) {
    let stack = translated(deployed, services, 501);
    let containers = stack.services.iter().map(|it| &it.spec.task.containers[0]);
    let mounts: Vec<String> = containers.flat_map(|it| &it.mounts).map(shown).collect();
    assert_eq!(mounts.join(" "), expected);
    let warnings = stack.warnings.iter().map(ToString::to_string);
    let warnings: String = warnings.filter(|it| !it.contains("may write to")).collect();
    assert!(warnings.contains(warning), "{warnings}");
    assert_eq!(warnings.is_empty(), warning.is_empty(), "{warnings}");
}

const NESTED: [&str; 2] = ["a ./media:/m", "b ./media/in:/in"];
const SHARED: &str = "s_media:/m s_media/in:/in";

#[test]
fn paths_within_each_other_share_a_volume() {
    let check =
        |services: &[&str], expected: &str| check(&Deployed::default(), services, expected, "");
    check(&NESTED, SHARED);
    check(
        &["a ./m:/m, ./m/a:/a, './m/a/b:/b:ro'"],
        "s_m/a:/a s_m/a/b:/b:ro s_m:/m",
    );
    check(
        &["a ./conf:/c", "b ./conf/users:/u"],
        "s_conf:/c s_conf/users:/u",
    );
    check(
        &["a ./conf:/c", "b ./conf/users:/u:rw"],
        "s_conf:/c s_conf/users:/u",
    );
    check(
        &["a ./conf:/c:ro", "b ./conf/new/in:/in"],
        "memory:/c:ro memory:/c/empty:ro s_conf-new-in:/c/new/in:ro s_conf-new-in:/in",
    );
    check(&["a ./m:/m", "b ./m2:/n"], "s_m:/m s_m2:/n");
}

#[test]
fn data_stays_in_its_volume() {
    check(&running(&NESTED), &NESTED, SHARED, "");
    check(&running(&NESTED[..1]), &NESTED, SHARED, "");
    let separate = "s_media:/m s_media-in:/in";
    for deployed in [
        running(&NESTED[1..]),
        with_volumes(&["s_media", "s_media-in"]),
    ] {
        check(
            &deployed,
            &NESTED,
            separate,
            "stays in its volume s_media-in",
        );
    }
    for deployed in [running(&NESTED), with_volumes(&["s_media"])] {
        check(
            &deployed,
            &NESTED[1..],
            "s_media/in:/in",
            "stays at ./in in volume s_media",
        );
    }
    let named = "a {type: bind, source: ./media, target: /m, x-volume: films}";
    check(
        &running(&[named, NESTED[1]]),
        &NESTED[1..],
        "s_films/in:/in",
        "stays at ./in",
    );
    check(
        &running(&NESTED),
        &[named, NESTED[1]],
        "s_films:/m s_films/in:/in",
        "",
    );
}

#[test]
fn a_file_keeps_its_changes_only_with_rw() {
    for (mounts, kind, volumes) in [
        ("./conf/key:/k", LocalKind::Writable, ""),
        ("./conf/key:/k:ro", LocalKind::ReadOnly, ""),
        (
            "./conf/key:/k:rw",
            LocalKind::Kept,
            "s_conf-key.{{.Task.Slot}}/file:/k",
        ),
    ] {
        let container = first(mounts);
        let path = &container.local[0];
        assert_eq!((path.kind, path.uid, path.mode), (kind, 501, 0o600));
        assert_eq!(
            container.mounts.iter().map(shown).collect::<String>(),
            volumes
        );
    }
    let both = ["a ./conf/key:/k:rw", "b ./conf/key:/k:ro"];
    let expected = "s_conf-key.{{.Task.Slot}}/file:/k s_conf-key.1/file:/k:ro";
    check(&running(&both), &both, expected, "");
}

#[test]
fn a_global_service_is_tied_to_no_other_service() {
    let services = ["a ./conf:/c", "all ./conf/key:/k:ro"];
    check(&Deployed::default(), &services, "s_conf:/c", "does not see");
}

#[test]
fn the_mounts_of_the_first_release_can_be_restored() {
    for (mounts, expected) in [
        ("./conf/key:/k:rw", ""),
        ("./conf:/c:ro", "memory:/c:ro"),
        ("./conf:/c, './conf:/d:ro'", "s_conf:/c s_conf:/d"),
        (
            "./m:/m, ./m/in:/in, './m/out:/out:ro'",
            "s_m-in:/in s_m:/m memory:/out:ro",
        ),
    ] {
        let earlier = first(mounts).without_local_paths();
        let found: Vec<String> = earlier.mounts.iter().map(shown).collect();
        assert_eq!(found.join(" "), expected);
        assert!(
            earlier
                .configs
                .iter()
                .all(|it| (it.uid, it.mode) == (0, 0o444))
        );
    }
}

#[test]
fn a_copy_on_another_machine_is_no_change() {
    let services = ["a ./conf:/c, ./conf/key:/k", "b ./conf/users:/u:ro"];
    let deployed = running(&services);
    let again = translated(&deployed, &services, 1000).services;
    let again: Vec<_> = again.into_iter().map(|it| it.spec).collect();
    assert_eq!(again, deployed.services);
}
