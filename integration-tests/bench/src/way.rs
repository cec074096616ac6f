//! Measures a way from a client to a server, for published ports and for networks.

use std::{
    fs,
    net::SocketAddr,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Pid, wait_until};

use crate::{
    client::{Client, Outcome, enter},
    table::{Figure, Sample},
    usage::{cpu_times, machine_time},
};

/// Time for a new way to answer, and for the kernel path to take it over.
const READY_LIMIT: Duration = Duration::from_secs(20);

/// The host's TCP stack receives two segments for each of the client's if a proxy carries the connections, and only
/// heartbeats if the kernel does. Besides these, which come in bursts, 1 % of the traffic may take the proxy.
const MOST_SEGMENTS: f64 = 0.02;
const HEARTBEATS_PER_SECOND: f64 = 700.0;
const LEAST_SEGMENTS: f64 = 0.5;

/// What the client does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Workload {
    RoundTrip,
    Requests,
    Connections,
    Bulk,
}

/// A client and a server.
#[derive(Clone)]
pub(crate) struct Way {
    /// A process in the client's network.
    pub(crate) client: Pid,
    pub(crate) target: SocketAddr,
    /// A process in the network of the first host on the way, unless the client itself is there.
    pub(crate) host: Option<Pid>,
    /// The processes that carry the connections; none if the kernel does.
    pub(crate) proxies: Vec<Pid>,
}

/// The ways of a table's rows. Each is set up before its first turn, so that a broken one fails only its row.
pub(crate) struct Ways<Row, SetUp> {
    set_up: SetUp,
    known: Vec<(Row, Result<Way, String>)>,
}

impl<Row: Copy + PartialEq, SetUp: Fn(Row) -> Result<Way>> Ways<Row, SetUp> {
    pub(crate) fn new(set_up: SetUp) -> Self {
        Self {
            set_up,
            known: Vec::new(),
        }
    }

    pub(crate) fn get(&mut self, row: Row) -> Result<Way> {
        let found = self.known.iter().find(|(known, _)| *known == row);
        let way = found.map(|(_, way)| way.clone()).unwrap_or_else(|| {
            let way = (self.set_up)(row)
                .and_then(Way::ready)
                .map_err(|error| format!("{error:#}"));
            self.known.push((row, way.clone()));
            way
        });
        way.map_err(anyhow::Error::msg)
    }
}

impl Workload {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::RoundTrip => "round trip",
            Self::Requests => "requests",
            Self::Connections => "new connections",
            Self::Bulk => "bulk",
        }
    }

    pub(crate) fn about(self) -> &'static str {
        match self {
            Self::RoundTrip => {
                "One connection with one request at a time, 100 bytes in each direction."
            }
            Self::Requests => "Requests and answers of 100 bytes on 50 connections.",
            Self::Connections => {
                "One connection for each request, 32 at a time; the client closes first."
            }
            Self::Bulk => "One download.",
        }
    }

    fn load(self) -> &'static str {
        match self {
            Self::RoundTrip => "keep --connections 1",
            Self::Requests => "keep --connections 50",
            Self::Connections => "short --client-closes --connections 32",
            Self::Bulk => "bulk --connections 1",
        }
    }
}

impl Way {
    /// Waits until the server answers, and the right path carries the connections.
    pub(crate) fn ready(self) -> Result<Self> {
        wait_until(READY_LIMIT, &format!("the way to {}", self.target), || {
            self.run(Workload::Requests, 100, || Ok(())).map(Some)
        })?;
        Ok(self)
    }

    pub(crate) fn measure(&self, workload: Workload, window_ms: u64) -> Result<Sample> {
        // A median needs less time than a rate.
        let window_ms = if workload == Workload::RoundTrip {
            window_ms / 2
        } else {
            window_ms
        };
        let (machine, proxies) = (machine_time()?, cpu_times(&self.proxies)?);
        let outcome = self.run(workload, window_ms, || Ok(()))?;
        let machine = machine_time()?.busy_since(machine).as_secs_f64();
        let proxies = cpu_times(&self.proxies)?
            .saturating_sub(proxies)
            .as_secs_f64();
        let main = match workload {
            Workload::RoundTrip => ("round trip, µs", outcome.number("p50_us")?),
            Workload::Requests => ("requests/s", outcome.number("per_second")?),
            Workload::Connections => ("connections/s", outcome.number("per_second")?),
            Workload::Bulk => ("Gbit/s", outcome.gigabits_per_second()?),
        };
        let (units, [all, own]) = match workload {
            Workload::Bulk => (
                outcome.number("bytes")? / 1e9,
                ["machine's CPU, s/GB", "proxies' CPU, s/GB"],
            ),
            _ => (
                outcome.number("done")? / 1e6,
                ["machine's CPU, µs each", "proxies' CPU, µs each"],
            ),
        };
        ensure!(
            units > 0.0,
            "nothing arrived; failed: {}",
            outcome.0["failed"]
        );
        let mut sample = vec![
            (Figure::Compared(main.0), main.1),
            (Figure::Compared(all), machine / units),
        ];
        if workload == Workload::Connections {
            sample.push((Figure::Total("failed"), outcome.failed() as f64));
        }
        if !self.proxies.is_empty() {
            sample.push((Figure::Shown(own), proxies / units));
        }
        Ok(sample)
    }

