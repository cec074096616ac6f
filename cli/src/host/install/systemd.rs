//! Calls systemd through `systemctl`.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

use crate::waiting::Wait;

/// Name of the daemon's unit.
pub(crate) const UNIT: &str = "swarmlet.service";

/// Whether systemd manages this machine (the check that `sd_booted(3)` describes).
pub(crate) fn runs() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

/// Runs `systemctl ARGS`.
///
/// # Errors
/// The command fails. Includes its output.
pub(crate) fn run(args: &[&str]) -> Result<()> {
    let _wait = Wait::open(format!("`systemctl {}`", args.join(" ")));
    let output = Command::new("systemctl")
        .args(args)
        .stdin(Stdio::null())
        .output()
        .context("cannot run systemctl")?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    bail!(
        "`systemctl {}` failed ({}): {}",
        args.join(" "),
        output.status,
        said.trim()
    )
}

/// Whether the daemon's unit is active.
pub(crate) fn is_active() -> bool {
    run(&["--quiet", "is-active", UNIT]).is_ok()
}
