//! Packs local files for a container. The crate `archive` needs Linux, and packs only whole directories.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use tar::{Builder, EntryType, Header};

/// Packs `source` under `name`. Without a name, packs the content of the directory.
pub(super) fn pack(source: &Path, name: Option<&str>, output: impl Write) -> Result<()> {
    let mut packer = Packer {
        archive: Builder::new(output),
        first_names: HashMap::new(),
    };
    let mut waiting = vec![(source.to_owned(), PathBuf::from(name.unwrap_or_default()))];
    while let Some((path, name)) = waiting.pop() {
        let children = packer.add(&path, &name);
        let children = children.with_context(|| format!("cannot copy {}", path.display()))?;
        waiting.extend(
            children
                .iter()
                .map(|child| (path.join(child), name.join(child))),
        );
    }
    Ok(packer.archive.into_inner()?.flush()?)
}

struct Packer<W: Write> {
    archive: Builder<W>,
    /// Of the files with hard links, by device and inode.
    first_names: HashMap<(u64, u64), PathBuf>,
}

impl<W: Write> Packer<W> {
    /// Returns the names in a directory.
    fn add(&mut self, path: &Path, name: &Path) -> Result<Vec<PathBuf>> {
        let metadata = path.symlink_metadata()?;
        let mut header = Header::new_gnu();
        header.set_metadata(&metadata);
        header.set_mode(metadata.mode() & 0o7777);
        header.set_size(0);
        let inode = (metadata.dev(), metadata.ino());
        if metadata.is_dir() {
            if !name.as_os_str().is_empty() {
                self.archive
                    .append_data(&mut header, name, std::io::empty())?;
            }
            let names = fs::read_dir(path)?.map(|child| Ok(child?.file_name().into()));
            return names.collect();
        } else if metadata.is_symlink() {
            self.archive
                .append_link(&mut header, name, path.read_link()?)?;
        } else if !metadata.is_file() {
            eprintln!(
                "WARNING: {} is skipped: it is a socket, a FIFO or a device",
                path.display()
            );
        } else if let Some(first) = self.first_names.get(&inode) {
            header.set_entry_type(EntryType::Link);
            self.archive.append_link(&mut header, name, first)?;
        } else {
            header.set_size(metadata.len());
            let mut data = File::open(path)?.take(metadata.len());
            self.archive.append_data(&mut header, name, &mut data)?;
            ensure!(data.limit() == 0, "the file has shrunk during the copy");
            if metadata.nlink() > 1 {
                self.first_names.insert(inode, name.to_owned());
            }
        }
        Ok(Vec::new())
    }
}
