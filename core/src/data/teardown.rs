//! Removes or hides what a temporary stack has. A [`selftest`](crate::selftest) chooses its objects by their names, and
//! [`stacks`](crate::stacks) by their identities.

use std::sync::Arc;

use crate::apply::apply;
use crate::command::{Command, Proposal};
use crate::model::{
    ImageChange, Network, NodeVolumes, ReportedVolume, Service, StoredFile, StoredImage, Timestamp,
    Volume, VolumeCopy,
};
use crate::state::State;

/// The objects of a stack other than its services.
#[derive(Debug, Default)]
pub(crate) struct Remains<'a> {
    pub(crate) networks: Vec<&'a Network>,
    pub(crate) files: Vec<&'a StoredFile>,
    pub(crate) images: Vec<&'a StoredImage>,
    pub(crate) records: Vec<&'a Volume>,
    pub(crate) copies: Vec<(&'a NodeVolumes, &'a ReportedVolume)>,
}

impl Remains<'_> {
    pub(crate) fn is_empty(&self) -> bool {
        self.networks.is_empty()
            && self.files.is_empty()
            && self.images.is_empty()
            && self.records.is_empty()
            && self.copies.is_empty()
    }

    /// The next removals. A node that is down keeps its request in the state, and carries it out when it returns.
    pub(crate) fn removals(&self, state: &State, now: Timestamp) -> Vec<Command> {
        let mut commands = Vec::new();
        commands.extend(self.networks.iter().map(|network| Command::RemoveNetwork {
            id: network.id.clone(),
        }));
        commands.extend(self.files.iter().map(|file| Command::RemoveFile {
            id: file.id.clone(),
        }));
        for reference in self.images.iter().map(|image| image.reference()) {
            let changes = [ImageChange::Untag, ImageChange::Forget];
            let changes = changes.map(|change| Box::new(change(reference.clone())));
            commands.extend(changes.map(Command::ChangeImages));
        }
        commands.extend(self.records.iter().map(|volume| Command::RemoveVolume {
            name: volume.name.clone(),
        }));
        for (list, copy) in &self.copies {
            let is_asked = list.removals.iter().any(|removal| {
                removal.name == copy.name && (removal.error.is_empty() || !retries_removals(now))
            });
            commands.extend((!is_asked).then(|| {
                Command::RemoveVolumeCopy(Box::new(VolumeCopy {
                    name: copy.name.clone(),
                    node: list.node.clone(),
                    identity: copy.identity.clone(),
                }))
            }));
        }
        effective(state, commands, now)
    }
}

/// All copies of volumes, each with the list of its node.
pub(crate) fn copies(state: &State) -> impl Iterator<Item = (&NodeVolumes, &ReportedVolume)> {
    let lists = state.all_node_volumes();
    lists.flat_map(|list| list.volumes.iter().map(move |copy| (list, copy)))
}

/// The state without some services, their tasks, and some volumes.
pub(crate) fn without(
    state: &State,
    is_hidden_service: impl Fn(&Service) -> bool,
    is_hidden_volume: impl Fn(&str) -> bool,
) -> State {
    let mut rest = state.clone();
    for service in state.services().filter(|one| is_hidden_service(one)) {
        for task in state.tasks_of(&service.id) {
            rest.remove_task(&task.id);
        }
        rest.services.remove(&service.id);
    }
    let stays = |name: &str| !is_hidden_volume(name);
    rest.operations
        .retain(|_, operation| operation.volumes.iter().all(|name| stays(name)));
    rest.volumes.retain(|name, _| stays(name));
    for list in rest.node_volumes.values_mut().map(Arc::make_mut) {
        list.volumes.retain(|copy| stays(&copy.name));
        list.given_up.retain(|name| stays(name));
        list.removals.retain(|removal| stays(&removal.name));
    }
    rest
}

/// Refused removals are repeated in the first two of every twenty seconds. The state has no time of a refusal, and
/// without a pause, a lasting one would fill the log.
fn retries_removals(now: Timestamp) -> bool {
    now.0 % 20_000 < 2_000
}

/// Leaves out what `apply` would refuse or ignore. Such a command would otherwise enter the log once a second.
pub(crate) fn effective(state: &State, commands: Vec<Command>, now: Timestamp) -> Vec<Command> {
    if commands.is_empty() {
        return commands;
    }
    let proposal = Proposal::new(now, commands);
    let outcomes = apply(&mut state.clone(), state.version(), &proposal);
    let results = proposal.commands.into_iter().zip(outcomes);
    results
        .filter(|(_, outcome)| outcome.as_ref().is_ok_and(|changed| !changed.is_empty()))
        .map(|(command, _)| command)
        .collect()
}
