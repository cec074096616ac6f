//! Probes the hosts of the endpoints to detect lost hosts.
//!
//! A lost host takes all of its endpoints with it. Detecting this by clients'
//! connects would cost two failed connects for each endpoint. Probing each
//! endpoint would need nodes times endpoints probes. Instead, a balancer
//! sends one probe to a host in each round, regardless of the number of
//! endpoints. [`liveness`](super::liveness) has the rule.
//!
//! An idle balancer's work must not grow with the number of hosts. So a host has rounds only for a reason:
//!
//! | reason | rounds |
//! |---|---|
//! | a client was sent to it | [`LINGER`] |
//! | it is silent or lost | until it answers |
//! | it is new, or has its turn in the [`patrol`] | one |
//! | any host has left a client without an answer, or was lost: hosts often fail together | one |
//!
//! The same probes show whether new connections to a host go through the
//! extension. [`way`](super::way) has that rule.
//!
//! Managers need seconds to detect missing heartbeats, and balancers do not wait for them. There are two rounds a
//! second. A lost host is recorded separately from the results of an endpoint's own connection attempts.
//!
//! Agents probe the same hosts (`agent/src/diagnosis`), but the two kinds of probe stay separate. A balancer must
//! notice a lost host while its daemon restarts, and needs only one answer from any port. An agent finds out which port
//! is closed, and tells the managers.

