//! The plan that `reboot` prints before it asks.

use anyhow::{Result, anyhow, bail};
use futures_util::future::join_all;
use swarmlet_core::model::{Availability, Node, printable};
use swarmlet_core::reboot::{
    BootFacts, ClusterView, Obstacle, RebootOptions, Run, Turn, before_drain, impacts,
    is_single_node,
};
use swarmlet_core::state::State;

use super::Hosts;
use crate::commands::now;
use crate::output::columns;
use crate::output::finding::Finding;

/// Refuses a run that would only wait for a repair.
pub(super) fn check(run: &Run, view: &ClusterView) -> Result<()> {
    run.clone().next(view, now())?;
    // What an unfinished turn has taken down returns with that turn.
    if view.state.nodes().any(|node| Turn::of(node).is_some()) {
        return Ok(());
    }
    for node in pending(run, &view.state) {
        if let Some(obstacle) =
            before_drain(view, node).filter(|obstacle| !matches!(obstacle, Obstacle::Activity(_)))
        {
            let (name, advice) = (
                &node.description.hostname,
                obstacle.advice().unwrap_or_default(),
            );
            bail!("nothing was changed, because the reboot of {name} needs {obstacle}: {advice}");
        }
    }
    Ok(())
}

/// Refuses to drain an instance that its group would then terminate.
pub(super) async fn check_groups(run: &Run, state: &State, hosts: &Hosts) -> Result<()> {
    let instances = pending(run, state)
        .into_iter()
        .filter(|node| node.lifecycle.instance.is_some());
    let checks = instances.map(async |node| {
        (
            node,
            super::host::terminating_group(&hosts[&node.id].ssh).await,
        )
    });
    for (node, checked) in join_all(checks).await {
        let name = &node.description.hostname;
        let finding = checked.map_err(|failure| {
            anyhow!("nothing was changed, because {name} cannot be checked: {failure}")
        })?;
        if let Some(Finding { found, remedy, .. }) = finding {
            bail!(
                "nothing was changed, because {name} would be terminated: {found}; first run `{remedy}`"
            );
        }
    }
    Ok(())
}

pub(super) fn text(run: &Run, state: &State, hosts: &Hosts, options: &RebootOptions) -> String {
    let rows = run.hosts().iter().filter_map(|host| {
        let node = state.node(&host.node)?;
        Some(vec![
            hosts[&host.node].ssh.to_string(),
            node.description.hostname.clone(),
            work(run, state, node, host),
        ])
    });
    let table = columns(&["HOST", "NODE", "PLAN"], &rows.collect::<Vec<_>>());
    let pending = pending(run, state);
    let mut notes: Vec<_> = impacts(state, &pending)
        .iter()
        .map(ToString::to_string)
        .collect();
    for node in pending {
        let (name, host) = (&node.description.hostname, &hosts[&node.id]);
        if host.facts.boot_id == options.own_boot_id {
            notes.push(format!("This command runs on {name}, and ends with its reboot: repeat it afterwards to finish"));
        }
        if !host.starts_at_boot {
            notes.push(format!("WARNING: systemd does not start swarmlet when {name} boots: on that host, run `sudo swarmlet install`"));
        }
        let movable = state
            .tasks_on(&node.id)
            .filter(|task| task.volumes().is_empty() && !is_single_node(state));
        let losses = movable.flat_map(|task| swarmlet_core::losses::unnamed_data(task, node));
        notes.extend(losses.map(|loss| format!("WARNING: {}", loss.text)));
    }
    let unlisted = state.nodes().filter(|node| !hosts.contains_key(&node.id));
    let unlisted: Vec<_> = unlisted
        .map(|node| node.description.hostname.as_str())
        .collect();
    if !unlisted.is_empty() {
        notes.push(format!(
            "Not listed, and so not rebooted: {}",
            unlisted.join(", ")
        ));
    }
    let lines = notes.iter().flat_map(|note| crate::advice::lines(note));
    lines.fold(table + "\n", |text, line| text + &printable(&line) + "\n")
}

fn pending<'a>(run: &Run, state: &'a State) -> Vec<&'a Node> {
    run.pending()
        .filter_map(|host| state.node(&host.node))
        .collect()
}

fn work(run: &Run, state: &State, node: &Node, host: &BootFacts) -> String {
    let turn = Turn::of(node).filter(|turn| !turn.is_void(state, node, now()));
    let middle = match (run.needs_command(host), run.needs_reboot(host)) {
        (true, true) => "run the command, reboot",
        (true, false) if run.has_rebooted(host) => "run the command, reboot again if required",
        (true, false) => "run the command, reboot if required",
        (false, true) => "reboot",
        (false, false) if turn.is_some() => "wait for the node",
        (false, false) if run.has_rebooted(host) => return "skip: already rebooted".to_owned(),
        (false, false) => return "skip: no reboot required".to_owned(),
    };
    let end = match turn
        .as_ref()
        .map_or(node.spec.availability, |turn| turn.availability)
    {
        Availability::Active => "activate",
        Availability::Pause => "pause again",
        Availability::Drain => "keep drained",
    };
    match turn {
        Some(turn) => format!("continue the run of {}: {middle}, {end}", turn.since),
        None if is_single_node(state) => middle.to_owned(),
        None => format!("drain, {middle}, {end}"),
    }
}
