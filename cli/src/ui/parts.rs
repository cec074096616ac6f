//! The frame of every page, and the parts that several pages have.

use maud::{DOCTYPE, Markup, html};
use swarmlet_core::model::{
    ContainerSpec, RestartCondition, Service, ServiceSpec, Task, TaskState, Timestamp,
};
use swarmlet_proto::v1;

use super::feed::Data;
use crate::output::usage::{self, cores, memory, or_dash};
use crate::output::{ago, natural, title};
use crate::top::events::{event_line, time};
use crate::top::model::Level;
use crate::top::{hosts, services};

/// More ended tasks would hide the running ones.
const ENDED_TASKS: usize = 5;

/// What a page is made of.
pub(super) struct View<'a> {
    pub(super) data: &'a Data,
    /// Why the data is stale.
    pub(super) trouble: Option<String>,
    /// After the token.
    pub(super) path: String,
    /// The name and the milliseconds of the charts' range.
    pub(super) range: (&'static str, u64),
    pub(super) now: Timestamp,
}

impl View<'_> {
    pub(super) fn document(&self, token: &str, title: &str, content: &Markup) -> String {
        let page = html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    base href={ "/" (token) "/" };
                    title { (title) " · swarmlet" }
                    link rel="icon" href="icon.svg";
                    link rel="stylesheet" href="page.css";
                    script type="module" src="page.js" {}
                }
                body {
                    header {
                        b { img src="icon.svg" alt=""; "swarmlet" }
                        nav {
                            @for (path, name) in [("", "Overview"), ("requests", "Failed requests"), ("volumes", "Volumes"), ("events", "Events")] {
                                a href={ "./" (path) } aria-current=[(self.path == path).then_some("page")] { (name) }
                            }
                        }
                        small { "Read at " (time(self.data.at)) " UTC" }
                    }
                    p #stale role="status" hidden[self.trouble.is_none()] {
                        b { "This data is stale. " } span { (advice(self.trouble.as_deref().unwrap_or_default())) }
                    }
                    main { (content) }
                }
            }
        };
        page.into_string()
    }

    pub(super) fn ago(&self, at: Timestamp) -> Markup {
        html! { time title=(at) { (ago(self.now.since(at)).to_lowercase()) " ago" } }
    }

    /// The latest events that pass a filter, newest first.
    pub(super) fn events(&self, count: usize, is_shown: impl Fn(&v1::Event) -> bool) -> Markup {
        let events = Vec::from_iter(
            self.data
                .events
                .iter()
                .rev()
                .filter(|it| is_shown(it))
                .take(count),
        );
        html! {
            ol.card.events {
                @for event in &events {
                    @let (text, level) = event_line(event);
                    li.bad[level == Level::Bad] { (self.ago(Timestamp(event.at_ms))) span { (advice(&text)) } }
                }
                @if events.is_empty() { li.quiet { "No recent events." } }
            }
        }
    }

    /// The tasks that pass a filter: the running ones with each of their containers, and then the last ended ones.
    pub(super) fn tasks(&self, is_shown: impl Fn(&Task) -> bool) -> Markup {
        let lists = &self.data.lists;
        let (mut live, mut ended): (Vec<&Task>, Vec<&Task>) = lists
            .tasks
            .iter()
            .filter(|it| is_shown(it))
            .partition(|it| it.is_live());
        live.sort_by(|a, b| natural(&a.name(), &b.name()));
        ended.sort_by_key(|it| std::cmp::Reverse(it.status.at));
        let nodes = || lists.nodes.iter().map(|it| &it.node);
        let used = usage::rows(live.iter().copied(), nodes(), &lists.usage);
        let has_old_tasks = |service: &&Service| {
            let mut own = lists.tasks.iter().filter(|task| task.service == service.id);
            own.any(|task| task.is_live() && task.is_member() && service.is_outdated(task))
        };
        let with_old_tasks = Vec::from_iter(
            lists
                .services
                .iter()
                .filter(has_old_tasks)
                .map(|service| service.id.clone()),
        );
        let rows = html! {
            @for task in live.iter().chain(ended.iter().take(ENDED_TASKS)) {
                @let node = nodes().find(|it| task.node.as_ref() == Some(&it.id));
                @let service = lists.services.iter().find(|service| service.id == task.service);
                @let changing = service.filter(|service| service.undecided_release().is_some() || with_old_tasks.contains(&service.id));
                @for part in task.parts().take(if task.is_live() { usize::MAX } else { 1 }) {
                    tr.quiet[!task.is_live()] {
                        th {
                            a href={ "services/" (task.service_name) } { (part.name()) }
                            @if let Some(role) = service.and_then(|service| service.shown_role(task, node)) {
                                " " span.chip { (role) }
                            }
                            @if let Some(service) = changing.filter(|_| task.is_live()) {
                                " " span.chip { (if service.is_outdated(task) { "old" } else { "new" }) }
                            }
                        }
                        td.wide {
                            @if services::has_failed(task) { (state(Level::Bad, &task.status.state.to_string())) }
                            @else if service.is_some_and(|service| has_crashed(&service.spec, task)) {
                                (state(Level::Bad, "exited: exit code 0, but the service should keep running"))
                            }
                            @else if !task.is_live() { (task.status.state) }
                            @else if node.is_some_and(|it| !it.is_ready()) { (state(Level::Bad, "host lost")) }
                            @else { (state(hosts::of(task), &task.status.state.to_string())) }
                            @if let Some(error) = &task.status.error { small { (error) } }
                        }
                        td { @if let Some(node) = node { a href={ "hosts/" (node.id) } { (node.description.hostname) } } }
                        td { @if let Some(container) = part.spec.container() { (image(container)) } }
                        @if let Some(it) = used.iter().find(|it| it.id == task.id.as_str() && it.name == part.name()) {
                            td { (amount(it.nano_cpus, it.reservations.nano_cpus, it.limits.nano_cpus, cores)) }
                            td { (amount(it.memory_bytes, it.reservations.memory_bytes, it.limits.memory_bytes, memory)) }
                        } @else { td {} td {} }
                        td { (self.ago(task.status.at)) }
                    }
                }
            }
        };
        table(
            &["Task", "State", "Host", "Image", "CPU", "Memory", "Changed"],
            &rows,
            "No tasks.",
        )
    }
}

