//! Finds the binaries under test.

use std::{
    env, fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::{self, Command},
    sync::{Mutex, OnceLock},
    time::SystemTime,
};

use anyhow::{Context, Result, anyhow, ensure};

/// The `swarmlet` binary: `SWARMLET_BIN`, or the one built next to the tests.
///
/// # Errors
///
/// If the binary does not exist, or is older than one of its sources. Cargo builds the binary
/// only for the tests of its own package, and a test of an outdated program proves nothing. The
/// message tells how to build it.
pub fn swarmlet_binary() -> Result<PathBuf> {
    // Checked only once, so that sources may be edited while the tests run.
    static FOUND: Once = Once::new();
    once(&FOUND, || reachable(find()?))
}

/// A path of a program that a balancer can run. It lacks the capability to enter a private home directory, such as those
/// of Ubuntu, so a program in there is copied.
///
/// # Errors
///
/// If the copy cannot be written.
pub fn reachable(program: PathBuf) -> Result<PathBuf> {
    static COPYING: Mutex<()> = Mutex::new(());
    let path = fs::canonicalize(&program)?;
    let is_open = |part: &Path| {
        fs::metadata(part).is_ok_and(|found| found.uid() == 0 || found.mode() & 0o001 != 0)
    };
    if path.ancestors().all(is_open) {
        return Ok(program);
    }
    let _copying = COPYING.lock();
    let copy = Path::new("/var/cache/swarmlet-tests/programs").join(path.strip_prefix("/")?);
    if modified(&copy).ok() != Some(modified(&path)?) {
        fs::create_dir_all(parent(&copy))?;
        // A child of another thread would inherit a file that this process writes, and the program could not start.
        let new = copy.with_extension(process::id().to_string());
        let mut install = Command::new("install");
        let status = install.arg("-p").arg(&path).arg(&new).status()?;
        ensure!(status.success(), "cannot write {}", copy.display());
        // Another test's process may be running the copy, or writing it too.
        fs::rename(new, &copy)?;
    }
    Ok(copy)
}

/// A copy of [`swarmlet_binary`] without symbols. They are more than half of a debug build, and
/// every host would import them with its image.
pub(crate) fn stripped_swarmlet_binary() -> Result<PathBuf> {
    static STRIPPED: Once = Once::new();
    once(&STRIPPED, || {
        // Tests with different programs run at the same time.
        let program = swarmlet_binary()?;
        let kind = env::var_os("SWARMLET_BIN").map_or("stripped", |_| "stripped-given");
        let directory = parent(&env::current_exe()?).join(kind);
        fs::create_dir_all(&directory)?;
        // Another test process may be reading the copy.
        let new = directory.join(process::id().to_string());
        let mut strip = Command::new("strip");
        strip.arg("-o").arg(&new).arg(program);
        let status = strip.status().context("cannot run strip")?;
        ensure!(status.success(), "strip: {status}");
        let copy = directory.join("swarmlet");
        fs::rename(new, &copy)?;
        Ok(copy)
    })
}

type Once = OnceLock<std::result::Result<PathBuf, String>>;

fn once(result: &Once, make: impl FnOnce() -> Result<PathBuf>) -> Result<PathBuf> {
    result
        .get_or_init(|| make().map_err(|error| format!("{error:#}")))
        .clone()
        .map_err(|error| anyhow!(error))
}

fn find() -> Result<PathBuf> {
    if let Some(path) = env::var_os("SWARMLET_BIN") {
        let path = PathBuf::from(path);
        ensure!(
            path.is_file(),
            "SWARMLET_BIN is {}, which is not a file",
            path.display()
        );
        return Ok(path);
    }
    let advice =
        "build it with `cargo build -p swarmlet`, or set SWARMLET_BIN to the path of a program";
    let binary = sibling_binary("swarmlet").context(advice)?;
    let list = binary.with_extension("d");
    let sources = fs::read_to_string(&list)
        .with_context(|| format!("cannot read {}, cargo's list of sources", list.display()))?;
    let built = modified(&binary)?;
    for source in sources_in(&sources) {
        let newer = modified(Path::new(&source)).map_or(true, |changed| changed > built);
        ensure!(
            !newer,
            "{} is older than {source}: {advice}",
            binary.display()
        );
    }
    Ok(binary)
}

/// The files in cargo's `BINARY: SOURCE SOURCE …`, where a backslash precedes each space in a
/// name.
fn sources_in(list: &str) -> Vec<String> {
    let (_, sources) = list.split_once(": ").unwrap_or_default();
    sources
        .trim_end()
        .replace("\\ ", "\0")
        .split(' ')
        .filter(|source| !source.is_empty())
        .map(|source| source.replace('\0', " "))
        .collect()
}

fn modified(path: &Path) -> Result<SystemTime> {
    fs::metadata(path)
        .and_then(|metadata| metadata.modified())
        .with_context(|| format!("cannot read {}", path.display()))
}

/// A binary of this workspace with the profile and target of the running test.
///
/// # Errors
///
/// If the binary has not been built.
pub fn sibling_binary(name: &str) -> Result<PathBuf> {
    let own = env::current_exe().context("cannot find the path of the running test")?;
    // Tests are in `deps`, below the directory with cargo's binaries.
    let found = own
        .ancestors()
        .skip(1)
        .take(2)
        .map(|directory| directory.join(name))
        .find(|path| path.is_file());
    found.with_context(|| {
        format!(
            "there is no binary {name} beside {}",
            parent(&own).display()
        )
    })
}

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_of_sources_is_read() {
        assert_eq!(
            sources_in("/t/swarmlet: /w/a.rs /w/b\\ c.rs\n"),
            ["/w/a.rs", "/w/b c.rs"]
        );
        assert_eq!(sources_in(""), [""; 0]);
    }
}
