//! The workloads, and one measurement with h2load.

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::bench::Testbed;

use crate::servers::{LOAD_PROCESSOR, NAME, Server, output, pinned};

/// Requests of one kind.
pub(crate) struct Workload {
    /// What one request stands for.
    pub(crate) name: &'static str,
    path: &'static str,
    options: &'static str,
    /// A count, because h2load's `--duration` does not stop clients that reconnect.
    requests: u32,
    /// The number of routes for plain HTTP; `None` for HTTPS.
    pub(crate) routes: Option<u16>,
}

pub(crate) const WORKLOADS: [Workload; 6] = [
    Workload {
        name: "full handshake with one request",
        path: "small",
        options: "--h1 --clients=16 --header=connection:close",
        requests: 2_000,
        routes: None,
    },
    Workload {
        name: "request, HTTP/1.1",
        path: "small",
        options: "--h1 --clients=32",
        requests: 50_000,
        routes: None,
    },
    Workload {
        name: "request, HTTP/2",
        path: "small",
        options: "--clients=4 --max-concurrent-streams=8",
        requests: 50_000,
        routes: None,
    },
    Workload {
        name: "MiB of a download",
        path: "bulk",
        options: "--h1 --clients=4",
        requests: 1_000,
        routes: None,
    },
    Workload {
        name: "request without TLS, 1 route",
        path: "r0/small",
        options: "--h1 --clients=32",
        requests: 50_000,
        routes: Some(1),
    },
    Workload {
        name: "request without TLS, 1,000 routes",
        path: "r0/small",
        options: "--h1 --clients=32",
        requests: 50_000,
        routes: Some(1000),
    },
];

/// The result of one measurement.
pub(crate) struct Sample {
    pub(crate) per_second: f64,
    pub(crate) processor_us: f64,
}

impl Workload {
    pub(crate) fn measure(
        &self,
        testbed: &Testbed,
        balancer: &Server,
        size_percent: u32,
    ) -> Result<Sample> {
        let (scheme, port) = (self.routes.map_or("https", |_| "http"), balancer.port);
        let mut client = pinned(testbed, LOAD_PROCESSOR);
        client
            .args(["timeout", "120", "h2load"])
            .args(["--tls13-ciphers=TLS_AES_128_GCM_SHA256", "--groups=X25519"])
            .args(self.options.split(' '))
            .arg(format!("--requests={}", self.requests / 100 * size_percent))
            .arg(format!("--connect-to=127.0.0.1:{port}"))
            .arg(format!("{scheme}://{NAME}/{}", self.path));
        let before = balancer.cpu_time()?;
        let report = output(&mut client)?;
        let used = balancer.cpu_time()?.saturating_sub(before);
        let done = count(&report, "succeeded")?;
        ensure!(
            done > 0.0 && count(&report, "failed")? == 0.0,
            "requests failed: {report}"
        );
        Ok(Sample {
            per_second: count(&report, "req/s")?,
            processor_us: used.as_secs_f64() * 1e6 / done,
        })
    }
}

/// A number from h2load's lines, such as `requests: 9 total, …, 9 succeeded, 0 failed, …`.
fn count(report: &str, what: &str) -> Result<f64> {
    let mut parts = report.split(',');
    let found = parts.find_map(|part| part.strip_suffix(what)?.trim().parse().ok());
    found.with_context(|| format!("no number before {what:?} in: {report}"))
}
