//! Walks a directory in the order of its names, and writes its entries.
//!
//! Each name is looked up once, with `O_PATH` and `O_NOFOLLOW`. All else is done with that descriptor, so it does not
//! matter what a container puts under the name afterwards.

use std::collections::HashMap;
use std::fs::{File, Metadata};
use std::io::{self, BufWriter, Write};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{self, Dir, FileType, Mode, OFlags};
use rustix::io::Errno;
use rustix::path::DecInt;

use super::attributes::Handle;
use super::entry::{Entry, Kind, Properties, stored};
use super::file_data::FileReader;
use super::listing::{Listing, Notes, Seen, Settled, Stamp};
use super::live::{Purpose, Watch, current_metadata};
use super::moved::APPENDICES;
use super::{
    BUFFER_BYTES, Error, MAX_DEPTH, Packed, STAGING_PREFIX, Source, Totals, encode, failed, holes,
    shown,
};

/// Writes `directory` to `output`, which needs no buffer, and flushes it. With `since`, the stream has only the changes
/// and deletions after that pass, and must be unpacked over the result of that pass.
pub fn pack(
    directory: &Path,
    source: Source,
    since: Option<&Listing>,
    mut output: impl Write,
) -> Result<Packed, Error> {
    walk(directory, source, since, &mut output, None)
}

/// Not generic, so that it is compiled once, with this crate's optimisation.
pub(super) fn walk(
    directory: &Path,
    source: Source,
    since: Option<&Listing>,
    output: &mut dyn Write,
    watch: Option<&mut Watch>,
) -> Result<Packed, Error> {
    let name = directory.as_os_str().as_bytes();
    let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
    let top = File::from(fs::open(directory, flags, Mode::empty()).map_err(failed("open", name))?);
    let settled = Settled::begin(&top, source).map_err(failed("flush", name))?;
    let metadata = top.metadata().map_err(failed("read", name))?;
    let mut packer = Packer {
        output: BufWriter::with_capacity(BUFFER_BYTES, output),
        source,
        settled: since.map_or(Settled::NEVER, |since| since.settled),
        settling: settled,
        watch,
        descriptors: File::open("/proc/self/fd").map_err(failed("open", b"/proc/self/fd"))?,
        path: Vec::new(),
        parents: Vec::new(),
        links: HashMap::new(),
        buffer: vec![0; BUFFER_BYTES],
        totals: Totals::default(),
    };
    let children = packer.directory(&top, &metadata, since.map(|since| &since.top))?;
    for _ in 0..APPENDICES {
        if !packer
            .watch
            .as_deref_mut()
            .is_some_and(Watch::begin_appendix)
        {
            break;
        }
        // An appendix may replace the first name of a hard link.
        packer.links.clear();
        packer.directory(&top, &top.metadata().map_err(failed("read", name))?, None)?;
    }
    encode::end(&mut packer.output).map_err(Error::Stream)?;
    let top = Seen::directory(Box::default(), &metadata, children);
    Ok(Packed {
        listing: Listing { top, settled },
        totals: packer.totals,
    })
}

pub(super) struct Packer<'a> {
    output: BufWriter<&'a mut dyn Write>,
    source: Source,
    /// Of the earlier pass.
    pub(super) settled: Settled,
    /// Of this pass.
    settling: Settled,
    /// Present for a backup without a stop.
    pub(super) watch: Option<&'a mut Watch>,
    descriptors: File,
    /// Of the current entry.
    pub(super) path: Vec<u8>,
    /// The directories above the current entry, unless they are already written. An unchanged directory is written only
    /// if an entry below it is: the receiver needs it to restore the directory's time.
    parents: Vec<Option<Entry>>,
    links: HashMap<(u64, u64), FirstName>,
    buffer: Vec<u8>,
    totals: Totals,
}

/// The name under which this pass first met a file with several names.
struct FirstName {
    path: Vec<u8>,
    stamp: Stamp,
    /// The receiver then has a new inode, and needs all further names again.
    is_sent: bool,
}

