//! The content of a file or directory as a tar stream that is the same on every machine, and back.
//!
//! Unlike a `tree`, the stream has no owners, times or attributes, and its entries are sorted. Two checkouts of one
//! commit thus have one digest. Everyone may read each entry, because the users of a container are not those of the
//! machine that packs. The top entry is [`TOP`].
//!
//! Unpacked files have the present time. With a fixed one, a web server would give a changed file of the same size the
//! same `ETag` and `Last-Modified`.
//!
//! | entry | result |
//! |---|---|
//! | a relative link to another entry | stays a link: programs in `node_modules/.bin` find their files by it |
//! | a link that leads outside | is replaced by what it leads to |
//! | a link to nothing, a socket, a FIFO, a device | is left out, and listed in [`Packed::left_out`] |
//! | a link back to a directory that is being packed, by a way outside | an error |
//! | links that lead outside to the same directories on countless ways | an error |
//! | a file whose size changes while it is read | an error |

use std::collections::BTreeSet;
use std::fs::{self, File, Metadata};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use tar::{Archive, Builder, EntryType, Header};

/// The name of the packed file or directory in the stream.
pub const TOP: &str = "content";

/// How often links may lead to directories that are already packed. 30 directories with two links each make a billion ways.
const MAX_REPEATS: usize = 200;

/// What [`pack`] accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The data of all files together.
    pub bytes: u64,
    /// Files, directories and links.
    pub entries: u64,
}

/// The result of [`pack`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Packed {
    /// The data of all files together.
    pub bytes: u64,
    /// Files, directories and links.
    pub entries: u64,
    /// The paths that have no content.
    pub left_out: Vec<PathBuf>,
}

/// Writes the file or directory at `path`. `skip` gets the path of each entry, relative to `path`.
///
/// # Errors
/// Of the kind `FileTooLarge` beyond the limits. The text of any other error names the file.
pub fn pack(
    path: &Path,
    skip: &dyn Fn(&Path) -> bool,
    limits: Limits,
    output: &mut dyn Write,
) -> io::Result<Packed> {
    let top = fs::canonicalize(path).map_err(at(path))?;
    let mut packer = Packer {
        builder: Builder::new(output),
        top: top.clone(),
        skip,
        limits,
        open: Vec::new(),
        seen: BTreeSet::new(),
        repeats: 0,
        packed: Packed::default(),
    };
    packer.add(&top, Path::new(""))?;
    packer.builder.finish()?;
    Ok(packer.packed)
}

/// Writes a stream of [`pack`] to an empty directory, which then contains [`TOP`]. The files are not yet on the disk.
///
/// # Errors
/// The disk refuses, or the stream is not one of [`pack`]. The directory is then incomplete.
pub fn unpack(input: &mut dyn Read, directory: &Path) -> io::Result<()> {
    let mut archive = Archive::new(input);
    archive.set_preserve_mtime(false);
    archive.set_overwrite(false);
    for entry in archive.entries()? {
        let mut entry = entry?;
        let (name, kind) = (entry.path()?.into_owned(), entry.header().entry_type());
        let is_link = kind.is_symlink() && name != Path::new(TOP);
        let is_known = name.starts_with(TOP) && (kind.is_file() || kind.is_dir() || is_link);
        // `unpack_in` refuses `..`, and a way through a link that leads outside.
        if !is_known || !entry.unpack_in(directory)? {
            let text = format!("the archive has the unexpected entry {}", name.display());
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
    }
    let top = directory.join(TOP);
    fs::metadata(&top).map(drop).map_err(at(&top))
}

struct Packer<'a> {
    builder: Builder<&'a mut dyn Write>,
    /// Without links.
    top: PathBuf,
    skip: &'a dyn Fn(&Path) -> bool,
    limits: Limits,
    /// The device and inode of each directory that is being packed.
    open: Vec<(u64, u64)>,
    /// The same for all directories so far.
    seen: BTreeSet<(u64, u64)>,
    repeats: usize,
    packed: Packed,
}

impl Packer<'_> {
    fn add(&mut self, path: &Path, name: &Path) -> io::Result<()> {
        self.packed.entries += 1;
        let found = match fs::metadata(path) {
            Ok(found) if found.is_file() || found.is_dir() => found,
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(at(path)(error)),
            _ => {
                self.packed.left_out.push(path.to_owned());
                return Ok(());
            }
        };
        let link = self.inner_link(path, name);
        let is_file = link.is_none() && found.is_file();
        let size = if is_file { found.len() } else { 0 };
        self.packed.bytes = self.packed.bytes.saturating_add(size);
        if self.packed.bytes > self.limits.bytes || self.packed.entries > self.limits.entries {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        let mut header = Header::new_gnu();
        header.set_mode(mode(&found));
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(size);
        let full: PathBuf = Path::new(TOP).join(name).components().collect();
        if let Some(target) = link {
            header.set_entry_type(EntryType::Symlink);
            return self.builder.append_link(&mut header, full, target);
        }
        if !is_file {
            header.set_entry_type(EntryType::Directory);
            self.builder.append_data(&mut header, full, io::empty())?;
            return self.add_entries(path, name, &found);
        }
        header.set_entry_type(EntryType::Regular);
        let mut data = File::open(path).map_err(at(path))?.take(size);
        let added = self.builder.append_data(&mut header, full, &mut data);
        added.map_err(at(path))?;
        if data.limit() != 0 || data.get_ref().metadata()?.len() != size {
            return Err(at(path)(io::Error::other("it changed while it was read")));
        }
        Ok(())
    }

    fn add_entries(&mut self, path: &Path, name: &Path, found: &Metadata) -> io::Result<()> {
        let identity = (found.dev(), found.ino());
        if self.open.contains(&identity) {
            let text = "it links to one of its parent directories";
            return Err(at(path)(io::Error::other(text)));
        }
        self.repeats += usize::from(!self.seen.insert(identity));
        if self.repeats > MAX_REPEATS {
            return Err(at(&self.top)(io::Error::other(format!(
                "its links lead to the same directories more than {MAX_REPEATS} times: remove the links, or mount a \
                 directory that contains their targets"
            ))));
        }
        self.open.push(identity);
        let entries = fs::read_dir(path).map_err(at(path))?;
        let entries = entries.map(|entry| Ok(entry?.file_name()));
        let mut entries = entries.collect::<io::Result<Vec<_>>>().map_err(at(path))?;
        entries.sort();
        for entry in entries {
            let name = name.join(&entry);
            if !(self.skip)(&name) {
                self.add(&path.join(&entry), &name)?;
            }
        }
        self.open.pop();
        Ok(())
    }

    /// The target of a link that still works where the stream is unpacked.
    fn inner_link(&self, path: &Path, name: &Path) -> Option<PathBuf> {
        let target = fs::read_link(path).ok()?;
        let mut reached = name.parent()?.to_owned();
        for part in target.components() {
            match part {
                Component::Normal(part) => reached.push(part),
                Component::CurDir => {}
                Component::ParentDir if reached.pop() => {}
                _ => return None,
            }
        }
        let real = fs::canonicalize(path).ok()?;
        let is_same = fs::canonicalize(self.top.join(&reached)).ok()? == real;
        let is_packed = !reached.ancestors().any(self.skip);
        (is_same && is_packed).then_some(target)
    }
}

fn mode(found: &Metadata) -> u32 {
    match found.is_dir() || found.mode() & 0o100 != 0 {
        true => 0o755,
        false => 0o644,
    }
}

/// Adds the name of the file to an error.
fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::other(format!("{}: {error}", path.display()))
}

#[cfg(test)]
#[path = "content_tests.rs"]
mod tests;
