//! Checks the form of `x-primary`. A key that had no effect would send clients to standbys, so mistakes are errors.

use swarmlet_core::model::PrimaryCheck;

use crate::item::Item;
use crate::spelling::is_misspelt;

const KEY: &str = "x-primary";
const FORMS: &str = "{http: PATH, port: PORT} or {command: COMMAND}";

/// Returns whether the key is `x-primary`, or is meant to be. `prefix` is the path from the service to the key's mapping.
/// `settings::read` reads the values.
pub(crate) fn check_key(field: &Item<'_>, prefix: &str) -> bool {
    let keys: Vec<&str> = PrimaryCheck::ROWS.iter().map(|row| row.compose).collect();
    let is_given =
        |key: &&str| field.is_map() && field.entry(key).is_some_and(|value| !value.is_empty());
    let has_check = keys.iter().any(is_given);
    if field.name == KEY && prefix.is_empty() {
        let entries = if field.is_map() {
            field.entries()
        } else {
            Vec::new()
        };
        let unknown: Vec<&Item<'_>> = entries
            .iter()
            .filter(|entry| !keys.contains(&entry.name))
            .collect();
        unknown.iter().for_each(|entry| entry.unknown(&keys));
        if !has_check && unknown.is_empty() {
            field.error(format!("the primary check is missing: expected {FORMS}"));
        }
        return true;
    }
    let is_flag = field
        .name
        .strip_prefix("x-primary-")
        .is_some_and(|key| keys.contains(&key));
    let is_meant = is_flag || (has_check && (field.name == KEY || is_misspelt(field.name, KEY)));
    if is_meant {
        field.error(format!(
            "the key has no effect: directly under the service, write {KEY}: {FORMS}"
        ));
    }
    is_meant
}
