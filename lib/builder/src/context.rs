//! Packs a directory as the context of a build on another machine, and unpacks it there.
//!
//! `docker build` could read the archive itself. But BuildKit applies no `.dockerignore` to an archive, so `COPY . .`
//! would put the Dockerfile into the image.

use std::collections::BTreeSet;
use std::error::Error;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use tar::{Archive, Builder, EntryType, Header};

use crate::ignore::Ignored;

const IGNORE_FILE: &str = ".dockerignore";

/// The path of the Dockerfile in a packed context. The engine removes this file before `COPY` can see it.
pub const DOCKERFILE: &str = ".dockerfile.swarmlet";

/// The Dockerfile of a build.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dockerfile<'a> {
    /// The usual name in the context.
    Default,
    /// A file, which may be outside of the context.
    Path(&'a Path),
    /// Its text.
    Text(&'a str),
}

/// The files among `secrets` that a build would get from its context, as paths in that context. Links are followed.
///
/// # Errors
/// The Dockerfile or its patterns cannot be read.
pub fn secrets_in(
    directory: &Path,
    dockerfile: Dockerfile<'_>,
    secrets: &[String],
) -> io::Result<BTreeSet<String>> {
    // The build itself reports a context that it cannot read.
    let inside = secrets.iter().filter_map(|secret| {
        let (path, real) = (
            fs::canonicalize(secret).ok()?,
            fs::canonicalize(directory).ok()?,
        );
        Some(path.strip_prefix(real).ok()?.to_string_lossy().into_owned())
    });
    let mut inside = BTreeSet::from_iter(inside);
    if !inside.is_empty() {
        let (_, ignored) = read_rules(directory, dockerfile)?;
        inside.retain(|name| !ignored.has(name));
    }
    Ok(inside)
}

/// Writes a compressed tar archive of the files that `.dockerignore` does not exclude and that are not `left_out`, and of
/// the Dockerfile as [`DOCKERFILE`]. As in Docker, root owns all files, and links are not followed. This blocks.
///
/// # Errors
/// A file cannot be read, or the output fails.
pub fn pack<W: Write>(
    directory: &Path,
    dockerfile: Dockerfile<'_>,
    left_out: &BTreeSet<String>,
    to: W,
) -> io::Result<()> {
    let (text, mut ignored) = read_rules(directory, dockerfile)?;
    left_out.iter().for_each(|name| ignored.add_path(name));
    let mut archive = Builder::new(GzEncoder::new(to, Compression::fast()));
    add_directory(&mut archive, directory, "", &ignored)?;
    let hidden = format!("{IGNORE_FILE}\n{DOCKERFILE}\n");
    for (path, data) in [(DOCKERFILE, &text[..]), (IGNORE_FILE, hidden.as_bytes())] {
        let mut header = header(EntryType::Regular, 0o600, data.len() as u64);
        archive.append_data(&mut header, path, data)?;
    }
    archive.into_inner()?.finish().map(drop)
}

/// The text of the Dockerfile, and the patterns that apply with it.
fn read_rules(directory: &Path, dockerfile: Dockerfile<'_>) -> io::Result<(Vec<u8>, Ignored)> {
    let default = ["Dockerfile", "dockerfile"].map(|name| directory.join(name));
    let default = default
        .iter()
        .find(|path| path.exists())
        .unwrap_or(&default[0]);
    let read = |path: &Path| -> io::Result<_> {
        let text = fs::read(path).map_err(|error| at(path, &error))?;
        Ok((text, optional(&path.with_added_extension("dockerignore"))?))
    };
    let (text, own_patterns) = match dockerfile {
        Dockerfile::Default => read(default)?,
        Dockerfile::Path(path) => read(path)?,
        Dockerfile::Text(text) => (text.as_bytes().to_vec(), None),
    };
    let patterns = match own_patterns {
        Some(patterns) => patterns,
        None => optional(&directory.join(IGNORE_FILE))?.unwrap_or_default(),
    };
    Ok((text, Ignored::parse(&patterns)))
}

/// A context on the disk. It is removed in the background when this is dropped.
#[derive(Debug)]
pub struct Unpacked(PathBuf);

impl Unpacked {
    /// Unpacks the output of [`pack`] into a new directory in `parent`. This blocks.
    ///
    /// # Errors
    /// The archive is damaged, or the disk is full.
    pub fn new(from: impl Read, parent: &Path) -> io::Result<Self> {
        fs::create_dir_all(parent)?;
        let private = fs::Permissions::from_mode(0o700);
        let directory = tempfile::Builder::new()
            .permissions(private)
            .tempdir_in(parent)?;
        let unpacked = Self(directory.keep());
        let mut archive = Archive::new(GzDecoder::new(from));
        archive.set_preserve_permissions(true);
        archive.unpack(&unpacked.0).map_err(|error| {
            let chain = std::iter::successors(Some(&error as &dyn Error), |&error| error.source());
            let cause = chain.last().map(ToString::to_string).unwrap_or_default();
            io::Error::new(error.kind(), format!("cannot unpack the context: {cause}"))
        })?;
        // The checksum follows the last file.
        io::copy(&mut archive.into_inner(), &mut io::sink())?;
        Ok(unpacked)
    }

    /// The directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Removes the directory now, for a process that is about to end. This blocks.
    pub fn remove(self) {
        // The drop tries again.
        let _remains = swarmlet_removal::remove_tree(&self.0);
    }
}

impl Drop for Unpacked {
    fn drop(&mut self) {
        let path = std::mem::take(&mut self.0);
        // The owner of the parent directory removes what remains.
        let _remains =
            std::thread::Builder::new().spawn(move || swarmlet_removal::remove_tree(path));
    }
}

/// `prefix` is the path of the directory in the context: empty, or with a slash at its end.
fn add_directory<W: Write>(
    archive: &mut Builder<W>,
    directory: &Path,
    prefix: &str,
    ignored: &Ignored,
) -> io::Result<()> {
    let entries = fs::read_dir(directory).and_then(|all| all.collect::<io::Result<Vec<_>>>());
    let mut entries = entries.map_err(|error| at(directory, &error))?;
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let (path, file_name) = (entry.path(), entry.file_name());
        let name = format!("{prefix}{}", file_name.to_string_lossy());
        let is_ignored = name == IGNORE_FILE || ignored.has(&name);
        if !is_ignored {
            let added = add(archive, &path, &Path::new(prefix).join(file_name));
            added.map_err(|error| at(&path, &error))?;
        }
        if entry.file_type()?.is_dir() && (!is_ignored || ignored.may_except_in(&name)) {
            add_directory(archive, &path, &format!("{name}/"), ignored)?;
        }
    }
    Ok(())
}

