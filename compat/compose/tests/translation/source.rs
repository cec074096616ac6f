//! Which files are read, and where the stack's name comes from.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use swarmlet_compose::{Access, Errors, Found, Source, Stack, stack};

/// Translates files of a machine, given with their absolute paths. The current directory is `/srv/My.Shop/web`.
///
/// Some contents stand for something else: `UNREADABLE`, or `LINKS` for a directory in which a link to nothing is
/// between two files.
fn translated(files: &[(&str, &str)], edit: impl FnOnce(&mut Source)) -> Result<Stack, Errors> {
    let files: BTreeMap<&str, &str> = files.iter().copied().collect();
    let read = |path: &Path| -> io::Result<Found> {
        let content = path.to_str().and_then(|path| files.get(path));
        match *content.ok_or(io::ErrorKind::NotFound)? {
            UNREADABLE => Err(io::ErrorKind::PermissionDenied.into()),
            LINKS => Ok(Found::from(["b", ".#b", "a"].map(str::to_owned).to_vec())),
            content => Ok(content.as_bytes().to_vec().into()),
        }
    };
    let mut source = Source {
        directory: "/srv/My.Shop/web".into(),
        ..Source::default()
    };
    edit(&mut source);
    stack(&source, &read)
}

#[track_caller]
fn check(files: &[(&str, &str)], edit: impl FnOnce(&mut Source), expected: &[(&str, &str)]) {
    let stack = translated(files, edit).unwrap();
    let found = stack.services.iter().map(|service| {
        let container = service.spec.task.container().unwrap();
        (service.spec.name.as_str(), container.image.as_str())
    });
    assert_eq!(found.collect::<Vec<_>>(), expected);
}

const UNREADABLE: &str = "unreadable";
const LINKS: &str = "links";
const ONE: &str = "services: {a: {image: one}}";
const OTHER: &str = "services: {a: {image: other}}";
const NAMED: &str = "name: $NAME\nservices: {a: {image: named}}";

#[test]
fn without_files_compose_looks_for_them() {
    let nothing = |_: &mut Source| {};
    let here = "/srv/My.Shop/web/compose.yml";
    let above = "/srv/My.Shop/docker-compose.yml";
    check(&[(here, ONE), (above, OTHER)], nothing, &[("web_a", "one")]);
    check(&[(above, OTHER)], nothing, &[("myshop_a", "other")]);
    let further = "/srv/My.Shop/web/compose.override.yml";
    check(
        &[(here, ONE), (further, OTHER)],
        nothing,
        &[("web_a", "other")],
    );
    let error = translated(&[], nothing).unwrap_err();
    let text =
        "/srv/My.Shop/web: no compose.yaml in this directory or above it: specify a file with -c";
    assert_eq!(error.to_string(), text);
}

#[test]
fn files_are_named_by_the_caller_or_the_environment() {
    let files = [("/srv/a/one.yaml", ONE), ("/srv/other.yaml", OTHER)];
    let named = |source: &mut Source| {
        source.files = vec!["/srv/a/one.yaml".into(), "../../other.yaml".into()]
    };
    check(
        &[files[0], ("/srv/My.Shop/web/../../other.yaml", OTHER)],
        named,
        &[("a_a", "other")],
    );
    let variable = |source: &mut Source| {
        let list = "/srv/other.yaml:/srv/a/one.yaml".to_owned();
        source.environment.insert("COMPOSE_FILE".to_owned(), list);
    };
    check(&files, variable, &[("srv_a", "one")]);
    let missing = |source: &mut Source| source.files = vec!["one.yaml".into(), "two.yaml".into()];
    let error = translated(&files, missing).unwrap_err().to_string();
    assert_eq!(
        error,
        "one.yaml: cannot read the file: entity not found\ntwo.yaml: cannot read the file: entity not found"
    );
}

/// Its settings would be missing in the stack that is deployed.
#[test]
fn a_file_that_cannot_be_read_is_not_missing() {
    let file = "/srv/My.Shop/web/compose.yaml";
    let above = ("/srv/My.Shop/compose.yaml", OTHER);
    for name in [".env", "compose.yaml", "compose.override.yaml"] {
        let path = format!("/srv/My.Shop/web/{name}");
        let files = [(file, ONE), above, (path.as_str(), UNREADABLE)];
        let error = translated(&files, |_| {}).unwrap_err().to_string();
        assert_eq!(
            error,
            format!("{name}: cannot read the file: permission denied")
        );
    }
}

#[test]
fn the_list_of_files_may_be_in_the_env_file() {
    let check_list = |list: &str, expected| {
        let files = [
            ("/srv/My.Shop/web/.env", list),
            ("/srv/My.Shop/web/compose.yaml", ONE),
            ("/srv/My.Shop/web/compose.override.yaml", NAMED),
            ("/srv/My.Shop/web/compose.prod.yaml", OTHER),
        ];
        check(&files, |_| {}, &[("web_a", expected)]);
    };
    check_list("COMPOSE_FILE=compose.yaml:compose.prod.yaml", "other");
    check_list(
        "COMPOSE_PATH_SEPARATOR=,\nCOMPOSE_FILE=compose.prod.yaml,compose.yaml",
        "one",
    );
    check_list("COMPOSE_FILE=\nNAME=web", "named");
}

