//! Finds the route of an HTTP request by its host name and its path. Pure.
//!
//! ```text
//! bytes --> framing --> resolve --> Routes::find --> strip --> endpoint
//! ```
//!
//! Of the routes that match, one with the exact name wins over one with a wildcard, and that over
//! one without a name. Among the routes of one name, the longest prefix of whole segments wins.
//!
//! # Invariants
//!
//! - The order in which routes were added does not matter.
//! - Spellings that servers treat as one path have one route: `/x/../api`, `/x/%2e%2e/api` and
//!   `/%61pi` are all `/api`. `%2F` is not a separator, because applications use it in names.
//! - An endpoint behind a prefix gets only paths below that prefix, without dot segments.
//! - A search needs at most two hashes, and one binary search for each segment of the longest prefix.
//!
//! # Failures
//!
//! | event | effect |
//! |---|---|
//! | no route matches | 404; with TLS, 421 if the port does not have the name |
//! | the route has no endpoint | 503; the request never goes to a route with lower precedence |
//! | a table changes the routes | the next request of each connection uses them |
//! | two listeners have the same name and path | the table is refused, and the earlier one stays |

mod path;

use std::borrow::Cow;

pub(crate) use self::path::is_prefix;
#[cfg(target_os = "linux")]
pub(crate) use self::path::{resolve, strip};
use crate::key_hasher::TableMap;

/// Values by host name and prefix.
pub(crate) struct Routes<T> {
    exact: TableMap<String, Prefixes<T>>,
    /// By the name without `*.`.
    wildcards: TableMap<String, Prefixes<T>>,
    nameless: Prefixes<T>,
}

/// The routes of one name.
struct Prefixes<T> {
    sorted: Vec<(String, T)>,
    /// Limits the work for a path with thousands of segments.
    longest: usize,
}

impl<T: Clone> Routes<T> {
    /// Adds a route for each of the names, or one for all hosts if there is none. The empty prefix
    /// matches every path. An earlier route with the same name and prefix stays.
    pub(crate) fn insert(&mut self, names: &[String], prefix: &str, value: &T) {
        if names.is_empty() {
            self.nameless.insert(prefix, value.clone());
        }
        for name in names {
            let entry = match name.strip_prefix("*.") {
                Some(parent) => self.wildcards.entry(parent.to_owned()),
                None => self.exact.entry(name.clone()),
            };
            entry.or_default().insert(prefix, value.clone());
        }
    }

    /// The route of a request. `path` must be resolved.
    pub(crate) fn find(&self, name: &str, path: &str) -> Option<&T> {
        let path = path::decode(path);
        let named = self.named(name).into_iter().flatten();
        named
            .chain([&self.nameless])
            .find_map(|prefixes| prefixes.find(&path))
    }

    /// A route of a name, for decisions before the first request: the one for `/` if it exists.
    pub(crate) fn first_of(&self, name: &str) -> Option<&T> {
        let [exact, wildcard] = self.named(name);
        let (_, value) = exact.or(wildcard)?.sorted.first()?;
        Some(value)
    }

    /// The routes that some path of a name leads to. Better names come first, and then shorter prefixes.
    pub(crate) fn reachable(&self, name: &str) -> impl Iterator<Item = &T> + Clone {
        let named = self.named(name).into_iter().flatten();
        let levels = named
            .chain([&self.nameless])
            .scan(false, |is_complete, level| {
                (!std::mem::replace(is_complete, level.find("").is_some())).then_some(level)
            });
        levels.flat_map(|level| level.sorted.iter().map(|(_, value)| value))
    }

    /// Ignores case and a final dot. A star matches one label.
    fn named(&self, name: &str) -> [Option<&Prefixes<T>>; 2] {
        let mut name = Cow::Borrowed(name.strip_suffix('.').unwrap_or(name));
        if name.bytes().any(|byte| byte.is_ascii_uppercase()) {
            name.to_mut().make_ascii_lowercase();
        }
        let parts = (!self.wildcards.is_empty())
            .then(|| name.split_once('.'))
            .flatten()
            .filter(|(label, _)| !label.is_empty());
        [
            self.exact.get(&*name),
            parts.and_then(|(_, parent)| self.wildcards.get(parent)),
        ]
    }
}

impl<T> Prefixes<T> {
    fn insert(&mut self, prefix: &str, value: T) {
        if let Err(index) = self.search(prefix.as_bytes()) {
            self.sorted.insert(index, (prefix.to_owned(), value));
            self.longest = self.longest.max(prefix.len());
        }
    }

    fn find(&self, path: &str) -> Option<&T> {
        let path = path.as_bytes();
        let ends_segment = |end: &usize| *end == 0 || matches!(path.get(*end), None | Some(b'/'));
        let ends = (0..=path.len().min(self.longest)).rev();
        let index = ends
            .filter(ends_segment)
            .find_map(|end| self.search(&path[..end]).ok())?;
        Some(&self.sorted[index].1)
    }

    fn search(&self, prefix: &[u8]) -> Result<usize, usize> {
        self.sorted
            .binary_search_by(|(known, _)| known.as_bytes().cmp(prefix))
    }
}

impl<T> Default for Routes<T> {
    fn default() -> Self {
        Self {
            exact: TableMap::default(),
            wildcards: TableMap::default(),
            nameless: Prefixes::default(),
        }
    }
}

impl<T> Default for Prefixes<T> {
    fn default() -> Self {
        Self {
            sorted: Vec::new(),
            longest: 0,
        }
    }
}

#[cfg(test)]
mod tests;
