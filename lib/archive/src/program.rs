//! The files of an image without a base image: a program and, if it is linked dynamically, its loader and libraries.
//!
//! `cargo install` builds such a program, because it ignores the repository's `.cargo/config.toml`.

use std::path::Path;
use std::process::Command;
use std::{fs, io};

use crate::elf;

/// The directory of the libraries in the archive. The loader must be told about it, because its own list of
/// directories differs between distributions.
pub const LIBRARIES: &str = "libraries";

/// A tar archive with the program as `/swarmlet`, and everything that it needs to run.
///
/// # Errors
/// A file cannot be read, or the loader does not list the libraries.
pub fn pack(program: &Path) -> io::Result<Vec<u8>> {
    let read = |path: &Path| {
        fs::read(path).map_err(|error| failed(&format!("read {}", path.display()), &error))
    };
    let mut archive = tar::Builder::new(Vec::new());
    let mut add = |name: &str, bytes: &[u8]| {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o755);
        archive.append_data(&mut header, name, bytes)
    };
    let bytes = read(program)?;
    add("swarmlet", &bytes)?;
    if let Some(loader) = elf::loader(&bytes) {
        add(loader.trim_start_matches('/'), &read(loader.as_ref())?)?;
        let listed = list(loader, program)?;
        // The loader itself may be listed, with its path as its name.
        for (name, path) in libraries(&listed).filter(|(name, _)| !name.contains('/')) {
            add(&format!("{LIBRARIES}/{name}"), &read(path.as_ref())?)?;
        }
    }
    archive.into_inner()
}

/// The output of `ldd`, which is not installed everywhere.
fn list(loader: &str, program: &Path) -> io::Result<String> {
    let output = Command::new(loader).arg("--list").arg(program).output();
    let output = output.map_err(|error| failed(&format!("run {loader}"), &error))?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        return Err(failed("list the libraries of this program", &reason.trim()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn failed(step: &str, reason: &dyn std::fmt::Display) -> io::Error {
    io::Error::other(format!("cannot {step}: {reason}"))
}

/// Names and paths, from lines such as `libc.so.6 => /lib/libc.so.6 (0x7f00)`.
fn libraries(listed: &str) -> impl Iterator<Item = (&str, &str)> {
    listed.lines().filter_map(|line| {
        let (name, rest) = line.trim().split_once(" => ")?;
        let (path, _address) = rest.rsplit_once(" (")?;
        Some((name, path))
    })
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_dynamic_program_runs_with_the_files_of_its_archive() {
        let root = tempfile::tempdir().unwrap();
        let archive = pack(Path::new("/bin/ls")).unwrap();
        tar::Archive::new(&archive[..]).unpack(&root).unwrap();
        let program = root.path().join("swarmlet");
        let bytes = fs::read(&program).unwrap();
        let loader = root.path().join(&elf::loader(&bytes).unwrap()[1..]);
        // The packed loader is only compared: a file that was just written may be busy while other tests fork.
        let original = elf::loader(&bytes).unwrap();
        assert_eq!(fs::read(loader).unwrap(), fs::read(original).unwrap());
        let mut command = Command::new(original);
        command.env("LD_LIBRARY_PATH", root.path().join(LIBRARIES));
        let listed = command.arg("--list").arg(&program).output().unwrap();
        let listed = String::from_utf8(listed.stdout).unwrap();
        let used: Vec<_> = libraries(&listed)
            .filter(|(name, _)| !name.contains('/'))
            .collect();
        let is_packed = |(_, path): &(&str, &str)| Path::new(path).starts_with(&root);
        assert!(!used.is_empty() && used.iter().all(is_packed), "{listed}");
    }
}
