//! Plays a scenario, stops all faults, and waits for everything to end.
//!
//! ```text
//! cluster NODES [seed=N] [stop-time=SECONDSs] [network] [managers=N]
//!                                                          the first line; the nodes are n1, n2, …
//! file SERVICE [OPTION …]                                  edits the Compose file: see options.rs
//! deploy IMAGE [SERVICE:OPTION …] [rollback-on-failure]    these options last for one deployment
//! retry · stack-rollback · run SECONDSs · load PERCENT
//! update SERVICE OPTION · scale SERVICE N · rollback|promote|rebalance|kill|remove SERVICE
//! one-off SERVICE BEHAVIOUR|its-program                    `swarmlet run`
//! backup|restore|restore-dump VOLUME SECONDSs · move VOLUME NODE SECONDSs · backups-every SECONDSs SECONDSs
//!                                                          the last time is that of the copy
//! drain|active NODE · the faults and repairs of hosts.rs
//! takeovers on|off · step-down · break SLOT                 faults of the database in simulation/database.rs
//! crowd N                                                  so many tasks outside the stack need a host each
//! careless · yes COMMAND                                   see operator.rs
//! leader-change · no-leader SECONDSs · next-decision cut|late N
//! ```
//!
//! A line that is refused has no effect, so any part of a scenario is a scenario.

mod databases;
mod ending;
mod hosts;
pub(super) mod operator;

use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use swarmlet_core::command::Command;
use swarmlet_core::fixtures;
use swarmlet_core::model::NodeId;
use swarmlet_core::node_removal::NodeRemoval;
use swarmlet_core::operations::{plan_backup, plan_move, plan_restore};
use swarmlet_core::state::State;

use super::copier::Copier;
use super::pairs::Met;
use super::promises::{self, Breach, Promises};
use super::stack::{self, Stack};
use super::traffic;
use crate::agent::Agent;
use crate::disturbed::{Disturbance, Kind};
use crate::options::{self, seconds};
use crate::scenarios::change_node;
use crate::simulation::Simulation;

/// Scenarios last for minutes, because schedules have no shorter unit.
const TICK: Duration = Duration::from_millis(500);

/// Whether lines, refusals and events are printed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Trace {
    On,
    Off,
}

pub(super) struct Played {
    /// The first of each kind.
    pub(super) breaches: Vec<Breach>,
    pub(super) met: Met,
}

struct Player {
    simulation: Simulation,
    stack: Stack,
    copier: Copier,
    promises: Promises,
    met: Met,
    /// The calls of `node rm` that wait, each with the number of its leader's election.
    removals: Vec<(NodeId, NodeRemoval, usize)>,
    backup: Option<State>,
    operator: Option<operator::Operator>,
}

pub(super) fn play(scenario: &str, trace: Trace) -> Played {
    let lines = scenario.lines().map(str::trim);
    let mut lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let mut player = Player {
        simulation: cluster(lines.next().unwrap()),
        stack: Stack::default(),
        copier: Copier::default(),
        promises: Promises::new(),
        met: Met::default(),
        removals: Vec::new(),
        backup: None,
        operator: None,
    };
    player.simulation.is_traced = trace == Trace::On;
    let panicked = catch(trace, || {
        for line in lines {
            player.say(line);
        }
        // No deployment repairs what a careless operator has removed.
        if player.operator.is_some() {
            player.say("run 20s");
        } else {
            player.end();
        }
    });
    if let Some(text) = panicked {
        player.note(Breach::new("the state is consistent", text));
    }
    Played {
        breaches: player.promises.breaches,
        met: player.met,
    }
}

impl Player {
    /// Returns whether the line was accepted.
    fn say(&mut self, line: &str) -> bool {
        self.simulation.trace(format_args!("> {line}"));
        let result = self.line(&Vec::from_iter(line.split_whitespace()));
        if let Err(refusal) = &result {
            self.simulation.trace(format_args!("refused: {refusal}"));
        }
        self.promises.look(&mut self.simulation, &self.stack);
        result.is_ok()
    }

    fn line(&mut self, words: &[&str]) -> Result<()> {
        match *words {
            ["file", name, ref options @ ..] => self.stack.edit(name, options),
            ["run", time] => (0..ticks(seconds(time))).for_each(|_| self.tick()),
            ["takeovers", switch] => self.simulation.database.refuses_takeover = switch == "off",
            ["careless", ref words @ ..] => self.become_careless(words),
            ["yes", ref words @ ..] => self.carelessly(words)?,
            ["step-down"] => self.simulation.database.primary = None,
            ["break", slot] => {
                let tasks = self
                    .simulation
                    .state
                    .tasks()
                    .filter(|task| task.slot.to_string() == slot);
                self.simulation
                    .database
                    .broken
                    .extend(tasks.map(|task| task.id.clone()));
            }
            ["no-leader", time] => {
                let until = self.simulation.now.after(seconds(time));
                self.simulation.topology_mut().leaderless_until = until;
                self.line(&["run", time])?;
            }
            _ if self.change_hosts(words)? => self.simulation.check_leader(),
            _ => self.command(words)?,
        }
        Ok(())
    }

