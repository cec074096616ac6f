//! The warnings about data that containers no longer see after a change of a Compose file.

use std::io;
use std::path::Path;

use swarmlet_compose::{Found, Source, stack};

use super::*;

/// The service with one mount, in a project whose directories `data` and `media` have these files.
fn service(mount: &str, files: &[&str]) -> ServiceSpec {
    let source = Source {
        directory: "/shop".into(),
        ..Source::default()
    };
    let text = format!("services: {{db: {{image: db, volumes: [\"{mount}\"]}}}}");
    let names: Vec<String> = files.iter().map(ToString::to_string).collect();
    let read = |path: &Path| -> io::Result<Found> {
        match path.to_str().unwrap() {
            "/shop/compose.yaml" => Ok(text.as_bytes().to_vec().into()),
            "/shop/data" | "/shop/media" => Ok(Found::from(names.clone())),
            "/shop/data/a" | "/shop/data/b" => Ok(vec![1].into()),
            _ => Err(io::ErrorKind::NotFound.into()),
        }
    };
    stack(&source, &read).unwrap().services[0].spec.clone()
}

fn said(old: &ServiceSpec, new: &ServiceSpec) -> String {
    deployment::warnings(Direction::Forward, &[old], &[new]).concat()
}

#[test]
fn files_that_leave_a_volume_are_named() {
    let both = service("./data:/u", &["a", "b"]);
    let warning = said(&both, &service("./data:/u", &[]));
    assert!(warning.contains("db loses /u/a, /u/b,"), "{warning}");
    assert_eq!(said(&both, &both), "");
    let read_only = |files| service("./data:/u:ro", files);
    assert_eq!(said(&read_only(&["a", "b"]), &read_only(&["a"])), "");
}

#[test]
fn a_volume_that_is_no_longer_mounted_is_named() {
    let old = service("./data:/u", &[]);
    let after = |new: &ServiceSpec| said(&old, new);
    assert_eq!(after(&old), "");
    assert_eq!(after(&service("./data:/other", &[])), "");
    let warning = after(&service("./media:/u", &[]));
    assert!(warning.contains("volume shop_data at /u."), "{warning}");
    assert!(warning.ends_with("x-volume"), "{warning}");
}
