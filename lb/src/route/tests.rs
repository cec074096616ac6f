//! Examples, and comparisons with simple models.

use std::cmp::Reverse;

use proptest::{collection::vec, prelude::*, sample::select};

use super::*;

/// Each route is its own value. It is written as `NAME/PREFIX`; both parts can be empty.
fn routes(written: &[String]) -> Routes<String> {
    let mut routes = Routes::default();
    for route in written {
        let (name, prefix) = parts(route);
        let names = Vec::from_iter((!name.is_empty()).then(|| name.to_owned()));
        routes.insert(&names, prefix, route);
    }
    routes
}

fn parts(route: &str) -> (&str, &str) {
    route.split_at(route.find('/').unwrap_or(route.len()))
}

#[test]
fn the_name_decides_before_the_prefix() {
    let written = [
        "a.test",
        "a.test/api",
        "a.test/api/v2",
        "b.test/b",
        "*.test",
        "/api/v2/x",
    ];
    let routes = routes(&written.map(str::to_owned));
    for (request, expected) in [
        ("a.test/", Some("a.test")),
        ("A.Test./api", Some("a.test/api")),
        ("a.test/api/", Some("a.test/api")),
        ("a.test/apix", Some("a.test")),
        ("a.test/API", Some("a.test")),
        ("a.test/api/v2/x", Some("a.test/api/v2")),
        ("a.test/x/%2E%2e/api", Some("a.test/api")),
        ("a.test/api/../x", Some("a.test")),
        ("a.test/%61pi", Some("a.test/api")),
        ("a.test/api%2Fv2", Some("a.test")),
        ("a.test/api/%252e%252e", Some("a.test/api")),
        ("b.test/c", Some("*.test")),
        ("x.b.test/api/v2/x/y", Some("/api/v2/x")),
        ("test/", None),
    ] {
        let (name, path) = parts(request);
        let found = routes.find(name, &resolve(path));
        assert_eq!(found.map(String::as_str), expected, "{request}");
    }
    assert_eq!(routes.find("a.test", "*").unwrap(), "a.test");
    assert_eq!(routes.first_of("a.test").unwrap(), "a.test");
    assert_eq!(routes.first_of("b.test").unwrap(), "b.test/b");
    assert_eq!(routes.first_of("test"), None);
}

#[test]
fn paths_are_resolved_and_stripped() {
    for (path, resolved) in [
        ("/a/b/c/./../../g", "/a/g"),
        ("/..", "/"),
        ("/a/.", "/a/"),
        ("/a//../b", "/a/b"),
        ("/a/.%2E/b%2F..", "/b%2F.."),
        ("/.../.a", "/.../.a"),
    ] {
        assert_eq!(resolve(path), resolved);
    }
    for (path, rest) in [("/api", "/"), ("/api/", "/"), ("/%61pi/a/b", "/a/b")] {
        assert_eq!(strip(path, "/api"), rest);
    }
    for prefix in ["", "/a", "/.well-known/v1.2"] {
        assert!(is_prefix(prefix), "{prefix}");
    }
    for prefix in ["/", "a", "/a/", "//a", "/a/..", "/a*", "/%61", "/a?b"] {
        assert!(!is_prefix(prefix), "{prefix}");
    }
}

fn path(segments: &'static [&'static str], least: usize) -> impl Strategy<Value = String> {
    vec(select(segments), least..5).prop_map(|all| {
        all.into_iter()
            .flat_map(|one| ["/", one])
            .collect::<String>()
    })
}

proptest! {
    #[test]
    fn the_best_matching_route_wins(
        written in vec((select(&["", "a.x", "b.x", "*.x", "*.a.x"][..]), path(&["a", "b", "ab"], 0)), 0..12),
        name in select(&["a.x", "b.x", "c.x", "c.a.x", "x"][..]),
        asked in path(&["a", "b", "ab", "%61", "", ".", "..", "%2e%2E", "a%2Fb"], 1),
    ) {
        let written: Vec<String> = written.iter().map(|(name, prefix)| format!("{name}{prefix}")).collect();
        let resolved = resolve(&asked);
        let plain = resolved.replace("%61", "a") + "/";
        let wildcard = name.split_once('.').map(|(_, parent)| format!("*.{parent}"));
        let rank = |route: &String| {
            let (own, prefix) = parts(route);
            let rank = [Some(name), wildcard.as_deref(), Some("")].iter().position(|one| *one == Some(own))?;
            plain.starts_with(&format!("{prefix}/")).then_some((rank, Reverse(prefix.len())))
        };
        let expected = written.iter().filter(|route| rank(route).is_some()).min_by_key(|route| rank(route));
        let routes = routes(&written);
        prop_assert_eq!(routes.find(name, &resolved), expected);
    }

    #[test]
    fn a_detour_leads_to_the_same_path(
        before in path(&["a", "b", "", "..."], 0),
        detour in select(&["/.", "/%2e", "/x/..", "/x/.%2E", "/x/y/%2e%2e/./.."][..]),
        after in path(&["a", "b", "", "%2F"], 1),
    ) {
        let long = format!("{before}{detour}{after}");
        prop_assert_eq!(resolve(&long).into_owned(), before + &after);
    }
}
