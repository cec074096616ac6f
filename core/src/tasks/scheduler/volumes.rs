//! Places tasks where the data of their volumes is.
//!
//! The state knows the node of each volume that a task was ever assigned with. [`Homes`] adds the volumes that get
//! their node in the current pass, so that all tasks with the same new volume are placed on one node.

use std::collections::BTreeMap;

use crate::model::{Availability, Node, NodeId, NodeState, Task};
use crate::state::State;
use crate::volumes::{self, Presence, is_replicated};

/// The nodes of the volumes that were first placed in this pass.
#[derive(Debug, Default)]
pub(super) struct Homes<'a>(BTreeMap<String, &'a Node>);

/// The node that has the data of a task's volumes.
#[derive(Debug, Clone)]
pub(super) struct Home<'a> {
    pub(super) node: &'a NodeId,
    hostname: &'a str,
    /// The first of the volumes, which stands for all of them in messages.
    volume: String,
}

impl<'a> Homes<'a> {
    /// Finds the node on which tasks with these volumes must run; `None` if no volume has data yet. The reports of
    /// nodes count only for those that are also in `plain`.
    ///
    /// # Errors
    /// The data is missing, or on several nodes. The text explains that.
    pub(super) fn find(
        &self,
        state: &'a State,
        volumes: &[String],
        plain: &[String],
    ) -> Result<Option<Home<'a>>, String> {
        let mut homes = Vec::new();
        for name in volumes {
            let mut home = self.of(state, name);
            if plain.contains(name) {
                home = reported(state, name, home)?;
            }
            homes.extend(home);
        }
        let mut homes = homes.into_iter();
        let Some(home) = homes.next() else {
            return Ok(None);
        };
        match homes.find(|other| other.node != home.node) {
            None => Ok(Some(home)),
            Some(other) => Err(format!(
                "volume {} is on {}, but volume {} is on {}: mount them in separate services, or move one of them \
                 with `swarmlet volume move VOLUME NODE`",
                home.volume, home.hostname, other.volume, other.hostname
            )),
        }
    }

    fn of(&self, state: &'a State, name: &str) -> Option<Home<'a>> {
        let (node, hostname) = match state.volume(name) {
            Some(volume) => (&volume.node, volume.hostname.as_str()),
            None => {
                let node = *self.0.get(name)?;
                (&node.id, node.description.hostname.as_str())
            }
        };
        let current = state.node(node);
        Some(Home {
            node,
            hostname: current.map_or(hostname, |node| &node.description.hostname),
            volume: name.to_owned(),
        })
    }

    /// Notes that a task with these volumes was placed on a node.
    pub(super) fn note(&mut self, volumes: &[String], node: &'a Node) {
        for name in volumes {
            self.0.entry(name.clone()).or_insert(node);
        }
    }
}

/// Why a task of a global service must wait: its node has yet to delete the copy of an earlier stack. The task would get the
/// old files, or lose its new ones.
pub(super) fn earlier_copy(state: &State, task: &Task) -> Option<String> {
    let node = state.node(task.home.as_ref()?)?;
    let removals = &state.node_volumes(&node.id)?.removals;
    let deleted = || state.stacks().filter(|stack| stack.is_deleted());
    let doomed = removals.iter().filter(|removal| {
        let mut claims = deleted().flat_map(|stack| &stack.volumes);
        claims.any(|claim| claim.identity.as_ref() == Some(&removal.identity))
    });
    let is_mounted = |name: &&String| task.volume_mounts(node).iter().any(|(own, _)| own == *name);
    let name = doomed.map(|removal| &removal.name).find(is_mounted)?;
    Some(format!(
        "the node is removing volume {name} of an earlier stack"
    ))
}

/// Checks the node of a plain volume against the reports, or finds it there.
fn reported<'a>(
    state: &'a State,
    name: &str,
    home: Option<Home<'a>>,
) -> Result<Option<Home<'a>>, String> {
    let Some(home) = home else {
        let found = volumes::unrecorded(state, name)?;
        return Ok(found.map(|node| Home {
            node: &node.id,
            hostname: &node.description.hostname,
            volume: name.to_owned(),
        }));
    };
    if let Some(doubt) = volumes::doubt(state, name) {
        return Err(doubt);
    }
    let what = match state.volume(name).map(|it| volumes::presence(state, it)) {
        Some(Presence::Missing) => "no longer exists",
        Some(Presence::Replaced) => "was removed and created again",
        _ => {
            let reason = state
                .volume(name)
                .and_then(|it| volumes::unconfirmed(state, it));
            return reason.map_or(Ok(Some(home)), Err);
        }
    };
    Err(format!(
        "volume {name} {what} on {}: {}",
        home.hostname,
        advice(state, name, None)
    ))
}

