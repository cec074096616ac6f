//! Says what to do about data that is missing or out of reach. The backup comes first, and what loses data comes last.

use crate::backup_schedule;
use crate::model::Returning;
use crate::state::State;

/// How to get a volume back from its backup; `None` if the cluster knows of none.
#[must_use]
pub fn backup_advice(state: &State, name: &str) -> Option<String> {
    let command = format!("swarmlet volume restore {name}");
    if let Some(it) = returning(state, name) {
        return Some(format!("restore its backup with `{command} {}`", it.set));
    }
    let schedule = state.backup_schedule();
    // Backups from before an upgrade are not in the record.
    let is_in_set = schedule
        .is_some_and(|it| it.last_good.as_ref().is_some_and(|set| set.volumes > 0))
        && backup_schedule::is_marked(state, name);
    let Some(last) = state.volume(name).and_then(|it| it.last_backup.as_ref()) else {
        return is_in_set.then(|| format!("restore its last scheduled backup with `{command}`"));
    };
    let is_default = schedule.is_some_and(|it| {
        let destination = it.destination.to_string();
        last.location
            .starts_with(&format!("{}/", destination.trim_end_matches('/')))
    });
    let how = match last.location.as_str() {
        "" if is_in_set => format!("`{command} FILE`, or its last scheduled one without FILE"),
        "" => format!("`{command} FILE`"),
        _ if is_default => format!("`{command}`"),
        location => format!("`{command} {location}`"),
    };
    Some(format!("restore its backup from {} with {how}", last.at))
}

/// The ways to the data of a volume that tasks cannot use. `other` is the way without a backup, if there is one.
pub(crate) fn remedy(state: &State, name: &str, other: Option<&str>) -> String {
    let backup = match returning(state, name) {
        Some(it) => Some(format!(
            "wait while the cluster restores it from its backup in {}",
            it.set
        )),
        None => backup_advice(state, name),
    };
    let node = state.volume(name).and_then(|it| state.node(&it.node));
    if let Some(node) = node.filter(|it| !it.is_ready() && it.host_answers()) {
        // All other commands are refused while a task may write there.
        let host = &node.description.hostname;
        let then = backup.map_or(String::new(), |it| format!(", and then {it}"));
        return format!(
            "its host still answers, so start swarmlet there, run `swarmlet leave --force` there and join it again \
             with its data, or stop the container and run `swarmlet node rm --force {host}`{then}"
        );
    }
    match (backup, other) {
        (Some(backup), Some(other)) => format!("{backup}; to lose no later write, {other}"),
        (Some(backup), None) => backup,
        (None, Some(other)) => other.to_owned(),
        (None, None) => format!("restore it with `swarmlet volume restore {name} FILE`"),
    }
}

/// The restore of the cluster that has yet to fetch this volume.
fn returning<'a>(state: &'a State, name: &str) -> Option<&'a Returning> {
    let returning = state.cluster()?.returning.as_ref();
    returning.filter(|it| it.volumes.iter().any(|lost| lost.name == name))
}
