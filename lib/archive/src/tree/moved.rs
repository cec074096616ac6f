//! Keeps the files that move, during a live pass, to a place that the pass has left.
//!
//! The survey before the pass notes the identity of each file. What the pass has not met was deleted or has moved, so further
//! walks look for it, and add it to the stream:
//!
//! ```text
//! ./ entries in the order of their names │ ./ moved files │ ./ files that have moved again │ end
//! ```
//!
//! Each *appendix* begins with the top directory. The listing of a base omits it, so a difference has these files as new
//! ones, and [`Merged`](super::Merged) drops the appendices of a base.

use std::collections::{HashMap, HashSet};
use std::fs::Metadata;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;

/// A file that escapes so many walks is only [named](super::LivePass::name_moved).
pub(super) const APPENDICES: usize = 3;

/// The files and directories that a pass has met.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FileSet(Arc<HashSet<FileId>>);

/// The hash of an inode and its birth time, which a rename keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct FileId(u64);

/// Compares what a pass meets with a survey.
#[derive(Default)]
pub(super) struct MissingFiles {
    pub(super) surveyed: FileSet,
    pub(super) met: FileSet,
    /// By the hash of their paths. An appendix may replace a name whose file has moved on, as in a rotation.
    stored: HashMap<u64, FileId>,
}

impl FileId {
    pub(super) fn of(metadata: &Metadata) -> Self {
        Self(hash((metadata.ino(), metadata.created().ok())))
    }
}

impl MissingFiles {
    pub(super) fn new(surveyed: &FileSet, met: &FileSet) -> Self {
        Self {
            surveyed: surveyed.clone(),
            met: met.clone(),
            stored: HashMap::new(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.surveyed.0.is_subset(&self.met.0)
    }

    pub(super) fn contains(&self, file: FileId) -> bool {
        self.surveyed.0.contains(&file) && !self.met.0.contains(&file)
    }

    /// Notes that the pass has a file at a path. Returns whether it was missing.
    pub(super) fn store(&mut self, path: &[u8], file: FileId) -> bool {
        let was_missing = self.contains(file);
        let met = Arc::make_mut(&mut self.met.0);
        met.insert(file);
        if was_missing && let Some(replaced) = self.stored.insert(hash(path), file) {
            met.remove(&replaced);
        }
        was_missing
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