fn add<W: Write>(archive: &mut Builder<W>, path: &Path, name: &Path) -> io::Result<()> {
    let found = fs::symlink_metadata(path)?;
    let described = |kind, bytes| {
        let mut header = header(kind, found.permissions().mode() & 0o7777, bytes);
        let changed = found
            .modified()
            .ok()
            .and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
        header.set_mtime(changed.unwrap_or_default().as_secs());
        header
    };
    if found.is_dir() {
        archive.append_data(&mut described(EntryType::Directory, 0), name, io::empty())
    } else if found.is_symlink() {
        archive.append_link(
            &mut described(EntryType::Symlink, 0),
            name,
            fs::read_link(path)?,
        )
    } else if found.is_file() {
        let mut data = File::open(path)?.take(found.len());
        archive.append_data(
            &mut described(EntryType::Regular, found.len()),
            name,
            &mut data,
        )?;
        match data.limit() {
            0 => Ok(()),
            _ => Err(io::Error::other("the file has changed while it was read")),
        }
    } else {
        // Sockets and pipes have no content.
        Ok(())
    }
}

fn header(kind: EntryType, mode: u32, bytes: u64) -> Header {
    let mut header = Header::new_gnu();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_size(bytes);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header
}

fn optional(path: &Path) -> io::Result<Option<String>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(at(path, &error)),
    }
}

fn at(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_files_stay_on_this_machine() {
        let top = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = top.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        for path in ["Dockerfile", ".env", "src/a", "out/app", "out/junk"] {
            write(path, "x");
        }
        std::os::unix::fs::symlink("../out", top.path().join("src/link")).unwrap();
        write(".dockerignore", ".env\nout\n!out/app\nDockerfile*");
        let packed = || {
            let mut bytes = Vec::new();
            pack(
                top.path(),
                Dockerfile::Default,
                &BTreeSet::new(),
                &mut bytes,
            )
            .unwrap();
            let mut archive = Archive::new(GzDecoder::new(&bytes[..]));
            let entries = archive.entries().unwrap();
            let paths = entries.map(|entry| entry.unwrap().path().unwrap().display().to_string());
            paths.collect::<Vec<_>>().join(" ")
        };
        let own = ".dockerfile.swarmlet .dockerignore";
        assert_eq!(packed(), format!("out/app src src/a src/link {own}"));
        write("Dockerfile.dockerignore", "*\n!.env");
        assert_eq!(packed(), format!(".env {own}"));
    }

    #[test]
    fn a_context_arrives_with_its_modes_and_links_or_not_at_all() {
        let (top, parent) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        fs::write(top.path().join("run"), "x").unwrap();
        fs::set_permissions(top.path().join("run"), fs::Permissions::from_mode(0o775)).unwrap();
        std::os::unix::fs::symlink("/absent", top.path().join("link")).unwrap();
        let mut bytes = Vec::new();
        pack(
            top.path(),
            Dockerfile::Text("FROM a"),
            &BTreeSet::new(),
            &mut bytes,
        )
        .unwrap();
        let unpacked = Unpacked::new(&bytes[..], parent.path()).unwrap();
        let at = |name| unpacked.path().join(name);
        assert_eq!(fs::read_to_string(at(DOCKERFILE)).unwrap(), "FROM a");
        assert_eq!(fs::read_link(at("link")).unwrap(), Path::new("/absent"));
        let mode = fs::metadata(at("run")).unwrap().permissions().mode();
        assert_eq!(mode & 0o7777, 0o775);
        for length in [bytes.len() / 2, bytes.len() - 1] {
            assert!(Unpacked::new(&bytes[..length], parent.path()).is_err());
        }
    }
}
