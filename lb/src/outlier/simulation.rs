//! Plays traffic through the real rotation and detector, to servers with four workers each.

use std::{cmp::Reverse, collections::BinaryHeap, time::Duration};

use super::{Detector, Reply, Request};
use crate::{
    select::{Candidate, EndpointKey, Rotation, hash},
    table::EndpointState,
};

/// One request of a client. Times are in seconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Call {
    pub(super) at: f64,
    /// The time for which it needs a worker.
    pub(super) work: f64,
    /// The time for which it then waits without a worker, as a long poll does.
    pub(super) wait: f64,
    pub(super) timeout: f64,
    /// Every server answers it with an error.
    pub(super) fails: bool,
    pub(super) sticky: Option<u8>,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Fault {
    None,
    /// Work takes so many times as long.
    Slow(f64),
    /// This share of the requests gets an error at once.
    Failing(f64),
    Silent,
}

pub(super) struct Cluster<'a> {
    /// The weight and the version of each server.
    pub(super) servers: Vec<(u32, u64)>,
    pub(super) balancers: usize,
    pub(super) detects: bool,
    /// The fault of a server at a time.
    pub(super) fault: &'a dyn Fn(usize, f64) -> Fault,
}

#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// Sorted. A request that has timed out counts with its timeout.
    latencies: Vec<f64>,
    pub(super) lost: usize,
    /// The server of each request.
    pub(super) chosen: Vec<usize>,
    /// The requests that came while a server was avoided.
    pub(super) during_avoidance: usize,
}

pub(super) struct Random(pub(super) u64);

impl Random {
    /// Between 0 and 1.
    pub(super) fn share(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let bits = hash(&hash(&self.0.to_le_bytes()).to_be_bytes());
        (f64::from((bits >> 24) as u32) + 0.5) / 2_f64.powi(32)
    }

    pub(super) fn exponential(&mut self, mean: f64) -> f64 {
        -mean * self.share().ln()
    }

    /// Pages of 10 ms on average that arrive at random, from clients that wait 3 s.
    pub(super) fn pages(&mut self, per_second: f64, seconds: f64) -> Vec<Call> {
        let (mut calls, mut at) = (Vec::new(), self.exponential(1.0 / per_second));
        while at < seconds {
            calls.push(Call {
                at,
                work: self.exponential(0.01),
                wait: 0.0,
                timeout: 3.0,
                fails: false,
                sticky: None,
            });
            at += self.exponential(1.0 / per_second);
        }
        calls
    }
}

impl Cluster<'_> {
    pub(super) fn of(servers: usize) -> Self {
        Self {
            servers: vec![(1, 0); servers],
            balancers: 1,
            detects: true,
            fault: &|_, _| Fault::None,
        }
    }

    pub(super) fn play(&self, calls: &[Call]) -> Outcome {
        let mut balancers: Vec<_> = (0..self.balancers)
            .map(|number| self.balancer(number))
            .collect();
        let mut workers = vec![[0.0_f64; 4]; self.servers.len()];
        let (mut random, mut outcome) = (Random(calls.len() as u64), Outcome::default());
        let (mut due, mut replies) = (BinaryHeap::new(), Vec::new());
        for (number, call) in calls.iter().enumerate() {
            let now = Duration::from_secs_f64(call.at);
            while let Some(&Reverse((at, earlier))) = due.peek()
                && at <= now
            {
                let (request, reply) = replies[earlier];
                let (_, detector) = &mut balancers[earlier % self.balancers];
                Detector::note_reply(detector, request, reply, at);
                due.pop();
            }
            let (rotation, detector) = &mut balancers[number % self.balancers];
            if detector.due_at().is_some_and(|at| at <= now) {
                detector.apply(rotation, now);
                assert!(detector.avoided.len() <= (self.servers.len() / 3).max(1));
            }
            outcome.during_avoidance += usize::from(!detector.avoided.is_empty());
            let own = |client| EndpointKey(u64::from(client) % self.servers.len() as u64);
            let sticky = call
                .sticky
                .filter(|client| rotation.keeps_client(own(*client), *client));
            let request = Request {
                endpoint: sticky.map(own).or_else(|| rotation.choose(&[])).unwrap(),
                sent_at: now,
                sticky,
            };
            detector.note_sent(request);
            let server = usize::try_from(request.endpoint.0).unwrap();
            let fault = (self.fault)(server, call.at);
            let (latency, reply) = serve(call, fault, &mut workers[server], &mut random);
            outcome.lost += usize::from(reply != Reply::Good && !call.fails);
            outcome.latencies.push(latency);
            outcome.chosen.push(server);
            replies.push((request, reply));
            due.push(Reverse((now + Duration::from_secs_f64(latency), number)));
        }
        outcome.latencies.sort_by(f64::total_cmp);
        outcome
    }

    fn balancer(&self, number: usize) -> (Rotation, Detector) {
        let keyed = || (0..).map(EndpointKey).zip(&self.servers);
        let candidates = keyed().map(|(key, &(weight, _))| Candidate {
            key,
            identity: key.0,
            weight,
            local: false,
            state: EndpointState::Ready,
        });
        let (mut rotation, mut detector) = (Rotation::new(number as u64), Detector::default());
        rotation.update(&candidates.collect::<Vec<_>>());
        let versions = keyed().map(|(key, &(_, version))| (key, version));
        let versions: Vec<_> = versions.filter(|_| self.detects).collect();
        detector.update(&versions, Duration::ZERO);
        (rotation, detector)
    }
}

impl Outcome {
    /// In milliseconds.
    pub(super) fn percentile(&self, percent: usize) -> f64 {
        self.latencies
            .get(self.latencies.len() * percent / 100)
            .map_or(0.0, |at| at * 1e3)
    }

    /// The requests of one server, from this request on.
    pub(super) fn count(&self, server: usize, from: usize) -> usize {
        self.chosen[from..]
            .iter()
            .filter(|one| **one == server)
            .count()
    }
}

fn serve(call: &Call, fault: Fault, workers: &mut [f64; 4], random: &mut Random) -> (f64, Reply) {
    let factor = match fault {
        Fault::Silent => return (call.timeout, Reply::Abandoned),
        Fault::Failing(share) if random.share() < share => return (0.001, Reply::Failed),
        Fault::Slow(factor) => factor,
        Fault::None | Fault::Failing(_) => 1.0,
    };
    workers.sort_by(f64::total_cmp);
    workers[0] = workers[0].max(call.at) + call.work * factor;
    match workers[0] + call.wait - call.at {
        latency if latency > call.timeout => (call.timeout, Reply::Abandoned),
        latency if call.fails => (latency, Reply::Failed),
        latency => (latency, Reply::Good),
    }
}
