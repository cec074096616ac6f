//! Virtual machines with Debian 13: their own kernel, systemd, AppArmor, Docker and sshd.
//!
//! A [`Rack`] runs the emulators, in a network namespace that has a bridge and no route. A [`Laptop`] is
//! plugged into that bridge, and reaches each [`Machine`] with `ssh`. The two may belong to different
//! processes, so that a test can be changed and run again without another boot: see `src/bin/machines.rs`.
//!
//! An emulated processor is many times slower than a real one. Limits are long, and no time is measured.

mod laptop;
mod machine;
mod rack;

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::Result;

pub use laptop::Laptop;
pub use machine::Machine;
pub use rack::{Rack, USUAL_MEMORY_MIB, arm64_program};

/// Limit of every command and every wait. A boot takes up to 7 minutes on a busy computer.
pub const LIMIT: Duration = Duration::from_secs(20 * 60);

/// A login keeps an emulated processor busy for a second or two.
const PAUSE: Duration = Duration::from_secs(10);

/// Repeats `check` until it succeeds, with pauses that leave the machines time to work.
///
/// # Errors
///
/// The last error of `check`, once [`LIMIT`] has passed.
pub fn eventually<T>(what: &str, mut check: impl FnMut() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    let mut printed = String::new();
    loop {
        match check() {
            Err(error) if started.elapsed() < LIMIT => {
                let reason = format!("{error:#}");
                if reason != printed {
                    eprintln!("waiting for {what}: {reason}");
                    printed = reason;
                }
            }
            Err(error) => return Err(error.context(format!("timed out after {LIMIT:?}: {what}"))),
            Ok(value) => return Ok(value),
        }
        thread::sleep(PAUSE);
    }
}
