//! Fuzz test: managers under random faults from a seed. The faults are power cuts at any write, lost, late and
//! duplicated messages, cut links, restarts, snapshots, and managers that are added and removed. [`Oracle`] checks
//! the guarantees after every step. In the end all faults are switched off, and the cluster must heal completely.
//!
//! Time is virtual and there is one thread, so a seed gives nearly the same run each time. Only the order of ready
//! tasks and the ciphers' nonces remain random. A failure prints its seed:
//! `SEED=N cargo test -p swarmlet-manager --lib fuzz` starts with it. `SEEDS=N` says how many seeds are tried.
//!
//! To see the test fail, let a leader remove itself: without `resign` in `Members::remove` and `Members::settle`, one
//! seed in a hundred ends with a cluster that does not heal. The cause is a new leader that completes a change which
//! removes itself. The tests in `changes` find the simple case each time. On its first runs the fuzzer found that
//! entries were purged before their snapshot was on the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarmlet_core::random::Random;
use tokio::time::{Instant, sleep, timeout};

use super::cluster::{Cluster, address};
use super::commands;
use super::disk::{PowerCut, cut_power, is_dead, restore_power};
use super::oracle::Oracle;
use super::weather::Storm;
use crate::raft::{Committed, Raft, state_hash};

/// Number of seeds. With a time budget, a faster machine would try other seeds.
const SEEDS: u64 = 8;
const STEPS: u64 = 40;
/// Maximum number of managers at a time.
const MOST: usize = 4;
/// Low, so that snapshots and purges are frequent.
const SNAPSHOT_EVERY: u64 = 15;
/// Time limit for healing after the faults, in virtual time. It is more than two elections, a snapshot and a few
/// changes take.
const HEALED_WITHIN: Duration = Duration::from_secs(120);

struct Run {
    cluster: Cluster,
    oracle: Oracle,
    random: Random,
    /// The managers that should exist.
    wanted: BTreeSet<u64>,
    /// The last manager's number. Numbers are never reused.
    last_id: u64,
    /// Every attempted write, and whether it was acknowledged.
    writes: BTreeMap<u64, bool>,
    began: Instant,
}

#[test]
fn managers_survive_whatever_happens() {
    let seeds = std::env::var("SEEDS").map_or(SEEDS, |seeds| seeds.parse().unwrap());
    let first = super::seed::seed();
    let began = std::time::Instant::now();
    for seed in (0..seeds).map(|step| first.wrapping_add(step)) {
        println!("SEED={seed}");
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .start_paused(true)
            .build()
            .unwrap();
        runtime.block_on(run(seed));
    }
    println!("{seeds} seeds in {:?}", began.elapsed());
}

async fn run(seed: u64) {
    let mut random = Random::new(seed);
    let size = 1 + random.below(3);
    let mut run = Run {
        cluster: Cluster::in_memory(size, SNAPSHOT_EVERY, seed).await,
        oracle: Oracle::default(),
        random,
        wanted: (1..=size).collect(),
        last_id: size,
        writes: BTreeMap::new(),
        began: Instant::now(),
    };
    for id in 1..=size {
        run.oracle.watch(run.cluster.raft(id));
    }
    for _ in 0..STEPS {
        run.step().await;
        run.oracle.check();
    }
    run.heal().await;
}

impl Run {
    fn say(&self, what: impl std::fmt::Display) {
        println!("{:>8.3} s  {what}", self.began.elapsed().as_secs_f64());
    }

    async fn step(&mut self) {
        let ids: Vec<u64> = self.cluster.nodes.keys().copied().collect();
        for id in ids {
            if is_dead(&self.cluster.dir_of(id)) {
                self.say(format_args!("manager {id} has lost power"));
                self.cluster.kill(id).await;
            }
        }
        match self.random.below(12) {
            0 => self.cut_power(),
            1 => self.kill().await,
            2 | 3 => self.start().await,
            4 => self.cut_link(),
            5 => {
                self.say("all links are whole");
                self.cluster.network.heal();
            }
            6 => self.change_weather(),
            7 => self.change_managers().await,
            8 => self.take_snapshot().await,
            _ => {}
        }
        self.write().await;
        self.change_voters().await;
        let pause = self.random.below(1_000);
        sleep(Duration::from_millis(pause)).await;
    }

    fn any_running(&mut self) -> Option<u64> {
        let running: Vec<u64> = self.cluster.nodes.keys().copied().collect();
        let chosen = self.random.below(running.len() as u64);
        running.get(usize::try_from(chosen).unwrap()).copied()
    }

    fn cut_power(&mut self) {
        let Some(id) = self.any_running() else { return };
        let cut = PowerCut {
            after: self.random.below(6),
            written: self.random.below(2) == 1,
        };
        self.say(format_args!("manager {id} will lose power: {cut:?}"));
        cut_power(&self.cluster.dir_of(id), cut);
    }

    async fn kill(&mut self) {
        let Some(id) = self.any_running() else { return };
        self.say(format_args!("manager {id} is killed"));
        self.cluster.kill(id).await;
    }

    /// Starts all managers that are not running.
    async fn start(&mut self) {
        let known = self.wanted.iter().copied().chain(1..=self.last_id);
        let down: BTreeSet<u64> = known
            .filter(|id| !self.cluster.nodes.contains_key(id) && self.cluster.dir_of(*id).exists())
            .collect();
        for id in down {
            // The witness of its log is never synced, so it may be lost.
            if self.random.below(2) == 1 {
                let _ = std::fs::remove_file(self.cluster.dir_of(id).join("witness"));
            }
            self.say(format_args!("manager {id} starts"));
            self.cluster.restart(id).await;
            self.oracle.watch(self.cluster.raft(id));
        }
    }

