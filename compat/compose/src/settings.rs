//! The keys of the table of settings.

use std::sync::LazyLock;

use swarmlet_core::model::{Section, ServiceSpec, Setting};

use crate::item::Item;
use crate::ports;
use crate::spelling::{distance, is_misspelt};
use crate::{extensions, primary, values};

/// Reads all of them into a specification that already has its container and its checks.
pub(crate) fn read(service: &Item<'_>, spec: &mut ServiceSpec) {
    for setting in Setting::all() {
        let Some(field) = service.find(&setting.compose_key()) else {
            continue;
        };
        // Docker's former integration with ECS had a policy under this key.
        if field.name == "x-aws-role" && field.is_map() {
            field.warn(
                "an IAM policy has no effect here: create an IAM role with this policy, and set x-aws-role to the \
                 role's ARN",
            );
            continue;
        }
        let Some(value) = field.parsed(|text| values::setting(setting.row, text)) else {
            continue;
        };
        match setting.section.of_mut(spec) {
            Some(group) => group.put(setting.row, Some(value)),
            None if setting.section == Section::Check && !extensions::has_check(service) => {
                field.error("this setting needs an HTTP or TCP check, but the service has none: add x-check-http or \
                     x-check-tcp");
            }
            // The check is invalid, and has its own error.
            None => {}
        }
    }
}

/// Reports a key of a mapping, unless [`read`] reads it. `prefix` is the path from the service to the mapping, as in
/// `deploy.`, and `known` are the mapping's other keys.
pub(crate) fn other_key(field: &Item<'_>, prefix: &str, known: &[&str]) {
    static KEYS: LazyLock<Vec<(String, String)>> = LazyLock::new(|| {
        let keys = |setting: Setting| (format!("x-{}", setting.flag()), setting.compose_key());
        Setting::all().map(keys).collect()
    });
    let mut all: Vec<&str> = KEYS.iter().map(|(_, key)| key.as_str()).collect();
    all.extend(extensions::KEYS);
    let own = all.iter().filter_map(|key| key.strip_prefix(prefix));
    let own: Vec<&str> = own.filter(|key| !key.contains('.')).collect();
    if own.contains(&field.name) || primary::check_key(field, prefix) {
        return;
    }
    if field.name.starts_with("x-") && all.contains(&field.name) {
        return field
            .refuse_extension("the key has no effect here: move it directly under the service");
    }
    if field.name.starts_with("x-") && ports::keys().contains(&field.name) {
        return field
            .refuse_extension("the key has no effect here: move it into the long form of a port");
    }
    if field.name.starts_with("x-")
        && let Some(key) = meant(field.name, &KEYS)
    {
        return field.refuse_extension(&format!("unknown key: did you mean {key}?"));
    }
    field.unknown(&[known, &own].concat());
}

/// The key that a user means with `x-NAME`. `keys` has `x-FLAG` and the real key of each setting: flags for which Compose
/// has a key have none with `x-`.
fn meant<'a>(name: &str, keys: &'a [(String, String)]) -> Option<&'a str> {
    const FAMILIES: [&str; 4] = ["x-check-", "x-lb-", "x-rollback-", "x-update-"];
    let family = FAMILIES.iter().find(|family| name.starts_with(**family));
    let keys = keys.iter().map(|(flag, key)| (flag.as_str(), key.as_str()));
    let close = keys
        .chain(extensions::KEYS.map(|key| (key, key)))
        .filter(|(flag, key)| {
            // Users have keys such as `x-user` for their anchors.
            let is_special = flag == key || flag.matches('-').count() > 1;
            let is_of_family = family.is_some_and(|family| flag.starts_with(*family));
            is_of_family || (is_special && is_misspelt(name, flag))
        });
    let (_, key) = close.min_by_key(|(flag, _)| distance(name, flag))?;
    Some(key)
}
