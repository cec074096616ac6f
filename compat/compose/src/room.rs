//! The room that the files of all relative paths share.
//!
//! A path that containers only read can become a blob instead. All others get their room first, so that the order of the
//! mounts does not decide whether a stack fits.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::item::Item;
use crate::message::{Log, MAX_LISTED, listed};
use crate::project::Project;
use crate::service;

/// All files that travel with a stack may have this size together: managers keep them in memory.
pub(crate) const MAX_BYTES: usize = 1000 << 10;

#[derive(Debug, Default)]
pub(crate) struct Room {
    /// Whether only the paths that cannot become blobs are read.
    pub(crate) is_reserving: bool,
    /// The sizes of their files, by their paths.
    pub(crate) reserved: BTreeMap<String, usize>,
    /// The mounts that have taken room, each with its bytes.
    pub(crate) users: Vec<(String, usize)>,
}

impl Room {
    /// Says why a mount of at least this size does not fit.
    pub(crate) fn excess(&self, bytes: usize) -> String {
        let (size, most) = (bytes.div_ceil(1024), MAX_BYTES >> 10);
        let text = format!(
            "it has at least {size} KiB, and the limit for all uploaded paths together is {most} KiB"
        );
        let mut users = Vec::from_iter(self.users.iter().filter(|(_, bytes)| *bytes > 0));
        if bytes > MAX_BYTES || users.is_empty() {
            return text;
        }
        users.sort_by_key(|(_, bytes)| Reverse(*bytes));
        let users = users
            .iter()
            .map(|(path, bytes)| format!("{path} ({} KiB)", bytes.div_ceil(1024)));
        format!("{text}, used by {}", listed(users, MAX_LISTED))
    }
}

/// Measures the paths that cannot become blobs. It reads whole services, because other keys cover parts of a path.
pub(crate) fn reserve(services: &[Item<'_>], project: &Project<'_>) {
    if project.written.is_empty() {
        return;
    }
    project.shipped.borrow_mut().room.is_reserving = true;
    let silent = Log::default();
    for item in services {
        service::read(&item.with_log(&silent), project);
    }
    let files = project.shipped.take().files.into_iter();
    let sizes = files.map(|(path, file)| (path, file.content.0.len()));
    project.shipped.borrow_mut().room.reserved = sizes.collect();
}
