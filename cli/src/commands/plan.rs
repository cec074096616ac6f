//! Asks the leader for the effects of changes: `--dry-run` prints them, and `stack deploy` checks that none is refused.

use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::{Result, ensure};
use prost::Message;
use swarmlet_proto::v1::planned_change::Change;
use swarmlet_proto::{REQUEST_LIMIT_BYTES, v1};

use super::warn;
use crate::args::{DryRunFlags, Format};
use crate::client::{Client, call};
use crate::output::{PlanRow, list, print};

/// Exit code if something would change.
const CHANGES: u8 = 1;

/// The size of a request that checks many services. A single service may be larger.
const PART_BYTES: usize = REQUEST_LIMIT_BYTES / 2;

/// Prints the effects of the changes. The exit code tells whether there are any.
///
/// # Errors
/// One of the changes would be refused, or the cluster cannot be reached.
pub(super) async fn show(
    changes: Vec<Change>,
    flags: &DryRunFlags,
    client: &Client,
) -> Result<ExitCode> {
    show_stack(None, changes, &BTreeSet::new(), flags, client).await
}

/// What a plan needs to know about a stack besides its changes.
pub(super) struct PlannedStack {
    pub(super) name: String,
    pub(super) is_preview: bool,
    /// Only the build can tell whether its image changes.
    pub(super) builds: bool,
    /// The change of its expiry.
    pub(super) step: Option<v1::PlanStep>,
}

/// As [`show`]. With a stack, the changes are one deployment. `told` are the warnings that the user has seen.
///
/// # Errors
/// As [`show`].
pub(super) async fn show_stack(
    stack: Option<PlannedStack>,
    changes: Vec<Change>,
    told: &BTreeSet<String>,
    flags: &DryRunFlags,
    client: &Client,
) -> Result<ExitCode> {
    let request = v1::PlanRequest {
        stack: stack.as_ref().map(|stack| stack.name.clone()),
        is_preview: stack.as_ref().is_some_and(|stack| stack.is_preview),
        changes: changes.into_iter().map(planned).collect(),
        only_check: false,
    };
    ensure!(
        request.changes.len() == 1 || request.encoded_len() <= REQUEST_LIMIT_BYTES,
        "the changes are {} KiB, but --dry-run accepts at most {} KiB: split them, or apply them without --dry-run",
        request.encoded_len().div_ceil(1024),
        REQUEST_LIMIT_BYTES >> 10
    );
    let mut plan = call(client.control().plan(request)).await?;
    plan.warnings.retain(|text| !told.contains(text));
    let builds = stack.as_ref().is_some_and(|stack| stack.builds);
    plan.steps.splice(..0, stack.and_then(|stack| stack.step));
    if builds && plan.steps.is_empty() {
        warn(&plan.warnings);
        eprintln!("Nothing else would change.");
        return Ok(ExitCode::from(CHANGES));
    }
    report(plan, flags)
}

/// Prints a plan. The exit code tells whether it has steps.
///
/// # Errors
/// The output cannot be written.
pub(super) fn report(plan: v1::PlanResponse, flags: &DryRunFlags) -> Result<ExitCode> {
    warn(&plan.warnings);
    if let Some(number) = plan.restores {
        eprintln!("The stack would roll back to deployment {number}.");
    }
    if plan.steps.is_empty() {
        eprintln!("Nothing would change.");
        return Ok(ExitCode::SUCCESS);
    }
    let rows: Vec<PlanRow> = plan.steps.into_iter().map(PlanRow::from).collect();
    let format = flags.format.unwrap_or(Format::Table);
    print(&list(&rows, format.into())?)?;
    if plan.cut_short {
        eprintln!("WARNING: the plan is incomplete: further changes would follow");
    }
    eprintln!("This is a plan. Nothing was changed.");
    Ok(ExitCode::from(CHANGES))
}

/// Checks that the cluster would accept all changes. `first` are those on which the services depend: their networks and
/// files, and the services whose ports they get.
///
/// # Errors
/// One of the changes would be refused. Nothing was changed.
pub(super) async fn check(
    first: Vec<Change>,
    services: Vec<Change>,
    client: &Client,
) -> Result<()> {
    let first: Vec<_> = first.into_iter().map(planned).collect();
    let services = services.into_iter().map(planned);
    for changes in parts(&first, services, PART_BYTES) {
        let request = v1::PlanRequest {
            changes,
            only_check: true,
            stack: None,
            is_preview: false,
        };
        call(client.control().plan(request)).await?;
    }
    Ok(())
}

/// Distributes changes among requests of limited size. There is at least one.
pub(super) fn in_parts(changes: impl Iterator<Item = Change>) -> Vec<Vec<v1::PlannedChange>> {
    parts(&[], changes.map(planned), PART_BYTES)
}

fn planned(change: Change) -> v1::PlannedChange {
    v1::PlannedChange {
        change: Some(change),
    }
}

/// Distributes services among requests of limited size. Each of them also has the changes in `first`.
fn parts(
    first: &[v1::PlannedChange],
    services: impl Iterator<Item = v1::PlannedChange>,
    most: usize,
) -> Vec<Vec<v1::PlannedChange>> {
    let common: usize = first.iter().map(Message::encoded_len).sum();
    let (mut parts, mut part, mut size) = (Vec::new(), first.to_vec(), common);
    for service in services {
        let bytes = service.encoded_len();
        if size > common && size + bytes > most {
            parts.push(std::mem::replace(&mut part, first.to_vec()));
            size = common;
        }
        size += bytes;
        part.push(service);
    }
    parts.push(part);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_stacks_are_checked_in_parts() {
        let removal = |id: &str| {
            planned(Change::RemoveService(v1::RemoveServiceRequest {
                id: id.to_owned(),
                allow_unguarded: false,
            }))
        };
        let check = |services: &[&str], expected: &[&[&str]]| {
            // Each change has five bytes and its text.
            let services = services.iter().map(|id| removal(id));
            let parts = parts(&[removal("first")], services, 30);
            let expected: Vec<Vec<_>> = expected
                .iter()
                .map(|part| part.iter().map(|id| removal(id)).collect())
                .collect();
            assert_eq!(parts, expected);
        };
        check(&[], &[&["first"]]);
        check(&["a", "b", "c"], &[&["first", "a", "b", "c"]]);
        check(
            &["a", "b", "c", "d", "e"],
            &[&["first", "a", "b", "c"], &["first", "d", "e"]],
        );
        let large = "a service that is larger than a part";
        check(
            &["a", large, "b"],
            &[&["first", "a"], &["first", large], &["first", "b"]],
        );
    }
}
