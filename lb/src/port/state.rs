//! The state of a port behind its lock: the rotation, and the condition of each endpoint.

use std::sync::Arc;

use super::{endpoint::Endpoint, outliers::Outliers, split::Groups, wait::Gap};
use crate::{
    clock::now_ms,
    event::{Event, Hub},
    health::Health,
    host::{Host, REASON as HOST_LOST},
    key_hasher::TableMap,
    proxy,
    random::random,
    select::{Candidate, EndpointKey, Rotation, hash},
    status::{EndpointCondition, EndpointStatus, OutlierReason},
    table::{EndpointState, ListenAddress, Policy},
};

/// Everything that a choice depends on.
#[derive(Debug)]
pub(super) struct Choice {
    pub(super) policy: Policy,
    pub(super) prefer_local: bool,
    pub(super) opens_on_request: bool,
    pub(super) rotation: Rotation,
    /// In the order of the table.
    pub(super) endpoints: Vec<EndpointKey>,
    pub(super) tracked: TableMap<EndpointKey, Tracked>,
    pub(super) gap: Gap,
    /// Present while the traffic is divided between two versions.
    pub(super) groups: Option<Groups>,
    pub(super) outliers: Outliers,
}

#[derive(Debug)]
pub(super) struct Tracked {
    pub(super) endpoint: Arc<Endpoint>,
    pub(super) weight: u32,
    pub(super) local: bool,
    pub(super) proxy_protocol: Option<proxy::Version>,
    pub(super) state: EndpointState,
    pub(super) health: Health,
    /// When the condition last changed.
    pub(super) since_ms: u64,
    /// Why the endpoint is ejected.
    pub(super) reason: String,
    /// The endpoint was ejected because its host is lost.
    pub(super) host_lost: bool,
    /// The last connect was not answered.
    pub(super) silent: bool,
    pub(super) avoided: Option<OutlierReason>,
}

impl Choice {
    pub(super) fn choose(&mut self, tried: &[EndpointKey], source: u64) -> Option<EndpointKey> {
        if tried.is_empty()
            && let Some(key) = self.choose_in_group()
        {
            return Some(key);
        }
        let tracked = &self.tracked;
        let load = |key| tracked.get(&key).map_or(0, |one| one.endpoint.active());
        // Retries may go to any endpoint, and with `source_hash` each source has
        // a fixed endpoint.
        let local_first =
            self.prefer_local && tried.is_empty() && self.policy != Policy::SourceHash;
        if local_first && let Some(local) = self.rotation.choose_local(load) {
            return Some(local);
        }
        match self.policy {
            Policy::RoundRobin => self.rotation.choose(tried),
            Policy::LeastConn => self.choose_less_loaded(tried),
            Policy::SourceHash => self.rotation.choose_by_source(tried, source),
        }
    }

    /// An endpoint that fails fast has few connections. It counts with the average of the others, so that it is not favoured.
    pub(super) fn choose_less_loaded(&self, tried: &[EndpointKey]) -> Option<EndpointKey> {
        let load = |key| {
            let Some(Tracked { endpoint, .. }) = self.tracked.get(&key) else {
                return 0;
            };
            if !endpoint.results.has_failed_lately() {
                return endpoint.active();
            }
            let others = self
                .tracked
                .values()
                .filter(|other| other.state == EndpointState::Ready && other.endpoint.key != key);
            let loads = others.map(|other| other.endpoint.active());
            let (count, sum) = loads.fold((0, 0), |(count, sum), load| (count + 1, sum + load));
            endpoint
                .active()
                .max(u64::div_ceil(sum, u64::max(count, 1)))
        };
        self.rotation.choose_less_loaded(tried, random(), load)
    }

    /// `avoided` and the endpoints of all hosts that owe an answer.
    pub(super) fn with_suspects(&self, avoided: &[EndpointKey]) -> Vec<EndpointKey> {
        let endpoints = self.tracked.values().map(|tracked| &tracked.endpoint);
        let suspects = endpoints.filter(|one| one.host().is_some_and(|host| host.is_suspect()));
        suspects
            .map(|one| one.key)
            .chain(avoided.iter().copied())
            .collect()
    }

