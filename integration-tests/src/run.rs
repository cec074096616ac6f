//! One run of the harness: its directory, its reaper, and its cleanup.

use std::{
    fs,
    io::PipeWriter,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
    time::Instant,
};

use anyhow::{Context, Result};

use crate::{Namespace, Process, cleanup, sibling_binary};

/// The directory and the reaper of one run. Dropping this removes everything.
#[derive(Debug)]
pub struct Run {
    pub(crate) name: String,
    pub(crate) directory: PathBuf,
    reaper: Child,
    /// Closes when this process ends, which tells the reaper to clean up.
    alive: Option<PipeWriter>,
}

impl Run {
    /// Creates the directory and starts the reaper.
    ///
    /// # Errors
    ///
    /// If `test-reaper` has not been built.
    pub fn begin() -> Result<Self> {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        let pid = rustix::process::getpid();
        let own = Process::read(pid).context("cannot read the own process in /proc")?;
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let name = format!("{}-{}-{number}", pid.as_raw_nonzero(), own.start_time);
        let directory = cleanup::runs_directory().join(&name);
        fs::create_dir_all(&directory)?;
        let (reader, writer) = std::io::pipe()?;
        // A separate process group, so that neither Ctrl-C nor a test runner that kills its group
        // ends the reaper.
        let reaper = Command::new(sibling_binary("test-reaper")?)
            .arg(&directory)
            .stdin(Stdio::from(reader))
            .process_group(0)
            .spawn()
            .context("cannot start test-reaper")?;
        Ok(Self {
            name,
            directory,
            reaper,
            alive: Some(writer),
        })
    }

    /// Creates namespaces without an engine. Drop the run first: it finds processes by their namespaces.
    ///
    /// # Errors
    ///
    /// Without root.
    pub fn namespace(&self, name: &str) -> Result<Namespace> {
        Namespace::create(&self.name, name, &self.directory.join(name))
    }

    /// The directory with all files of this run.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        let mut clock = Clock::start();
        if let Err(error) = cleanup::remove_run(&self.directory) {
            eprintln!("hosts: {error:#}");
        }
        drop(self.alive.take());
        if let Err(error) = self.reaper.wait() {
            eprintln!("hosts: cannot wait for test-reaper: {error}");
        }
        clock.lap("clean-up");
    }
}

/// Prints the duration of each step, to make a slow harness visible.
pub(crate) struct Clock(Instant);

impl Clock {
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }

    pub(crate) fn lap(&mut self, step: &str) {
        eprintln!("hosts: {step}: {:.2} s", self.0.elapsed().as_secs_f64());
        self.0 = Instant::now();
    }
}
