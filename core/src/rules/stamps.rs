//! What the stamps on the copies of a volume prove. `core/src/data/volumes/stamps.rs` describes how they are written.
//!
//! | a copy that a restored cluster sees for the first time | the record |
//! |---|---|
//! | its stamp names the recorded copy, or is older than the record | stays; the copy is outdated |
//! | its stamp is the newest one, and names another copy | is in doubt |
//! | it was in use until a user gave the volume another node | stays: the user has decided |
//! | it was in use, and the record got another node without regard to that | is in doubt: both copies may have writes that the other lacks |
//! | it has no stamp | is in doubt |
//!
//! A doubt ends when [the stamps agree](agreed_copy) on the copy of the record's host, and when a user chooses.

use super::volume::{agree, newest_stamp};
use crate::model::{Node, NodeId, ReportedVolume, TaskState, Timestamp, Volume, VolumeStamp};
use crate::state::State;

/// The stamp of a copy, if it says that tasks use this very copy.
pub(crate) fn own_stamp<'a>(node: &Node, copy: &'a ReportedVolume) -> Option<&'a VolumeStamp> {
    let stamp = copy.stamp.as_ref();
    stamp.filter(|it| it.identity == copy.identity && it.hostname == node.description.hostname)
}

/// The copy on the host of a record. The host may have joined again.
pub(crate) fn copy_at_home<'a>(
    state: &'a State,
    volume: &Volume,
) -> Option<(&'a Node, &'a ReportedVolume)> {
    let is_removed = state.node(&volume.node).is_none();
    let mut copies = state.copies_of(&volume.name).filter(|(node, _)| {
        node.id == volume.node || (is_removed && node.description.hostname == volume.hostname)
    });
    copies.next().filter(|_| copies.next().is_none())
}

/// Whether tasks may have written to a copy without the knowledge of the record, although no stamp is later than that.
pub(crate) fn is_rival(state: &State, volume: &Volume, copy: &ReportedVolume) -> bool {
    let is_other =
        |stamp: &VolumeStamp| !agree(stamp, volume) && may_have_forked(state, volume, stamp);
    copy.is_stamped_as_used() && copy.stamp.as_ref().is_some_and(is_other)
}

/// Whether a stamp proves that its copy lacks writes of the recorded one.
pub(crate) fn is_outdated(volume: &Volume, copy: &ReportedVolume) -> bool {
    let is_past = |stamp: &VolumeStamp| agree(stamp, volume) || stamp.since < volume.created_at;
    volume
        .identity
        .as_ref()
        .is_some_and(|it| it != Volume::LOST && !copy.is(it))
        && copy.stamp.as_ref().is_some_and(is_past)
}

/// The copy that ends the doubt about a volume: it is on the record's host and stamped as used, and each other copy has the
/// same stamp or an outdated one. A single copy proves nothing, because the one that caused the doubt is then out of sight.
pub(crate) fn agreed_copy<'a>(
    state: &'a State,
    volume: &Volume,
) -> Option<(&'a Node, &'a ReportedVolume)> {
    let (home, copy) = copy_at_home(state, volume).filter(|_| volume.is_lost())?;
    let used = own_stamp(home, copy)?;
    let confirms = |other: &ReportedVolume| match &other.stamp {
        None => false,
        Some(stamp) if (&stamp.identity, &stamp.hostname) == (&used.identity, &used.hostname) => {
            true
        }
        Some(stamp) => {
            stamp.since < used.since
                && !(other.is_stamped_as_used() && may_have_forked(state, volume, stamp))
        }
    };
    let copies = state.copies_of(&volume.name);
    let mut others = copies.filter(|(node, _)| node.id != home.id).peekable();
    let is_agreed = others.peek().is_some() && others.all(|(_, other)| confirms(other));
    let is_wanted = state
        .node_volumes(&home.id)
        .is_some_and(|list| !list.is_given_up(&volume.name));
    (is_agreed && is_wanted).then_some((home, copy))
}

/// Whether a copy is the one that the record named before it was doubted, or before its host joined again.
pub(crate) fn is_current(
    state: &State,
    volume: &Volume,
    node: &Node,
    copy: &ReportedVolume,
) -> bool {
    let hostname = &node.description.hostname;
    if !volume.is_lost() {
        let is_recorded = volume.identity.as_ref() == Some(&copy.identity);
        return !volume.is_per_node && is_recorded && volume.hostname == *hostname;
    }
    // A volume that was created again has no stamp, or one that names its predecessor on this host.
    let is_stamped = |it: &VolumeStamp| it.hostname != *hostname || it.identity == copy.identity;
    // An engine removes no volume that a container uses.
    let mut running = state
        .tasks_on(&node.id)
        .filter(|it| it.status.state == TaskState::Running);
    copy_at_home(state, volume).is_some_and(|(home, _)| home.id == node.id)
        && (copy.stamp.as_ref().is_some_and(is_stamped)
            || running.any(|task| task.volumes().contains(&volume.name)))
}

/// The time of a record that outdates all known stamps. Stamps that the user has not seen may still be later.
pub(crate) fn after_known_stamps(state: &State, volume: &Volume) -> Timestamp {
    let newest = newest_stamp(state, &volume.name).filter(|it| it.since > volume.created_at);
    newest.map_or(volume.created_at, |it| {
        Timestamp(it.since.0.saturating_add(1))
    })
}

/// [`Volume::outdated_until`] of a record that is given to a node.
pub(crate) fn outdated_until(state: &State, before: &Volume, node: &NodeId) -> Option<Timestamp> {
    let cluster = state.cluster()?;
    let mut returning = cluster.returning.iter().flat_map(|it| &it.volumes);
    if returning.any(|lost| lost.name == before.name) {
        // The cluster restores this volume by itself, and its host may only be late.
        return None;
    }
    if before.node == *node || before.created_at.0 >= cluster.incarnation {
        return before.outdated_until;
    }
    let newest = newest_stamp(state, &before.name).map(|stamp| stamp.since);
    newest.max(Some(before.created_at))
}

/// Whether the times of a record and a stamp do not order them: the record has changed since the restore, and the stamp
/// is from the time that the restore has lost. An incarnation is the time of its restore. Equal times order nothing
/// either, because a record keeps its time if its node gets another copy.
fn may_have_forked(state: &State, volume: &Volume, stamp: &VolumeStamp) -> bool {
    let restored_at = Timestamp(state.cluster().map_or(0, |cluster| cluster.incarnation));
    let is_unknown = volume.outdated_until < Some(stamp.since) && stamp.since < restored_at;
    stamp.since == volume.created_at || (volume.created_at >= restored_at && is_unknown)
}
