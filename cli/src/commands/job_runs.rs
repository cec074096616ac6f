//! `service runs`, and what other commands say about jobs with triggers.

use anyhow::{Result, ensure};
use swarmlet_core::edit::ServiceEdit;

use super::now;
use crate::args::ServiceRunsArgs;
use crate::client::Client;
use crate::output::{Style, list, next_runs, print, run_rows};

/// The schema version that introduced triggers.
const TRIGGERS_SCHEMA: u32 = 2;

/// Prints the history of a job.
///
/// # Errors
/// The service does not exist, or has no triggers.
pub(super) async fn runs(args: &ServiceRunsArgs, client: &Client) -> Result<()> {
    let service = client.service(&args.service).await?;
    let name = &service.spec.name;
    ensure!(
        service.spec.is_triggered(),
        "service {name} has no schedule or manual trigger: to list its tasks, run `swarmlet service ps {name}`"
    );
    let tasks = client.tasks(service.id.as_str(), "").await?;
    let style = Style::of(&args.printed);
    print(&list(&run_rows(&service, &tasks, now()), style)?)?;
    if let Some(text) = next_runs(&service.spec, now()).filter(|_| style == Style::Table) {
        eprintln!("{text}");
    }
    Ok(())
}

/// Refuses triggers while a manager has version 0.1. It would drop them, and run the job at once.
///
/// # Errors
/// A manager is too old, or the nodes cannot be listed.
pub(super) async fn require_triggers(client: &Client) -> Result<()> {
    for (node, _) in client.nodes().await? {
        ensure!(
            node.manager.is_none() || node.description.schema >= TRIGGERS_SCHEMA,
            "schedules and manual triggers need a newer version of swarmlet on every node: upgrade node {}",
            node.description.hostname
        );
    }
    Ok(())
}

/// Says what an edit means for the runs of a job. Returns whether it did; there are then no tasks to wait for.
pub(super) async fn explain_edit(id: &str, edit: &ServiceEdit, client: &Client) -> bool {
    if !edit.force && edit.set.triggers.is_empty() {
        return false;
    }
    // The change has been made. If the service cannot be read now, the wait for it reports that.
    let Ok(service) = client.service(id).await else {
        return false;
    };
    let Some(times) = next_runs(&service.spec, now()) else {
        return false;
    };
    let name = &service.spec.name;
    if edit.force {
        eprintln!(
            "a run of job {name} was requested: to see its result, run `swarmlet service runs {name}`"
        );
    }
    if !edit.set.triggers.is_empty() {
        eprintln!("{times}");
    }
    true
}
