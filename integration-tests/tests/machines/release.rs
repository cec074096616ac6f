//! The two releases of the test: their programs and their packages.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Result;
use swarmlet_integration_tests::{
    LAST_RELEASE,
    machines::{Laptop, Machine},
    released_program, swarmlet_binary, unpack_release,
};

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// A release whose program is the laptop's `swarmlet`.
pub(crate) struct Release<'a> {
    laptop: &'a Laptop,
    sources: PathBuf,
    pub(crate) version: &'static str,
}

impl<'a> Release<'a> {
    /// Installs the previous release on the laptop.
    pub(crate) fn previous(laptop: &'a Laptop) -> Result<Self> {
        let (commit, version) = LAST_RELEASE;
        let sources = laptop.directory().join("previous");
        unpack_release(commit, &sources)?;
        Self::install(laptop, &released_program(commit)?, sources, version)
    }

    /// Installs the program under test on the laptop.
    pub(crate) fn current(laptop: &'a Laptop) -> Result<Self> {
        let version = env!("CARGO_PKG_VERSION");
        Self::install(laptop, &swarmlet_binary()?, REPOSITORY.into(), version)
    }

    fn install(
        laptop: &'a Laptop,
        program: &Path,
        sources: PathBuf,
        version: &'static str,
    ) -> Result<Self> {
        // Every byte passes through an emulated `sshd`.
        laptop.done(&format!("strip -o swarmlet '{}'", program.display()))?;
        Ok(Self {
            laptop,
            sources,
            version,
        })
    }

    /// The text of a file in `packaging`.
    pub(crate) fn packaged(&self, name: &str) -> Result<String> {
        Ok(fs::read_to_string(
            self.sources.join("packaging").join(name),
        )?)
    }

    /// Builds the Debian package, and installs it with apt, which then runs needrestart.
    pub(crate) fn install_package(&self, machine: Machine<'_>) -> Result<()> {
        let package = self.laptop.done(&format!(
            "'{}/packaging/deb/build' swarmlet {}-1 packages -Znone",
            self.sources.display(),
            self.version
        ))?;
        machine.copy(Path::new(&package), "/var/tmp/swarmlet.deb")?;
        let said = machine.done(
            "DEBIAN_FRONTEND=noninteractive apt-get install --yes --quiet -o Dpkg::Use-Pty=0 /var/tmp/swarmlet.deb 2>&1",
        )?;
        eprintln!("{said}");
        Ok(())
    }
}
