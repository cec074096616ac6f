//! The history of what services and nodes use and serve.
//!
//! The leader keeps it in memory, so a new leader begins with none. No decision reads it. A service or a node takes about
//! 30 KB. CPU and memory of a [`Point`] are peaks, because reservations and limits must cover them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::model::{NodeId, Task, TaskId, Timestamp, Version};
use crate::state::State;

/// The time between two calls of [`History::record`].
pub const TICK: Duration = Duration::from_secs(10);

/// The ticks in a point and the number of points, for 15 minutes, 2 hours and a day. A chart has no room for more.
const RANGES: [(u32, u32); 3] = [(1, 90), (6, 120), (30, 288)];

/// More deployments would cover a chart.
const MAX_MARKS: usize = 50;

/// What has a history.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// All hosts together.
    Cluster,
    /// A service or a sidecar, by its name.
    Service(String),
    /// All programs of a host, and the clients of its balancer.
    Node(NodeId),
}

/// What a container or a host uses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Used {
    /// In billionths of a core.
    pub nano_cpus: u64,
    /// Without inactive file cache.
    pub memory_bytes: u64,
}

/// The clients of published ports.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Traffic {
    /// HTTP requests, and connections that are not read as HTTP.
    pub requests: u64,
    /// Answers with 5xx, and connections that no task took.
    pub errors: u64,
    /// The number of HTTP requests, by the upper bound of their latency in microseconds.
    pub latencies: BTreeMap<u64, u64>,
}

/// What the leader has heard in one tick.
#[derive(Debug, Default)]
pub struct Heard {
    /// By the [parts](Task::parts) of tasks.
    pub tasks: BTreeMap<TaskId, Used>,
    /// Hosts that have sent a heartbeat.
    pub hosts: BTreeMap<NodeId, Used>,
    /// By the node of the balancer and the name of the service.
    pub traffic: BTreeMap<(NodeId, String), Traffic>,
}

/// One step of a chart.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Point {
    /// The time of its last tick.
    pub at: Timestamp,
    /// The number of ticks that it covers.
    pub ticks: u32,
    /// The sum over all tasks or hosts.
    pub used: Used,
    /// The memory of the largest task or host.
    pub largest_bytes: u64,
    /// See [`Traffic::requests`].
    pub requests: u64,
    /// See [`Traffic::errors`].
    pub errors: u64,
    /// The latency that 95 % of the HTTP requests did not exceed; zero without any.
    pub p95_us: u32,
}

/// The histories of a cluster.
#[derive(Debug, Default)]
pub struct History(BTreeMap<Subject, Series>);

/// The history of one subject.
#[derive(Debug, Default)]
pub struct Series {
    /// The points of each of [`RANGES`], and the traffic of its last point.
    ranges: [(VecDeque<Point>, Traffic); 3],
    spec_version: Option<Version>,
    /// When the service got a new version, with the image.
    pub marks: VecDeque<(Timestamp, String)>,
}

#[derive(Debug, Default)]
struct Sample {
    used: Used,
    largest_bytes: u64,
    traffic: Traffic,
}

impl Traffic {
    /// Adds other clients.
    pub fn add(&mut self, other: &Self) {
        self.combine(other, u64::saturating_add);
    }

    /// The clients after an earlier reading of the same counters.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        let mut recent = self.clone();
        recent.combine(earlier, u64::saturating_sub);
        recent
    }

    fn combine(&mut self, other: &Self, by: fn(u64, u64) -> u64) {
        self.requests = by(self.requests, other.requests);
        self.errors = by(self.errors, other.errors);
        for (bound, count) in &other.latencies {
            let own = self.latencies.entry(*bound).or_default();
            *own = by(*own, *count);
        }
        self.latencies.retain(|_, count| *count > 0);
    }

    fn p95_us(&self) -> u32 {
        let total: u128 = self
            .latencies
            .values()
            .map(|&count| u128::from(count))
            .sum();
        let mut below = 0;
        let found = self.latencies.iter().find(|(_, count)| {
            below += u128::from(**count);
            below * 100 >= total * 95
        });
        found.map_or(0, |(bound, _)| u32::try_from(*bound).unwrap_or(u32::MAX))
    }
}

impl History {
    /// Adds one tick, and forgets the subjects that have left the state. A node that is not ready gets no point.
    pub fn record(&mut self, state: &State, heard: &Heard, now: Timestamp) {
        let samples = samples(state, heard);
        self.0.retain(|subject, _| match subject {
            Subject::Node(id) => state.node(id).is_some(),
            _ => samples.contains_key(subject),
        });
        for (subject, sample) in samples {
            self.0.entry(subject).or_default().add(&sample, now);
        }
        // Each run of a job has a new version.
        for service in state.services().filter(|it| !it.spec.is_triggered()) {
            let Some(series) = self.0.get_mut(&Subject::Service(service.spec.name.clone())) else {
                continue;
            };
            let known = series.spec_version.replace(service.spec_version);
            if known.is_some_and(|known| known != service.spec_version)
                && let Some(container) = service.spec.task.container()
            {
                series
                    .marks
                    .push_back((service.updated_at, container.image.clone()));
                series
                    .marks
                    .drain(..series.marks.len().saturating_sub(MAX_MARKS));
            }
        }
    }

    /// All subjects.
    #[must_use]
    pub fn series(&self) -> &BTreeMap<Subject, Series> {
        &self.0
    }
}

