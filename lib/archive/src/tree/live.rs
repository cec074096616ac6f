//! Packs a directory for a backup while its writers run. No later pass corrects such a copy.
//!
//! | event | result |
//! |---|---|
//! | a file has just changed | the pass waits until it rests |
//! | a file changes while it is read | a second entry follows, which replaces the first one, as usual for tar |
//! | a file never rests | it is stored as it was read, and named |
//! | a file that changes does not only grow | it is named as rewritten, because it may belong to a database |
//! | a file or directory moves to a place that the pass has left | it is stored at the end: see `moved.rs` |
//! | the times of a file prove nothing: see [`Listing`] | a difference compares its checksum |
//! | another client of a network file system has changed a file | the pass asks the server, and ignores cached attributes |
//! | such a client has removed an open file | the name is looked up again |

use std::fs::{File, Metadata};
use std::hash::{DefaultHasher, Hasher};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::{AtFlags, StatxFlags, statx};
use rustix::io::Errno;

use super::listing::{Listing, Seen, Stamp};
use super::moved::{FileId, FileSet, MissingFiles};
use super::pack::{Packer, walk};
use super::target::is_within;
use super::{Error, Source, databases, failed, shown};

/// A file rests if it has not changed for so long. Uploads and exports write more often.
const REST: Duration = Duration::from_millis(500);

/// How often a pass waits for one file before a read, and how often it reads the file.
const WAITS: usize = 4;
const READS: usize = 3;

/// How many waits a pass has for all files. A directory of busy logs must not make a backup endless.
const WAITS_PER_PASS: u32 = 120;

/// The settings of the passes of one backup.
#[derive(Clone, Debug)]
pub struct LivePass {
    /// For how long a file must be unchanged before it is read.
    pub rest: Duration,
    /// Grows for as long as the file system and the output respond.
    pub progress: Arc<AtomicU64>,
    /// The [entries of a survey](LiveReport::entries). A copy has each of them that still exists, wherever it moves.
    pub surveyed: FileSet,
}

/// What a pass has found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LiveReport {
    /// All entries other than directories, also unchanged ones.
    pub files: u64,
    /// The sum of their lengths.
    pub length: u64,
    /// Their space on the disk.
    pub disk_bytes: u64,
    /// The [weight](Listing::weight) of the files that differ from the earlier listing.
    pub changed: u64,
    /// The weight of the other files.
    pub unchanged: u64,
    /// Files whose copy may be incomplete.
    pub restless: SomePaths,
    /// Files whose existing bytes have changed during their copy. The copy of a file that only grows is an earlier state of it.
    pub rewritten: SomePaths,
    /// Files of databases. A survey finds only those that have a known name.
    pub databases: SomePaths,
    /// The entries that the pass has met.
    pub entries: FileSet,
    /// Whether a walk has shown that all missing files were deleted.
    lacks_only_deleted: bool,
}

/// The first few of any number of paths.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SomePaths {
    /// As many as fit into a message.
    pub first: Vec<PathBuf>,
    /// The number of all paths.
    pub count: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// No file is read.
    Survey,
    Copy,
    /// A copy whose listing is kept.
    Base,
    /// Only the files that a copy has missed are read.
    Appendix,
    /// Those files are named.
    Naming,
}

/// The state of a pass.
pub(super) struct Watch {
    pub(super) purpose: Purpose,
    pass: LivePass,
    top: File,
    wait_left: Duration,
    missing: MissingFiles,
    /// The latest directory that an appendix has found. It stores all names there, also further ones of known files.
    moved_directory: Option<Vec<u8>>,
    /// Whether the current walk has met a missing file.
    has_found: bool,
    report: LiveReport,
}

/// How one read of a file has ended.
enum Reading {
    Intact,
    Changed,
    /// It was written to, and has not grown.
    Rewritten,
    Restless,
}

impl Default for LivePass {
    fn default() -> Self {
        Self {
            rest: REST,
            progress: Arc::default(),
            surveyed: FileSet::default(),
        }
    }
}

