//! Replaces balancers under load.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpStream},
    thread,
    time::Duration,
};

use anyhow::Result;
use serde_json::Value;
use swarmlet_integration_tests::{Load, wait_until};

use super::member::Node;
use crate::table::{Figure, Sample};

const PORT: u16 = 80;

/// Number of the service's endpoints.
const REPLICAS: usize = 2;

/// Number of concurrent requests.
const CLIENTS: usize = 8;

/// Number of requests between two replacements.
const BETWEEN: u64 = 5_000;

/// Time limit for these requests.
const LIMIT: Duration = Duration::from_secs(60);

/// Results of the replacements.
#[derive(Debug)]
pub(crate) struct Replaced {
    pub(crate) upgrades: usize,
    pub(crate) answered: u64,
    pub(crate) per_second: f64,
    /// Number of failed requests, by kind.
    pub(crate) failed: Vec<(String, u64)>,
    /// Number of replacements after which both processes reported their connections: the old
    /// one its open connection, and the new one those that it had accepted.
    pub(crate) both_counted: usize,
    /// Number of connections that stayed open during a replacement and were answered after it.
    pub(crate) kept: usize,
}

/// Replaces the balancer this number of times while clients connect as fast as they can.
pub(crate) fn measure(node: &Node, upgrades: usize) -> Result<Replaced> {
    let replicas = format!("--replicas={REPLICAS}");
    let publish = format!("--publish={PORT}:80");
    node.run(&[
        "service",
        "create",
        "--name=ng",
        &replicas,
        &publish,
        "whoami",
    ])?;
    node.wait_for_endpoints(PORT, REPLICAS)?;
    let target = SocketAddr::from((Ipv4Addr::LOCALHOST, PORT));
    let load = Load {
        concurrency: CLIENTS,
        requests: None,
        ..Load::new(target, 0)
    };
    let load = load.start(node.namespace())?;
    let (mut both_counted, mut kept) = (0, 0);
    for _ in 0..upgrades {
        let goal = load.begun() + BETWEEN;
        wait_until(LIMIT, "more requests", || {
            Ok((load.begun() >= goal).then_some(()))
        })?;
        let open = in_namespace(node, move || TcpStream::connect(target))?;
        wait_for_open(node)?;
        node.upgrade()?;
        // Gives the new balancer time to accept connections.
        thread::sleep(Duration::from_millis(100));
        let both = node.balancers()?;
        if let [current, before, ..] = &both[..] {
            let counts = (accepted(current), open_connections(before));
            both_counted += usize::from(counts.0 > 0 && counts.1 > 0);
        }
        kept += usize::from(in_namespace(node, move || answered(open))?);
    }
    let report = load.stop()?;
    Ok(Replaced {
        upgrades,
        answered: report.answered(),
        #[expect(clippy::cast_precision_loss, reason = "a count of requests")]
        per_second: report.answered() as f64 / report.took.as_secs_f64(),
        failed: report.errors.clone().into_iter().collect(),
        both_counted,
        kept,
    })
}

/// Waits until the balancer has more connections than the load alone opens.
fn wait_for_open(node: &Node) -> Result<()> {
    wait_until(LIMIT, "the connection that stays", || {
        let status = node.balancers()?;
        Ok((open_connections(&status[0]) > 0).then_some(()))
    })
}

fn in_namespace<T: Send + 'static>(
    node: &Node,
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T> {
    let thread = node.namespace().thread(work)?;
    let joined = thread.join();
    Ok(joined.map_err(|_| anyhow::anyhow!("a client panicked"))???)
}

/// Sends a request over a connection that was opened earlier.
fn answered(mut stream: TcpStream) -> std::io::Result<bool> {
    use std::io::{Read as _, Write as _};
    stream.set_read_timeout(Some(LIMIT))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer.contains(" 200 "))
}

fn accepted(status: &Value) -> u64 {
    sum(status, |listener| &listener["accepted"])
}

fn open_connections(status: &Value) -> u64 {
    sum(status, |listener| &listener["traffic"]["active"])
}

fn sum(status: &Value, of: impl Fn(&Value) -> &Value) -> u64 {
    let listeners = status["listeners"].as_array();
    let counts = listeners.into_iter().flatten().map(of);
    counts.filter_map(Value::as_u64).sum()
}

impl Replaced {
    pub(crate) fn sample(&self) -> Sample {
        let failed: u64 = self.failed.iter().map(|(_, count)| count).sum();
        vec![
            (Figure::Total("upgrades"), self.upgrades as f64),
            (Figure::Total("answered requests"), self.answered as f64),
            (Figure::Shown("requests/s"), self.per_second),
            (Figure::Total("failed"), failed as f64),
            (
                Figure::Total("kept connections that still worked"),
                self.kept as f64,
            ),
            (
                Figure::Total("both processes reported counters"),
                self.both_counted as f64,
            ),
        ]
    }

    /// Descriptions of all problems; empty if all requests were made and no connection was lost.
    pub(crate) fn flaws(&self) -> Vec<String> {
        let mut flaws = Vec::new();
        for (kind, count) in &self.failed {
            flaws.push(format!("{count} requests failed: {kind}"));
        }
        let mut all = |what: &str, found: usize| {
            if found < self.upgrades {
                flaws.push(format!("{what} in {found} of {} upgrades", self.upgrades));
            }
        };
        all("the open connection still worked", self.kept);
        all("both processes reported their counters", self.both_counted);
        let least = BETWEEN * self.upgrades as u64;
        if self.answered < least {
            flaws.push(format!("{} requests instead of {least}", self.answered));
        }
        flaws
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whatever_was_lost_is_a_flaw() {
        let good = || Replaced {
            upgrades: 2,
            answered: 10_000,
            per_second: 5_000.0,
            failed: Vec::new(),
            both_counted: 2,
            kept: 2,
        };
        assert_eq!(good().flaws(), [] as [String; 0]);
        let check = |change: fn(&mut Replaced), expected: &str| {
            let mut replaced = good();
            change(&mut replaced);
            assert_eq!(replaced.flaws(), [expected]);
        };
        check(
            |replaced| replaced.failed = vec![("reset".into(), 1)],
            "1 requests failed: reset",
        );
        check(
            |replaced| replaced.kept = 1,
            "the open connection still worked in 1 of 2 upgrades",
        );
        check(
            |replaced| replaced.both_counted = 0,
            "both processes reported their counters in 0 of 2 upgrades",
        );
        check(
            |replaced| replaced.answered = 9_999,
            "9999 requests instead of 10000",
        );
    }
}