impl Packer<'_> {
    fn directory(
        &mut self,
        directory: &File,
        metadata: &Metadata,
        earlier: Option<&Seen>,
    ) -> Result<Box<[Seen]>, Error> {
        let mut names = self.enter(directory, metadata, earlier)?;
        names.retain(|name| !(self.path.is_empty() && name.starts_with(STAGING_PREFIX.as_bytes())));
        let length = self.path.len();
        // Deletions come first, so that the receiver never needs space for both versions of a renamed file.
        for gone in earlier.iter().flat_map(|earlier| &earlier.children) {
            if names.binary_search(&gone.name).is_err() {
                self.descend(&gone.name);
                self.delete()?;
                self.path.truncate(length);
            }
        }
        let is_listed = self
            .purpose()
            .is_none_or(|purpose| purpose == Purpose::Base);
        let mut children = Vec::with_capacity(if is_listed { names.len() } else { 0 });
        for name in names {
            let earlier = earlier.and_then(|earlier| earlier.child(&name));
            self.descend(&name);
            match self.child(directory, name, earlier)? {
                Some(seen) => children.extend(is_listed.then_some(seen)),
                None if earlier.is_some() => self.delete()?,
                None => {}
            }
            self.path.truncate(length);
        }
        self.parents.pop();
        self.check_unchanged(directory, metadata)?;
        Ok(children.into())
    }

    /// Adds a directory to the parents, and returns its sorted names.
    fn enter(
        &mut self,
        directory: &File,
        metadata: &Metadata,
        earlier: Option<&Seen>,
    ) -> Result<Vec<Box<[u8]>>, Error> {
        if self.parents.len() > MAX_DEPTH {
            let cause = io::Error::other(format!("it is more than {MAX_DEPTH} directories deep"));
            return Err(failed("read", &self.path)(cause));
        }
        let entry = self.entry(Kind::Directory, metadata, Handle::Open(directory.as_fd()))?;
        let has_moved = self
            .watch
            .as_mut()
            .is_some_and(|watch| watch.enter(&self.path, metadata));
        self.parents.push(Some(entry));
        let is_written = match self.purpose() {
            Some(Purpose::Appendix | Purpose::Naming) => has_moved,
            _ => !self.settled.is_unchanged(earlier, Stamp::of(metadata)),
        };
        if is_written {
            self.write_parents()?;
        }
        match names(directory) {
            // The directory was removed after it was opened.
            Err(Errno::NOENT) => self.tolerate_change().map(|()| Vec::new()),
            Err(error) if self.is_stale(&failed("list", &self.path)(error)) => Ok(Vec::new()),
            names => names.map_err(failed("list", &self.path)),
        }
    }

    /// Returns nothing for a name that has vanished, and for a socket.
    fn child(
        &mut self,
        parent: &File,
        name: Box<[u8]>,
        earlier: Option<&Seen>,
    ) -> Result<Option<Seen>, Error> {
        let Some((found, metadata)) = self.look_up(parent, &name)? else {
            return Ok(None);
        };
        match FileType::from_raw_mode(metadata.mode()) {
            FileType::Socket | FileType::Unknown => Ok(None),
            FileType::Directory => {
                let directory = match self.open(&found) {
                    Err(error) if self.is_stale(&error) => return Ok(None),
                    directory => directory?,
                };
                drop(found);
                let children = self.directory(&directory, &metadata, earlier)?;
                Ok(Some(Seen::directory(name, &metadata, children)))
            }
            _ => match self
                .watch
                .as_mut()
                .map(|watch| watch.wants(&self.path, &metadata))
            {
                Some(true) => self.watched_leaf(parent, &name, (found, metadata), earlier),
                Some(false) => Ok(None),
                None => self.leaf(&name, &found, &metadata, earlier).map(Some),
            },
        }
    }

    /// Opens a name with `O_PATH`, unless it has vanished.
    #[inline(never)]
    pub(super) fn look_up(
        &self,
        parent: &File,
        name: &[u8],
    ) -> Result<Option<(File, Metadata)>, Error> {
        let attempt = || {
            let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            let found = match fs::openat(parent, name, flags, Mode::empty()) {
                Err(Errno::NOENT) => return self.tolerate_change().map(|()| None),
                found => File::from(found.map_err(failed("open", &self.path))?),
            };
            let watch = self.watch.as_deref().inspect(|watch| watch.advance());
            let metadata = watch.map_or_else(|| found.metadata(), |_| current_metadata(&found));
            Ok(Some((found, metadata.map_err(failed("read", &self.path))?)))
        };
        // A cached name may lead to a file that another host has replaced. The error drops it from the cache.
        let mut attempts = std::iter::repeat_with(attempt).take(3);
        let result =
            attempts.find(|result| !result.as_ref().is_err_and(|error| self.is_stale(error)));
        result.unwrap_or(Ok(None))
    }

    /// Kept out of the recursion, which needs less stack then.
    #[inline(never)]
    pub(super) fn leaf(
        &mut self,
        name: &[u8],
        found: &File,
        metadata: &Metadata,
        earlier: Option<&Seen>,
    ) -> Result<Seen, Error> {
        let stamp = Stamp::of(metadata);
        let seen = |notes| Seen {
            name: name.into(),
            stamp,
            notes,
            children: Box::default(),
        };
        // The number of an inode alone proves nothing: a new file may have taken it over.
        let first = self.links.get(&stamp.inode);
        if let Some(first) = first.filter(|first| first.stamp == stamp && first.path != self.path) {
            if first.is_sent || !self.settled.is_unchanged(earlier, stamp) {
                self.write(&Entry {
                    path: self.path.clone(),
                    kind: Kind::HardLink(first.path.clone()),
                    properties: properties(metadata),
                })?;
            }
            return Ok(seen(Notes {
                is_link: true,
                ..Notes::default()
            }));
        }
        let kept = self.unchanged(found, metadata, earlier)?;
        let notes = match kept {
            Some(notes) => notes,
            None => self.send(found, metadata)?,
        };
        if metadata.nlink() > 1 {
            let (path, is_sent) = (self.path.clone(), kept.is_none());
            self.links.insert(
                stamp.inode,
                FirstName {
                    path,
                    stamp,
                    is_sent,
                },
            );
        }
        Ok(seen(notes))
    }

    /// The earlier notes about a file that need not be sent.
    fn unchanged(
        &mut self,
        found: &File,
        metadata: &Metadata,
        earlier: Option<&Seen>,
    ) -> Result<Option<Notes>, Error> {
        if self.purpose() == Some(Purpose::Survey) {
            return Ok(Some(Notes::default()));
        }
        // A name that was a hard link needs the data now: a merge drops the former first name.
        let stamp = Stamp::of(metadata);
        let Some(earlier) =
            earlier.filter(|earlier| !earlier.notes.is_link && earlier.stamp.matches(stamp))
        else {
            return Ok(None);
        };
        if earlier.notes.checksum.is_none() || !metadata.is_file() {
            return Ok(self
                .settled
                .is_unchanged(Some(earlier), stamp)
                .then_some(earlier.notes));
        }
        let (file, entry) = self.open_file(found, metadata)?;
        let reader =
            FileReader::new(&mut self.buffer, self.watch.as_deref()).with_checksum(&entry)?;
        let notes = reader.copy(&file, &entry, &mut io::sink())?;
        Ok((notes.checksum == earlier.notes.checksum).then_some(notes))
    }

    fn send(&mut self, found: &File, metadata: &Metadata) -> Result<Notes, Error> {
        let entry = match FileType::from_raw_mode(metadata.mode()) {
            FileType::RegularFile => return self.file(found, metadata),
            FileType::Symlink => {
                let target = fs::readlinkat(found, c"", Vec::new());
                let kind = Kind::Symlink(target.map_err(failed("read", &self.path))?.into_bytes());
                self.entry(kind, metadata, Handle::Symlink(found.as_fd()))?
            }
            other => {
                let kind = Kind::Special(
                    other,
                    fs::major(metadata.rdev()),
                    fs::minor(metadata.rdev()),
                );
                self.entry(kind, metadata, Handle::Special(found.as_fd()))?
            }
        };
        self.write(&entry).map(|()| Notes::default())
    }

    fn file(&mut self, found: &File, metadata: &Metadata) -> Result<Notes, Error> {
        let (file, entry) = self.open_file(found, metadata)?;
        self.write(&entry)?;
        let needs_checksum =
            self.purpose() == Some(Purpose::Base) && !self.settling.covers(Stamp::of(metadata));
        let mut reader = FileReader::new(&mut self.buffer, self.watch.as_deref());
        if needs_checksum {
            reader = reader.with_checksum(&entry)?;
        }
        let notes = reader.copy(&file, &entry, &mut self.output)?;
        if notes.is_torn {
            self.tolerate_change()?;
        }
        self.totals.bytes += stored(entry.extents());
        self.check_unchanged(&file, metadata).map(|()| notes)
    }

    fn open_file(&self, found: &File, metadata: &Metadata) -> Result<(File, Entry), Error> {
        let file = self.open(found)?;
        let extents = holes::extents(&file, metadata).map_err(failed("read", &self.path))?;
        let kind = Kind::File {
            size: metadata.len(),
            extents,
        };
        let entry = self.entry(kind, metadata, Handle::Open(file.as_fd()))?;
        Ok((file, entry))
    }

    pub(super) fn purpose(&self) -> Option<Purpose> {
        self.watch.as_ref().map(|watch| watch.purpose)
    }

    pub(super) fn is_stale(&self, error: &Error) -> bool {
        matches!((error, &self.watch), (Error::File { cause, .. }, Some(watch)) if watch.is_stale(cause))
    }

    /// Opens the file or directory behind a descriptor with `O_PATH` for reading.
    pub(super) fn open(&self, found: &File) -> Result<File, Error> {
        let name = DecInt::from_fd(found);
        let opened = fs::openat(&self.descriptors, name, OFlags::CLOEXEC, Mode::empty());
        opened.map(File::from).map_err(failed("open", &self.path))
    }

    fn entry(&self, kind: Kind, metadata: &Metadata, handle: Handle<'_>) -> Result<Entry, Error> {
        let attributes = handle.attributes();
        let attributes =
            attributes.map_err(failed("read the extended attributes of", &self.path))?;
        Ok(Entry {
            path: self.path.clone(),
            kind,
            properties: Properties {
                attributes,
                ..properties(metadata)
            },
        })
    }

    fn delete(&mut self) -> Result<(), Error> {
        self.write(&Entry {
            path: self.path.clone(),
            kind: Kind::Deleted,
            properties: Properties::default(),
        })
    }

    fn write(&mut self, entry: &Entry) -> Result<(), Error> {
        self.write_parents()?;
        match entry.kind {
            Kind::Deleted => self.totals.deleted += 1,
            _ => self.totals.files += 1,
        }
        encode::entry(&mut self.output, entry).map_err(Error::Stream)
    }

    fn write_parents(&mut self) -> Result<(), Error> {
        for parent in self.parents.iter_mut().filter_map(Option::take) {
            encode::entry(&mut self.output, &parent).map_err(Error::Stream)?;
        }
        Ok(())
    }

    fn descend(&mut self, name: &[u8]) {
        if !self.path.is_empty() {
            self.path.push(b'/');
        }
        self.path.extend_from_slice(name);
    }

    fn tolerate_change(&self) -> Result<(), Error> {
        match self.source {
            Source::Live => Ok(()),
            Source::Stopped => Err(Error::Changed(shown(&self.path))),
        }
    }

    fn check_unchanged(&self, file: &File, before: &Metadata) -> Result<(), Error> {
        if self.source == Source::Stopped {
            let after = file.metadata().map_err(failed("read", &self.path))?;
            if Stamp::of(&after) != Stamp::of(before) {
                return self.tolerate_change();
            }
        }
        Ok(())
    }
}

fn names(directory: &File) -> Result<Vec<Box<[u8]>>, Errno> {
    let mut names = Vec::<Box<[u8]>>::new();
    for entry in Dir::read_from(directory)? {
        match entry?.file_name().to_bytes() {
            b"." | b".." => {}
            name => names.push(name.into()),
        }
    }
    names.sort_unstable();
    // A name that is created again meanwhile can be listed twice.
    names.dedup();
    Ok(names)
}

pub(super) fn properties(metadata: &Metadata) -> Properties {
    Properties {
        mode: metadata.mode() & 0o7777,
        uid: metadata.uid(),
        gid: metadata.gid(),
        mtime: (metadata.mtime(), metadata.mtime_nsec()),
        attributes: Vec::new(),
    }
}
