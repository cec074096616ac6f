//! The page of one service.

use maud::{Markup, html};
use swarmlet_core::model::{Release, Served, Service, TaskState};
use swarmlet_proto::v1::{Event, ReadHistoryResponse};

use super::chart;
use super::parts::{View, image, state, steps, table};
use super::requests::{self, Requests, Selection};
use super::stacks::{addresses, stack_of};
use crate::output::without_digest;
use crate::top::services;

const EVENTS: usize = 15;

/// The steps of every task. They would push out the events that explain something.
const ROUTINE: [&str; 4] = ["create", "assign", "drain", "stop"];

/// The position of the latency bound that the comparison shows.
const SLOW: usize = 2;

pub(super) fn page(
    view: &View<'_>,
    service: &Service,
    history: &ReadHistoryResponse,
    failed: Option<&anyhow::Result<Requests>>,
    slow: Option<&anyhow::Result<Requests>>,
) -> Markup {
    let (line, spec) = (
        services::line(service, &view.data.lists, view.now),
        &service.spec,
    );
    let is_own = |id: &str| id == service.id.as_str();
    let is_object = |text: &String| text.split(['.', '=', ':']).next() == Some(&spec.name);
    let is_shown = |it: &Event| {
        is_own(&it.id)
            || (is_own(&it.service_id) && !ROUTINE.contains(&it.action.as_str()))
            || it.details.get("object").is_some_and(is_object)
    };
    html! {
        section #verdict {
            h1 { (spec.name) }
            p { (state(line.level, &line.state)) }
            @if let Some(text) = &line.advice { (steps(text)) }
            p.quiet {
                (line.tasks) " tasks"
                @for container in &spec.task.containers { " · " (without_digest(&container.image)) }
                @if let Some(stack) = stack_of(service) { " · stack " a href={ "stacks/" (stack) } { (stack) } }
            }
            p { (addresses(service)) }
            @if let Some(release) = service.undecided_release() { (comparison(view, service, release)) }
        }
        (chart::section(view, history, "all tasks"))
        section #tasks { h2 { "Tasks" } (view.tasks(|it| it.service == service.id)) }
        section #requests hidden[failed.is_none()] { @if let Some(failed) = failed { h2 { "Failed requests" } (requests::list(view, Selection::Failed, failed)) } }
        section #slow hidden[slow.is_none()] { @if let Some(slow) = slow { h2 { "Slow requests" } (requests::list(view, Selection::Slow, slow)) } }
        // The script fills this section, and leaves it alone when it refreshes the others.
        section #logs {
            div.heading {
                h2 { "Logs" }
                small role="status" {}
                select aria-label="Container" hidden[!spec.task.has_sidecars()] { @for name in spec.container_names() { option { (name) } } }
                input type="search" placeholder="Search (press /)" aria-label="Search the logs";
            }
            div.card.lines tabindex="0" role="region" aria-label="Log lines" {}
        }
        section {
            h2 { "Events" }
            (view.events(EVENTS, is_shown))
        }
    }
}

fn comparison(view: &View<'_>, service: &Service, release: &Release) -> Markup {
    let running = view
        .data
        .lists
        .tasks
        .iter()
        .filter(|it| it.service == service.id && it.status.state == TaskState::Running);
    let (old, new): (Vec<_>, Vec<_>) = running.partition(|it| service.is_outdated(it));
    let versions = [
        (
            "New",
            Some(&service.spec),
            new.len(),
            &release.counts.new,
            release.new_restarts,
        ),
        (
            "Old",
            service.previous_spec.as_deref(),
            old.len(),
            &release.counts.old,
            release.old_restarts,
        ),
    ];
    let share = |part: u64, whole: u64| match whole {
        0 => "-".to_owned(),
        _ => format!("{part} ({:.1}%)", 100.0 * part as f64 / whole as f64),
    };
    let rows = html! {
        @for (name, spec, tasks, served, restarts) in versions {
            tr {
                th { (name) }
                td { @if let Some(container) = spec.and_then(|it| it.task.container()) { (image(container)) } }
                td { (tasks) }
                td { (served.requests) }
                td.bad[served.errors > 0] { (share(served.errors, served.requests)) }
                td { (share(served.slower_than(SLOW), served.timed)) }
                td.bad[restarts > 0] { (restarts) }
            }
        }
    };
    let slow = format!("Slower than {}ms", Served::bound_ms(SLOW));
    html! {
        section #release {
            h2 { @if release.is_blue_green() { "Blue-green update" } @else { "Canary with " (release.percent) "% of the traffic" } }
            (table(&["Version", "Image", "Tasks", "Requests", "Errors", &slow, "Restarts"], &rows, ""))
        }
    }
}
