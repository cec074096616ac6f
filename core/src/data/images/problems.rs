//! Says which images and directories are lost, or have too few copies.

use std::collections::BTreeSet;

use super::backups::returning;
use super::copies::{COPIES, counted, counts};
use super::names::services_with;
use crate::model::Digest;
use crate::state::State;

/// What has a problem, by its name.
pub(crate) enum ProblemOwner<'a> {
    Image(&'a str),
    Service(&'a str),
}

/// The number of copies that the nodes allow.
#[must_use]
pub fn wanted_copies(state: &State) -> usize {
    let nodes = state.nodes().filter(|node| counts(node));
    nodes.count().min(COPIES)
}

/// The lowest number of copies that any of these blobs has on nodes that are not down.
#[must_use]
pub fn copies_of(state: &State, blobs: impl Iterator<Item = Digest>) -> usize {
    let copies = blobs.map(|digest| state.blob(&digest).map_or(0, |it| counted(state, it)));
    copies.min().unwrap_or(COPIES)
}

/// One sentence for each image and each service with a problem, which says what to do after a colon.
#[must_use]
pub fn problems(state: &State) -> Vec<String> {
    let problems = problems_by_owner(state).into_iter();
    problems.map(|(_, text)| text).collect()
}

pub(crate) fn problems_by_owner(state: &State) -> Vec<(ProblemOwner<'_>, String)> {
    let (mut problems, mut covered) = (Vec::new(), BTreeSet::new());
    let pinned = state.pinned_images();
    for image in state.images() {
        // An earlier version can be neither built again nor pruned, and leaves the history in time.
        let has_run = image.was_used || pinned.contains(image.reference().as_str());
        let is_lost = copies_of(state, image.content.blobs()) == 0;
        if has_run && is_lost && services_with(state, image).is_empty() {
            continue;
        }
        let subject = match image.replaced_at {
            None => format!("image {}", image.name),
            Some(_) if !pinned.contains(image.reference().as_str()) => continue,
            Some(_) => format!(
                "version {} of image {}",
                image.content.id().short(),
                image.name
            ),
        };
        let blobs: Vec<Digest> = image.content.blobs().collect();
        let remedy = "push the image again with `swarmlet image push IMAGE`";
        let text = problem(state, &subject, &blobs, remedy);
        problems.extend(text.map(|text| (ProblemOwner::Image(&image.name), text)));
        covered.extend(blobs);
    }
    for service in state.services().filter(|service| !service.removing) {
        let mut blobs = service.spec.task.blobs();
        blobs.retain(|digest| !covered.contains(digest));
        let subject = format!("the image or a directory of service {}", service.spec.name);
        let text = problem(state, &subject, &blobs, "deploy the service again");
        problems.extend(text.map(|text| (ProblemOwner::Service(&service.spec.name), text)));
    }
    problems
}

fn problem(state: &State, subject: &str, blobs: &[Digest], remedy: &str) -> Option<String> {
    if let Some(blob) = blobs.iter().find_map(|digest| returning(state, digest)) {
        let folder = &blob.saved_in;
        return Some(format!(
            "{subject} has not been restored from {folder} yet: if this persists, read the leader's log, or {remedy}"
        ));
    }
    let copies = |digest: &&Digest| copies_of(state, [**digest].into_iter());
    let worst = blobs.iter().min_by_key(copies)?;
    let (copies, wanted) = (copies(&worst), wanted_copies(state));
    if copies > 0 {
        return (copies < wanted).then(|| {
            format!(
                "{subject} has {copies} of {wanted} copies: wait for the leader to create the missing copies; if \
                 this persists, free disk space on the nodes"
            )
        });
    }
    let holders = state.blob(worst).into_iter().flat_map(|it| &it.holders);
    let holders = holders.filter_map(|id| state.node(id));
    let hosts: Vec<&str> = holders.map(|it| &*it.description.hostname).collect();
    Some(match hosts.join(", ").as_str() {
        "" => format!("{subject} has lost blob {}: {remedy}", worst.short()),
        hosts => format!(
            "{subject} has a blob only on nodes that are down ({hosts}): start one of these nodes, or {remedy}"
        ),
    })
}