use std::{
    collections::{BTreeMap, HashMap},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use tokio::{
    sync::watch,
    time::{Instant, MissedTickBehavior, interval_at, sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::WeakHandle;
use super::liveness::{Change, Liveness, Round};
use super::way::{self, Way};
use crate::{
    health::Outcome,
    host::{Host, Witness},
    probe::{connect, connect_through},
    random::random,
    shared::Shared,
    socket::ConnectError,
    table::{EndpointState, Protocol, Table},
};

/// Maximum number of endpoints of a host that are probed in turn. More would
/// add no information.
const MAX_WITNESSES: usize = 8;

/// Rounds after a host's last client. A host with a client every five seconds is probed without a break.
const LINGER: u32 = 10;

/// The patrol visits one host in this many rounds. Managers drop a lost host much sooner, if there are any.
const PATROL_ROUNDS: u32 = 8;

/// The hosts of the current table.
#[derive(Debug)]
pub(crate) struct Hosts {
    asked: BTreeMap<String, Asked>,
    patrolled: watch::Sender<Vec<Arc<Host>>>,
}

#[derive(Debug)]
struct Asked {
    host: Arc<Host>,
    stop: CancellationToken,
}

impl Drop for Asked {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

impl Hosts {
    pub(crate) fn start(shared: &Arc<Shared>) -> Self {
        let (patrolled, hosts) = watch::channel(Vec::new());
        let patrol = patrol(hosts, Arc::clone(shared));
        let patrol = shared.abort.clone().run_until_cancelled_owned(patrol);
        shared.tasks.spawn_on(patrol, &shared.runtime);
        Self {
            asked: BTreeMap::new(),
            patrolled,
        }
    }

    /// The hosts to which a direct connect has failed since the last call.
    pub(crate) fn take_failed(&self) -> Vec<String> {
        let failed = self
            .asked
            .iter()
            .filter(|(_, asked)| asked.host.take_failure());
        failed.map(|(id, _)| id.clone()).collect()
    }

    /// The hosts that are reached through the extension. Without a public endpoint, no probe could show that the direct
    /// way is open again.
    pub(crate) fn bypassed(&self) -> Vec<String> {
        let is_probed = |host: &Host| host.lock_witnesses().iter().any(|it| !it.is_private);
        let hosts = self.asked.values().map(|asked| &asked.host);
        let bypassed = hosts.filter(|host| host.is_bypassed() && is_probed(host));
        bypassed.map(|host| host.id.clone()).collect()
    }

    /// Starts probing new hosts and stops probing hosts that are no longer in
    /// the table.
    pub(crate) fn take_over(&mut self, table: &Table, shared: &Arc<Shared>, told: &WeakHandle) {
        let listed: HashMap<&str, SocketAddr> = table
            .hosts
            .iter()
            .map(|host| (host.id.as_str(), host.probe))
            .collect();
        self.asked
            .retain(|id, asked| listed.get(id.as_str()) == Some(&asked.host.probe));
        for (id, probe) in listed {
            if !self.asked.contains_key(id) {
                self.asked
                    .insert(id.to_owned(), ask(id, probe, shared, told.clone()));
            }
        }
        self.find_witnesses(table);
        let hosts = self.asked.values().map(|asked| Arc::clone(&asked.host));
        self.patrolled.send_replace(hosts.collect());
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Arc<Host>> {
        self.asked.get(id).map(|asked| &asked.host)
    }

    fn find_witnesses(&self, table: &Table) {
        let mut found: HashMap<&str, Vec<Witness>> = HashMap::new();
        let listeners = table.listeners.iter();
        let tcp =
            listeners.filter(|one| one.listen.protocol == Protocol::Tcp && !one.opens_on_request);
        for endpoint in tcp.flat_map(|one| &one.endpoints) {
            if let Some(host) = &endpoint.host
                && endpoint.state == EndpointState::Ready
            {
                let witnesses = found.entry(host).or_default();
                let witness = Witness {
                    id: endpoint.id.clone(),
                    address: endpoint.address,
                    greeting: endpoint.proxy_protocol,
                    is_private: endpoint.is_private,
                };
                // Only the others show that the direct way is open again, so private ones do not displace them.
                let alike = witnesses
                    .iter()
                    .filter(|it| it.is_private == witness.is_private);
                if alike.count() < MAX_WITNESSES && !witnesses.contains(&witness) {
                    witnesses.push(witness);
                }
            }
        }
        for (id, asked) in &self.asked {
            *asked.host.lock_witnesses() = found.remove(id.as_str()).unwrap_or_default();
        }
    }
}

/// Gives one host after the other a round, and all of them after a silence.
async fn patrol(mut hosts: watch::Receiver<Vec<Arc<Host>>>, shared: Arc<Shared>) {
    let pause = shared.timeouts.host_round * PATROL_ROUNDS;
    let mut turn = usize::from(random() as u16);
    while hosts.wait_for(|all| !all.is_empty()).await.is_ok() {
        if timeout(pause, shared.unanswered.notified()).await.is_ok() {
            hosts.borrow().iter().for_each(|host| host.suspect());
            sleep(shared.timeouts.host_round).await;
            continue;
        }
        turn += 1;
        let all = hosts.borrow();
        if let Some(host) = all.get(turn % all.len().max(1)) {
            host.visit();
        }
    }
}

fn ask(id: &str, probe: SocketAddr, shared: &Arc<Shared>, told: WeakHandle) -> Asked {
    let prober = Prober {
        host: Arc::new(Host::new(id, probe)),
        shared: Arc::clone(shared),
        // The rest of the round compensates for a late timer.
        patience: shared.timeouts.host_round * 9 / 10,
    };
    let host = Arc::clone(&prober.host);
    let stop = shared.abort.child_token();
    // Subscribed here, so that no doubt is missed.
    let doubts = host.doubts();
    let asking =
        async move { tokio::join!(prober.ask_for_ever(told), prober.settle_doubts(doubts)) };
    let asking = stop.clone().run_until_cancelled_owned(asking);
    shared.tasks.spawn_on(asking, &shared.runtime);
    Asked { host, stop }
}

struct Prober {
    host: Arc<Host>,
    shared: Arc<Shared>,
    /// For each connect of a round.
    patience: Duration,
}

/// Results of the connects of a round. A connect that was not tried counts as unanswered; `None` means
/// that this machine itself could not connect.
struct Results {
    /// To the host's probe port.
    host: Option<Outcome>,
    /// To an endpoint.
    direct: Option<Outcome>,
    /// To the same endpoint through the extension.
    bypass: Option<Outcome>,
}

impl Prober {
    async fn ask_for_ever(&self, told: WeakHandle) {
        let host = &self.host;
        let length = self.shared.timeouts.host_round;
        // Each balancer starts at a random time, so that they do not probe a host
        // all at once.
        let first = length * u32::try_from(random() % 100).unwrap_or(0) / 100;
        let mut rounds = interval_at(Instant::now() + first, length);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut liveness = Liveness::default();
        let mut is_direct_silent = false;
        let mut rounds_left = 1_u32;
        for number in 0_usize.. {
            if rounds_left == 0 && !liveness.wants_witness() {
                host.wanted().await;
            }
            rounds.tick().await;
            rounds_left = if host.take_use() {
                LINGER
            } else {
                rounds_left.saturating_sub(1)
            };
            let is_silent = liveness.wants_witness();
            let witness = if is_silent || host.is_bypassed() {
                host.witness(number)
            } else {
                None
            };
            let before = host.answers();
            // To spare the applications, an endpoint is connected both ways only if nothing else has
            // answered.
            let both_ways = is_silent && is_direct_silent;
            let results = self.play(witness.as_ref(), both_ways).await;
            if witness.as_ref().is_none_or(|endpoint| !endpoint.is_private) {
                self.learn(results.direct, results.bypass);
            }
            is_direct_silent = witness.is_some() && results.direct != Some(Outcome::Connected);
            let Some(round) = results.judge(host.answers() != before) else {
                continue;
            };
            host.set_suspect(round == Round::Silent);
            let Some(change) = liveness.observe(round) else {
                continue;
            };
            let lost = change == Change::Lost;
            if lost {
                tracing::warn!(host = host.id, "host unreachable: ejecting its endpoints");
                self.shared.unanswered.notify_one();
            } else {
                tracing::info!(host = host.id, "host reachable again");
            }
            host.set_lost(lost);
            told.host_changed(&host.id).await;
        }
    }

    /// Connects to endpoints through the extension that did not accept a client's direct connect. The
    /// next clients do not wait for a round.
    async fn settle_doubts(&self, mut doubts: watch::Receiver<Option<Witness>>) {
        let mut tell_at = Instant::now();
        // The sender belongs to the host.
        while doubts.changed().await.is_ok() {
            let doubted = doubts.borrow_and_update().clone();
            if let Some(endpoint) = doubted {
                if tell_at <= Instant::now() {
                    tell_at = Instant::now() + self.shared.timeouts.host_round;
                    self.host.note_failure();
                    self.shared.events.publish_change();
                }
                // No round waits for this: a new link to a distant host may take longer than one.
                let patience = self.shared.timeouts.bypass;
                let bypass = self.connect_through(&endpoint, patience).await;
                self.learn(Some(Outcome::Unanswered), bypass);
            }
        }
    }

    async fn play(&self, witness: Option<&Witness>, both_ways: bool) -> Results {
        let unanswered = Some(Outcome::Unanswered);
        let direct = async {
            match witness {
                Some(endpoint) => {
                    outcome(connect(endpoint.address, endpoint.greeting, self.patience).await)
                }
                None => unanswered,
            }
        };
        let bypass = async {
            match witness {
                Some(endpoint) if both_ways => self.connect_through(endpoint, self.patience).await,
                _ => unanswered,
            }
        };
        let host = async { outcome(connect(self.host.probe, None, self.patience).await) };
        let (host, direct, bypass) = tokio::join!(host, direct, bypass);
        Results {
            host,
            direct,
            bypass,
        }
    }

    async fn connect_through(&self, endpoint: &Witness, patience: Duration) -> Option<Outcome> {
        let connecting = self
            .shared
            .bypass(&self.host.id, &endpoint.id, endpoint.address);
        match connecting {
            Some(connecting) => {
                outcome(connect_through(connecting, endpoint.greeting, patience).await)
            }
            None => Some(Outcome::Unanswered),
        }
    }

    fn learn(&self, direct: Option<Outcome>, bypass: Option<Outcome>) {
        let Some(way) = way::choose(direct, bypass) else {
            return;
        };
        let host = &self.host;
        if !host.set_bypassed(way == Way::Bypass) {
            return;
        }
        self.shared.events.publish_change();
        match way {
            Way::Direct => {
                tracing::info!(host = host.id, "direct connections to the host work again");
            }
            Way::Bypass => tracing::warn!(
                host = host.id,
                "direct connections to the host fail: connecting through the relay"
            ),
        }
    }
}

impl Results {
    /// Returns `None` if this machine itself could not connect, which says nothing about the host. An
    /// extension without room for more connections does not hide a lost host.
    fn judge(&self, has_answered_clients: bool) -> Option<Round> {
        let results = [self.host, self.direct, self.bypass];
        let is_answer =
            |result: &Option<Outcome>| result.is_some_and(|found| found != Outcome::Unanswered);
        if has_answered_clients || results.iter().any(is_answer) {
            return Some(Round::Answered);
        }
        (self.host.is_some() && self.direct.is_some()).then_some(Round::Silent)
    }
}

fn outcome(connected: Result<(), ConnectError>) -> Option<Outcome> {
    match connected {
        Ok(()) => Some(Outcome::Connected),
        Err(error) => error.outcome(),
    }
}
