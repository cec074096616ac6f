//! The files of an installation: their paths, and how to write and remove them.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use swarmlet_daemon::DEFAULT_DATA_DIR;

use super::place::{Change, place};
use super::settings;
use super::systemd::UNIT;

/// The systemd unit, as installed by packages.
const UNIT_TEXT: &str = include_str!("../../../../packaging/swarmlet.service");

/// The permissions of the balancer's units, as installed by packages.
const LB_TEXT: &str = include_str!("../../../../packaging/swarmlet-lb.conf");

/// Path of that file below the directory of units. systemd applies it to each unit whose name
/// starts with this prefix.
const LB: &str = "swarmlet-lb-.service.d/swarmlet-lb.conf";

/// Keeps needrestart from restarting an old balancer that still has connections.
const NEEDRESTART_TEXT: &str = include_str!("../../../../packaging/swarmlet-needrestart.conf");

/// The package's copy is `swarmlet.conf`, so that the removal of one installation leaves the file of the other.
const NEEDRESTART: &str = "/etc/needrestart/conf.d/swarmlet-local.conf";

/// The program's path in packages, which the unit's text uses.
const PACKAGED_PROGRAM: &str = "/usr/bin/swarmlet";

/// The program's destination if it was started from any other place.
const LOCAL_PROGRAM: &str = "/usr/local/bin/swarmlet";

/// Directories of packaged units. On most machines the second is a link to the first.
const PACKAGED_UNITS: [&str; 2] = ["/usr/lib/systemd/system", "/lib/systemd/system"];

const UNITS: &str = "/etc/systemd/system";
const SOCKET_DIR: &str = "/run/swarmlet";

/// All files, below a root directory.
pub(super) struct Files {
    root: PathBuf,
}

impl Files {
    pub(super) fn of_this_machine() -> Self {
        Self {
            root: PathBuf::from("/"),
        }
    }

