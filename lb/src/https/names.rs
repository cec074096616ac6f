//! Finds values by server name.

use std::collections::HashMap;

/// Values by exact names and by wildcards such as `*.example.com`.
#[derive(Clone)]
pub(super) struct Names<T>(HashMap<String, T>);

impl<T: Clone> Names<T> {
    pub(super) fn insert(&mut self, names: &[String], value: &T) {
        for name in names {
            self.0.insert(name.clone(), value.clone());
        }
    }

    /// Ignores case and a final dot. An exact name has precedence; a star matches one label.
    pub(super) fn find(&self, name: &str) -> Option<&T> {
        // The usual case needs no allocation.
        if let Some(found) = self.0.get(name) {
            return Some(found);
        }
        let name = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
        self.0.get(&name).or_else(|| {
            let (_, parent) = name
                .split_once('.')
                .filter(|(label, _)| !label.is_empty())?;
            self.0.get(&format!("*.{parent}"))
        })
    }
}

impl<T> Default for Names<T> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}
