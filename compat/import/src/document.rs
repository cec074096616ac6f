//! The top of a Compose file, and the keys that both importers write.

use std::collections::BTreeMap;
use std::path::Path;

use swarmlet_compose::Source;

use crate::Import;
use crate::yaml::{Mapping, Node};

/// A Compose file while it is written.
pub(crate) struct Document {
    pub(crate) root: Mapping,
    /// What would be deployed with another meaning, although Compose accepts it.
    pub(crate) mistakes: Vec<String>,
    /// The key of each definition, by its section and by what it stands for in the old system.
    keys: BTreeMap<(&'static str, String), String>,
    /// The keys in use, each with the last number that was appended to it for another definition.
    numbers: BTreeMap<(&'static str, String), u32>,
}

impl Document {
    pub(crate) fn new(name: &str) -> Self {
        let mut root = Mapping::default();
        root.set("name", as_key(&name.to_ascii_lowercase()).replace('.', "-"));
        for section in ["services", "networks", "volumes", "secrets", "configs"] {
            root.child(section);
        }
        Self {
            root,
            mistakes: Vec::new(),
            keys: BTreeMap::new(),
            numbers: BTreeMap::new(),
        }
    }

    /// The key for `identity` in a section: `wanted`, with a number if another definition has that key.
    pub(crate) fn key(&mut self, section: &'static str, identity: &str, wanted: &str) -> String {
        let (id, wanted) = ((section, identity.to_owned()), as_key(wanted));
        if let Some(key) = self.keys.get(&id) {
            return key.clone();
        }
        let mut key = wanted.clone();
        while self.numbers.contains_key(&(section, key.clone())) {
            let number = self.numbers.entry((section, wanted.clone())).or_insert(1);
            *number += 1;
            key = format!("{wanted}-{number}");
        }
        self.numbers.insert((section, key.clone()), 1);
        self.keys.insert(id, key.clone());
        key
    }

    /// Adds a definition, unless its key has one.
    pub(crate) fn define(&mut self, section: &str, key: &str, definition: Mapping) {
        let place = self.root.child(section).entry(key);
        if *place == Node::Absent {
            *place = if definition == Mapping::default() {
                Node::Null
            } else {
                definition.into()
            };
        }
    }

    /// Prints the file, and reads it as `stack deploy` would.
    pub(crate) fn finish(self) -> Import {
        let (yaml, warnings) = self.root.render();
        let source = Source {
            directory: "/".into(),
            files: vec!["compose.yaml".into()],
            // A warning asks for this variable, and for each file that the services read.
            environment: [("AWS_REGION".to_owned(), "region".to_owned())].into(),
            ..Source::default()
        };
        let read = |path: &Path| {
            Ok(if path.ends_with("compose.yaml") {
                yaml.clone().into_bytes()
            } else {
                Vec::new()
            }
            .into())
        };
        let errors = swarmlet_compose::stack(&source, &read).err();
        let mistakes = errors
            .iter()
            .flat_map(|errors| &errors.0)
            .map(ToString::to_string)
            .chain(self.mistakes)
            .collect();
        Import {
            yaml,
            warnings,
            mistakes,
            ..Import::default()
        }
    }
}

/// A name with only the characters that Compose allows in keys.
pub(crate) fn as_key(name: &str) -> String {
    let parts = name.split(|char: char| !char.is_ascii_alphanumeric() && !"_.".contains(char));
    let key = Vec::from_iter(parts.filter(|part| !part.is_empty())).join("-");
    // Replacing nothing keeps a name such as `a--b`, by which containers find a service.
    let is_valid = name.starts_with(|char: char| char.is_ascii_alphanumeric())
        && name
            .chars()
            .all(|char| char.is_ascii_alphanumeric() || "_.-".contains(char));
    match key.trim_start_matches(['_', '.', '-']) {
        _ if is_valid => name.to_owned(),
        "" => "imported".to_owned(),
        key => key.to_owned(),
    }
}

/// Both systems restart a service that has ended without an error. swarmlet does so only with this key, or with `deploy`.
pub(crate) fn restart_always(service: &mut Mapping) {
    if !matches!(service.get("deploy"), Some(Node::Map(deploy)) if deploy.has_keys()) {
        service.set("restart", "always");
    }
}

/// A mount, in the short form if it has no `options` and its paths allow that.
pub(crate) fn mount(
    kind: &str,
    source: &str,
    target: &str,
    read_only: bool,
    options: Mapping,
) -> Node {
    if !options.has_keys() && kind != "tmpfs" && !source.contains(':') && !target.contains(':') {
        return match (source, read_only) {
            ("", _) => target.into(),
            (_, true) => format!("{source}:{target}:ro").into(),
            (_, false) => format!("{source}:{target}").into(),
        };
    }
    let mut long = Mapping::from_iter([("type", kind)]);
    long.set("source", Some(source).filter(|source| !source.is_empty()));
    long.set("target", target);
    long.set("read_only", read_only);
    long.set(kind, options);
    long.into()
}

pub(crate) fn ulimit(service: &mut Mapping, name: &str, soft: i64, hard: i64) {
    *service.child("ulimits").entry(name) = if soft == hard {
        soft.into()
    } else {
        Mapping::from_iter([("soft", soft), ("hard", hard)]).into()
    };
}
