//! All maps, and the order in which a plan is written to them.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io;

use aya::Ebpf;
use aya::maps::{MapData, PerCpuArray};
use swarmlet_bpf::map_error;
use swarmlet_primitives::RingRestarts;

use crate::layout::{
    Address, Answer, Container, Counter, Ejection, EjectionKey, Flow, Front, Ip, Label, Opening,
    Peer, Prefix, Settings, Tally, Tuple, Turn, TurnKey,
};
use crate::map::{Map, Mirror};
use crate::system;
use crate::tables::Tables;

pub(crate) struct Store {
    settings: Mirror<u32, Settings>,
    pub(crate) uplinks: Mirror<u32, u32>,
    addresses: Mirror<Ip, u32>,
    networks: Mirror<Prefix, u32>,
    pub(crate) peers: Mirror<Ip, Peer>,
    containers: Mirror<Ip, Container>,
    open_ports: Mirror<Address, u32>,
    published: Mirror<u32, Turn>,
    fronts: Mirror<Address, Front>,
    turns: Mirror<TurnKey, Turn>,
    cursors: Mirror<u64, u64>,
    /// By the cursor of each front.
    rounds: BTreeMap<u64, Round>,
    pub(crate) labels: Mirror<u64, Label>,
    pub(crate) tallies: Mirror<u64, Tally>,
    pub(crate) answers: Mirror<Ip, Answer>,
    pub(crate) flows: Map<Tuple, Flow>,
    pub(crate) closed: Map<Tuple, Flow>,
    pub(crate) openings: Map<Tuple, Opening>,
    pub(crate) ejections: Map<EjectionKey, Ejection>,
    counters: PerCpuArray<MapData, u64>,
    /// [`Counter::Opened`] when the maps last had no connection.
    pub(crate) empty_at: Cell<Option<u64>>,
}

/// The present schedule of a front.
#[derive(Default)]
struct Round {
    /// The value of its cursor before its first turn.
    began_at: u64,
    restarts: RingRestarts,
}

impl Store {
    pub(crate) fn new(object: &mut Ebpf) -> io::Result<Self> {
        let counters = object.take_map("counters").ok_or(io::ErrorKind::NotFound)?;
        Ok(Self {
            settings: Mirror::new(object, "settings")?,
            uplinks: Mirror::new(object, "uplinks")?,
            addresses: Mirror::new(object, "addresses")?,
            networks: Mirror::new(object, "networks")?,
            peers: Mirror::new(object, "peers")?,
            containers: Mirror::new(object, "containers")?,
            open_ports: Mirror::new(object, "open_ports")?,
            published: Mirror::new(object, "published")?,
            fronts: Mirror::new(object, "fronts")?,
            turns: Mirror::new(object, "turns")?,
            cursors: Mirror::new(object, "cursors")?,
            rounds: BTreeMap::new(),
            labels: Mirror::new(object, "labels")?,
            tallies: Mirror::new(object, "tallies")?,
            answers: Mirror::new(object, "answers")?,
            flows: Map::new(object, "flows")?,
            closed: Map::new(object, "closed")?,
            openings: Map::new(object, "openings")?,
            ejections: Map::new(object, "ejections")?,
            counters: PerCpuArray::try_from(counters).map_err(map_error)?,
            empty_at: Cell::default(),
        })
    }

    /// After this, no packet uses old turns, even if it fails.
    pub(crate) fn write(&mut self, tables: &Tables) -> io::Result<()> {
        let is_current = |key: &Address, front: &Front| tables.fronts.get(key) == Some(front);
        let has_old_fronts = self
            .fronts
            .written()
            .iter()
            .any(|(key, front)| !is_current(key, front));
        let written = self.add(tables);
        let withdrawn = self.fronts.retain(is_current);
        if has_old_fronts {
            system::wait_for_packets();
        }
        withdrawn?;
        self.turns.retain(|key, _| tables.turns.contains_key(key))?;
        self.cursors.retain(|key, _| tables.cursors.contains(key))?;
        self.networks
            .retain(|key, _| tables.networks.contains_key(key))?;
        written
    }

    /// While this is recent, new connections go to the host's stack.
    pub(crate) fn set_crowded_at(&mut self, crowded_at: u32) -> io::Result<()> {
        self.settings.set(
            0,
            Settings {
                crowded_at,
                ..self.settings()
            },
        )
    }

    pub(crate) fn count(&self, counter: Counter) -> io::Result<u64> {
        Ok(self
            .counters
            .get(&(counter as u32), 0)
            .map_err(map_error)?
            .iter()
            .sum())
    }

    fn settings(&self) -> Settings {
        self.settings.written().get(&0).copied().unwrap_or_default()
    }

    /// An entry comes after those that it refers to.
    fn add(&mut self, tables: &Tables) -> io::Result<()> {
        let settings = Settings {
            key: tables.key.map(|key| key.0).unwrap_or_default(),
            has_key: tables.key.is_some().into(),
            ..self.settings()
        };
        self.settings.set(0, settings)?;
        self.networks.extend(&tables.networks)?;
        self.addresses.replace(&tables.addresses)?;
        // A former uplink still answers probes, or peers would take this host for lost and end its last connections.
        self.uplinks
            .retain(|device, _| tables.devices.contains(device))?;
        self.uplinks.extend(&tables.uplinks)?;
        for &cursor in &tables.cursors {
            // Source ports begin anywhere. The cursors of fronts are set below.
            self.cursors
                .create(cursor, || RandomState::new().hash_one(cursor) >> 1)?;
        }
        self.peers.replace(&tables.peers)?;
        self.open_ports.replace(&tables.open_ports)?;
        self.containers.replace(&tables.containers)?;
        self.published.replace(&tables.published)?;
        for (&target, label) in &tables.labels {
            self.labels.create(target, || *label)?;
            self.tallies.create(target, Tally::default)?;
        }
        self.turns.extend(&tables.turns)?;
        self.restart_changed_rounds(tables)?;
        self.fronts.replace(&tables.fronts)
    }

    /// Moves the cursor of each changed schedule to its first turn, unless that would starve the later ones.
    fn restart_changed_rounds(&mut self, tables: &Tables) -> io::Result<()> {
        let by_cursor = |fronts: &BTreeMap<Address, Front>| -> BTreeMap<u64, Front> {
            fronts
                .values()
                .map(|front| (front.cursor, *front))
                .collect()
        };
        let (before, after) = (by_cursor(self.fronts.written()), by_cursor(&tables.fronts));
        self.rounds.retain(|cursor, _| after.contains_key(cursor));
        for (cursor, front) in after.iter().filter(|(_, front)| front.turns > 0) {
            let earlier = before.get(cursor);
            if earlier.is_some_and(|earlier| earlier.schedule == front.schedule) {
                continue;
            }
            let round = self.rounds.entry(*cursor).or_default();
            let position = self.cursors.live().get(cursor)?.unwrap_or(0);
            let turns = position.wrapping_sub(round.began_at);
            let round_len = earlier.map_or(0, |earlier| earlier.turns.into());
            let turn_key = |index| TurnKey {
                schedule: front.schedule,
                index,
            };
            let targets = tables
                .turns
                .range(turn_key(0)..=turn_key(u64::MAX))
                .map(|(_, turn)| turn.target);
            // The same position in schedules that alternate could always be the same few targets.
            round.began_at = if round.restarts.admit(turns, round_len, targets) {
                0
            } else {
                RandomState::new().hash_one(cursor) >> 1
            };
            self.cursors.overwrite(*cursor, round.began_at)?;
        }
        Ok(())
    }
}
