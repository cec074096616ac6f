//! What the removal of a backup set loses.

use super::{Loss, LossKind, Refusal, RefusalKind};
use crate::backup_sets::{BackupSet, time_name};
use crate::model::OperationKind;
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
    for (volume, content, _) in set.volumes() {
        // A volume that has started empty since, or a preview that was opened again, has other data under the same name.
        let data = content.map(|content| content.data);
        let has_data = |other: &BackupSet| {
            other.volumes().any(|(name, content, _)| {
                name == volume && content.map(|content| content.data) == data
            })
        };
        let has_successor = others().any(|other| other.time > set.time && other.has_volume(volume));
        let what = if has_successor {
            format!("the earlier data of volume {volume}")
        } else {
            format!("volume {volume}")
        };
        losses.extend(text(&what, &has_data).map(|text| LossKind::Data.of(volume, text)));
    }
    Ok(losses)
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
    let is_read = state.operations().any(|operation| {
        operation.is_active()
            && !matches!(operation.kind, OperationKind::Backup | OperationKind::Move)
    });
    (is_read || cluster.returning.is_some()).then(|| {
        "a restore or a verification may be reading it: try again when that has ended".to_owned()
    })
}
