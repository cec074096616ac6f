//! Keeps a response out of shared caches, which would serve it without its guard, or with another client's cookie. Pure.

use super::headers::join;
use crate::framing::{Fields, Name};

/// Directives that let a shared cache store the response. `private="NAME"` protects only one header.
const FOR_SHARED_CACHES: [&[u8]; 3] = [b"public", b"s-maxage", b"private"];

/// Keeps the application's directives for browsers.
pub(super) fn make_private(headers: &mut Fields) {
    let lines = headers.all(Name::CacheControl);
    let kept = lines.flat_map(directives).filter(|directive| {
        let name = directive.split(|byte| *byte == b'=').next();
        let name = name.unwrap_or_default().trim_ascii();
        let is_shared = |shared: &&[u8]| name.eq_ignore_ascii_case(shared);
        !name.is_empty() && !FOR_SHARED_CACHES.iter().any(is_shared)
    });
    let value = join([&b"private"[..]].into_iter().chain(kept), ", ");
    headers.set(Name::CacheControl, &value);
    // A CDN or nginx that finds one of these ignores `Cache-Control`.
    headers.remove_if(|_, name| {
        matches!(
            name,
            b"Surrogate-Control" | b"Edge-Control" | b"X-Accel-Expires"
        ) || name.ends_with(b"-Cache-Control")
    });
}

/// A quoted argument may contain commas.
fn directives(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut is_quoted = false;
    let parts = line.split(move |byte| {
        is_quoted ^= *byte == b'"';
        *byte == b',' && !is_quoted
    });
    parts.map(<[u8]>::trim_ascii)
}