impl Series {
    /// The points of the last `range`, oldest first, in the finest steps that cover it.
    pub fn points(
        &self,
        range: Duration,
        now: Timestamp,
    ) -> impl DoubleEndedIterator<Item = &Point> {
        let finest = RANGES
            .iter()
            .position(|(ticks, count)| TICK * (ticks * count) >= range);
        let (points, _) = &self.ranges[finest.unwrap_or(RANGES.len() - 1)];
        points
            .iter()
            .filter(move |point| now.since(point.at) <= range)
    }

    fn add(&mut self, sample: &Sample, now: Timestamp) {
        for ((points, traffic), (ticks, count)) in self.ranges.iter_mut().zip(RANGES) {
            let open =
                points.pop_back_if(|last| last.ticks < ticks && now.since(last.at) < TICK * ticks);
            if open.is_none() {
                *traffic = Traffic::default();
            }
            if points.len() >= count as usize {
                points.pop_front();
            }
            traffic.add(&sample.traffic);
            let open = open.unwrap_or_default();
            points.reserve_exact(1);
            points.push_back(Point {
                at: now,
                ticks: open.ticks + 1,
                used: Used {
                    nano_cpus: open.used.nano_cpus.max(sample.used.nano_cpus),
                    memory_bytes: open.used.memory_bytes.max(sample.used.memory_bytes),
                },
                largest_bytes: open.largest_bytes.max(sample.largest_bytes),
                requests: traffic.requests,
                errors: traffic.errors,
                p95_us: traffic.p95_us(),
            });
        }
    }
}

impl Sample {
    fn add(&mut self, used: Used) {
        self.used.nano_cpus = self.used.nano_cpus.saturating_add(used.nano_cpus);
        self.used.memory_bytes = self.used.memory_bytes.saturating_add(used.memory_bytes);
        self.largest_bytes = self.largest_bytes.max(used.memory_bytes);
    }
}

fn samples(state: &State, heard: &Heard) -> BTreeMap<Subject, Sample> {
    let mut samples: BTreeMap<Subject, Sample> = BTreeMap::new();
    for service in state.services().filter(|it| it.spec.one_off.is_none()) {
        for name in service.spec.container_names() {
            let sample = samples
                .entry(Subject::Service(name.to_owned()))
                .or_default();
            let parts = state
                .tasks_of(&service.id)
                .filter_map(|task| part(task, name));
            parts
                .filter_map(|id| heard.tasks.get(&id))
                .for_each(|used| sample.add(*used));
        }
    }
    samples.entry(Subject::Cluster).or_default();
    for (node, used) in &heard.hosts {
        if state.node(node).is_some_and(|it| it.is_ready()) {
            for subject in [Subject::Cluster, Subject::Node(node.clone())] {
                samples.entry(subject).or_default().add(*used);
            }
        }
    }
    for ((node, service), traffic) in &heard.traffic {
        for subject in [
            Subject::Cluster,
            Subject::Node(node.clone()),
            Subject::Service(service.clone()),
        ] {
            samples
                .entry(subject)
                .and_modify(|sample| sample.traffic.add(traffic));
        }
    }
    samples
}

/// The container of a running task with this name.
fn part(task: &Task, name: &str) -> Option<TaskId> {
    match name == task.service_name {
        _ if !task.is_live() => None,
        true => Some(task.id.clone()),
        false => task
            .started_sidecars()
            .find(|(_, status)| status.name == name)
            .map(|(id, _)| id),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn traffic(requests: u64, latency_us: u64) -> Traffic {
        Traffic {
            requests,
            errors: 1,
            latencies: [(latency_us, requests)].into(),
        }
    }

    #[test]
    fn a_day_keeps_peaks_and_sums_in_bounded_memory() {
        let (mut series, mut now) = (Series::default(), Timestamp(0));
        for tick in 0..2 * 8640 {
            now = now.after(TICK);
            let is_peak = tick == 9000;
            let mut sample = Sample {
                traffic: traffic(10, if is_peak { 9000 } else { 1000 }),
                ..Sample::default()
            };
            sample.add(Used {
                nano_cpus: 1,
                memory_bytes: 5,
            });
            sample.add(Used {
                nano_cpus: 1,
                memory_bytes: if is_peak { 70 } else { 5 },
            });
            series.add(&sample, now);
        }
        let points =
            |minutes: u64| Vec::from_iter(series.points(Duration::from_secs(60 * minutes), now));
        assert_eq!(
            [15, 120, 1440, 9999].map(|it| points(it).len()),
            [90, 120, 288, 288]
        );
        assert_eq!(
            points(1440).iter().map(|it| it.requests).sum::<u64>(),
            86_400
        );
        let peak = points(1440)
            .into_iter()
            .max_by_key(|it| it.largest_bytes)
            .unwrap();
        // The slow tick has 3 % of the requests.
        assert_eq!(
            (
                peak.used.memory_bytes,
                peak.largest_bytes,
                peak.errors,
                peak.p95_us
            ),
            (75, 70, 30, 1000)
        );
    }

    #[test]
    fn a_counter_that_begins_again_adds_nothing() {
        assert_eq!(
            traffic(3, 1000).since(&traffic(50, 1000)),
            Traffic::default()
        );
        assert_eq!(
            traffic(53, 1000).since(&traffic(50, 1000)).latencies,
            [(1000, 3)].into()
        );
    }
}
