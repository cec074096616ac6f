//! Unpacks a download in a temporary directory at its destination, and renames the files when all have arrived.
//!
//! The files belong to the user. So they lose setuid and setgid bits, which would lend the user's rights to a program
//! of the container.

use std::collections::HashMap;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, BufReader, ErrorKind, Read};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, bail, ensure};
use tar::{Archive, Entry, EntryType};
use tempfile::NamedTempFile;

use super::connection::PART;
use super::rules::Plan;

const INCOMPLETE: &str = "Docker sent an incomplete archive: try again";

/// `packed_as` is the name of the copied file or directory in the archive. Without one, the whole archive is copied.
pub(super) fn unpack(archive: impl Read, packed_as: Option<&str>, plan: &Plan) -> Result<()> {
    let directory = Path::new(&plan.directory);
    let stage = Stage::create(directory);
    let mut stage =
        stage.with_context(|| format!("cannot write to the directory {}", plan.directory))?;
    stage.fill(archive)?;
    let from = stage.path.join(packed_as.unwrap_or_default());
    let to = plan
        .name
        .as_ref()
        .map_or_else(|| directory.to_owned(), |name| directory.join(name));
    ensure!(
        from.symlink_metadata().is_ok(),
        "there is no file or directory to copy"
    );
    // The first walk only checks, so that a conflict changes nothing.
    check(&from, &to)?;
    stage.place(&from, &to)
}

struct Stage {
    path: PathBuf,
    /// The modes and times of the directories below `path`, which stay writable until their files have moved.
    directories: HashMap<PathBuf, (u32, SystemTime)>,
}

impl Stage {
    fn create(directory: &Path) -> io::Result<Self> {
        let unique = UNIX_EPOCH.elapsed().unwrap_or_default().subsec_nanos();
        let path = directory.join(format!(".swarmlet-cp-{}-{unique}", std::process::id()));
        DirBuilder::new().mode(0o700).create(&path)?;
        let directories = HashMap::new();
        Ok(Self { path, directories })
    }

    fn fill(&mut self, archive: impl Read) -> Result<()> {
        let mut archive = Archive::new(archive);
        for entry in archive.entries()? {
            let mut entry = entry?;
            let (name, header) = (entry.path()?.into_owned(), entry.header().clone());
            if matches!(
                header.entry_type(),
                EntryType::Fifo | EntryType::Char | EntryType::Block
            ) {
                eprintln!(
                    "WARNING: {} is skipped: it is a FIFO or a device",
                    name.display()
                );
                continue;
            }
            let data = self.take_large_data(&mut entry)?;
            ensure!(
                entry.unpack_in(&self.path)?,
                "the archive has the invalid name {name:?}"
            );
            let mut path = self.path.clone();
            path.extend(
                name.components()
                    .filter(|part| matches!(part, Component::Normal(_))),
            );
            if let Some(data) = data {
                let empty = path.symlink_metadata()?;
                data.as_file().set_permissions(empty.permissions())?;
                data.as_file().set_modified(empty.modified()?)?;
                data.persist(&path)?;
            } else if header.entry_type().is_dir() {
                fs::set_permissions(&path, Permissions::from_mode(0o700))?;
                let time = UNIX_EPOCH.checked_add(Duration::from_secs(header.mtime()?));
                self.directories
                    .insert(path, (header.mode()? & 0o1777, time.unwrap_or(UNIX_EPOCH)));
            }
        }
        // An archive ends with two empty blocks, of which the library reads one. It also accepts a stream without them.
        let rest = io::copy(&mut archive.into_inner(), &mut io::sink())?;
        ensure!(rest >= 512, INCOMPLETE);
        Ok(())
    }

    /// The library writes 8 KiB at a time, which takes three times as long. So it gets only an empty file to create, and
    /// the result of this function replaces that.
    fn take_large_data(&self, entry: &mut Entry<'_, impl Read>) -> Result<Option<NamedTempFile>> {
        let size = entry.size();
        if entry.header().entry_type() != EntryType::Regular || size < PART as u64 {
            return Ok(None);
        }
        let mut file = NamedTempFile::new_in(&self.path)?;
        let copied = io::copy(
            &mut BufReader::with_capacity(PART, &mut *entry),
            file.as_file_mut(),
        );
        let copied = copied.with_context(|| {
            format!(
                "cannot copy {}",
                String::from_utf8_lossy(&entry.path_bytes())
            )
        })?;
        ensure!(copied == size, INCOMPLETE);
        Ok(Some(file))
    }

    /// An existing directory keeps its mode and its other files.
    fn place(&self, from: &Path, to: &Path) -> Result<()> {
        let context = || format!("cannot write {}", to.display());
        if !from.symlink_metadata()?.is_dir() {
            return fs::rename(from, to).with_context(context);
        }
        let is_new = match DirBuilder::new().mode(0o700).create(to) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => false,
            created => created.map(|()| true).with_context(context)?,
        };
        for child in fs::read_dir(from)?.collect::<io::Result<Vec<_>>>()? {
            self.place(&child.path(), &to.join(child.file_name()))?;
        }
        if is_new {
            let (mode, time) = self
                .directories
                .get(from)
                .copied()
                .unwrap_or((0o755, SystemTime::now()));
            File::open(to)
                .and_then(|directory| directory.set_modified(time))
                .with_context(context)?;
            fs::set_permissions(to, Permissions::from_mode(mode)).with_context(context)?;
        }
        Ok(())
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        if let Err(error) = swarmlet_removal::remove_tree(&self.path) {
            eprintln!("WARNING: cannot remove {}: {error}", self.path.display());
        }
    }
}

