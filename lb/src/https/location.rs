//! Keeps the redirects of an application below the prefix that its route strips. Pure.

use hyper::http::uri::Authority;

use crate::framing::{Fields, Name};

/// Adds the prefix to a `Location` on the same host. An application that obeys `X-Forwarded-Prefix` has added it itself.
pub(super) fn restore_prefix(headers: &mut Fields, host: &Authority, prefix: &str) {
    if let Some(value) = headers.get(Name::Location)
        && let Ok(location) = str::from_utf8(value)
        && let Some(changed) = with_prefix(location, host.as_str(), prefix)
    {
        headers.set(Name::Location, changed.as_bytes());
    }
}

fn with_prefix(location: &str, host: &str, prefix: &str) -> Option<String> {
    let mut starts = ["http://", "https://", "//"].into_iter();
    let path = match starts.find_map(|start| location.strip_prefix(start)) {
        Some(rest) => {
            let (name, path) = rest.split_at_checked(host.len())?;
            name.eq_ignore_ascii_case(host).then_some(path)?
        }
        None => location,
    };
    let rest = path.strip_prefix(prefix);
    let has_prefix = rest.is_some_and(|it| it.is_empty() || it.starts_with(['/', '?', '#']));
    let origin = location.strip_suffix(path)?;
    (path.starts_with('/') && !has_prefix).then(|| format!("{origin}{prefix}{path}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_absolute_paths_on_the_same_host_get_the_prefix() {
        for (location, expected) in [
            ("/login?next=/", Some("/app/login?next=/")),
            ("/", Some("/app/")),
            ("/apple", Some("/app/apple")),
            ("https://A.test/x", Some("https://A.test/app/x")),
            ("//a.test/x", Some("//a.test/app/x")),
            ("/app/login", None),
            ("/app?x", None),
            ("login", None),
            ("//b.test/x", None),
            ("http://a.test.example/x", None),
            ("http://a.test:81/x", None),
        ] {
            assert_eq!(with_prefix(location, "a.test", "/app").as_deref(), expected);
        }
    }
}
