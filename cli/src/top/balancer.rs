//! The routes and endpoints of the balancer: rates, errors and connect times of the last seconds, the worst first.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use swarmlet_core::model::{Task, Timestamp};
use swarmlet_lb::status::{
    ConnectTimes, EndpointCondition, EndpointStatus, ListenerStatus, RequestCounts, Status, Traffic,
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

    /// All endpoints, routes that have requests, and ports that have problems.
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
                (before.listen, &before.names, path(before))
                    == (listener.listen, &listener.names, path(listener))
            });
            lines.extend(port(before, listener));
            lines.extend(route(before, listener, elapsed_ms));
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

fn path(listener: &ListenerStatus) -> &str {
    listener.route.as_ref().map_or("", |route| &route.path)
}

/// The recent requests of a route. Those with 5xx count as failed.
fn route(
    before: Option<&ListenerStatus>,
    now: &ListenerStatus,
    elapsed_ms: u64,
) -> Option<EndpointLine> {
    let none = RequestCounts::default();
    let before = before.and_then(|before| before.route.as_ref());
    let before = before.map_or(&none, |route| &route.requests);
    let recent = now.route.as_ref()?.requests.since(before);
    let time = |percent| recent.percentile_us(percent).map(short_time);
    let mut state = format!("p50 {} p99 {}", time(50)?, time(99)?);
    for (class, count) in (1..).zip(recent.by_class).filter(|(_, count)| *count > 0) {
        state.push_str(&format!(", {count} {class}xx"));
    }
    let failed = recent.by_class[4];
    let host = now.names.first().map_or("*", String::as_str);
    Some(EndpointLine {
        port: now.listen.to_string(),
        name: format!("{host}{}/", path(now)),
        state,
        level: if failed > 0 { Level::Bad } else { Level::Good },
        active: now.traffic.active,
        rate: (10_000 * recent.total())
            .checked_div(elapsed_ms)
            .unwrap_or_default(),
        failed,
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_route_has_a_line_while_it_gets_requests() {
        let listener = |good: u64, bad: u64| -> ListenerStatus {
            let requests = json!({"by_class": [0, good, 0, 0, bad], "times": [good, 0, bad]});
            let status = json!({
                "port": 80, "service": "api", "names": ["a.test"], "bound": [], "accepted": 0, "unserved": 0,
                "traffic": Traffic::default(), "endpoints": [], "route": {"path": "/api", "requests": requests},
            });
            serde_json::from_value(status).unwrap()
        };
        let (before, now) = (listener(100, 1), listener(195, 6));
        let cells = route(Some(&before), &now, 10_000).unwrap().cells();
        assert_eq!(
            cells.join("|"),
            "80|a.test/api/|0|10.0/s|5|-|p50 1ms p99 5ms, 95 2xx, 5 5xx"
        );
        assert_eq!(route(Some(&now), &now, 10_000), None);
    }
}