/// Refuses to replace a directory by a file or a link, or the reverse. So no link of an earlier copy is followed.
fn check(from: &Path, to: &Path) -> Result<()> {
    let existing = match to.symlink_metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        existing => existing.with_context(|| format!("cannot write {}", to.display()))?,
    };
    match (from.symlink_metadata()?.is_dir(), existing.is_dir()) {
        (true, false) => bail!(
            "a directory cannot replace {}: remove it first",
            to.display()
        ),
        (false, true) => bail!(
            "a file cannot replace the directory {}: remove it first",
            to.display()
        ),
        (false, false) => Ok(()),
        (true, true) => fs::read_dir(from)?.try_for_each(|child| {
            let child = child?;
            check(&child.path(), &to.join(child.file_name()))
        }),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{MetadataExt, symlink};

    use super::super::pack::pack;
    use super::*;

    /// The directory `d`, with a setuid file that has two names, a link, and a directory that others can only enter.
    fn archive() -> Vec<u8> {
        let source = tempfile::tempdir().unwrap();
        let path = |name| source.path().join(name);
        fs::create_dir(path("sub")).unwrap();
        fs::write(path("sub/f"), [7; 2000]).unwrap();
        fs::hard_link(path("sub/f"), path("g")).unwrap();
        symlink("/nowhere", path("link")).unwrap();
        fs::set_permissions(path("g"), Permissions::from_mode(0o4750)).unwrap();
        fs::set_permissions(path("sub"), Permissions::from_mode(0o711)).unwrap();
        let mut archive = Vec::new();
        pack(source.path(), Some("d"), &mut archive).unwrap();
        archive
    }

    fn into(directory: &Path) -> Plan {
        Plan {
            directory: directory.display().to_string(),
            name: Some("copy".to_owned()),
        }
    }

    #[test]
    fn a_directory_arrives_under_its_new_name_also_twice() {
        let to = tempfile::tempdir().unwrap();
        for _ in 0..2 {
            unpack(&archive()[..], Some("d"), &into(to.path())).unwrap();
        }
        let found = |name| {
            to.path()
                .join("copy")
                .join(name)
                .symlink_metadata()
                .unwrap()
        };
        assert_eq!(
            (found("g").mode(), found("g").nlink(), found("g").len()),
            (0o100_750, 2, 2000)
        );
        assert_eq!(found("sub").mode(), 0o40_711);
        assert!(found("link").is_symlink());
        assert_eq!(fs::read_dir(&to).unwrap().count(), 1);
    }

    #[test]
    fn an_incomplete_or_unexpected_archive_leaves_nothing() {
        let (to, archive) = (tempfile::tempdir().unwrap(), archive());
        for length in (0..archive.len()).step_by(256) {
            unpack(&archive[..length], Some("d"), &into(to.path())).unwrap_err();
        }
        unpack(&archive[..], Some("other"), &into(to.path())).unwrap_err();
        assert_eq!(fs::read_dir(&to).unwrap().count(), 0);
    }

    #[test]
    fn a_large_file_keeps_its_bytes_time_and_names_and_is_never_cut() {
        let (source, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (large, time) = (
            source.path().join("large"),
            UNIX_EPOCH + Duration::from_secs(1_000_000),
        );
        let bytes = Vec::from_iter((0..251).cycle().take(2 * PART + 1));
        fs::write(&large, &bytes).unwrap();
        File::open(&large).unwrap().set_modified(time).unwrap();
        fs::set_permissions(&large, Permissions::from_mode(0o4550)).unwrap();
        fs::hard_link(&large, source.path().join("twin")).unwrap();
        let mut archive = Vec::new();
        pack(source.path(), Some("d"), &mut archive).unwrap();

        let error = unpack(&archive[..2 * PART], Some("d"), &into(to.path())).unwrap_err();
        assert_eq!(error.to_string(), INCOMPLETE);
        assert_eq!(fs::read_dir(&to).unwrap().count(), 0);

        unpack(&archive[..], Some("d"), &into(to.path())).unwrap();
        let copy = to.path().join("copy");
        let found = copy.join("large").metadata().unwrap();
        assert_eq!(
            (found.mode(), found.nlink(), found.modified().unwrap()),
            (0o100_550, 2, time)
        );
        assert!(fs::read(copy.join("twin")).unwrap() == bytes);
        assert_eq!(fs::read_dir(copy).unwrap().count(), 2);
    }

    #[test]
    fn a_link_in_the_destination_is_not_followed() {
        let (to, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::create_dir(to.path().join("copy")).unwrap();
        symlink(&outside, to.path().join("copy/sub")).unwrap();
        let error = unpack(&archive()[..], Some("d"), &into(to.path())).unwrap_err();
        assert!(
            error.to_string().starts_with("a directory cannot replace"),
            "{error}"
        );
        assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
        assert_eq!(fs::read_dir(to.path().join("copy")).unwrap().count(), 1);
    }
}
