//! One virtual machine, as its administrator sees it.

use std::{fs::File, net::Ipv4Addr, path::Path, process::Command};

use anyhow::{Context, Result};

use super::{LIMIT, Laptop, eventually, rack};
use crate::{Image, Output, wait_until};

/// A machine that a [`Laptop`] reaches.
#[derive(Clone, Copy)]
pub struct Machine<'a> {
    laptop: &'a Laptop,
    number: u8,
}

impl<'a> Machine<'a> {
    pub(super) fn new(laptop: &'a Laptop, number: u8) -> Self {
        Self { laptop, number }
    }

    /// The host name, which the laptop's `ssh` knows as well.
    #[must_use]
    pub fn name(&self) -> String {
        rack::name(self.number)
    }

    /// The address on the switch.
    #[must_use]
    pub fn address(&self) -> Ipv4Addr {
        rack::address(self.number)
    }

    /// Runs a line of shell as root.
    ///
    /// # Errors
    ///
    /// If it does not end in time. A line that fails returns an [`Output`] with its exit code.
    pub fn run(&self, line: &str) -> Result<Output> {
        let output = self.laptop.finish(self.command(line))?;
        Ok(Output {
            command: format!("{}: {line}", self.name()),
            ..output
        })
    }

    /// Runs a line of shell that must succeed, and returns its standard output without the last newline.
    ///
    /// # Errors
    ///
    /// If it fails, with all its output.
    pub fn done(&self, line: &str) -> Result<String> {
        Ok(self.run(line)?.success()?.trim_end().to_owned())
    }

    /// Copies a file of the laptop to the machine.
    ///
    /// # Errors
    ///
    /// If the file cannot be read or written.
    pub fn copy(&self, from: &Path, to: &str) -> Result<()> {
        self.feed(from, &format!("cat >{}", quoted(to)))
    }

    /// Imports an image into the machine's engine.
    ///
    /// # Errors
    ///
    /// If the image cannot be written, or the engine refuses it.
    pub fn import(&self, image: &Image) -> Result<()> {
        let archive = self.laptop.directory().join(self.name() + ".tar");
        image.write_archive(&archive)?;
        let words: Vec<_> = image
            .import_arguments()?
            .iter()
            .map(|word| quoted(word))
            .collect();
        self.feed(&archive, &format!("docker {}", words.join(" ")))
    }

    /// Waits until systemd has started all units.
    ///
    /// # Errors
    ///
    /// If a unit has failed.
    pub fn wait_for_units(&self) -> Result<()> {
        eventually("a login", || self.done("true"))?;
        self.done("systemctl is-system-running --wait || { systemctl --failed; exit 1; }")
            .map(drop)
    }

    /// How often the machine has booted.
    ///
    /// # Errors
    ///
    /// If its console cannot be read.
    pub fn boots(&self) -> Result<usize> {
        rack::boots(self.laptop.directory(), self.number)
    }

    /// Shuts the machine down in order, and waits until it has booted again.
    ///
    /// # Errors
    ///
    /// If the machine does not come back, or a unit fails.
    pub fn reboot(&self) -> Result<()> {
        let before = self.boots()?;
        // The delay lets `ssh` end first.
        self.done("systemd-run --quiet --on-active=2 systemctl reboot")?;
        wait_until(LIMIT, &format!("a boot of {}", self.name()), || {
            Ok((self.boots()? > before).then_some(()))
        })?;
        self.wait_for_units()
    }

    /// Runs a line of shell with a file of the laptop as its standard input.
    fn feed(&self, file: &Path, line: &str) -> Result<()> {
        let file = File::open(file).with_context(|| format!("cannot read {}", file.display()))?;
        let mut command = self.command(line);
        command.stdin(file);
        self.laptop.finish(command)?.success().map(drop)
    }

    fn command(&self, line: &str) -> Command {
        let as_root = format!("sudo sh -ec {}", quoted(line));
        self.laptop.command(&["ssh", &self.name(), &as_root])
    }
}

fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}
