//! The paths of requests, and the prefixes of routes.

use std::borrow::Cow;

/// The same limit as in a cluster's specifications.
const MAX_PREFIX: usize = 256;

/// Whether a route can have this prefix: empty, or such as `/api/v1`.
pub(crate) fn is_prefix(prefix: &str) -> bool {
    let is_segment = |one: &str| !one.is_empty() && dots(one) == 0 && one.bytes().all(is_plain);
    let mut segments = prefix.split('/');
    prefix.len() <= MAX_PREFIX && segments.next() == Some("") && segments.all(is_segment)
}

/// Removes the segments `.` and `..` (RFC 3986, section 5.2.4), also if their dots are encoded.
pub(crate) fn resolve(path: &str) -> Cow<'_, str> {
    let has_dots = |segments: &&str| {
        path.as_bytes()
            .windows(2)
            .any(|pair| matches!(pair, b"/." | b"/%"))
            && segments.split('/').any(|one| dots(one) > 0)
    };
    let Some(segments) = path.strip_prefix('/').filter(has_dots) else {
        return Cow::Borrowed(path);
    };
    let (mut kept, mut last) = (Vec::new(), 0);
    for segment in segments.split('/') {
        last = dots(segment);
        match last {
            0 => kept.push(segment),
            1 => {}
            _ => kept.truncate(kept.len().saturating_sub(1)),
        }
    }
    if last > 0 {
        kept.push("");
    }
    Cow::Owned(format!("/{}", kept.join("/")))
}

/// The rest of a resolved path below the prefix that it has matched.
pub(crate) fn strip<'a>(path: &'a str, prefix: &str) -> &'a str {
    // By segments, because the path may spell the prefix with more characters.
    let mut slashes = path.match_indices('/');
    let rest = slashes.nth(prefix.matches('/').count());
    rest.map_or("/", |(at, _)| &path[at..])
}

/// Decodes the characters that a prefix can have.
pub(super) fn decode(path: &str) -> Cow<'_, str> {
    let Some(at) = path.bytes().position(|byte| byte == b'%') else {
        return Cow::Borrowed(path);
    };
    let (first, rest) = (&path[..at], &path[at + 1..]);
    let mut decoded = first.to_owned();
    for part in rest.split('%') {
        // A sign, which the parser accepts, leaves only one digit and so no plain character.
        let byte = part
            .get(..2)
            .and_then(|digits| u8::from_str_radix(digits, 16).ok());
        if let Some(byte) = byte.filter(|byte| is_plain(*byte)) {
            decoded.push(byte.into());
            decoded.push_str(&part[2..]);
        } else {
            decoded.push('%');
            decoded.push_str(part);
        }
    }
    Cow::Owned(decoded)
}

fn is_plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._~@:+=".contains(&byte)
}

/// 1 for `.` and 2 for `..`, in any spelling; otherwise 0.
fn dots(segment: &str) -> usize {
    let mut rest = segment.as_bytes();
    for count in 0..=2 {
        rest = match rest {
            [] => return count,
            [b'.', rest @ ..] | [b'%', b'2', b'e' | b'E', rest @ ..] => rest,
            _ => return 0,
        };
    }
    0
}