impl LivePass {
    /// Counts the files, and compares them with an earlier listing, without reading them.
    pub fn survey(&self, directory: &Path, since: Option<&Listing>) -> Result<LiveReport, Error> {
        Ok(self
            .run(directory, Purpose::Survey, since, &mut io::sink())?
            .0)
    }

    /// Writes all files, or the difference to a [base](Self::pack_base).
    pub fn pack(
        &self,
        directory: &Path,
        since: Option<&Listing>,
        output: &mut dyn Write,
    ) -> Result<LiveReport, Error> {
        Ok(self.run(directory, Purpose::Copy, since, output)?.0)
    }

    /// Writes all files, and returns the listing for later differences.
    pub fn pack_base(
        &self,
        directory: &Path,
        output: &mut dyn Write,
    ) -> Result<(LiveReport, Listing), Error> {
        self.run(directory, Purpose::Base, None, output)
    }

    /// Adds to the restless paths of a copy the entries that it lacks, although they existed before it and still do.
    pub fn name_moved(
        &self,
        directory: &Path,
        survey: &LiveReport,
        copy: &mut LiveReport,
    ) -> Result<(), Error> {
        let mut watch = self.watch(directory, Purpose::Naming)?;
        watch.missing = MissingFiles::new(&survey.entries, &copy.entries);
        if !copy.lacks_only_deleted && !watch.missing.is_empty() {
            watch.report.restless = copy.restless.clone();
            walk(
                directory,
                Source::Live,
                None,
                &mut io::sink(),
                Some(&mut watch),
            )?;
            copy.restless = watch.report.restless;
        }
        Ok(())
    }

    fn run(
        &self,
        directory: &Path,
        purpose: Purpose,
        since: Option<&Listing>,
        output: &mut dyn Write,
    ) -> Result<(LiveReport, Listing), Error> {
        let mut watch = self.watch(directory, purpose)?;
        let packed = walk(directory, Source::Live, since, output, Some(&mut watch))?;
        watch.report.entries = watch.missing.met;
        Ok((watch.report, packed.listing))
    }

    fn watch(&self, directory: &Path, purpose: Purpose) -> Result<Watch, Error> {
        let top = File::open(directory).map_err(failed("open", b""))?;
        current_metadata(&top).map_err(failed("read", b""))?;
        Ok(Watch {
            purpose,
            pass: self.clone(),
            top,
            wait_left: self.rest * WAITS_PER_PASS,
            missing: MissingFiles::new(&self.surveyed, &FileSet::default()),
            moved_directory: None,
            has_found: false,
            report: LiveReport::default(),
        })
    }
}

impl SomePaths {
    fn add(&mut self, path: &[u8]) {
        const KEPT: usize = 10;
        self.count += 1;
        if self.first.len() < KEPT {
            self.first.push(shown(path));
        }
    }
}

impl Watch {
    /// Notes a directory, and returns whether it has moved to this place.
    pub(super) fn enter(&mut self, path: &[u8], directory: &Metadata) -> bool {
        let is_inside = self.is_in_moved_directory(path);
        let was_missing = self.meet(path, directory);
        if was_missing && !is_inside && self.purpose == Purpose::Appendix {
            self.moved_directory = Some(path.to_vec());
        }
        was_missing || is_inside
    }

    /// Whether the current walk reads an entry that is no directory.
    pub(super) fn wants(&mut self, path: &[u8], metadata: &Metadata) -> bool {
        match self.purpose {
            Purpose::Survey | Purpose::Copy | Purpose::Base => true,
            Purpose::Appendix => {
                self.missing.contains(FileId::of(metadata)) || self.is_in_moved_directory(path)
            }
            Purpose::Naming => {
                self.meet(path, metadata);
                false
            }
        }
    }