#[test]
fn a_pipe_is_read_as_if_it_were_in_the_current_directory() {
    let text = "services: {a: {image: $IMAGE, volumes: [\"./nginx.conf:/etc/nginx.conf:ro\"]}}";
    let files = [
        ("/dev/fd/63", text),
        ("/srv/My.Shop/web/.env", "IMAGE=one"),
        ("/srv/My.Shop/web/nginx.conf", "events {}"),
    ];
    let piped = |source: &mut Source| {
        source.files = vec!["/dev/fd/63".into()];
        source.base = Some(source.directory.clone());
    };
    check(&files, piped, &[("web_a", "one")]);
    let stack = translated(&files, piped).unwrap();
    assert_eq!(stack.configs[0].name, "web_nginx.conf");
}

#[test]
fn a_link_to_nothing_does_not_hide_the_other_files() {
    let text = "services: {a: {image: a, volumes: [\"./conf:/conf:ro\"]}}";
    let files = [
        ("/srv/My.Shop/web/compose.yaml", text),
        ("/srv/My.Shop/web/conf", LINKS),
        ("/srv/My.Shop/web/conf/a", "1"),
        ("/srv/My.Shop/web/conf/b", "2"),
    ];
    let stack = translated(&files, |_| {}).unwrap();
    let names: Vec<&str> = stack.configs.iter().map(|file| &*file.name).collect();
    assert_eq!(names, ["web_conf-a", "web_conf-b"]);
    let warning = stack.warnings[0].to_string();
    assert!(
        warning.contains("conf/.#b is skipped, because it is a broken symbolic link"),
        "{warning}"
    );
}

#[test]
fn the_name_comes_from_the_caller_then_the_environment_then_the_file() {
    let files = [
        ("/srv/My.Shop/web/compose.yaml", NAMED),
        ("/srv/My.Shop/web/.env", "NAME=shop"),
    ];
    check(&files, |_| {}, &[("shop_a", "named")]);
    let variable = |source: &mut Source| {
        let name = "COMPOSE_PROJECT_NAME".to_owned();
        source.environment.insert(name, "variable".to_owned());
    };
    check(&files, variable, &[("variable_a", "named")]);
    let given = |source: &mut Source| {
        variable(source);
        source.name = Some("given".to_owned());
    };
    check(&files, given, &[("given_a", "named")]);
    let invalid = |source: &mut Source| source.name = Some("my shop".to_owned());
    let error = translated(&files, invalid).unwrap_err().to_string();
    assert!(error.contains("invalid name \"my shop\""), "{error}");
}

/// Two people deploy the same files from their own copies: the names in the cluster must not differ, since another name
/// is another volume.
#[test]
fn names_do_not_depend_on_the_place_of_the_files() {
    let names = |copy: &str| {
        let file = "services: {a: {image: a, volumes: [\"./data:/a\", \"../data:/b\", \"../../data:/c\"]}}";
        let path = format!("{copy}/deploy/shop/compose.yaml");
        let stack = translated(&[(&path, file)], |source| {
            source.files = vec![path.clone().into()]
        });
        let task = stack.unwrap().services.remove(0).spec.task;
        let mounts = task.container().unwrap().mounts.clone();
        mounts
            .into_iter()
            .map(|mount| mount.source)
            .collect::<Vec<_>>()
    };
    let expected = ["shop_data", "shop_parent-data", "shop_parent-parent-data"];
    assert_eq!(names("/srv"), expected);
    assert_eq!(names("/home/alice/work"), expected);
}

#[test]
fn a_mode_that_a_secret_loses_is_noted() {
    for (mode, reference, is_noted) in [
        (0o644, "key", false),
        (0o600, "key", true),
        (0o755, "{source: key, target: start}", true),
        (0o600, "{source: key, mode: 0400}", false),
    ] {
        let file = format!(
            "services: {{a: {{image: one, secrets: [{reference}]}}}}\nsecrets: {{key: {{file: key}}}}"
        );
        let read = |path: &Path| match path.to_str() {
            Some("/shop/compose.yaml") => Ok(Found::from(file.clone().into_bytes())),
            Some("/shop/key") => Ok(Found::File {
                content: b"secret".to_vec(),
                access: Access {
                    mode,
                    ..Access::DIRECTORY
                },
            }),
            _ => Err(io::Error::from(io::ErrorKind::NotFound)),
        };
        let source = Source {
            directory: "/shop".into(),
            ..Source::default()
        };
        let notes = stack(&source, &read).unwrap().notes;
        assert_eq!(notes.len(), usize::from(is_noted), "{mode:o} {reference}");
    }
}

#[test]
fn an_invalid_name_from_outside_is_not_blamed_on_the_file() {
    let files = [("/srv/My.Shop/web/compose.yaml", ONE)];
    let errors = translated(&files, |source| {
        source.name = Some("feature/login".to_owned())
    });
    let error = errors.map(drop).unwrap_err().to_string();
    assert!(
        error.starts_with("command line: invalid name \"feature/login\""),
        "{error}"
    );
}

#[test]
fn a_no_break_space_is_named_before_the_errors_that_it_causes() {
    let read = |text: &str| {
        let text = text.replace('~', "\u{a0}");
        translated(&[("/srv/My.Shop/web/compose.yaml", &text)], |_| {}).map(drop)
    };
    for (text, place) in [
        ("services:\n~~a:\n    image: one", "2: column 1"),
        ("services:\n  a:\n    image:~one", "3: column 11"),
        (
            "services:\n  a:\n    image: one\n  ~~user: me",
            "4: column 3",
        ),
    ] {
        let error = read(text).unwrap_err().0.remove(0).to_string();
        assert!(
            error.contains(&format!(":{place} has a no-break space")),
            "{error}"
        );
    }
    read("services: {a: {image: one, labels: {price: 'total:~5'}}}").unwrap();
}