    fn cut_link(&mut self) {
        let (Some(one), Some(other)) = (self.any_running(), self.any_running()) else {
            return;
        };
        self.say(format_args!("manager {one} cannot call {other}"));
        let network = &self.cluster.network;
        match self.random.below(2) {
            0 => network.cut_one_way(address(one), address(other)),
            _ => network.cut(&[address(one)], &[address(other)]),
        }
    }

    fn change_weather(&mut self) {
        let storm = Storm {
            lost: self.random.below(30),
            twice: self.random.below(30),
            late: Duration::from_millis(self.random.below(300)),
        };
        self.say(format_args!("{storm:?}"));
        self.cluster.weather.set(storm);
    }

    /// Promotes or demotes a random node.
    async fn change_managers(&mut self) {
        let grows = self.wanted.len() < MOST && self.random.below(2) == 1;
        if grows {
            self.last_id += 1;
            let id = self.last_id;
            self.say(format_args!("manager {id} is to join"));
            self.wanted.insert(id);
            self.cluster.start(id).await.unwrap();
            self.oracle.watch(self.cluster.raft(id));
        } else if self.wanted.len() > 1 {
            let chosen = self.random.below(self.wanted.len() as u64);
            let id = *self
                .wanted
                .iter()
                .nth(usize::try_from(chosen).unwrap())
                .unwrap();
            self.say(format_args!("manager {id} is to leave"));
            self.wanted.remove(&id);
        }
    }

    async fn take_snapshot(&mut self) {
        let Some(id) = self.any_running() else { return };
        // It may have lost power.
        let _ = self
            .cluster
            .raft(id)
            .inner
            .consensus
            .trigger()
            .snapshot()
            .await;
    }

    fn leader(&self) -> Option<Raft> {
        let mut rafts = self.cluster.nodes.values().map(|node| &node.raft);
        let leader = rafts.find(|raft| raft.watch_leadership().borrow().is_self);
        leader.cloned()
    }

    async fn write(&mut self) {
        for _ in 0..self.random.below(6) {
            let Some(leader) = self.leader() else { return };
            let number = self.writes.len() as u64 + 1;
            let written = leader.propose(vec![commands::add(number)]).await;
            let acknowledged = match written {
                Ok(Committed { results, .. }) => results[0].is_ok(),
                Err(_) => false,
            };
            self.writes.insert(number, acknowledged);
            if !acknowledged {
                return;
            }
        }
    }

    /// Makes one change towards the wanted managers, as the leader's loop and a new manager do. May give up halfway.
    /// Returns whether nothing was left to change.
    async fn change_voters(&mut self) -> bool {
        let Some(leader) = self.leader() else {
            return false;
        };
        let voters = leader.voters();
        let patience = Duration::from_millis(self.random.below(10_000));
        // Additions come first, because the last voter cannot be removed.
        let mut wanted = self.wanted.iter().copied();
        if let Some(id) = wanted.find(|id| !voters.contains_key(id)) {
            let added = timeout(patience, leader.add_voter(id, address(id))).await;
            self.say(format_args!("{} adds {id}: {added:?}", leader.raft_id()));
            return false;
        }
        let others = voters.keys().filter(|id| !self.wanted.contains(id));
        if let Some(id) = others.copied().min_by_key(|id| *id == leader.raft_id()) {
            let removed = timeout(patience, leader.remove_voter(id)).await;
            self.say(format_args!(
                "{} removes {id}: {removed:?}",
                leader.raft_id()
            ));
            if removed == Ok(Ok(())) {
                if self.cluster.nodes.contains_key(&id) {
                    self.cluster.kill(id).await;
                }
                swarmlet_removal::remove_tree(self.cluster.dir_of(id)).unwrap();
            }
            return false;
        }
        true
    }

    /// Switches all faults off, and checks that the managers are as wanted, agree, and have everything that was
    /// acknowledged.
    async fn heal(&mut self) {
        self.say("all faults are over");
        self.cluster.network.heal();
        self.cluster.weather.set(Storm::default());
        let running: Vec<u64> = self.cluster.nodes.keys().copied().collect();
        for id in running {
            let lost_power = restore_power(&self.cluster.dir_of(id));
            if lost_power {
                self.cluster.kill(id).await;
            }
        }
        self.start().await;
        let began = Instant::now();
        while !self.change_voters().await || !self.is_whole().await {
            assert!(
                began.elapsed() < HEALED_WITHIN,
                "the cluster does not heal: {:#?}",
                self.leader().map(|leader| leader.voters())
            );
            sleep(Duration::from_millis(100)).await;
        }
        self.say("healed");
        self.oracle.check();
    }

    async fn is_whole(&mut self) -> bool {
        let Some(leader) = self.leader() else {
            return false;
        };
        let number = self.writes.len() as u64 + 1;
        let written = leader.propose(vec![commands::add(number)]).await.is_ok();
        self.writes.insert(number, written);
        if !written {
            return false;
        }
        let Ok(state) = leader.linearizable().await else {
            return false;
        };
        for (number, acknowledged) in &self.writes {
            assert!(
                !acknowledged || commands::has(&state, *number),
                "write {number} was acknowledged and is lost"
            );
        }
        // A heartbeat tells the others what is committed.
        sleep(Duration::from_secs(1)).await;
        let hash = state_hash(&state);
        let equal = |raft: &Raft| state_hash(&raft.state()) == hash;
        self.wanted.iter().all(|id| equal(self.cluster.raft(*id)))
    }
}