/// All that a user can do. What loses data comes last, and says so.
fn advice(state: &State, name: &str, other: Option<&str>) -> String {
    let remedy = volumes::remedy(state, name, other);
    if volumes::unfenced(state, name).is_some() || is_replicated(state, name) {
        return remedy;
    }
    let copies = volumes::other_copies(state, name);
    format!(
        "{remedy}{copies}; to start with an empty volume instead, run `swarmlet volume rm {name}`"
    )
}

impl Home<'_> {
    /// Why tasks must wait for this node. `refusal` says why the node cannot run them if it is available.
    pub(super) fn explain(&self, state: &State, refusal: &str) -> String {
        let Self {
            node,
            hostname,
            volume,
        } = self;
        let place = format!("volume {volume} is on {hostname}");
        let lost =
            |what: &str, other| format!("{place}, which {what}: {}", advice(state, volume, other));
        let Some(node) = state.node(node) else {
            let again = state
                .nodes()
                .find(|node| node.description.hostname == *hostname);
            return match again.map(|node| state.node_volumes(&node.id)) {
                None => lost("was removed from the cluster", Some("join that host again")),
                Some(None) => lost(
                    "has joined again, and has not reported its volumes yet",
                    Some("wait, or upgrade the node if it runs swarmlet 0.1"),
                ),
                Some(Some(_)) => lost("has rejoined without the volume", None),
            };
        };
        match (node.status.state, node.spec.availability) {
            (_, Availability::Drain) if node.rebooting_since().is_some() => format!(
                "{place}, which is drained for a reboot: wait; if `swarmlet reboot` has stopped, run the same command again"
            ),
            (NodeState::Down, _) => {
                lost("is down", Some("wait until the node recovers or rejoins"))
            }
            (NodeState::Unknown, _) => {
                format!("{place}, which is unreachable: wait for the node to reconnect")
            }
            (NodeState::Ready, Availability::Active) => {
                format!("{place}, so no other node can run the task: {refusal}")
            }
            (NodeState::Ready, Availability::Drain) if is_replicated(state, volume) => format!(
                "{place}, which is drained: to start the member again after the maintenance, run `swarmlet node update \
                 --availability active {hostname}`"
            ),
            (NodeState::Ready, availability) => {
                let state = match availability {
                    Availability::Drain => "drained",
                    _ => "paused",
                };
                format!(
                    "{place}, which is {state}: activate the node with `swarmlet node update --availability active \
                     {hostname}`; to move the volume instead, run `swarmlet volume move {volume} NODE`"
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Command;
    use crate::model::{ServiceSpec, TaskState};
    use crate::testing::{World, node_id, service_id, spec, volume};

    fn db(name: &str, replicas: u32, volumes: &[&str]) -> ServiceSpec {
        let mut spec = spec(name, replicas);
        let mounts = volumes.iter().enumerate();
        spec.task.containers[0].mounts = mounts
            .map(|(index, name)| {
                let mut volume = volume(name);
                volume.target = format!("/{index}");
                volume
            })
            .collect();
        spec
    }

    /// The number of the node that has the data of a volume.
    fn home(world: &World, name: &str) -> Option<u8> {
        let volume = world.state.volume(name)?;
        (1..=9).find(|&number| node_id(number) == volume.node)
    }

    fn reason(world: &World) -> String {
        let mut tasks = world.state.tasks();
        let task = tasks.find(|task| task.status.state == TaskState::Pending);
        task.unwrap().status.error.clone().unwrap()
    }

    #[test]
    fn services_of_one_pass_share_the_node_of_a_new_volume() {
        for seed in 0..20 {
            let mut world = World::new(3);
            world.create(1, db("db", 3, &["data"]));
            world.create(2, db("dump", 2, &["data", "out"]));
            world.create(3, db("other", 2, &["own-{{.Task.Slot}}"]));
            world.propose(crate::orchestrator::reconcile(
                &world.state,
                world.now,
                seed,
            ));
            let decisions = crate::scheduler::schedule(&world.state, world.now, seed);
            assert_eq!(decisions.len(), 7);
            let outcomes = world.propose(decisions);
            assert!(outcomes.iter().all(Result::is_ok), "{outcomes:?}");
            let own = ["own-1", "own-2"].map(|name| home(&world, name).unwrap());
            let shared = home(&world, "data").unwrap();
            assert_eq!(home(&world, "out"), Some(shared));
            let mut all = vec![shared, own[0], own[1]];
            all.sort_unstable();
            assert_eq!(all, [1, 2, 3], "slots with their own volumes spread");
        }
    }

    #[test]
    fn a_task_says_what_it_waits_for() {
        let mut world = World::new(1);
        world.create(1, db("db", 1, &["data"]));
        world.settle();
        world.run_all();
        world.ok(Command::AddNode {
            node: Box::new(crate::testing::node(2)),
        });
        let give_up = "to start with an empty volume instead, run `swarmlet volume rm data`";
        world.availability(1, Availability::Drain);
        world.settle();
        let activate = "activate the node with `swarmlet node update --availability active n1`; to move the volume \
                        instead, run `swarmlet volume move data NODE`";
        assert_eq!(
            reason(&world),
            format!("volume data is on n1, which is drained: {activate}")
        );
        for (state, expected) in [
            (
                NodeState::Down,
                format!("down: wait until the node recovers or rejoins; {give_up}"),
            ),
            (
                NodeState::Unknown,
                "unreachable: wait for the node to reconnect".to_owned(),
            ),
        ] {
            world.node_is(1, state);
            world.settle();
            assert_eq!(
                reason(&world),
                format!("volume data is on n1, which is {expected}")
            );
        }
        world.ok(Command::RemoveNode { id: node_id(1) });
        world.settle();
        assert_eq!(
            reason(&world),
            format!(
                "volume data is on n1, which was removed from the cluster: join that host again; {give_up}"
            )
        );
        let mut again = crate::testing::node(3);
        again.description.hostname = "n1".to_owned();
        world.ok(Command::AddNode {
            node: Box::new(again),
        });
        world.settle();
        assert!(reason(&world).contains("has not reported its volumes yet"));
        world.ok(Command::RemoveVolume {
            name: "data".to_owned(),
        });
        world.settle();
        assert_eq!(world.members().len(), 1);
        assert!(home(&world, "data").is_some());
    }

    #[test]
    fn volumes_on_different_nodes_are_named() {
        let mut world = World::new(2);
        for (number, name) in [(1, "one"), (2, "two")] {
            let mut spec = db(name, 1, &[name]);
            let constraint = format!("node.hostname==n{number}").parse().unwrap();
            spec.task.placement.constraints = vec![constraint];
            world.create(number, spec);
        }
        world.settle();
        world.create(3, db("both", 1, &["one", "two"]));
        world.settle();
        let expected = "volume one is on n1, but volume two is on n2: mount them in separate services, or move one \
                        of them with `swarmlet volume move VOLUME NODE`";
        assert_eq!(reason(&world), expected);
    }

    #[test]
    fn a_node_without_room_is_named() {
        let mut world = World::new(2);
        let mut full = db("db", 2, &["data"]);
        full.task.resources.reservations.nano_cpus = 3_000_000_000;
        world.create(1, full);
        world.settle();
        let host = format!("n{}", home(&world, "data").unwrap());
        assert_eq!(
            reason(&world),
            format!(
                "volume data is on {host}, so no other node can run the task: no suitable node (insufficient resources \
                 on 1 node)"
            )
        );
    }

    #[test]
    fn a_second_leader_cannot_split_a_volume() {
        let mut world = World::new(2);
        world.create(1, db("db", 2, &["data"]));
        world.propose(crate::orchestrator::reconcile(&world.state, world.now, 1));
        let tasks: Vec<_> = world.state.tasks_of(&service_id(1)).cloned().collect();
        let assign = |number: usize| Command::AssignTask {
            id: tasks[number].id.clone(),
            expected: tasks[number].version,
            node: node_id(number as u8 + 1),
        };
        let outcomes = world.propose([assign(0), assign(1)]);
        assert!(outcomes[0].is_ok());
        let refusal = outcomes[1].as_ref().unwrap_err().to_string();
        assert!(refusal.ends_with(": volume on another node"), "{refusal}");
    }

    #[test]
    fn a_volume_in_use_is_given_up_only_with_its_node() {
        let mut world = World::new(1);
        world.create(1, db("db", 1, &["data"]));
        world.settle();
        let remove = || Command::RemoveVolume {
            name: "data".to_owned(),
        };
        assert!(world.try_one(remove()).is_err());
        world.node_is(1, NodeState::Down);
        world.ok(remove());
    }

    #[test]
    fn a_removed_node_keeps_its_last_name() {
        let mut world = World::new(2);
        for (number, name) in [(1, "data"), (2, "other")] {
            let mut spec = db(name, 1, &[name]);
            let constraint = format!("node.hostname==n{number}").parse().unwrap();
            spec.task.placement.constraints = vec![constraint];
            world.create(number, spec);
        }
        world.settle();
        let mut description = world.state.node(&node_id(1)).unwrap().description.clone();
        description.hostname = "renamed".to_owned();
        world.ok(Command::DescribeNode {
            id: node_id(1),
            description: Box::new(description),
        });
        world.ok(Command::RemoveNode { id: node_id(1) });
        assert_eq!(world.state.volume("data").unwrap().hostname, "renamed");
        assert_eq!(world.state.volume("other").unwrap().hostname, "n2");
    }
}