    /// A line that needs the leader.
    fn command(&mut self, words: &[&str]) -> Result<()> {
        let simulation = &mut self.simulation;
        ensure!(simulation.can_write(), "the cluster cannot write");
        match *words {
            ["deploy", ref words @ ..] => self.stack.deploy(simulation, words)?,
            ["retry"] => self.stack.retry(simulation)?,
            ["stack-rollback"] => stack::roll_back(simulation)?,
            ["load", percent] => traffic::load(simulation, percent.parse().unwrap()),
            ["backup", volume, time] => {
                let plan = plan_backup(&simulation.state, volume)?;
                self.copier.begin(simulation, plan, seconds(time))?;
            }
            ["restore", volume, time] => {
                let plan = plan_restore(&simulation.state, volume, None)?;
                self.copier.begin(simulation, plan, seconds(time))?;
            }
            ["restore-dump", volume, time] => {
                self.copier
                    .restore_dump(simulation, volume, seconds(time))?
            }
            ["move", volume, node, time] => {
                let node = node_id(simulation, node)?;
                self.move_volume(volume, &node, seconds(time))?;
            }
            ["backups-every", interval, time] => {
                self.copier
                    .schedule(simulation, seconds(interval), seconds(time))?
            }
            ["crowd", replicas] => crowd(simulation, replicas)?,
            ["leader-change"] => simulation.change_leader(),
            ["next-decision", how, number] => {
                let (decision, number) = (simulation.decisions.len() + 1, number.parse().unwrap());
                let kind = match how {
                    "cut" => Kind::LeaderDies { taken: number },
                    _ => Kind::Late { proposals: number },
                };
                simulation.disturbance = Some(Disturbance { decision, kind });
            }
            ["cluster-backup"] => self.backup = Some(simulation.state.clone()),
            ["cluster-restore"] => self.restore_cluster()?,
            [word @ ("drain" | "active"), host] => {
                let id = node_id(simulation, host)?;
                change_node(simulation, &id, (word, &[]))?;
            }
            [word @ ("node-rm" | "node-rm-force" | "destroy"), host] => {
                self.remove_node(word, host)?;
            }
            [word, name, ref words @ ..] => self.stack.command(simulation, name, (word, words))?,
            _ => panic!("what is {words:?}?"),
        }
        Ok(())
    }

    fn move_volume(&mut self, volume: &str, node: &NodeId, takes: Duration) -> Result<()> {
        let state = &self.simulation.state;
        let target = state.node(node).context("no such node")?;
        let plan = plan_move(state, volume, target);
        if let Err(refusal) = &plan
            && let Some(breach) = promises::refused_move(state, volume, target, refusal)
        {
            self.note(breach);
        }
        self.copier
            .begin(&mut self.simulation, plan?.context("it is there")?, takes)?;
        Ok(())
    }

    fn tick(&mut self) {
        traffic::request(&mut self.simulation);
        self.simulation.tick();
        self.promises.look(&mut self.simulation, &self.stack);
        self.met.look(&self.simulation);
        if self.simulation.can_write() {
            self.copier.tick(&mut self.simulation);
            self.simulation.join_again();
            self.continue_removals();
        }
        if let Some(breach) = self
            .operator
            .as_mut()
            .and_then(|operator| operator.writes.tick(&self.simulation))
        {
            self.note(breach);
        }
    }

    fn note(&mut self, breach: Breach) {
        self.promises.note(&self.simulation, breach);
    }
}

fn cluster(line: &str) -> Simulation {
    let words: Vec<&str> = line.split_whitespace().collect();
    let value = |key: &str| words.iter().find_map(|word| word.strip_prefix(key));
    let node = |number: u8| {
        let mut node = fixtures::node(&format!("n{number}"), number, 4, 8 << 30);
        node.description.relay_port = value("network").map_or(0, |_| 2379);
        node.description.probe_port = 29_999;
        node
    };
    let mut simulation = Simulation::new(
        value("seed=").map_or(1, |seed| seed.parse().unwrap()),
        node(1),
    );
    (2..=words[1].parse().unwrap()).for_each(|number| simulation.join(node(number)));
    simulation.tick = TICK;
    simulation.add_topology(value("managers=").map_or(0, |count| count.parse().unwrap()));
    for agent in simulation.agents.values_mut() {
        agent.stop_time = value("stop-time=").map_or(Duration::ZERO, seconds);
    }
    simulation
}

/// The first call lets the number of hosts follow the tasks.
fn crowd(simulation: &mut Simulation, replicas: &str) -> Result<()> {
    let is_member = |(id, agent): (&NodeId, &Agent)| {
        agent.leave_phase().is_none() && simulation.state.node(id).is_some()
    };
    ensure!(
        simulation.managers().is_empty()
            && simulation.agents.iter().all(is_member)
            && simulation.agents.len() == simulation.state.nodes().count(),
        "the model of a group has only workers, and none of them joins again"
    );
    let spec = options::service(
        simulation,
        "crowd",
        &["cpus=3", &format!("replicas={replicas}")],
    );
    if simulation.group.is_some() {
        simulation.update("crowd", |it| it.mode = spec.mode)?;
        return Ok(());
    }
    simulation.scale_hosts(3);
    let (id, spec) = (simulation.service_id(), Box::new(spec));
    simulation.user(Command::CreateService { id, spec })?;
    Ok(())
}

fn node_id(simulation: &Simulation, host: &str) -> Result<NodeId> {
    simulation.node_named(host).context("no such host")
}

fn ticks(time: Duration) -> u128 {
    time.as_millis() / TICK.as_millis()
}

/// Returns the first line of a panic. It is printed only in a trace, because shrinking repeats it a hundred times.
fn catch(trace: Trace, work: impl FnOnce()) -> Option<String> {
    thread_local!(static IS_QUIET: Cell<bool> = const { Cell::new(false) });
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let print = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            if !IS_QUIET.get() {
                print(panic);
            }
        }));
    });
    IS_QUIET.set(trace == Trace::Off);
    let result = panic::catch_unwind(AssertUnwindSafe(work));
    IS_QUIET.set(false);
    let panic = result.err()?;
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or(panic.downcast_ref::<&str>().copied());
    Some(
        text.and_then(|text| text.lines().next())
            .unwrap_or("a panic")
            .to_owned(),
    )
}
