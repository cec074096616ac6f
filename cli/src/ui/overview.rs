//! The first page: is anything wrong, and what comes next?

use maud::{Markup, html};
use swarmlet_proto::v1::ReadHistoryResponse;

use super::chart;
use super::parts::{View, advice, class, meter, state, steps, table};
use super::stacks::{self, addresses, stack_of};
use crate::output::counted;
use crate::top::feed::Lists;
use crate::top::hosts::{self, HostColumn};
use crate::top::model::{Level, summary};
use crate::top::problems::{self, Problem};
use crate::top::services::{self, ServiceLine};

/// The page of the host has the others.
const TASKS_PER_HOST: usize = 24;

const EVENTS: usize = 8;

pub(super) fn page(view: &View<'_>, history: &ReadHistoryResponse) -> Markup {
    let lists = &view.data.lists;
    let lines = services::lines(lists, view.now);
    html! {
        (verdict(view, &lines))
        (stacks::section(view))
        section #services { h2 { "Services" } (service_table(view, &lines)) }
        (chart::section(view, history, "all programs on all hosts"))
        section {
            h2 { "Hosts" }
            div.hosts { @for column in hosts::columns(&lists.nodes, &lists.tasks, view.now) { (host(view, &column)) } }
        }
        section { h2 { "Latest changes" } (view.events(EVENTS, |it| it.kind != "task")) }
    }
}

pub(super) fn service_table(view: &View<'_>, lines: &[ServiceLine]) -> Markup {
    let lists = &view.data.lists;
    let rows = html! {
        @for line in lines {
            @let service = lists.services.iter().find(|service| service.id == line.id);
            @let is_published = service.is_some_and(|service| !service.spec.ports.is_empty());
            tr {
                th {
                    a href={ "services/" (line.name) } { (line.name) }
                    // The table of stacks has the addresses of their services.
                    @if let Some(service) = service.filter(|service| stack_of(service).is_none()) { small { (addresses(service)) } }
                }
                // The cause of a trouble is at the top of the page.
                td { (state(line.level, line.state.split(':').next().unwrap_or_default())) }
                td { (line.tasks) }
                @for text in chart::traffic(lists.usage.services.get(&line.name).filter(|_| is_published)) { td { (text) } }
                td { (line.cpu) }
                td { (line.memory) }
            }
        }
    };
    let headers = [
        "Service", "State", "Tasks", "Requests", "Errors", "p95", "CPU", "Memory",
    ];
    table(
        &headers,
        &rows,
        "No services yet. Deploy a Compose file with `swarmlet stack deploy`.",
    )
}

/// The most important one is first.
fn problems_of(lists: &Lists, lines: &[ServiceLine]) -> Vec<Problem> {
    let mut problems = problems::all(lists);
    // Findings wait until a trouble has lasted, but the headline must agree with the table below it.
    for line in lines.iter().filter(|it| it.level != Level::Good) {
        if !problems
            .iter()
            .any(|it| it.service.as_ref() == Some(&line.name))
        {
            let (text, remedy) = (
                format!("{}: {}", line.name, line.state),
                line.advice.clone().unwrap_or_default(),
            );
            problems.push(Problem {
                // A service that keeps failing runs most of the time, and that is no change that ends by itself.
                level: if line.has_failed_recently {
                    Level::Bad
                } else {
                    line.level
                },
                is_outage: false,
                is_warning: line.has_failed_recently,
                text,
                remedy,
                service: Some(line.name.clone()),
            });
        }
    }
    problems.sort_by_key(|problem| (!problem.is_outage, problem.level));
    problems
}

