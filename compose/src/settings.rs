//! The keys of the table of settings.

use swarmlet_core::model::{Section, ServiceSpec, Setting};

use crate::item::Item;
use crate::ports;
use crate::{extensions, values};

/// Reads all of them into a specification that already has its container and its checks.
pub(crate) fn read(service: &Item<'_>, spec: &mut ServiceSpec) {
    for setting in Setting::all() {
        let key = setting.compose_key();
        let mut names = key.split('.');
        let Some(field) = names.try_fold(service.clone(), |item, name| item.entry(name)) else {
            continue;
        };
        let Some(value) = field.parsed(|text| values::setting(setting.row, text)) else {
            continue;
        };
        match setting.section.of_mut(spec) {
            Some(group) => group.put(setting.row, Some(value)),
            None if setting.section == Section::Check && !extensions::has_check(service) => {
                field.error("the service has no check: add x-check-http or x-check-tcp");
            }
            // The check is invalid, and has its own error.
            None => {}
        }
    }
}

/// Reports a key of a mapping, unless [`read`] reads it. `prefix` is the path from the service to the mapping, as in
/// `deploy.`, and `known` are the mapping's other keys.
pub(crate) fn other_key(field: &Item<'_>, prefix: &str, known: &[&str]) {
    let all: Vec<String> = Setting::all().map(Setting::compose_key).collect();
    let mut all: Vec<&str> = all.iter().map(String::as_str).collect();
    all.extend(extensions::KEYS);
    let own = all.iter().filter_map(|key| key.strip_prefix(prefix));
    let own: Vec<&str> = own.filter(|key| !key.contains('.')).collect();
    if own.contains(&field.name) {
        return;
    }
    if field.name.starts_with("x-") && all.contains(&field.name) {
        return field.warn("the key has no effect here: move it directly under the service");
    }
    if field.name.starts_with("x-") && ports::KEYS.contains(&field.name) {
        return field.warn("the key has no effect here: move it into the long form of a port");
    }
    field.unknown(&[known, &own].concat());
}