    fn at(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        self.root.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Destination of the program that is now at `own`.
    pub(super) fn program_for(&self, own: &Path) -> PathBuf {
        // A program in a system directory was installed there on purpose, so it stays.
        if own == self.at(PACKAGED_PROGRAM) {
            return PathBuf::from(PACKAGED_PROGRAM);
        }
        PathBuf::from(LOCAL_PROGRAM)
    }

    /// Lists the files that an installation would write.
    pub(super) fn describe(&self, program: &Path) -> String {
        format!(
            "# {}\n{}\n# {}\n{LB_TEXT}\n# {NEEDRESTART}\n{NEEDRESTART_TEXT}\n# {}\n{}",
            Path::new(UNITS).join(UNIT).display(),
            unit_text(program),
            Path::new(UNITS).join(LB).display(),
            settings::PATH,
            settings::TEXT
        )
    }

    /// The unit of a package, if there is one.
    pub(super) fn packaged_unit(&self) -> Option<PathBuf> {
        PACKAGED_UNITS
            .iter()
            .map(|directory| self.at(directory).join(UNIT))
            .find(|path| path.exists())
    }

    /// # Errors
    /// The error of the system, with the path.
    pub(super) fn place_program(&self, own: &Path, program: &Path) -> Result<Change> {
        let target = self.at(program);
        if own == target {
            return Ok(Change::Kept(target));
        }
        let bytes = fs::read(own).with_context(|| format!("cannot read {}", own.display()))?;
        place(target, &bytes, 0o755)
    }

    /// # Errors
    /// The error of the system, with the path.
    pub(super) fn place_unit(&self, program: &Path) -> Result<Change> {
        place(self.unit(), unit_text(program).as_bytes(), 0o644)
    }

    /// # Errors
    /// The error of the system, with the path.
    pub(super) fn place_lb(&self) -> Result<Change> {
        place(self.lb(), LB_TEXT.as_bytes(), 0o644)
    }

    /// Writes the exception even if needrestart is missing, because it may be installed later.
    ///
    /// # Errors
    /// The error of the system, with the path.
    pub(super) fn place_needrestart(&self) -> Result<Change> {
        place(self.at(NEEDRESTART), NEEDRESTART_TEXT.as_bytes(), 0o644)
    }

    /// Writes the settings file unless it exists, because it belongs to the administrator.
    ///
    /// # Errors
    /// The error of the system, with the path.
    pub(super) fn place_settings(&self) -> Result<Change> {
        let path = self.at(settings::PATH);
        if path.exists() {
            return Ok(Change::Kept(path));
        }
        place(path, settings::TEXT.as_bytes(), 0o644)
    }

    fn unit(&self) -> PathBuf {
        self.at(UNITS).join(UNIT)
    }

    fn lb(&self) -> PathBuf {
        self.at(UNITS).join(LB)
    }

    /// The program of the installed unit; `None` if no unit is installed.
    ///
    /// # Errors
    /// The unit cannot be read.
    pub(super) fn installed_program(&self) -> Result<Option<PathBuf>> {
        let path = self.unit();
        // A link points to another unit or to /dev/null: a removed package leaves its unit
        // masked.
        if !fs::symlink_metadata(&path).is_ok_and(|found| found.is_file()) {
            return Ok(None);
        }
        let text =
            fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        let program = text
            .lines()
            .find_map(|line| line.strip_prefix("ExecStart="))
            .and_then(|command| command.split(' ').next())
            .with_context(|| format!("{} has no ExecStart", path.display()))?;
        Ok(Some(PathBuf::from(program)))
    }

    /// Removes the directory of the local socket, unless the socket is still in it.
    pub(super) fn remove_socket_dir(&self) {
        let _ = fs::remove_dir(self.at(SOCKET_DIR));
    }

    /// Removes the files for systemd and needrestart, and the program if `install` put it there.
    ///
    /// # Errors
    /// The error of the system, with the path.
    pub(super) fn remove_program_and_units(&self, program: Option<&Path>) -> Result<Vec<PathBuf>> {
        let Some(program) = program else {
            return Ok(Vec::new());
        };
        let mut removed = remove(&self.unit(), |path| fs::remove_file(path))?;
        // Each file, with the number of directories that an installation may have created for it.
        for (file, directories) in [(self.lb(), 1), (self.at(NEEDRESTART), 2)] {
            removed.extend(remove(&file, |path| fs::remove_file(path))?);
            for directory in file.ancestors().skip(1).take(directories) {
                // Other files in the directory are not swarmlet's, so it is removed only if empty.
                let _ = fs::remove_dir(directory);
            }
        }
        if program == Path::new(LOCAL_PROGRAM) {
            removed.extend(remove(&self.at(program), |path| fs::remove_file(path))?);
        }
        Ok(removed)
    }

    /// Removes settings and state.
    ///
    /// # Errors
    /// The error of the system, with the path.
    pub(super) fn purge(&self, data_dir: &Path) -> Result<Vec<PathBuf>> {
        let settings = self.at(settings::PATH);
        let mut removed = remove(&settings, |path| fs::remove_file(path))?;
        if let Some(directory) = settings.parent() {
            // Other files in the directory are not swarmlet's, so it is removed only if empty.
            let _ = fs::remove_dir(directory);
        }
        if data_dir.exists() {
            removed.extend(swarmlet_daemon::Layout::new(data_dir.to_owned()).purge()?);
        }
        Ok(removed)
    }

    /// The files that remain after `uninstall` without `--purge`.
    pub(super) fn kept(&self, data_dir: &Path) -> Vec<PathBuf> {
        let all = [self.at(settings::PATH), data_dir.to_owned()];
        all.into_iter().filter(|path| path.exists()).collect()
    }

    /// The daemon's data directory, from the settings.
    ///
    /// # Errors
    /// The settings cannot be read.
    pub(super) fn data_dir(&self) -> Result<PathBuf> {
        let path = self.at(settings::PATH);
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            read => read.with_context(|| format!("cannot read {}", path.display()))?,
        };
        let chosen = settings::value(&text, "SWARMLET_DATA_DIR");
        Ok(self.at(chosen.as_deref().unwrap_or(DEFAULT_DATA_DIR)))
    }
}

fn unit_text(program: &Path) -> String {
    let from = format!("ExecStart={PACKAGED_PROGRAM} ");
    UNIT_TEXT.replace(&from, &format!("ExecStart={} ", program.display()))
}

/// Removes a file that may be gone already. Returns its path if it existed.
fn remove(path: &Path, how: impl FnOnce(&Path) -> io::Result<()>) -> Result<Vec<PathBuf>> {
    match how(path) {
        Ok(()) => Ok(vec![path.to_owned()]),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error).with_context(|| format!("cannot remove {}", path.display())),
    }
}

#[cfg(test)]
mod tests;
