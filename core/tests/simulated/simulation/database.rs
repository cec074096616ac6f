//! A replicated database in the containers that have a primary check. It has the awkward habits of real ones:
//!
//! - No member is healthy while there is no primary, and for a moment afterwards.
//! - A primary that is cut off keeps its claim, until shortly after its return.
//! - It may need a standby. Without one, the primary is unhealthy after some seconds.
//! - An empty member that finds no primary claims that role.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarmlet_core::model::{PrimaryClaim, Task, TaskId, TaskState, Timestamp};

use super::Simulation;

const SWITCHOVER: Duration = Duration::from_secs(2);
const FAILOVER: Duration = Duration::from_secs(15);
const FIRST_COPY: Duration = Duration::from_secs(8);
const CATCH_UP: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Database {
    /// Whether only the slot of the last primary can get that role.
    pub(crate) refuses_takeover: bool,
    pub(crate) needs_standby: bool,
    /// When it last had more than one member.
    standby_seen_at: Timestamp,
    /// Members that fail their health checks until they are replaced. They complete no first copy.
    pub(crate) broken: BTreeSet<TaskId>,
    pub(crate) primary: Option<TaskId>,
    slot: u32,
    election_at: Timestamp,
    /// The hosts and slots of the volumes that have the data.
    filled: BTreeSet<(String, u32)>,
    /// Since when each member has been in contact with the present primary.
    follows_since: BTreeMap<TaskId, Timestamp>,
    claims: BTreeMap<TaskId, Timestamp>,
}

struct Member {
    id: TaskId,
    volume: (String, u32),
    is_connected: bool,
}

impl Database {
    pub(crate) fn has_data(&self, host: &str, slot: u32) -> bool {
        self.filled.contains(&(host.to_owned(), slot))
    }

    pub(crate) fn is_only_on(&self, host: &str) -> bool {
        !self.filled.is_empty() && self.filled.iter().all(|(other, _)| other == host)
    }

    fn elect(&mut self, members: &[Member], now: Timestamp) {
        if let Some(id) = &self.primary {
            let wait = match members.iter().find(|member| member.id == *id) {
                Some(member) if member.is_connected => return,
                Some(_) => FAILOVER,
                None => SWITCHOVER,
            };
            (self.primary, self.election_at) = (None, now.after(wait));
        }
        self.follows_since.clear();
        let candidates = members.iter().filter(|member| {
            let is_allowed = !self.refuses_takeover || member.volume.1 == self.slot;
            member.is_connected
                && (self.filled.is_empty() || (is_allowed && self.filled.contains(&member.volume)))
        });
        if let Some(member) = candidates
            .min_by_key(|member| member.volume.1 == self.slot)
            .filter(|_| now >= self.election_at)
        {
            (self.primary, self.slot) = (Some(member.id.clone()), member.volume.1);
            self.filled.insert(member.volume.clone());
        }
    }

    /// Returns the claim of a member, and whether it is healthy.
    fn check(&mut self, member: &Member, has_served: bool, now: Timestamp) -> (PrimaryClaim, bool) {
        let id = &member.id;
        if self.primary.is_none() || !member.is_connected {
            self.follows_since.remove(id);
        }
        let follows_for = now.since(*self.follows_since.entry(id.clone()).or_insert(now));
        if follows_for >= FIRST_COPY && !self.broken.contains(id) {
            self.filled.insert(member.volume.clone());
        }
        let has_data = self.filled.contains(&member.volume);
        let had_claim = self.claims.get(id).is_some_and(|until| now < *until);
        if self.primary.as_ref() == Some(id) || (had_claim && !member.is_connected) {
            self.claims.insert(id.clone(), now.after(CATCH_UP));
        }
        let usurps = has_served && !has_data && self.primary.is_none();
        let claim = if had_claim || usurps {
            PrimaryClaim::Passes
        } else {
            PrimaryClaim::Fails
        };
        (
            claim,
            usurps || (has_data && follows_for >= CATCH_UP && !self.broken.contains(id)),
        )
    }
}

impl Simulation {
    /// Whether neither the service nor a volume of a member is left.
    fn is_database_deleted(&self) -> bool {
        let lacks_members =
            |volumes: &BTreeMap<String, _>| !volumes.keys().any(|name| name.starts_with("db-"));
        let mut hosts = self.agents.values().map(|agent| &agent.host);
        !self
            .state
            .services()
            .any(|service| service.spec.has_primary())
            && hosts.all(|host| host.volumes.as_ref().is_some_and(lacks_members))
    }

    pub(super) fn database_acts(&mut self) {
        let mut members = Vec::new();
        for agent in self.agents.values() {
            let host = &agent.host.name;
            let is_up = |(task, state): &(&Task, TaskState)| {
                task.primary_check.is_some()
                    && matches!(state, TaskState::Starting | TaskState::Running)
            };
            members.extend(agent.containers().filter(is_up).map(|(task, _)| {
                Member {
                    id: task.id.clone(),
                    volume: (host.clone(), task.slot),
                    is_connected: self
                        .topology
                        .iter()
                        .all(|topology| !topology.isolated.contains(host))
                        && task.node.iter().all(|id| self.state.node(id).is_some()),
                }
            }));
        }
        if self.is_database_deleted() {
            self.database.filled.clear();
        }
        self.database.elect(&members, self.now);
        // The first members of a service cannot be told apart.
        let has_served = self.database.filled.len() >= 3;
        if members.len() > 1 || !self.database.needs_standby {
            self.database.standby_seen_at = self.now;
        }
        let commits = self.now.since(self.database.standby_seen_at) < 3 * CATCH_UP;
        for member in &members {
            let (claim, is_healthy) = self.database.check(member, has_served, self.now);
            let is_healthy = is_healthy && commits;
            for agent in self.agents.values_mut() {
                agent.note_checks(&member.id, claim, is_healthy);
            }
        }
    }
}
