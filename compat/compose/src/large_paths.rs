//! Relative paths that are too large for configs. If containers only read them, the cluster stores them as blobs.
//!
//! This crate does not read such a path. Its mounts get a provisional digest, which the caller replaces with that of the
//! packed content: see [`Stack::pin`].

use swarmlet_core::model::{Digest, Mount, MountKind, MountOptions, path_below};

use crate::local_mounts::Local;
use crate::message::Message;
use crate::paths::{Found, LEFT_OUT};
use crate::project::Stack;
use crate::service::Draft;

/// A file or a directory of the user's machine that must be packed and sent before the stack is deployed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LargePath {
    /// Its absolute path.
    pub path: String,
    /// The source of its mounts.
    pub digest: Digest,
    /// The length of the packed content; zero before [`Stack::pin`].
    pub bytes: u64,
    /// The error for the case that it exceeds the limits.
    pub too_large: Message,
    /// The ways to the entries that other mounts cover.
    covered: Vec<String>,
}

impl LargePath {
    /// The maximum size of all its files. Each node that runs a task has them twice: packed and unpacked.
    pub const MAX_BYTES: u64 = 100 << 20;

    /// The maximum number of its files, directories and links.
    pub const MAX_ENTRIES: u64 = 100_000;

    /// Whether the entry at the end of this way stays on the user's machine.
    #[must_use]
    pub fn leaves_out(&self, way: &std::path::Path) -> bool {
        let mut names = LEFT_OUT.iter();
        names.any(|name| way.ends_with(name))
            || self.covered.iter().any(|it| way.as_os_str() == &**it)
    }
}

impl Stack {
    /// Gives an entry of [`large`](Self::large) and its mounts the digest and the length of the packed content.
    pub fn pin(&mut self, index: usize, digest: Digest, bytes: u64) {
        let Some(large) = self.large.get_mut(index) else {
            return;
        };
        let tasks = self.services.iter_mut().map(|it| &mut it.spec.task);
        for container in tasks.flat_map(|task| &mut task.containers) {
            let mounts = container.mounts.iter_mut();
            for mount in mounts.filter(|mount| mount.stored() == Some(large.digest)) {
                mount.source = digest.to_string();
            }
        }
        (large.digest, large.bytes) = (digest, bytes);
    }
}

/// Mounts a path that exceeds the limits of configs, or refuses it. `excess` names the limit.
pub(crate) fn mount(local: &Local<'_>, excess: &std::io::Error, draft: &mut Draft<'_>) {
    let Local {
        path, shown, item, ..
    } = *local;
    if let Some(writer) = writer(local, draft) {
        let (service, target) = (draft.project.service_name(draft.name), local.target);
        let copy = match draft.project.find(std::path::Path::new(path)) {
            Ok(Found::Directory(..)) => {
                format!("{}/. {service}:{target}", shown.trim_end_matches('/'))
            }
            _ => format!("{shown} {service}:DIRECTORY"),
        };
        return item.error(format!(
            "{shown} is too large to upload with the stack: {excess}. This limit applies because {writer}. For data, \
             mount a named volume and deploy; then, to fill the empty volume, run `swarmlet cp {copy}`"
        ));
    }
    let below = local.taken.iter();
    let below = below.filter_map(|other| path_below(local.target, other));
    let covered: Vec<String> = below
        .filter(|way| !way.is_empty())
        .map(str::to_owned)
        .collect();
    let all = &mut draft.project.shipped.borrow_mut().large;
    let known = all
        .iter()
        .find(|it| it.path == path && it.covered == covered);
    let digest = known.map(|it| it.digest).unwrap_or_else(|| {
        let mut digest = Digest([0; 32]);
        digest.0[..8].copy_from_slice(&(all.len() as u64).to_be_bytes());
        let too_large = item.message(format!(
            "{shown} is too large to upload with the stack (at most {} MiB, and {} files and directories): build it \
             into the image, or copy it to the hosts and mount it by its absolute path",
            LargePath::MAX_BYTES >> 20,
            LargePath::MAX_ENTRIES
        ));
        all.push(LargePath {
            path: path.to_owned(),
            digest,
            bytes: 0,
            too_large,
            covered,
        });
        digest
    });
    item.note(format!(
        "{shown} is stored like an image, not encrypted, and readable by every user of the container: {excess}"
    ));
    draft.container.mounts.push(Mount {
        kind: MountKind::Bind,
        source: digest.to_string(),
        target: local.target.to_owned(),
        read_only: true,
        options: MountOptions::default(),
    });
}

/// Why a path cannot become a blob: a directory on a laptop must never cover the data that a service has written.
pub(crate) fn writer(local: &Local<'_>, draft: &Draft<'_>) -> Option<String> {
    let (path, homes) = (local.path, &draft.project.homes);
    let mut inner = homes.within(path).into_iter();
    let (reason, advice) = if !local.read_only {
        let reason = "the container may write to it".to_owned();
        (reason, "If the container only reads it, add :ro")
    } else if homes.of(path).is_some() {
        let reason = "another mount may write to it".to_owned();
        (reason, "If that mount is only read, add :ro to it")
    } else {
        let (way, _) = inner.find(|(way, _)| !local.is_covered(way))?;
        let reason = format!("another mount may write to {way} in it");
        (reason, "If that mount is only read, add :ro to it")
    };
    Some(format!("{reason}. {advice}"))
}