    /// Prepares a further walk, if missing files may still exist.
    pub(super) fn begin_appendix(&mut self) -> bool {
        let has_found = std::mem::take(&mut self.has_found);
        self.report.lacks_only_deleted = self.purpose == Purpose::Appendix && !has_found;
        if !has_found
            || self.missing.is_empty()
            || matches!(self.purpose, Purpose::Survey | Purpose::Naming)
        {
            return false;
        }
        (self.purpose, self.moved_directory) = (Purpose::Appendix, None);
        true
    }

    /// Returns whether the entry was missing.
    fn meet(&mut self, path: &[u8], metadata: &Metadata) -> bool {
        let was_missing = self.missing.store(path, FileId::of(metadata));
        if was_missing && self.purpose == Purpose::Naming {
            self.report.restless.add(path);
        }
        self.has_found |= was_missing;
        was_missing
    }

    fn is_in_moved_directory(&self, path: &[u8]) -> bool {
        self.moved_directory
            .iter()
            .any(|directory| is_within(path, directory))
    }

    pub(super) fn advance(&self) {
        self.pass.progress.fetch_add(1, Ordering::Relaxed);
    }

    /// Whether an error means that another host has removed one file. A lost export gives the same error for all files.
    pub(super) fn is_stale(&self, error: &io::Error) -> bool {
        Errno::from_io_error(error) == Some(Errno::STALE) && current_metadata(&self.top).is_ok()
    }

