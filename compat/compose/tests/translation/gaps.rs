//! Variables without a value in the place of data.

use std::io;

use swarmlet_compose::{Source, stack};

const DOTENV: &str = "EMPTY=\nSET=/srv\nBELOW=${UNSET}/db\nDEEPER=$BELOW/15\nSHELL=${UNSET}/db";
const OTHER: &str = "services:
  base: {image: i, volumes: ['${UNSET}/db:/data']}
  plain: {image: i}";

/// The errors of a file, without their positions.
fn errors(text: &str) -> Vec<String> {
    let source = Source {
        directory: "/s".into(),
        environment: [("SHELL".to_owned(), "/db".to_owned())].into(),
        ..Source::default()
    };
    let stack = stack(&source, &|path| match path.to_str().unwrap() {
        "/s/compose.yaml" => Ok(text.as_bytes().to_vec().into()),
        "/s/.env" => Ok(DOTENV.as_bytes().to_vec().into()),
        "/s/other.yaml" => Ok(OTHER.as_bytes().to_vec().into()),
        _ => Err(io::ErrorKind::NotFound.into()),
    });
    let errors = stack.err().into_iter().flat_map(|errors| errors.0);
    errors.map(|error| error.text).collect()
}

/// `expected` is the start of the only error; empty for none.
#[track_caller]
fn check(text: &str, expected: &str) {
    let found = errors(text);
    assert_eq!(
        found.len(),
        usize::from(!expected.is_empty()),
        "{text}: {found:?}"
    );
    assert!(
        found.iter().all(|error| error.starts_with(expected)),
        "{text}: {found:?}"
    );
}

const UNSET: &str = "variable UNSET is not set, so other data would be mounted";
const EMPTY: &str = "variable EMPTY is empty, so other data would be mounted";

#[test]
fn the_source_of_a_mount_needs_its_variables() {
    for (mount, expected) in [
        ("'${UNSET}:/data'", UNSET),
        ("'$UNSET/db:/data:ro'", UNSET),
        ("'/srv/db$UNSET:/data'", UNSET),
        ("'./${UNSET}:/data'", UNSET),
        ("'v${UNSET}:/data'", UNSET),
        ("'${OTHER:-$UNSET}/db:/data'", UNSET),
        ("'${BELOW}:/data'", UNSET),
        ("'${DEEPER:?}:/data'", UNSET),
        ("{type: volume, source: $UNSET, target: /data}", UNSET),
        ("{type: bind, source: /srv/$UNSET, target: /data}", UNSET),
        (
            "{type: volume, source: v, target: /data, volume: {subpath: a$UNSET}}",
            UNSET,
        ),
        (
            "{type: bind, source: ./a, target: /data, x-volume: a$UNSET}",
            UNSET,
        ),
        ("'${EMPTY}:/data'", EMPTY),
        ("'${EMPTY}/db:/data'", EMPTY),
        ("'/srv/${EMPTY}/db:/data'", EMPTY),
        ("{type: volume, source: $EMPTY, target: /data}", EMPTY),
        ("'${UNSET:-/srv}/db:/data'", ""),
        ("'${UNSET-}${EMPTY:-}/db:/data'", ""),
        ("'/srv/db${UNSET:+-test}${EMPTY}:/data'", ""),
        ("'/srv/${EMPTY}db:/data'", ""),
        ("'$SET:/data$UNSET:$UNSET'", ""),
        ("'$SHELL:/data'", ""),
        ("'/srv/$$UNSET:/data'", ""),
    ] {
        let text = format!("services: {{a: {{image: i, volumes: [{mount}]}}}}\nvolumes: {{v: }}");
        check(&text, expected);
    }
}

#[test]
fn the_name_and_the_place_of_a_volume_need_their_variables() {
    for (keys, expected) in [
        ("name: $UNSET", UNSET),
        ("name: '${UNSET}_data'", UNSET),
        ("name: $UNSET, external: true", UNSET),
        ("external: {name: data$UNSET}", UNSET),
        ("driver: $UNSET", UNSET),
        (
            "driver_opts: {type: none, o: bind, device: $UNSET/db}",
            UNSET,
        ),
        (
            "driver_opts: [type=nfs, o=addr=$UNSET, 'device=:/db']",
            UNSET,
        ),
        ("name: $EMPTY", EMPTY),
        (
            "driver_opts: {type: nfs, o: addr=nas, device: ':/$EMPTY'}",
            EMPTY,
        ),
        ("name: data$EMPTY, labels: {a: $UNSET}", ""),
    ] {
        let text = format!(
            "services: {{a: {{image: i, volumes: ['v:/data']}}}}\nvolumes: {{v: {{{keys}}}}}"
        );
        check(&text, expected);
    }
}

#[test]
fn only_the_mounts_that_are_deployed_count() {
    let extends = |name| format!("extends: {{file: other.yaml, service: {name}}}");
    let lender = "b: {image: i, volumes: ['$UNSET:/data']";
    for (text, expected) in [
        ("include: [other.yaml]".to_owned(), UNSET),
        (format!("services: {{a: {{{}}}}}", extends("base")), UNSET),
        (format!("services: {{a: {{{}}}}}", extends("plain")), ""),
        (format!("services: {{a: {{{}, volumes: ['/db:/data']}}}}", extends("base")), ""),
        (format!("services: {{a: {{image: i, volumes_from: [b]}}, {lender}}}}}"), UNSET),
        (format!("services: {{a: {{image: i}}, {lender}, profiles: [p]}}}}"), ""),
        ("x-m: &m ['$UNSET:/data']\njobs: {a: {image: i, triggers: {manual: true}, volumes: *m}}".to_owned(), UNSET),
        ("services: {a: {image: i}}\nvolumes: {v: {name: $UNSET}}".to_owned(), ""),
    ] {
        check(&text, expected);
    }
}
