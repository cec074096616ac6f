//! What the removal of a backup set loses.

use super::{Loss, LossKind, Refusal, RefusalKind};
use crate::backup_sets::{BackupSet, is_being_read, time_name};
use crate::model::LastBackup;
use crate::state::State;

/// `sets` are all sets of the set's cluster, oldest first.
pub(super) fn remove_set(
    state: &State,
    sets: &[BackupSet],
    set: &BackupSet,
) -> Result<Vec<Loss>, Refusal> {
    let name = time_name(set.time);
    let others = || sets.iter().filter(|other| other.time != set.time);
    RefusalKind::NeededSet.refuse(
        obstacle(state, sets, set)
            .map(|reason| format!("backup set {name} was not removed, because {reason}")),
    )?;
    let text = |what: &str, has_it: &dyn Fn(&BackupSet) -> bool| match others()
        .rfind(|other| has_it(other))
    {
        Some(other) if other.time > set.time => None,
        Some(other) => Some(format!(
            "backup set {name} has the last backup of {what}; the one before it is in {}",
            time_name(other.time)
        )),
        None => Some(format!(
            "backup set {name} has the last backup of {what}, and there is no earlier one"
        )),
    };
    let of_cluster = text("the cluster", &BackupSet::has_cluster).filter(|_| set.has_cluster());
    let mut losses = Vec::from_iter(of_cluster.map(|text| LossKind::Data.unnamed(text)));
    for (volume, content, bytes) in set.volumes() {
        // As for retention, a backup replaces only one of the same data and kind, and not if it may be damaged.
        let has_data = |other: &BackupSet| {
            other.volumes().any(|(name, own, size)| {
                let is_doubtful =
                    LastBackup::has_shrunk(bytes, size) || is_unverified(state, other);
                (name, own) == (volume, content) && (other.time < set.time || !is_doubtful)
            })
        };
        let has_successor = others().any(|other| other.time > set.time && other.has_volume(volume));
        let what = if has_successor {
            format!(
                "volume {volume} with this content (later ones have other data, are much smaller or are not verified)"
            )
        } else {
            format!("volume {volume}")
        };
        losses.extend(text(&what, &has_data).map(|text| LossKind::Data.of(volume, text)));
    }
    Ok(losses)
}

/// Whether backups are verified, and no set has passed since this one began.
fn is_unverified(state: &State, set: &BackupSet) -> bool {
    let schedule = state.backup_schedule().filter(|schedule| schedule.verifies);
    schedule.is_some_and(|schedule| schedule.last_good.iter().all(|good| good.set < set.time))
}

fn obstacle(state: &State, sets: &[BackupSet], set: &BackupSet) -> Option<String> {
    let cluster = state.cluster()?;
    if set.cluster != cluster.id.as_str() {
        return Some(format!(
            "it belongs to another cluster ({}): run the command in that cluster",
            set.cluster
        ));
    }
    let is_based_on_it = |other: &&BackupSet| {
        let mut bases = other.bases();
        bases.any(|(volume, time)| time == set.time && set.has_volume(volume))
    };
    let dependants = sets.iter().filter(is_based_on_it);
    let dependants = Vec::from_iter(dependants.map(|other| time_name(other.time)));
    if !dependants.is_empty() {
        return Some(format!(
            "these sets have only the changes since its full backups: {}; remove them first, or wait until they expire",
            dependants.join(", ")
        ));
    }
    (is_being_read(state, state.time()) || cluster.returning.is_some()).then(|| {
        "a restore or a verification runs, or a restore has just failed and may need it: try again later".to_owned()
    })
}
