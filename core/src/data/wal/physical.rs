//! The *physical* restore: a database goes back in its own history, and the replayed directory becomes its volume.
//!
//! ```text
//! the database serves ──────────────────────────────────────────────────────────▶ hold ─▶ install ─▶ it starts
//!    job starts ─▶ platform? ─▶ replay ─▶ present passwords ─▶ trial start ─▶ job stops
//!                      └──────── misfit: the operation is aborted, and a dump is restored ◀──┘
//! ```
//!
//! The job is a [loader](crate::operations::loader) that only waits for scripts. It has the service's own image, user,
//! variables and mounts, so the files get the layout that the service expects. The invariants and failures of loaders and
//! [operations](crate::operations) hold unchanged. `manager/src/volumes/wal/physical.rs` drives it.
//!
//! # Invariants
//!
//! - The files were last opened, and cleanly closed, by the programs that will run them.
//! - These programs have the *platform* of the base: its major version, architecture and collations. With others, indexes
//!   would be corrupt without any sign.
//! - The result has a timeline that no archive has, and names its [origin](super::Origin).

use super::replay::await_scripts;
use crate::model::{Operation, Resources, ServiceSpec};
use crate::operations::Refused;
use crate::operations::loader::Loader;
use crate::state::State;

/// Begins the lines `platform KEY TEXT` of the scripts.
const PLATFORM: &str = "platform ";

/// The job in which the files are made.
///
/// # Errors
/// As for any loader.
pub fn job(loader: &Loader, state: &State, operation: &Operation) -> Result<ServiceSpec, Refused> {
    let mut job = loader.job(state, operation)?;
    // The database still has its own reservation, which may fill the node.
    job.task.resources.reservations = Resources::default();
    job.task.containers.iter_mut().for_each(await_scripts);
    Ok(job)
}

/// Why the target of an operation cannot use the files of a base, as far as is known before the job starts.
#[must_use]
pub fn obstacle(
    state: &State,
    operation: &Operation,
    architecture: &str,
    description: &str,
) -> Option<String> {
    if platform(description).next().is_none() {
        return Some("an earlier version of swarmlet has made the base".to_owned());
    }
    let target = &state.node(operation.target.as_ref()?)?.description;
    (target.platform.arch != architecture).then(|| {
        format!(
            "the base was made on {architecture}, and {} has {}",
            target.hostname, target.platform.arch
        )
    })
}

/// The first difference between the description of a base and what a script has `found` in the job.
#[must_use]
pub fn misfit(description: &str, found: &str) -> Option<String> {
    platform(found).find_map(|(key, present)| {
        let known = platform(description).find(|(own, _)| *own == key);
        let earlier = known.map_or("no record of it", |(_, text)| text);
        (earlier != present)
            .then(|| format!("the service has {present}, and the base has {earlier}"))
    })
}

fn platform(output: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = output.lines();
    lines.filter_map(|line| line.strip_prefix(PLATFORM)?.split_once(' '))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_known_and_equal_platform_fits() {
        let base = "user app\nplatform version PostgreSQL 17\nplatform libc glibc 2.36\n";
        for (found, expected) in [
            ("platform version PostgreSQL 17\nunlogged a", None),
            (
                "platform version PostgreSQL 17\nplatform libc glibc 2.41",
                Some("the service has glibc 2.41, and the base has glibc 2.36"),
            ),
            (
                "platform collations collations 1",
                Some("the service has collations 1, and the base has no record of it"),
            ),
        ] {
            assert_eq!(misfit(base, found).as_deref(), expected);
        }
    }
}
