//! Faults of hosts, and what an operator does about them.
//!
//! ```text
//! power-off|boot NODE · stop-daemon|start-daemon NODE · fill-disk|free-disk NODE
//! stop-engine|start-engine|start-engine-live-restore NODE
//! lose NODE                      it reaches nothing, and its containers keep running
//! cut-off NODE                   it is cut from all managers, and the workers still reach it
//! cut FROM TO · mend NODE        FROM cannot connect to TO; all cuts of NODE end
//! return NODE                    all faults of the host end
//! node-rm|node-rm-force NODE · destroy NODE
//! rejoin NODE                    the host returns, runs `leave --force`, and joins as a worker
//! cluster-backup · cluster-restore · restore-on-new-host · force-new-cluster NODE
//! ```

use anyhow::{Context, Result, bail, ensure};
use swarmlet_core::command::Command;
use swarmlet_core::engine_restart::LiveRestore;
use swarmlet_core::images::backups::Supply;
use swarmlet_core::model::{Node, NodeId, NodeState};
use swarmlet_core::node_removal::{NodeRemoval, RemovalRequest, RemovalStep};
use swarmlet_core::restore;

use super::{Player, node_id};

impl Player {
    /// Plays a line that needs no leader. Returns whether it was one.
    pub(super) fn change_hosts(&mut self, words: &[&str]) -> Result<bool> {
        let simulation = &mut self.simulation;
        match *words {
            ["cut", from, to] => {
                let cut = (from.to_owned(), to.to_owned());
                simulation.topology_mut().cuts.insert(cut);
            }
            ["force-new-cluster", host] => {
                simulation.force_new_cluster(&node_id(simulation, host)?)?;
                self.follow_recovery();
            }
            ["restore-on-new-host"] => {
                simulation.restore_on_new_host(self.backup.as_ref().context("no backup")?)?;
                self.follow_recovery();
            }
            [word, host] if is_host(host) => return self.change_host(word, host),
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn change_host(&mut self, word: &str, name: &str) -> Result<bool> {
        let simulation = &mut self.simulation;
        let (id, now) = (node_id(simulation, name)?, simulation.now);
        let managers = simulation.managers().into_iter();
        let managers = Vec::from_iter(managers.map(|it| it.description.hostname.clone()));
        let is_manager = simulation.managers().iter().any(|it| it.id == id);
        let topology = simulation.topology.as_mut().unwrap();
        let agent = simulation.agents.get_mut(&id).unwrap();
        let (host, is_off) = (name.to_owned(), agent.host.is_off);
        match word {
            "power-off" => agent.power_off(now),
            "boot" if is_off => {
                agent.host.is_off = false;
                agent.host.is_daemon_stopped = false;
                agent.start_engine(LiveRestore::Off, now);
            }
            "boot" => bail!("it is on"),
            "stop-daemon" => agent.stop_daemon(now),
            "stop-engine" => agent.stop_engine(now),
            "start-daemon" => agent.host.is_daemon_stopped = is_off,
            "start-engine" => agent.start_engine(LiveRestore::Off, now),
            "start-engine-live-restore" => agent.start_engine(LiveRestore::On, now),
            "fill-disk" | "free-disk" => agent.host.is_disk_full = word == "fill-disk",
            "lose" => topology.isolated.extend([host]),
            "cut-off" => {
                for manager in managers {
                    let both = [(host.clone(), manager.clone()), (manager, host.clone())];
                    topology.cuts.extend(both);
                }
            }
            "mend" => {
                topology
                    .cuts
                    .retain(|(from, to)| from != name && to != name);
                topology.isolated.remove(name);
            }
            "return" => {
                agent.host.is_off = false;
                for repair in ["start-daemon", "start-engine", "free-disk", "mend"] {
                    self.change_host(repair, name)?;
                }
            }
            "rejoin" => {
                ensure!(!is_manager, "it is a manager");
                ensure!(simulation.group.is_none(), "a group replaces its hosts");
                agent.leave();
                self.change_host("return", name)?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn follow_recovery(&mut self) {
        self.stack.asked.clear();
        self.promises.one_writer.excuse_unknown(&self.simulation);
        self.promises.rewind(&self.simulation);
    }

    /// `swarmlet cluster restore` on the running cluster.
    pub(super) fn restore_cluster(&mut self) -> Result<()> {
        let (simulation, backup) = (&mut self.simulation, self.backup.as_ref());
        ensure!(simulation.group.is_none(), "the group needs its service");
        let (backup, supply) = (backup.context("no backup")?, Supply::default());
        let plan = restore::plan(&simulation.state, backup, &supply, &mut simulation.random)?;
        simulation.propose(plan.commands);
        self.stack.asked.clear();
        self.promises.rewind(&self.simulation);
        Ok(())
    }

    /// A destroyed host is off for good before its node is removed.
    pub(super) fn remove_node(&mut self, word: &str, host: &str) -> Result<()> {
        let simulation = &mut self.simulation;
        let (id, now) = (node_id(simulation, host)?, simulation.time());
        let node = simulation.state.node(&id).context("no such node")?;
        ensure!(!simulation.leads(&id), "it leads");
        let has_host = |other: &Node| other.id != id && simulation.host(&other.id).is_some();
        ensure!(
            simulation.state.nodes().any(has_host),
            "it is the last node"
        );
        if word == "destroy" {
            ensure!(
                !simulation.database.is_only_on(host),
                "the database would not survive"
            );
            simulation.agents.remove(&id);
            simulation.user(Command::RemoveNode { id })?;
        } else {
            ensure!(simulation.group.is_none(), "a group removes its hosts");
            let request = match word {
                "node-rm" if node.manager.is_some() => bail!("it is a manager"),
                "node-rm" => RemovalRequest::Plain,
                _ => RemovalRequest::Forced,
            };
            // The user vouches for a host whose state the cluster cannot know.
            if request == RemovalRequest::Forced && node.status.state != NodeState::Ready {
                self.promises.one_writer.take_word(&id);
            }
            let removal = NodeRemoval::begin(&simulation.state, node, request, now);
            self.removals.push((id, removal, simulation.elections));
            self.continue_removals();
        }
        self.simulation.check_leader();
        Ok(())
    }

    /// The loop of `manager/src/control/nodes.rs`. It ends with its leader.
    pub(super) fn continue_removals(&mut self) {
        for (id, removal, elections) in std::mem::take(&mut self.removals) {
            let is_alive = elections == self.simulation.elections && self.simulation.can_write();
            if is_alive && !self.step_removal(&id, &removal) {
                self.removals.push((id, removal, elections));
            }
        }
    }

    /// Returns whether the removal has ended.
    fn step_removal(&mut self, id: &NodeId, removal: &NodeRemoval) -> bool {
        let (now, simulation) = (self.simulation.time(), &mut self.simulation);
        match removal.next(&simulation.state, now) {
            Ok(RemovalStep::Wait) => return false,
            Ok(RemovalStep::Propose(commands)) => {
                simulation.propose(commands);
                return self.step_removal(id, removal);
            }
            Ok(RemovalStep::Remove { .. }) => {
                drop(simulation.user(Command::RemoveNode { id: id.clone() }));
                simulation.check_leader();
            }
            Err(refusal) => simulation.trace(format_args!("refused: {refusal}")),
        }
        true
    }
}

fn is_host(word: &str) -> bool {
    let number = word.strip_prefix('n');
    number.is_some_and(|number| number.parse::<u8>().is_ok())
}
