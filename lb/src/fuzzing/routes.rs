//! The fuzz target for routes.

use crate::route::{Routes, is_prefix, resolve, strip};

/// Reads the bytes as words: a host, a path, and prefixes of routes.
pub fn request_routes(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let mut words = text.split(' ');
    let (Some(host), Some(path)) = (words.next(), words.next()) else {
        return;
    };
    let path = resolve(path);
    assert_eq!(resolve(&path), path);
    let prefixes: Vec<&str> = words.filter(|word| is_prefix(word)).chain([""]).collect();
    let mut routes = Routes::default();
    for prefix in &prefixes {
        routes.insert(&[], prefix, prefix);
    }
    let found: &str = routes.find(host, &path).expect("a route has all paths");
    if !path.starts_with('/') {
        return;
    }
    for prefix in prefixes {
        let is_below = format!("{path}/").starts_with(&format!("{prefix}/"));
        assert!(
            !is_below || prefix.len() <= found.len(),
            "{prefix} is longer"
        );
    }
    let rest = strip(&path, found);
    assert!(rest == "/" || path.ends_with(rest), "{rest}");
    assert!(rest.starts_with('/') && resolve(rest) == rest, "{rest}");
    assert!(rest.split('/').all(|segment| segment != ".."), "{rest}");
}