    /// The tried endpoints and all endpoints on the same hosts as the unanswered
    /// ones; `None` if no tried endpoint was unanswered. The whole host may be
    /// down, and a client has few attempts, so the next attempt goes to another
    /// host.
    pub(super) fn with_mates_of_silent(&self, tried: &[EndpointKey]) -> Option<Vec<EndpointKey>> {
        let silent: Vec<Arc<Host>> = tried
            .iter()
            .filter_map(|key| self.tracked.get(key))
            .filter(|tracked| tracked.silent)
            .filter_map(|tracked| tracked.endpoint.host())
            .collect();
        if silent.is_empty() {
            return None;
        }
        let is_mate = |tracked: &&Tracked| {
            let host = tracked.endpoint.host();
            host.is_some_and(|own| silent.iter().any(|other| Arc::ptr_eq(&own, other)))
        };
        let mates = self.tracked.values().filter(is_mate);
        let mates = mates.map(|tracked| tracked.endpoint.key);
        Some(mates.chain(tried.iter().copied()).collect())
    }

    /// The endpoints that the table marks as ready.
    pub(super) fn ready(&self) -> Vec<EndpointKey> {
        let listed = self
            .endpoints
            .iter()
            .filter_map(|key| self.tracked.get(key));
        let ready = listed.filter(|tracked| tracked.state == EndpointState::Ready);
        ready.map(|tracked| tracked.endpoint.key).collect()
    }

    pub(super) fn candidates(&self) -> Vec<Candidate> {
        self.endpoints
            .iter()
            .filter_map(|key| self.tracked.get(key))
            .map(|tracked| Candidate {
                key: tracked.endpoint.key,
                identity: hash(tracked.endpoint.id.as_bytes()),
                weight: tracked.weight,
                local: tracked.local,
                state: tracked.state,
            })
            .collect()
    }
}

impl Tracked {
    /// Returns a healthy endpoint to the rotation, unless its host is lost.
    pub(super) fn restore(&mut self, rotation: &mut Rotation, listen: ListenAddress, events: &Hub) {
        if self.host_lost {
            return HOST_LOST.clone_into(&mut self.reason);
        }
        let Endpoint {
            key, id, address, ..
        } = &*self.endpoint;
        rotation.restore(*key);
        self.reason.clear();
        tracing::info!(port = %listen, endpoint = id, %address, "endpoint restored");
        events.publish(Event::Restored {
            listen,
            id: id.clone(),
        });
    }

    /// Ejects or restores the endpoint when its host is lost or back.
    pub(super) fn heed_host(
        &mut self,
        rotation: &mut Rotation,
        listen: ListenAddress,
        events: &Hub,
    ) {
        let ready = self.state == EndpointState::Ready;
        let lost = ready && self.endpoint.host().is_some_and(|host| host.is_lost());
        if lost == self.host_lost {
            return;
        }
        self.host_lost = lost;
        if self.health.is_ejected() || !ready {
            // The endpoint's own health decides.
            return;
        }
        self.since_ms = now_ms();
        let key = self.endpoint.key;
        let id = self.endpoint.id.clone();
        if lost {
            rotation.eject(key);
            HOST_LOST.clone_into(&mut self.reason);
            events.publish(Event::Ejected {
                listen,
                id,
                reason: HOST_LOST.to_owned(),
            });
        } else {
            rotation.restore(key);
            self.reason.clear();
            events.publish(Event::Restored { listen, id });
        }
    }

    pub(super) fn status(&self) -> EndpointStatus {
        let condition = match self.state {
            EndpointState::Draining => EndpointCondition::Draining,
            EndpointState::Ready if self.health.is_ejected() || self.host_lost => {
                EndpointCondition::Ejected
            }
            EndpointState::Ready => EndpointCondition::Ready,
        };
        EndpointStatus {
            id: self.endpoint.id.clone(),
            address: self.endpoint.address,
            weight: self.weight,
            condition,
            since_ms: self.since_ms,
            reason: self.reason.clone(),
            avoided: self.avoided,
            traffic: self.endpoint.counters.read(),
            connect_times: self.endpoint.counters.connect_times.read(),
        }
    }
}