    /// Runs a client, and calls `meanwhile`. Fails unless the expected path has carried the traffic: the proxy takes
    /// over from the kernel path without any error.
    pub(crate) fn run(
        &self,
        workload: Workload,
        window_ms: u64,
        meanwhile: impl FnOnce() -> Result<()>,
    ) -> Result<Outcome> {
        let segments = || {
            Ok::<_, anyhow::Error>((received(self.client)?, self.host.map(received).transpose()?))
        };
        let (before, begun) = (segments()?, Instant::now());
        let client = Client::start(enter(self.client), workload.load(), self.target, window_ms)?;
        let done = meanwhile();
        let outcome = client.finish()?;
        done?;
        let after = segments()?;
        if let Some((earlier, later)) = before.1.zip(after.1) {
            let (client, host) = (after.0 - before.0, later - earlier);
            let expected = if self.proxies.is_empty() {
                Carrier::Kernel
            } else {
                Carrier::Proxy
            };
            ensure!(
                carrier(client, host, begun.elapsed()) == Some(expected),
                "expected the path {expected:?}, but the host's TCP stack received {host} segments and the client's {client}"
            );
        }
        Ok(outcome)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Carrier {
    Kernel,
    Proxy,
}

/// Which path has carried the traffic, by the TCP segments that client and host have received; `None` if both have.
fn carrier(client: u64, host: u64, took: Duration) -> Option<Carrier> {
    let (client, host) = (client as f64, host as f64);
    if host >= client * LEAST_SEGMENTS {
        return Some(Carrier::Proxy);
    }
    // A whole burst can fall into a short turn.
    let allowed = client * MOST_SEGMENTS + HEARTBEATS_PER_SECOND * took.as_secs_f64().max(1.0);
    (host <= allowed).then_some(Carrier::Kernel)
}

/// The TCP segments that the stack in the network of a process has received. Forwarded packets do not count.
fn received(process: Pid) -> Result<u64> {
    let path = format!("/proc/{}/net/snmp", process.as_raw_nonzero());
    let text = fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
    in_segments(&text).with_context(|| format!("no InSegs in {path}"))
}

fn in_segments(snmp: &str) -> Option<u64> {
    let mut lines = snmp.lines().filter(|line| line.starts_with("Tcp:"));
    let mut columns = lines.next()?.split(' ').zip(lines.next()?.split(' '));
    columns.find(|(name, _)| *name == "InSegs")?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_segments_of_the_host_reveal_a_proxy() {
        let check = |client, host| carrier(client, host, Duration::from_secs(1));
        assert_eq!(check(50_000, 40), Some(Carrier::Kernel));
        assert_eq!(check(5_000, 520), Some(Carrier::Kernel));
        let short = Duration::from_millis(400);
        assert_eq!(carrier(7_000, 530, short), Some(Carrier::Kernel));
        assert_eq!(check(50_000, 100_000), Some(Carrier::Proxy));
        // A twentieth of the connections took the proxy.
        assert_eq!(check(50_000, 5_000), None);
        // Without traffic, nothing shows that the kernel carries it.
        assert_eq!(check(0, 0), Some(Carrier::Proxy));
    }

    #[test]
    fn the_counter_is_found_by_its_name() {
        let snmp = "Ip: InReceives\nIp: 9\nTcp: MaxConn InSegs OutSegs\nTcp: -1 77 78\n";
        assert_eq!(in_segments(snmp), Some(77));
        assert_eq!(in_segments("Ip: InReceives\nIp: 9\n"), None);
    }
}
