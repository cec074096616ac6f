//! Prints lists of tasks for `service ps` and `node ps`.

use std::collections::BTreeMap;

use anyhow::Result;
use swarmlet_core::model::{Node, NodeId, Service, Task, TaskState};
use swarmlet_core::stop_signal;

use super::{now, passes};
use crate::args::{Filter, TaskListFlags};
use crate::output::{IdLength, Style, TaskRow, list, long_errors, print, tasks_by_slot};

/// Prints tasks; `services` are the services of the tasks.
pub(super) fn print_tasks(
    tasks: Vec<Task>,
    nodes: &BTreeMap<NodeId, Node>,
    services: &[Service],
    flags: &TaskListFlags,
) -> Result<()> {
    let length = if flags.no_trunc {
        IdLength::Full
    } else {
        IdLength::Short
    };
    let node_of = |task: &Task| nodes.get(task.node.as_ref()?);
    let notes = services.iter();
    let notes =
        Vec::from_iter(notes.filter_map(|service| stop_signal::note(service, &tasks, node_of)));
    let (mut rows, style) = (
        tasks_by_slot(tasks, nodes, services, now(), length),
        Style::of(&flags.list),
    );
    rows.iter_mut()
        .filter(|_| flags.no_resolve)
        .for_each(|row| row.show_identifiers());
    if matches!(style, Style::Template(template) if !template.is_table()) {
        rows.iter_mut().for_each(TaskRow::hide_branch);
    }
    print(&list(&rows, style)?)?;
    match (style, length) {
        // Scripts search this output for whole errors.
        (Style::Table, IdLength::Full) => print(&long_errors(&rows))?,
        (Style::Table, IdLength::Short) => eprint!("{}", long_errors(&rows)),
        (Style::Ids | Style::Json | Style::Template(_), _) => return Ok(()),
    }
    for note in notes {
        eprintln!("note: {note}");
    }
    Ok(())
}

/// Keeps only the tasks that match the filters `id`, `name`, `node` and `desired-state`.
pub(super) fn filter_tasks(
    tasks: &mut Vec<Task>,
    filters: &[Filter],
    nodes: &BTreeMap<NodeId, Node>,
) {
    tasks.retain(|task| {
        passes(filters, |key, value| match key {
            "id" => task.id.as_str().starts_with(value),
            "name" => task.name().starts_with(value),
            "node" => task.node.as_ref().is_some_and(|id| {
                let hostname = nodes.get(id).map(|node| node.description.hostname.as_str());
                id.as_str().starts_with(value) || hostname == Some(value)
            }),
            // Docker has three values: for tasks that must run, for tasks that are prepared
            // for later, and for tasks that must end.
            _ => match value {
                "running" => task.desired == TaskState::Running,
                "accepted" | "ready" => task.desired < TaskState::Running,
                "shutdown" => task.desired > TaskState::Running,
                other => task.desired.to_string() == other,
            },
        })
    });
}