    /// Updates `metadata` until the file rests, and returns whether it does.
    fn await_rest(&mut self, file: &File, metadata: &mut Metadata) -> io::Result<bool> {
        for wait in 0..WAITS {
            let since_1970 = Duration::from_secs(metadata.ctime().max(0).unsigned_abs())
                + Duration::from_nanos(metadata.ctime_nsec().unsigned_abs());
            let age = UNIX_EPOCH
                .elapsed()
                .unwrap_or_default()
                .saturating_sub(since_1970);
            // After an observed change, the clock of a file server no longer matters.
            let age = if wait == 0 { age } else { Duration::ZERO };
            let pause = self.pass.rest.saturating_sub(age).min(self.wait_left);
            if pause.is_zero() {
                return Ok(age >= self.pass.rest);
            }
            self.wait_left -= pause;
            std::thread::sleep(pause);
            let before = std::mem::replace(metadata, current_metadata(file)?);
            if has_same_content(&before, metadata) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the first bytes of a restless file differ after a further wait.
    fn is_rewritten(&mut self, mut file: &File, length: u64) -> io::Result<bool> {
        let mut sums = [0; 2];
        for (sum, pause) in sums.iter_mut().zip([Duration::ZERO, self.pass.rest]) {
            let pause = pause.min(self.wait_left);
            self.wait_left -= pause;
            std::thread::sleep(pause);
            file.rewind()?;
            let (mut hasher, mut bytes, mut part) =
                (DefaultHasher::new(), file.take(length), Vec::new());
            while bytes.by_ref().take(1 << 20).read_to_end(&mut part)? > 0 {
                hasher.write(&part);
                part.clear();
                self.advance();
            }
            *sum = hasher.finish();
        }
        Ok(sums[0] != sums[1])
    }

    fn count(&mut self, path: &[u8], metadata: &Metadata, seen: &Seen, earlier: Option<&Seen>) {
        self.meet(path, metadata);
        let report = &mut self.report;
        report.files += 1;
        if !seen.notes.is_link {
            report.length = report.length.saturating_add(metadata.len());
            report.disk_bytes += metadata.blocks() * 512;
        }
        let sum = if earlier.is_some_and(|earlier| earlier.stamp.matches(seen.stamp)) {
            &mut report.unchanged
        } else {
            &mut report.changed
        };
        *sum = sum.saturating_add(seen.weight());
        if seen.notes.is_database || databases::marks_directory(&seen.name) {
            report.databases.add(path);
        }
    }
}

impl Packer<'_> {
    /// Packs an entry that is no directory, as often as necessary. Returns nothing if it vanishes before its first copy.
    #[inline(never)]
    pub(super) fn watched_leaf(
        &mut self,
        parent: &File,
        name: &[u8],
        (mut found, mut metadata): (File, Metadata),
        earlier: Option<&Seen>,
    ) -> Result<Option<Seen>, Error> {
        let (mut copy, mut is_intact, mut is_rewritten) = (None, false, false);
        for _ in 0..READS {
            match self.read_once(name, &found, &mut metadata, earlier, &mut copy) {
                Ok(Reading::Intact) => {
                    is_intact = true;
                    break;
                }
                Ok(Reading::Restless) => break,
                Ok(Reading::Rewritten) => is_rewritten = true,
                Err(error) if !self.is_stale(&error) => return Err(error),
                Ok(Reading::Changed) | Err(_) => {}
            }
            match self
                .look_up(parent, name)?
                .filter(|(_, now)| now.is_file() || now.is_symlink())
            {
                Some(again) => (found, metadata) = again,
                None if copy.is_none() => return Ok(None),
                None => break,
            }
        }
        // A file that can no longer be opened or read was removed, which is no rewrite.
        let restless = (!is_intact && metadata.is_file()).then(|| self.open(&found).ok());
        if let Some(watch) = &mut self.watch {
            if !is_intact {
                watch.report.restless.add(&self.path);
            }
            let keeps_changing = |file| watch.is_rewritten(&file, metadata.len()).unwrap_or(false);
            if is_rewritten || restless.flatten().is_some_and(keeps_changing) {
                watch.report.rewritten.add(&self.path);
            }
            if let Some(seen) = &copy {
                watch.count(&self.path, &metadata, seen, earlier);
            }
        }
        Ok(copy)
    }

    fn read_once(
        &mut self,
        name: &[u8],
        found: &File,
        metadata: &mut Metadata,
        earlier: Option<&Seen>,
        copy: &mut Option<Seen>,
    ) -> Result<Reading, Error> {
        let earlier = earlier.filter(|_| copy.is_none());
        let is_read = metadata.is_file()
            && self.purpose() != Some(Purpose::Survey)
            && !self.settled.is_unchanged(earlier, Stamp::of(metadata));
        let rests = match &mut self.watch {
            Some(watch) if is_read => watch
                .await_rest(found, metadata)
                .map_err(failed("read", &self.path))?,
            _ => true,
        };
        if !rests && copy.is_some() {
            return Ok(Reading::Restless);
        }
        let seen = copy.insert(self.leaf(name, found, metadata, earlier)?);
        let current = || current_metadata(found).map_err(failed("read", &self.path));
        let now = (rests && is_read).then(current).transpose()?;
        let changed = now.filter(|now| !has_same_content(metadata, now));
        let is_rewritten = |now: &Metadata| {
            now.len() <= metadata.len() && now.modified().ok() != metadata.modified().ok()
        };
        Ok(if !rests {
            Reading::Restless
        } else if changed.as_ref().is_some_and(is_rewritten) {
            Reading::Rewritten
        } else if seen.notes.is_torn || changed.is_some() {
            Reading::Changed
        } else {
            Reading::Intact
        })
    }
}

/// Clients of network file systems otherwise use attributes for a minute. With an old size, a copy would lack its end.
pub(super) fn current_metadata(file: &File) -> io::Result<Metadata> {
    let flags = AtFlags::EMPTY_PATH | AtFlags::STATX_FORCE_SYNC;
    statx(file, c"", flags, StatxFlags::BASIC_STATS)?;
    file.metadata()
}

/// The removal of a file changes its ctime, but not what an open descriptor reads.
fn has_same_content(before: &Metadata, after: &Metadata) -> bool {
    let written = |file: &Metadata| (file.len(), file.mtime(), file.mtime_nsec());
    Stamp::of(before) == Stamp::of(after)
        || (after.nlink() == 0 && written(before) == written(after))
}
