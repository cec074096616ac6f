//! `x-backup` either marks a volume, or is reported.

use std::io;

use swarmlet_compose::{Found, Source, Stack, stack};

fn translated(keys: &str, top: &str) -> Result<Stack, String> {
    let text = format!(
        "{top}\nservices:\n  db: {{image: i, {keys}}}\n  other: {{image: i, profiles: [p], volumes: ['later:/l']}}"
    );
    let source = Source {
        directory: "/s".into(),
        ..Source::default()
    };
    let stack = stack(&source, &|path| match path.to_str().unwrap() {
        "/s/compose.yaml" => Ok(text.clone().into_bytes().into()),
        "/s/conf" => Ok(Found::from(vec!["a.conf".to_owned()])),
        "/s/conf/a.conf" | "/s/a.db" => Ok(vec![1].into()),
        _ => Err(io::ErrorKind::NotFound.into()),
    });
    stack.map_err(|errors| errors.to_string())
}

/// Expects these labels without `swarmlet.`, and one warning with this text, or none.
#[track_caller]
fn check(keys: &str, top: &str, labels: &[&str], warning: &str) {
    let stack = translated(keys, top).unwrap();
    let found = stack.services[0].spec.labels.iter();
    let found = found
        .filter_map(|(name, value)| Some(format!("{}={value}", name.strip_prefix("swarmlet.")?)));
    assert_eq!(Vec::from_iter(found), labels);
    let warnings = Vec::from_iter(stack.warnings.iter().map(ToString::to_string));
    assert_eq!(
        warnings.len(),
        usize::from(!warning.is_empty()),
        "{warnings:?}"
    );
    assert!(
        warnings.iter().all(|text| text.contains(warning)),
        "{warnings:?}"
    );
}

fn mount(keys: &str) -> String {
    format!("volumes: [{{target: /d, {keys}}}]")
}

#[test]
fn a_mount_marks_its_volume_and_leaves_the_tasks_alone() {
    for (short, long, source) in [
        ("./data:/d", "type: bind, source: ./data", "s_data"),
        ("v:/d", "type: volume, source: v", "s_v"),
        ("/d", "type: volume", "s_db.d.{{.Task.Slot}}"),
        (
            "./a.db:/d:rw",
            "type: bind, source: ./a.db, read_only: false",
            "s_a.db.{{.Task.Slot}}",
        ),
    ] {
        let top = "volumes: {v: }";
        let before = translated(&format!("volumes: ['{short}']"), top).unwrap();
        for (value, label) in [
            ("true", format!("backup.{source}=files")),
            ("postgres", format!("backup.{source}=postgres")),
            ("false", format!("no-backup.{source}=true")),
        ] {
            let keys = mount(&format!("{long}, x-backup: {value}"));
            check(&keys, top, &[&label], "");
            let after = translated(&keys, top).unwrap();
            assert_eq!(after.services[0].spec.task, before.services[0].spec.task);
        }
    }
}

#[test]
fn the_strongest_mark_of_a_volume_wins() {
    for (of_mount, of_volume, label, warning) in [
        ("true", "true", "backup.s_v=files", ""),
        (
            "true",
            "postgres",
            "backup.s_v=postgres",
            "volumes[0].x-backup: the key has no effect",
        ),
        (
            "false",
            "true",
            "backup.s_v=files",
            "volumes[0].x-backup: the key has no effect",
        ),
        (
            "mariadb",
            "false",
            "backup.s_v=mariadb",
            "volumes.v.x-backup: the key has no effect",
        ),
    ] {
        let keys = mount(&format!("type: volume, source: v, x-backup: {of_mount}"));
        check(
            &keys,
            &format!("volumes: {{v: {{x-backup: {of_volume}}}}}"),
            &[label],
            warning,
        );
    }
    let nested =
        "volumes: ['./data:/a', {type: bind, source: ./data/pg, target: /d, x-backup: postgres}]";
    check(
        nested,
        "",
        &["backup.s_data=postgres"],
        "only a part of volume s_data",
    );
}

#[test]
fn a_misspelt_or_misplaced_mark_is_an_error() {
    for (keys, expected) in [
        (
            mount("type: bind, source: ./data, x-backups: true"),
            "did you mean x-backup?",
        ),
        (
            mount("type: volume, volume: {x-backup: true}"),
            "no effect here",
        ),
        ("x-backup: postgres".to_owned(), "no effect here"),
        ("deploy: {x-backups: true}".to_owned(), "no effect here"),
    ] {
        let error = translated(&keys, "").map(drop).unwrap_err();
        assert!(error.contains(expected), "{keys}: {error}");
    }
}

#[test]
fn a_mark_without_effect_gets_a_warning() {
    let data = "volumes: ['./data:/d']";
    for (keys, warning) in [
        (
            mount("type: bind, source: /srv, x-backup: true"),
            "a host path",
        ),
        (mount("type: tmpfs, x-backup: true"), "a tmpfs"),
        (
            mount("type: bind, source: ./conf, read_only: true, x-backup: true"),
            "has no volume",
        ),
        (
            mount("type: volume, x-backup: true") + ", deploy: {mode: global}",
            "on a single node",
        ),
        (
            format!("{data}, labels: [swarmlet.backup.s_data=files]"),
            "on a container",
        ),
    ] {
        check(&keys, "", &[], warning);
    }
    for (top, warning) in [
        ("x-backup: true", "no effect here"),
        ("x-backups: {dump: ls}", "no effect here"),
        (
            "volumes: {data: {x-backup: postgres}}",
            "no service mounts volume data",
        ),
        ("volumes: {later: {x-backup: true}}", ""),
        ("x-backup: {image: restic}", ""),
    ] {
        check(data, top, &[], warning);
    }
    let keys = mount("type: bind, source: ./data, x-backup: *b");
    check(&keys, "x-backup: &b true", &["backup.s_data=files"], "");
}

#[test]
fn errors_name_the_right_key_and_label() {
    let error = translated(&mount("type: volume, x_backup: true"), "").unwrap_err();
    assert!(error.contains("did you mean x-backup?"), "{error}");
    let keys = "volumes: ['./data:/d'], deploy: {labels: [swarmlet.backup../data=false]}";
    let error = translated(keys, "").unwrap_err();
    assert!(error.contains("or write swarmlet.backup.s_data"), "{error}");
    check(
        &keys.replace("../data", ".s_data"),
        "",
        &["no-backup.s_data=true"],
        "",
    );
}
