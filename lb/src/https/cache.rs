//! Keeps the responses of guarded routes out of shared caches, which would serve them without the guard. Pure.

use hyper::{
    HeaderMap,
    header::{CACHE_CONTROL, HeaderValue},
};

/// Directives that let a shared cache store the response. `private="NAME"` protects only one header.
const FOR_SHARED_CACHES: [&[u8]; 3] = [b"public", b"s-maxage", b"private"];

/// Keeps the application's directives for browsers.
pub(super) fn make_private(headers: &mut HeaderMap) {
    let lines = headers.get_all(CACHE_CONTROL).into_iter();
    let kept = lines.flat_map(directives).filter(|directive| {
        let name = directive.split(|byte| *byte == b'=').next();
        let name = name.unwrap_or_default().trim_ascii();
        let is_shared = |shared: &&[u8]| name.eq_ignore_ascii_case(shared);
        !name.is_empty() && !FOR_SHARED_CACHES.iter().any(is_shared)
    });
    let value = Vec::from_iter([&b"private"[..]].into_iter().chain(kept)).join(&b", "[..]);
    let value = HeaderValue::try_from(value).expect("parts of valid values make a valid value");
    headers.insert(CACHE_CONTROL, value);
    // A CDN or nginx that finds one of these ignores `Cache-Control`.
    let overriding = headers.keys().filter(|name| match name.as_str() {
        "surrogate-control" | "edge-control" | "x-accel-expires" => true,
        other => other.ends_with("-cache-control"),
    });
    for name in Vec::from_iter(overriding.cloned()) {
        headers.remove(name);
    }
}

/// A quoted argument may contain commas.
fn directives(line: &HeaderValue) -> impl Iterator<Item = &[u8]> {
    let mut is_quoted = false;
    let parts = line.as_bytes().split(move |byte| {
        is_quoted ^= *byte == b'"';
        *byte == b',' && !is_quoted
    });
    parts.map(<[u8]>::trim_ascii)
}