fn verdict(view: &View<'_>, lines: &[ServiceLine]) -> Markup {
    let problems = problems_of(&view.data.lists, lines);
    let outages = problems.iter().filter(|problem| problem.is_outage).count();
    let (level, headline) = match problems.iter().filter(|it| it.level == Level::Bad).count() {
        count if outages > 0 => {
            let others = (count > outages).then(|| counted(count - outages, "other problem"));
            let parts = [counted(outages, "outage")].into_iter().chain(others);
            (Level::Bad, Vec::from_iter(parts).join(", "))
        }
        0 if view.trouble.is_some() => (Level::Busy, "The current state is unknown".to_owned()),
        0 if problems.is_empty() => (Level::Good, "Everything is running".to_owned()),
        0 => (
            Level::Busy,
            format!("{} to watch", counted(problems.len(), "change")),
        ),
        count if problems.iter().all(|problem| colour(problem) != Level::Bad) => {
            (Level::Busy, counted(count, "warning"))
        }
        count => (Level::Bad, counted(count, "problem")),
    };
    let (problems, changes): (Vec<_>, Vec<_>) = problems
        .iter()
        .partition(|problem| problem.level == Level::Bad);
    html! {
        section #verdict {
            h1.state.(class(level)) { (headline) }
            p.quiet { (summary(&view.data.lists)) }
            // The headline counts exactly these boxes.
            @for problem in problems { div.card.problem.(class(colour(problem))) { (description(problem)) } }
            ul.changes aria-label="Changes to watch" hidden[changes.is_empty()] {
                @for change in changes { li.state.busy { (description(change)) } }
            }
        }
    }
}

fn description(problem: &Problem) -> Markup {
    html! {
        @if problem.is_outage { strong { "Outage: " } }
        @if let Some(name) = &problem.service {
            a href={ "services/" (name) } { (name) } ": "
            (advice(problem.text.split_once(": ").map_or("", |(_, cause)| cause)))
        } @else { (advice(&problem.text)) }
        @if !problem.remedy.is_empty() { (steps(&problem.remedy)) }
    }
}

/// A warning must not look like an outage.
fn colour(problem: &Problem) -> Level {
    if problem.is_warning {
        Level::Busy
    } else {
        problem.level
    }
}

fn host(view: &View<'_>, host: &HostColumn) -> Markup {
    let lists = &view.data.lists;
    let is_ready = lists
        .nodes
        .iter()
        .any(|it| it.node.id == host.id && it.node.is_ready());
    let [requests, errors, _] =
        chart::traffic(lists.usage.nodes.get(host.id.as_str()).filter(|_| is_ready));
    html! {
        article.card {
            div.heading { h3 { a href={ "hosts/" (host.id) } { (host.name) } } span { (state(host.level, &host.state)) } }
            dl {
                @for (name, share) in [("CPU", host.cpu), ("Memory", host.memory)] {
                    dt { (name) }
                    dd {
                        @if let Some(used) = share.used.filter(|_| is_ready) {
                            (used) "%" span.quiet { " · " (share.reserved) "% reserved" } (meter(used, 100))
                        } @else { "-" }
                    }
                }
                dt { "Requests" }
                dd { (requests) @if requests != "-" { span.quiet { " · " (errors) " errors" } } }
            }
            p {
                @for (name, level) in host.tasks.iter().take(TASKS_PER_HOST) {
                    span.chip.(class(if is_ready { *level } else { Level::Bad })) { (name) } " "
                }
                @if host.tasks.len() > TASKS_PER_HOST { span.quiet { "+" (host.tasks.len() - TASKS_PER_HOST) " more" } }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use swarmlet_core::model::TaskState;

    use super::*;
    use crate::output::samples::{NOW, service, task};

    #[test]
    fn a_service_that_runs_between_two_failures_is_a_warning() {
        let web = service(1, "web", 1);
        let mut failed = task(&web, 1, 1, TaskState::Failed);
        failed.desired = TaskState::Shutdown;
        let lists = Lists {
            tasks: vec![failed, task(&web, 2, 1, TaskState::Running)],
            services: vec![web],
            ..Lists::default()
        };
        let problems = problems_of(&lists, &services::lines(&lists, NOW));
        let kinds = problems
            .iter()
            .map(|problem| (problem.level, problem.is_warning));
        assert_eq!(Vec::from_iter(kinds), [(Level::Bad, true)]);
    }
}
