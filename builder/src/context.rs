//! Packs a directory as the context of a build on another machine.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use flate2::Compression;
use flate2::write::GzEncoder;
use tar::{Builder, EntryType, Header};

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

/// Writes a compressed tar archive of the files that `.dockerignore` does not exclude, and of the Dockerfile as [`DOCKERFILE`].
/// As in Docker, root owns all files, and links are not followed. This blocks.
///
/// # Errors
/// A file cannot be read, or the output fails.
pub fn pack<W: Write>(directory: &Path, dockerfile: Dockerfile<'_>, to: W) -> io::Result<()> {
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
    let mut archive = Builder::new(GzEncoder::new(to, Compression::fast()));
    add_directory(&mut archive, directory, "", &Ignored::parse(&patterns))?;
    let hidden = format!("{IGNORE_FILE}\n{DOCKERFILE}\n");
    for (path, data) in [(DOCKERFILE, &text[..]), (IGNORE_FILE, hidden.as_bytes())] {
        let mut header = header(EntryType::Regular, 0o600, data.len() as u64);
        archive.append_data(&mut header, path, data)?;
    }
    archive.into_inner()?.finish().map(drop)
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
        let mut data = io::Read::take(File::open(path)?, found.len());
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
            pack(top.path(), Dockerfile::Default, &mut bytes).unwrap();
            let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(&bytes[..]));
            let entries = archive.entries().unwrap();
            let paths = entries.map(|entry| entry.unwrap().path().unwrap().display().to_string());
            paths.collect::<Vec<_>>().join(" ")
        };
        let own = ".dockerfile.swarmlet .dockerignore";
        assert_eq!(packed(), format!("out/app src src/a src/link {own}"));
        write("Dockerfile.dockerignore", "*\n!.env");
        assert_eq!(packed(), format!(".env {own}"));
    }
}
