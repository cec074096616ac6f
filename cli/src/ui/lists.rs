//! The pages of a host, of volumes and of events.

use maud::{Markup, html};
use swarmlet_proto::v1::ReadHistoryResponse;

use super::chart;
use super::parts::{View, state, table};
use crate::output::usage::{cores, memory};
use crate::output::{VolumeUsers, bytes};
use crate::top::feed::Host;
use crate::top::hosts;
use crate::top::model::Level;

/// `swarmlet events` has the earlier ones.
const EVENTS: usize = 300;
const EVENTS_OF_HOST: usize = 15;

pub(super) fn host(view: &View<'_>, host: &Host, history: &ReadHistoryResponse) -> Markup {
    let ((text, level), id, about) = (
        hosts::state(host, view.now),
        &host.node.id,
        &host.node.description,
    );
    html! {
        section #verdict {
            h1 { (about.hostname) }
            p { (state(level, &text)) }
            p.quiet {
                (about.address) " · " (cores(about.resources.nano_cpus)) " cores · " (memory(about.resources.memory_bytes))
                " · swarmlet " (about.program_version)
            }
        }
        (chart::section(view, history))
        section #tasks { h2 { "Tasks" } (view.tasks(|it| it.node.as_ref() == Some(id))) }
        section { h2 { "Events" } (view.events(EVENTS_OF_HOST, |it| it.id == id.as_str() || it.node_id == id.as_str())) }
    }
}

pub(super) fn volumes(view: &View<'_>) -> Markup {
    let lists = &view.data.lists;
    let users = VolumeUsers {
        services: lists.services.clone(),
        tasks: lists.tasks.clone(),
        state: view.data.volumes.clone(),
        now: view.now,
    };
    let level = |state: &str| match state {
        "in use" | "unused" | "on several nodes" => Level::Good,
        "backing up" | "restoring" | "moving" | "loading" | "verifying" => Level::Busy,
        _ => Level::Bad,
    };
    let rows = html! {
        @for it in users.state.volumes().map(|it| users.shown(it.clone())) {
            tr {
                th { (it.volume.name) }
                td { (state(level(&it.state), &it.state)) }
                td.wide {
                    @if let Some(backup) = &it.volume.last_backup {
                        (view.ago(backup.at)) ", " (bytes(backup.bytes)) small { (backup.location) }
                    } @else { (state(Level::Busy, "none known")) }
                }
                td { a href={ "hosts/" (it.volume.node) } { (it.volume.hostname) } }
                td { @for name in &it.services { a href={ "services/" (name) } { (name) } " " } }
            }
        }
    };
    html! { h1 { "Volumes" } (table(&["Volume", "State", "Last backup", "Host", "Services"], &rows, "No service has a volume.")) }
}

pub(super) fn events(view: &View<'_>) -> Markup {
    html! { h1 { "Events" } (view.events(EVENTS, |_| true)) }
}
