//! Walks a directory in the order of its names, and writes its entries.
//!
//! Each name is looked up once, with `O_PATH` and `O_NOFOLLOW`. All else is done with that descriptor, so it does not
//! matter what a container puts under the name afterwards.

use std::collections::HashMap;
use std::fs::{File, Metadata};
use std::io::{self, BufWriter, Write};
use std::ops::Range;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use rustix::fs::{self, Dir, FileType, Mode, OFlags};
use rustix::io::Errno;
use rustix::path::DecInt;

use super::attributes::Handle;
use super::entry::{Entry, Kind, Properties, stored};
use super::listing::{Listing, Seen, Settled, Stamp};
use super::{BUFFER_BYTES, Error, MAX_DEPTH, Packed, Source, Totals, encode, failed, holes, shown};

/// Writes `directory` to `output`, which needs no buffer, and flushes it. With `since`, the stream has only the changes
/// and deletions after that pass, and must be unpacked over the result of that pass.
pub fn pack(
    directory: &Path,
    source: Source,
    since: Option<&Listing>,
    mut output: impl Write,
) -> Result<Packed, Error> {
    pack_to(directory, source, since, &mut output)
}

/// Not generic, so that it is compiled once, with this crate's optimisation.
fn pack_to(
    directory: &Path,
    source: Source,
    since: Option<&Listing>,
    output: &mut dyn Write,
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
        descriptors: File::open("/proc/self/fd").map_err(failed("open", b"/proc/self/fd"))?,
        path: Vec::new(),
        parents: Vec::new(),
        links: HashMap::new(),
        buffer: vec![0; BUFFER_BYTES],
        totals: Totals::default(),
    };
    let children = packer.directory(&top, &metadata, since.map(|since| &since.top))?;
    encode::end(&mut packer.output).map_err(Error::Stream)?;
    let top = Seen {
        name: Box::default(),
        stamp: Stamp::of(&metadata),
        children,
    };
    Ok(Packed {
        listing: Listing { top, settled },
        totals: packer.totals,
    })
}

struct Packer<'a> {
    output: BufWriter<&'a mut dyn Write>,
    source: Source,
    /// Of the earlier pass.
    settled: Settled,
    descriptors: File,
    /// Of the current entry.
    path: Vec<u8>,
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
        let names = self.enter(directory, metadata, earlier)?;
        let length = self.path.len();
        // Deletions come first, so that the receiver never needs space for both versions of a renamed file.
        for gone in earlier.iter().flat_map(|earlier| &earlier.children) {
            if names.binary_search(&gone.name).is_err() {
                self.descend(&gone.name);
                self.delete()?;
                self.path.truncate(length);
            }
        }
        let mut children = Vec::with_capacity(names.len());
        for name in names {
            let earlier = earlier.and_then(|earlier| earlier.child(&name));
            self.descend(&name);
            match self.child(directory, name, earlier)? {
                Some(seen) => children.push(seen),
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
        self.parents.push(Some(entry));
        if !self.settled.is_unchanged(earlier, Stamp::of(metadata)) {
            self.write_parents()?;
        }
        match names(directory) {
            // The directory was removed after it was opened.
            Err(Errno::NOENT) => self.tolerate_change().map(|()| Vec::new()),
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
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let found = match fs::openat(parent, &*name, flags, Mode::empty()) {
            Err(Errno::NOENT) => return self.tolerate_change().map(|()| None),
            found => File::from(found.map_err(failed("open", &self.path))?),
        };
        let metadata = found.metadata().map_err(failed("read", &self.path))?;
        let children = match FileType::from_raw_mode(metadata.mode()) {
            FileType::Socket | FileType::Unknown => return Ok(None),
            FileType::Directory => {
                let directory = self.open(found)?;
                self.directory(&directory, &metadata, earlier)?
            }
            _ => {
                self.leaf(found, &metadata, earlier)?;
                Box::default()
            }
        };
        let stamp = Stamp::of(&metadata);
        Ok(Some(Seen {
            name,
            stamp,
            children,
        }))
    }

    /// Kept out of the recursion, which needs less stack then.
    #[inline(never)]
    fn leaf(
        &mut self,
        found: File,
        metadata: &Metadata,
        earlier: Option<&Seen>,
    ) -> Result<(), Error> {
        let stamp = Stamp::of(metadata);
        let is_sent = !self.settled.is_unchanged(earlier, stamp);
        if metadata.nlink() > 1 {
            // The number of an inode alone proves nothing: a new file may have taken it over.
            if let Some(first) = self
                .links
                .get(&stamp.inode)
                .filter(|first| first.stamp == stamp)
            {
                if !is_sent && !first.is_sent {
                    return Ok(());
                }
                return self.write(&Entry {
                    path: self.path.clone(),
                    kind: Kind::HardLink(first.path.clone()),
                    properties: properties(metadata),
                });
            }
            let path = self.path.clone();
            self.links.insert(
                stamp.inode,
                FirstName {
                    path,
                    stamp,
                    is_sent,
                },
            );
        }
        if !is_sent {
            return Ok(());
        }
        let entry = match FileType::from_raw_mode(metadata.mode()) {
            FileType::RegularFile => return self.file(found, metadata),
            FileType::Symlink => {
                let target = fs::readlinkat(&found, c"", Vec::new());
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
        self.write(&entry)
    }

    fn file(&mut self, found: File, metadata: &Metadata) -> Result<(), Error> {
        let file = self.open(found)?;
        let extents = holes::extents(&file, metadata).map_err(failed("read", &self.path))?;
        let kind = Kind::File {
            size: metadata.len(),
            extents: extents.clone(),
        };
        let entry = self.entry(kind, metadata, Handle::Open(file.as_fd()))?;
        self.write(&entry)?;
        let length = stored(&extents);
        for extent in extents {
            self.copy(&file, extent)?;
        }
        encode::pad(&mut self.output, length).map_err(Error::Stream)?;
        self.totals.bytes += length;
        self.check_unchanged(&file, metadata)
    }

    fn copy(&mut self, file: &File, mut extent: Range<u64>) -> Result<(), Error> {
        while !extent.is_empty() {
            let wanted = (extent.end - extent.start).min(BUFFER_BYTES as u64) as usize;
            let length = match file.read_at(&mut self.buffer[..wanted], extent.start) {
                // The file has shrunk, but the header has promised these bytes.
                Ok(0) => {
                    self.tolerate_change()?;
                    self.buffer[..wanted].fill(0);
                    wanted
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => 0,
                length => length.map_err(failed("read", &self.path))?,
            };
            self.output
                .write_all(&self.buffer[..length])
                .map_err(Error::Stream)?;
            extent.start += length as u64;
        }
        Ok(())
    }

    /// Opens the file or directory behind a descriptor with `O_PATH` for reading.
    fn open(&self, found: File) -> Result<File, Error> {
        let name = DecInt::from_fd(&found);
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

fn properties(metadata: &Metadata) -> Properties {
    Properties {
        mode: metadata.mode() & 0o7777,
        uid: metadata.uid(),
        gid: metadata.gid(),
        mtime: (metadata.mtime(), metadata.mtime_nsec()),
        attributes: Vec::new(),
    }
}
