//! Large relative paths become blobs if containers only read them.

use std::io;
use std::path::Path;

use swarmlet_compose::{Found, Source, Stack, stack};
use swarmlet_core::model::Digest;

/// Translates one service for each list of mounts. `site` has 300 files, and `model.bin` cannot be read at once.
fn translated(services: &[&str]) -> Result<Stack, String> {
    let lines = services.iter().enumerate();
    let lines = lines.map(|(n, mounts)| format!("  s{n}: {{image: i, volumes: [{mounts}]}}\n"));
    let text = format!("services:\n{}", lines.collect::<String>());
    let source = Source {
        directory: "/s".into(),
        ..Source::default()
    };
    let found = stack(&source, &|path| match path.to_str().unwrap() {
        "/s/compose.yaml" => Ok(text.clone().into_bytes().into()),
        "/s/site" => Ok(Found::from(Vec::from_iter((0..300).map(|n| n.to_string())))),
        "/s/model.bin" => Err(io::ErrorKind::FileTooLarge.into()),
        "/s/small" => Ok(vec![0_u8; 900 << 10].into()),
        "/s/two" => Ok(vec![0_u8; 101 << 10].into()),
        "/s/site/data" => Err(io::ErrorKind::NotFound.into()),
        path if path.starts_with("/s/site/") => Ok(vec![0_u8; 4000].into()),
        _ => Err(io::ErrorKind::NotFound.into()),
    });
    found.map_err(|errors| errors.to_string())
}

#[test]
fn read_only_paths_get_the_digest_of_their_content() {
    let mut stack = translated(&[
        "./site:/srv:ro, ./model.bin:/m:ro",
        "./site/0:/first:ro, ./site:/www/:ro, ./small:/small:ro",
    ])
    .unwrap();
    let paths: Vec<_> = stack.large.iter().map(|it| it.path.as_str()).collect();
    assert_eq!(paths.len(), 2, "{paths:?}");
    // The files that were read before the limit do not stay, and take no room.
    assert_eq!(stack.configs.len(), 2);
    let site = paths.iter().position(|path| *path == "/s/site").unwrap();
    let (one, two) = (Digest([1; 32]), Digest([2; 32]));
    stack.pin(site, one, 1);
    stack.pin(1 - site, two, 2);
    let blobs = stack.services.iter().map(|it| it.spec.task.blobs());
    assert_eq!(blobs.collect::<Vec<_>>(), [vec![two, one], vec![one]]);
}

#[test]
fn other_mounts_keep_their_entries_on_the_machine() {
    let stack = translated(&["./site:/srv:ro, ./site/data:/srv/data"]).unwrap();
    let left_out = ["data", "a/.git", "a/data", "database", ""];
    let left_out = left_out.map(|way| stack.large[0].leaves_out(Path::new(way)));
    assert_eq!(left_out, [true, true, false, false, false]);
}

#[test]
fn what_a_container_may_write_is_refused() {
    for (services, reason) in [
        (&["./site:/srv"][..], "the container may write to it"),
        (&["./model.bin:/m"], "the container may write to it"),
        (
            &["./site:/srv:ro", "./site/data:/data"],
            "another mount may write to data in it",
        ),
    ] {
        let error = translated(services).map(drop).unwrap_err();
        assert!(error.contains(reason), "{error}");
        let copy = if services[0].contains("site") {
            "./site/. s_s0:/srv"
        } else {
            "./model.bin s_s0:DIRECTORY"
        };
        assert!(error.contains(&format!("`swarmlet cp {copy}`")), "{error}");
    }
}

#[test]
fn writable_paths_get_their_room_in_any_order() {
    for services in [
        &["./small:/a:ro, ./two:/b"][..],
        &["./two:/b, ./small:/a:ro"],
        &["./small:/a:ro", "./two:/b:ro", "./two:/b:rw"],
    ] {
        let stack = translated(services).unwrap();
        let large = Vec::from_iter(stack.large.iter().map(|it| it.path.as_str()));
        assert_eq!(large, ["/s/small"], "{services:?}");
    }
    // A file that two mounts have takes its room once.
    assert_eq!(
        translated(&["./small:/a:ro", "./small:/b"]).unwrap().large,
        []
    );
}

#[test]
fn a_refusal_names_the_limit_and_what_has_used_it() {
    for (mounts, reason) in [
        (
            "./small:/a, ./two:/b",
            "at least 101 KiB, and the limit for all uploaded paths together is 1000 KiB, used by ./small (900 KiB).",
        ),
        ("./site:/srv", "it has more than 200 files"),
    ] {
        let error = translated(&[mounts]).map(drop).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}
