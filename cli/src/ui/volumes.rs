//! The page of volumes, with the schedule of their backups and the copies that no task uses.

use anyhow::Result;
use maud::{Markup, html};
use swarmlet_core::backup_schedule::scheduled;
use swarmlet_core::model::{BackupSchedule, StackInstance, Timestamp, WalStatus};
use swarmlet_core::state::State;

use super::parts::{View, advice, state, steps, table};
use crate::output::{VolumeUsers, ago, bytes, counted, volume_copies};
use crate::top::model::Level;
use crate::values::shown_duration;

/// The schedule comes with the time by the cluster's clock.
pub(super) fn page(
    view: &View<'_>,
    schedule: &Result<Option<(BackupSchedule, Timestamp)>>,
    stacks: Vec<StackInstance>,
) -> Markup {
    let if_marked = match schedule {
        Ok(Some((schedule, _))) => format!("every {}", shown_duration(schedule.interval)),
        Ok(None) => "no destination".to_owned(),
        Err(_) => "unknown".to_owned(),
    };
    let wal = schedule
        .iter()
        .flatten()
        .flat_map(|(schedule, _)| schedule.wal.clone());
    html! {
        section #volumes { h1 { "Volumes" } (volume_table(view, &if_marked, wal.collect(), stacks)) }
        section #backups {
            h2 { "Scheduled backups" }
            @match schedule {
                Ok(Some((schedule, now))) => { (backups(view, schedule, *now)) }
                Ok(None) => {
                    p.card.quiet { (advice("Scheduled backups are off. To turn them on, run `swarmlet cluster update --backup-to s3://BUCKET/PREFIX`.")) }
                }
                Err(error) => { p.card.quiet { "Cannot read the schedule: " (format!("{error:#}")) } }
            }
        }
        (other_copies(&view.data.volumes))
    }
}

/// `if_marked` is the schedule of a volume with `x-backup`.
fn volume_table(
    view: &View<'_>,
    if_marked: &str,
    wal: Vec<WalStatus>,
    stacks: Vec<StackInstance>,
) -> Markup {
    let (lists, records) = (&view.data.lists, &view.data.volumes);
    let users = VolumeUsers {
        services: lists.services.clone(),
        tasks: lists.tasks.clone(),
        state: records.clone(),
        wal,
        planned: Vec::new(),
        now: view.now,
    };
    let services = State::restore(
        records.version(),
        None,
        Vec::new(),
        Vec::new(),
        lists.services.clone(),
        Vec::new(),
    );
    let services = services.with_stacks(stacks);
    let marked = scheduled(&services.with_volumes(records.volumes().cloned().collect()));
    let level = |state: &str| match state {
        "in use" | "unused" | "on several nodes" => Level::Good,
        "backing up" | "restoring" | "moving" | "loading" | "verifying" => Level::Busy,
        _ => Level::Bad,
    };
    let rows = html! {
        @for shown in records.volumes().map(|volume| users.shown(volume.clone())) {
            tr {
                th { (shown.name()) }
                td { (state(level(&shown.state), &shown.state)) }
                td { @if marked.contains_key(shown.name()) { (if_marked) } @else { "not included" } }
                td.wide {
                    @if let Some(backup) = &shown.volume.last_backup {
                        (view.ago(backup.at)) ", " (bytes(backup.bytes)) small { (backup.location) }
                    } @else { (state(Level::Busy, "none known")) }
                    @if !shown.restorable().is_empty() { small { "Restorable: " (shown.restorable()) } }
                }
                td { a href={ "hosts/" (shown.volume.node) } { (shown.volume.hostname) } }
                td { @for name in &shown.services { a href={ "services/" (name) } { (name) } " " } }
            }
        }
    };
    let headers = [
        "Volume",
        "State",
        "Backup schedule",
        "Last backup",
        "Host",
        "Services",
    ];
    table(&headers, &rows, "No service has a volume.")
}

fn backups(view: &View<'_>, schedule: &BackupSchedule, now: Timestamp) -> Markup {
    let next = schedule.next_set();
    let is_missing = schedule
        .observed
        .as_ref()
        .is_some_and(|destination| destination.missing.is_some());
    let row = html! {
        tr {
            td.wide { (schedule.destination) }
            td {
                "every " (shown_duration(schedule.interval))
                @if let Some(at) = &schedule.at { small { "at " (at.time) " (" (at.timezone) ")" } }
            }
            td { (counted(schedule.keep as usize, "set")) }
            td {
                @if let Some(good) = &schedule.last_good {
                    (view.ago(good.at)) ", " (bytes(good.bytes))
                    @if is_missing { small { (state(Level::Bad, "missing at the destination")) } }
                } @else { (state(Level::Busy, "none yet")) }
            }
            td { @if next > now { time title=(next) { "in " (ago(next.since(now)).to_lowercase()) } } @else { "due" } }
        }
    };
    html! {
        (table(&["Destination", "Schedule", "Keeps", "Last complete set", "Next set"], &row, ""))
        @if let Some(failure) = schedule.last_failure.as_ref().filter(|_| schedule.failures > 0) {
            div.card.problem.bad {
                strong { "The last backup failed " (view.ago(failure.at)) ": " } (advice(&failure.reason))
                (steps("fix the cause, then run `swarmlet cluster backups run`"))
            }
        }
    }
}

/// It gives no command to delete a copy, because the copy may have the only good data.
fn other_copies(volumes: &State) -> Markup {
    let mut copies = volume_copies(volumes);
    copies.retain(|copy| copy.is_spare);
    let rows = html! {
        @for copy in &copies {
            tr { th { (copy.name) } td { (copy.state) } td { a href={ "hosts/" (copy.node) } { (copy.hostname) } } }
        }
    };
    html! {
        section #copies hidden[copies.is_empty()] {
            div.heading {
                h2 { "Other volumes on the hosts" }
                small { "They also use disk space. NAME-before-TIME has the data from before a restore." }
            }
            (table(&["Volume", "State", "Host"], &rows, ""))
        }
    }
}
