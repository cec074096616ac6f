//! Where variables without a default have left nothing in a value. In the place of data, such a gap is an error:
//! `${ROOT}/db:/data` would start an empty database in the host's `/db`. So is a gap in the address of a port.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use swarmlet_core::model::ContainerSpec;

use crate::item::Item;
use crate::message::Position;

/// Noncharacters, which no text has. In a marked value, one of the first two, a name and [`END`] stand for a variable.
pub(crate) const UNSET: char = '\u{fdd0}';
pub(crate) const EMPTY: char = '\u{fdd1}';
pub(crate) const END: char = '\u{fdd2}';

const OTHER_DATA: &str = "other data would be mounted";

/// The marked form of each value that has a gap.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    pub(crate) values: RefCell<BTreeMap<Position, String>>,
    /// Those of env files, by name and value.
    pub(crate) variables: RefCell<BTreeMap<(String, String), String>>,
    /// For each `env_file` key, the unset variables that its files name without a value.
    pub(crate) missing: RefCell<BTreeMap<Position, BTreeSet<String>>>,
}

/// Whether the text starts with `/` only because a variable is empty, as in `${REGISTRY}/shop`.
pub(crate) fn has_lost_start(item: &Item<'_>) -> bool {
    let marked = marked(item);
    let start = marked.split_once('/');
    start.is_some_and(|(start, _)| is_only_gaps(start))
}

/// Reports a gap in the source of a mount. `None` after an error.
pub(crate) fn check_mount(mount: &Item<'_>) -> Option<()> {
    if mount.is_map() {
        let keys = ["source", "volume.subpath", "x-volume"];
        return check_all(keys.iter().filter_map(|key| mount.find(key)));
    }
    let marked = marked(mount);
    check(
        mount,
        marked.split_once(':').map_or("", |(source, _)| source),
        OTHER_DATA,
    )
}

/// Reports a gap in the address of a port, as in `${ADDRESS}:5432:5432`. `None` after an error.
pub(crate) fn check_port(port: &Item<'_>) -> Option<()> {
    const PUBLIC: &str = "the port would be open to all clients";
    if port.is_map() {
        let address = port.entry("host_ip");
        return address.map_or(Some(()), |field| check(&field, &marked(&field), PUBLIC));
    }
    let marked = marked(port);
    check(port, marked.rsplitn(3, ':').nth(2).unwrap_or(""), PUBLIC)
}

/// Reports gaps in the keys that say where a volume from the top of the file is. `None` after an error.
pub(crate) fn check_volume(volume: &Item<'_>) -> Option<()> {
    let options = volume.entry("driver_opts").map(|options| {
        if options.is_list() {
            options.items()
        } else {
            options.entries()
        }
    });
    let keys = ["name", "external.name", "driver"];
    let fields = keys.iter().filter_map(|key| volume.find(key));
    check_all(fields.chain(options.into_iter().flatten()))
}

/// Reports an unset variable in a value that would change in the running service. A pipeline without its `.env` would
/// replace a password by nothing.
pub(crate) fn check_lost(service: &Item<'_>, new: &ContainerSpec, running: &ContainerSpec) {
    let mut changed = Vec::new();
    for (key, old, new) in [
        ("command", &running.args, &new.args),
        ("entrypoint", &running.entrypoint, &new.entrypoint),
    ] {
        let words = service
            .entry(key)
            .filter(|_| !old.is_empty() && old != new)
            .into_iter();
        let words = words.flat_map(|field| {
            if field.is_list() {
                field.items()
            } else {
                vec![field]
            }
        });
        changed.extend(words.map(|word| (marked(&word), word)));
    }
    let is_changed = |name: &str| {
        let old = value_of(running, name).filter(|old| !old.is_empty());
        old.is_some() && old != value_of(new, name)
    };
    let variables = marked_variables(service, new).into_iter();
    changed.extend(variables.filter(|(entry, _)| {
        entry
            .split_once('=')
            .is_some_and(|(name, _)| is_changed(name))
    }));
    for (marked, item) in changed {
        if let Some(name) = name_after(UNSET, &marked) {
            item.log.forget_unset(item.value_at());
            item.error(format!(
                "variable {name} is not set, but the running service has another value here: set it in the environment or \
                 in .env; to leave it empty, write {name}= there"
            ));
        }
    }
}

fn value_of<'a>(container: &'a ContainerSpec, name: &str) -> Option<&'a str> {
    let mut entries = container.env.iter();
    entries.find_map(|entry| entry.strip_prefix(name)?.strip_prefix('='))
}

/// The variables as `NAME=VALUE`, each with the key that sets it.
fn marked_variables<'a>(service: &Item<'a>, container: &ContainerSpec) -> Vec<(String, Item<'a>)> {
    let (gaps, mut values) = (&service.log.gaps, Vec::new());
    let unset = |name: &String| format!("{name}={UNSET}{name}{END}");
    if let Some(field) = service.entry("environment") {
        if field.is_map() {
            let entries = field.entries().into_iter();
            values
                .extend(entries.map(|entry| (format!("{}={}", entry.name, marked(&entry)), entry)));
        } else if field.is_list() {
            values.extend(field.items().into_iter().map(|item| (marked(&item), item)));
        }
        let bare = container.env.iter().filter(|entry| !entry.contains('='));
        values.extend(bare.map(|name| (unset(name), field.clone())));
    }
    if let Some(field) = service.entry("env_file") {
        let (of_files, missing) = (gaps.variables.borrow(), gaps.missing.borrow());
        let with_gaps = container.env.iter().filter_map(|entry| {
            let (name, value) = entry.split_once('=')?;
            let marked = of_files.get(&(name.to_owned(), value.to_owned()))?;
            Some(format!("{name}={marked}"))
        });
        let missing = missing.get(field.value_at()).into_iter().flatten();
        let missing = missing.filter(|name| value_of(container, name).is_none());
        values.extend(
            with_gaps
                .chain(missing.map(unset))
                .map(|entry| (entry, field.clone())),
        );
    }
    values
}

/// The first variable with this mark.
fn name_after(mark: char, marked: &str) -> Option<&str> {
    Some(marked.split_once(mark)?.1.split_once(END)?.0)
}

fn check_all<'a>(fields: impl Iterator<Item = Item<'a>>) -> Option<()> {
    let failed = fields.filter(|field| check(field, &marked(field), OTHER_DATA).is_none());
    (failed.count() == 0).then_some(())
}

/// An empty variable may be an optional part of a name, as in `data${SUFFIX}`. It may not be a whole name.
fn check(item: &Item<'_>, marked: &str, consequence: &str) -> Option<()> {
    let (name, state) = if let Some(name) = name_after(UNSET, marked) {
        (name, "not set")
    } else {
        let lost = marked
            .split(['/', ':', '=', ','])
            .find(|part| is_only_gaps(part));
        let Some(name) = lost.and_then(|part| name_after(EMPTY, part)) else {
            return Some(());
        };
        (name, "empty")
    };
    item.log.forget_unset(item.value_at());
    item.error(format!(
        "variable {name} is {state}, so {consequence}: set it in the environment or in .env, or write \
         ${{{name}:-DEFAULT}}"
    ));
    None
}

/// Empty for a value without gaps.
fn marked(item: &Item<'_>) -> String {
    let values = item.log.gaps.values.borrow();
    values.get(item.value_at()).cloned().unwrap_or_default()
}

fn is_only_gaps(text: &str) -> bool {
    let mut parts = text.split_terminator(END);
    !text.is_empty() && parts.all(|part| part.starts_with([UNSET, EMPTY]))
}