/// Whether a container that should keep running has exited with code 0. Docker calls this state `complete`.
fn has_crashed(service: &ServiceSpec, task: &Task) -> bool {
    let is_restarted = task.spec.restart.condition() == RestartCondition::Any;
    task.status.state == TaskState::Complete && is_restarted && !service.mode.is_job()
}

/// The versions of an image often share a tag, so its ID or its digest goes below the name.
pub(super) fn image(container: &ContainerSpec) -> Markup {
    let (name, digest) = container
        .image
        .split_once("@sha256:")
        .unwrap_or((&container.image, ""));
    html! {
        (name)
        @if let Some(content) = &container.stored_image { small { (content.id().short()) } }
        @else if !digest.is_empty() { small { (format!("{digest:.12}")) } }
    }
}

/// A table that scrolls in a narrow window.
pub(super) fn table(headers: &[&str], rows: &Markup, if_empty: &str) -> Markup {
    html! {
        @if rows.0.is_empty() { p.card.quiet { (advice(if_empty)) } }
        @else {
            div.card.table tabindex="0" {
                table { thead { tr { @for header in headers { th scope="col" { (header) } } } } tbody { (rows) } }
            }
        }
    }
}

/// A word with a coloured mark. A cause after a colon goes below it.
pub(super) fn state(level: Level, text: &str) -> Markup {
    let (word, cause) = text.split_once(": ").unwrap_or((text, ""));
    html! { span.state.(class(level)) { (word) } @if !cause.is_empty() { small { (cause) } } }
}

pub(super) fn class(level: Level) -> &'static str {
    match level {
        Level::Bad => "bad",
        Level::Busy => "busy",
        Level::Good => "good",
    }
}

/// A text with commands between backticks.
pub(super) fn advice(text: &str) -> Markup {
    html! { @for (position, part) in text.split('`').enumerate() { @if position % 2 == 1 { code { (part) } } @else { (part) } } }
}

/// An advice, with each step in a row.
pub(super) fn steps(text: &str) -> Markup {
    html! {
        ul.steps {
            @for step in crate::advice::steps(text) {
                li { (advice(&title(step.text))) @if let Some(command) = step.command { ": " code { (command) } } }
            }
        }
    }
}

pub(super) fn meter(value: u64, most: u64) -> Markup {
    let percent = (100.0 * value as f64 / most as f64).round();
    html! { svg.meter.bad[percent >= 90.0] aria-hidden="true" { rect width={ (percent) "%" } height="4" {} } }
}

fn amount(used: Option<u64>, reserved: u64, limit: u64, unit: fn(u64) -> String) -> Markup {
    html! {
        (or_dash(used, unit))
        @if limit > 0 { span.quiet { " of " (unit(limit)) } (meter(used.unwrap_or(0), limit)) }
        @if reserved > 0 { small { (unit(reserved)) " reserved" } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_shows_the_start_of_its_digest() {
        let shown = |name: String| {
            image(&ContainerSpec {
                image: name,
                ..ContainerSpec::default()
            })
            .into_string()
        };
        let digest = "0123456789abcdef".repeat(4);
        assert_eq!(
            shown(format!("web:latest@sha256:{digest}")),
            "web:latest<small>0123456789ab</small>"
        );
        assert_eq!(shown("web:latest".to_owned()), "web:latest");
    }
}
