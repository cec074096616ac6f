//! The endpoints of the balancer: rates, errors and connect times of the last seconds, the worst first.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use swarmlet_core::model::{Task, Timestamp};
use swarmlet_lb::status::{
    ConnectTimes, EndpointCondition, EndpointStatus, ListenerStatus, Status, Traffic,
};
use swarmlet_lb::table::Protocol;

use super::model::Level;
use crate::output::short_time;

/// The time over which rates are measured. Errors stay on the screen for this long.
const WINDOW: Duration = Duration::from_secs(10);

/// The latest reports of one balancer process.
#[derive(Debug, Default)]
pub(super) struct Samples(VecDeque<(Timestamp, Status)>);

/// One line of the table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct EndpointLine {
    pub(super) port: String,
    /// The task, or the service if the line is about the port itself.
    pub(super) name: String,
    pub(super) state: String,
    pub(super) level: Level,
    /// Open connections.
    pub(super) active: u64,
    /// New connections per second, in tenths.
    pub(super) rate: u64,
    /// Connections that failed within the window.
    pub(super) failed: u64,
    /// The time that 99 % of the connects within the window took at most, in microseconds.
    pub(super) connect_us: Option<u64>,
}

impl EndpointLine {
    pub(super) fn cells(&self) -> [String; 7] {
        let connect = self.connect_us.map_or("-".to_owned(), short_time);
        [
            self.port.clone(),
            self.name.clone(),
            self.active.to_string(),
            format!("{}.{}/s", self.rate / 10, self.rate % 10),
            self.failed.to_string(),
            connect,
            self.state.clone(),
        ]
    }
}

impl Samples {
    /// Adds a report. The counters of another process start again.
    pub(super) fn add(&mut self, at: Timestamp, status: Status) {
        let is_other = |(_, last): &(Timestamp, Status)| last.pid != status.pid;
        if self.0.back().is_some_and(is_other) {
            self.0.clear();
        }
        self.0.push_back((at, status));
        while self.0.len() > 2 && at.since(self.0[1].0) >= WINDOW {
            self.0.pop_front();
        }
    }

    /// All endpoints, and ports that have problems.
    pub(super) fn lines(&self, tasks: &[Task]) -> Vec<EndpointLine> {
        let (Some((then, first)), Some((now, last))) = (self.0.front(), self.0.back()) else {
            return Vec::new();
        };
        let elapsed_ms = u64::try_from(now.since(*then).as_millis()).unwrap_or(u64::MAX);
        let names = tasks.iter().map(|task| (task.id.as_str(), task.name()));
        let names: BTreeMap<&str, String> = names.collect();
        let mut lines = Vec::new();
        for listener in &last.listeners {
            let mut earlier = first.listeners.iter();
            let before = earlier.find(|before| {
                (before.listen, &before.names) == (listener.listen, &listener.names)
            });
            lines.extend(port(before, listener));
            for endpoint in &listener.endpoints {
                let mut earlier = before.iter().flat_map(|before| &before.endpoints);
                let before = earlier.find(|before| before.id == endpoint.id);
                let name = names.get(endpoint.id.as_str()).cloned();
                let name = name.unwrap_or_else(|| endpoint.id.chars().take(12).collect());
                lines.push(EndpointLine {
                    port: listener.listen.to_string(),
                    name,
                    ..line(before, endpoint, elapsed_ms)
                });
            }
        }
        lines.sort_by_key(|line| {
            let EndpointLine {
                level,
                failed,
                connect_us,
                rate,
                ..
            } = line;
            (*level, Reverse((*failed, *connect_us, *rate)))
        });
        lines
    }
}

/// A port that does not listen, or that had to reset clients.
fn port(before: Option<&ListenerStatus>, now: &ListenerStatus) -> Option<EndpointLine> {
    let lost = |listener: &ListenerStatus| listener.unserved + listener.refused + listener.shed;
    let lost = lost(now).saturating_sub(before.map_or(0, lost));
    let state = match &now.error {
        Some(reason) => format!("not bound: {reason}"),
        None if lost > 0 && now.listen.protocol == Protocol::Udp => {
            "datagrams were dropped".to_owned()
        }
        None if lost > 0 => "clients were reset".to_owned(),
        None => return None,
    };
    Some(EndpointLine {
        port: now.listen.to_string(),
        name: now.service.clone(),
        state,
        level: Level::Bad,
        active: now.traffic.active,
        rate: 0,
        failed: lost,
        connect_us: None,
    })
}

fn line(before: Option<&EndpointStatus>, now: &EndpointStatus, elapsed_ms: u64) -> EndpointLine {
    let since = |count: fn(&Traffic) -> u64| {
        let before = before.map_or(0, |before| count(&before.traffic));
        count(&now.traffic).saturating_sub(before)
    };
    let (state, level) = match now.condition {
        EndpointCondition::Ready => ("ready".to_owned(), Level::Good),
        EndpointCondition::Draining => ("draining".to_owned(), Level::Busy),
        EndpointCondition::Ejected => (format!("ejected: {}", now.reason), Level::Bad),
    };
    let rate = 10_000 * since(|traffic| traffic.connections);
    EndpointLine {
        port: String::new(),
        name: String::new(),
        state,
        level,
        active: now.traffic.active,
        rate: rate.checked_div(elapsed_ms).unwrap_or_default(),
        failed: since(|traffic| traffic.connect_failures),
        connect_us: recent(
            before.map(|before| &before.connect_times),
            &now.connect_times,
        )
        .quantile_us(0.99),
    }
}

/// The connects between two reports.
fn recent(before: Option<&ConnectTimes>, now: &ConnectTimes) -> ConnectTimes {
    let before = |position: usize| before.and_then(|times| times.counts.get(position)).copied();
    let counts = now.counts.iter().enumerate();
    ConnectTimes {
        counts: counts
            .map(|(position, count)| count.saturating_sub(before(position).unwrap_or_default()))
            .collect(),
        sum_us: 0,
    }
}
