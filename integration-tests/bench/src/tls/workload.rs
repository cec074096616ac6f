//! The workloads, and one measurement with h2load.

use anyhow::{Context, Result, ensure};

use super::servers::{LOAD_PROCESSOR, NAME, Server, pinned};
use crate::{
    peers::output,
    table::{Figure, Sample},
    testbed::Testbed,
};

/// Requests of one kind.
pub(crate) struct Workload {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    path: &'static str,
    options: &'static str,
    /// For about a second. A count, because h2load's `--duration` does not stop clients that reconnect.
    requests: u64,
    /// The number of routes for plain HTTP; `None` for HTTPS.
    pub(crate) routes: Option<u16>,
}

/// What a browser adds to `Host`.
pub(crate) const BROWSER_HEADERS: [&str; 7] = [
    "--header=user-agent: Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0",
    "--header=accept: text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8",
    "--header=accept-language: en-US,en;q=0.5",
    "--header=accept-encoding: gzip, deflate, br, zstd",
    "--header=referer: https://bench.test/products?page=2",
    "--header=cookie: session=8f14e45fceea167a5a36dedd4bea2543; theme=dark",
    "--header=sec-fetch-mode: navigate",
];

pub(crate) const WORKLOADS: [Workload; 7] = [
    Workload {
        name: "handshakes",
        about: "A full handshake for each request.",
        path: "small",
        options: "--h1 --clients=16 --header=connection:close",
        requests: 2_000,
        routes: None,
    },
    Workload {
        name: "HTTP/1.1",
        about: "Small requests on open connections.",
        path: "small",
        options: "--h1 --clients=32",
        requests: 50_000,
        routes: None,
    },
    Workload {
        name: "HTTP/2",
        about: "Small requests on open connections.",
        path: "small",
        options: "--clients=4 --max-concurrent-streams=8",
        requests: 50_000,
        routes: None,
    },
    Workload {
        name: "downloads",
        about: "Each response has 1 MiB.",
        path: "bulk",
        options: "--h1 --clients=4",
        requests: 1_000,
        routes: None,
    },
    Workload {
        name: "uploads",
        about: "Each request has 1 MiB.",
        path: "upload",
        options: "--h1 --clients=4",
        requests: 500,
        routes: None,
    },
    Workload {
        name: "1 route",
        about: "Small requests without TLS.",
        path: "r0/small",
        options: "--h1 --clients=32",
        requests: 40_000,
        routes: Some(1),
    },
    Workload {
        name: "1000 routes",
        about: "Small requests without TLS.",
        path: "r0/small",
        options: "--h1 --clients=32",
        requests: 40_000,
        routes: Some(1000),
    },
];

impl Workload {
    pub(crate) fn measure(
        &self,
        testbed: &Testbed,
        balancer: &Server,
        window_ms: u64,
    ) -> Result<Sample> {
        let (scheme, port) = (self.routes.map_or("https", |_| "http"), balancer.port);
        let mut client = pinned(testbed, LOAD_PROCESSOR);
        client
            .args(["timeout", "120", "h2load"])
            .args(["--tls13-ciphers=TLS_AES_128_GCM_SHA256", "--groups=X25519"])
            .args(self.options.split(' '))
            .args(BROWSER_HEADERS)
            .args(
                (self.path == "upload")
                    .then(|| format!("--data={}/bulk", testbed.directory().display())),
            )
            .arg(format!("--requests={}", self.requests * window_ms / 1000))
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
        Ok(vec![
            (
                Figure::Compared("balancer's CPU, µs each"),
                used.as_secs_f64() * 1e6 / done,
            ),
            (Figure::Compared("requests/s"), count(&report, "req/s")?),
        ])
    }
}

/// A number from h2load's lines, such as `requests: 9 total, …, 9 succeeded, 0 failed, …`.
pub(crate) fn count(report: &str, what: &str) -> Result<f64> {
    let mut parts = report.split(',');
    let found = parts.find_map(|part| part.strip_suffix(what)?.trim().parse().ok());
    found.with_context(|| format!("no number before {what:?} in: {report}"))
}
