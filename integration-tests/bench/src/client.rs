//! Runs the clients of [`crate::traffic`], and reads their reports.

use std::{
    env,
    io::{BufRead as _, BufReader, Lines, Write as _},
    net::SocketAddr,
    process::{Child, ChildStdout, Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use swarmlet_integration_tests::Pid;

/// Milliseconds of load before the measured window: enough to open the connections and to grow their buffers.
pub(crate) const WARM_UP_MS: u64 = 100;

/// A command that runs its arguments in the network of a process.
pub(crate) fn enter(process: Pid) -> Command {
    let mut command = Command::new("nsenter");
    command.args(["--target", &process.as_raw_nonzero().to_string(), "--net"]);
    command
}

/// Makes a command that runs its arguments, such as [`enter`], run the traffic generator.
pub(crate) fn traffic(mut prefix: Command, words: &str) -> Result<Command> {
    prefix
        .arg(env::current_exe()?)
        .arg("traffic")
        .args(words.split(' '));
    prefix.stdout(Stdio::piped());
    Ok(prefix)
}

/// A client that ends after its window.
pub(crate) struct Client(Child);

/// What a client has reported.
pub(crate) struct Outcome(pub(crate) Value);

impl Client {
    /// `load` is a subcommand of the generator with its connections, such as `keep --connections 50`.
    pub(crate) fn start(
        prefix: Command,
        load: &str,
        target: SocketAddr,
        window_ms: u64,
    ) -> Result<Self> {
        let words =
            format!("{load} --target {target} --warm-up-ms {WARM_UP_MS} --window-ms {window_ms}");
        let child = traffic(prefix, &words)?.stderr(Stdio::piped()).spawn();
        Ok(Self(child.context("cannot start the client")?))
    }

    pub(crate) fn finish(self) -> Result<Outcome> {
        let output = self.0.wait_with_output()?;
        let errors = String::from_utf8_lossy(&output.stderr);
        let reason = errors.lines().next().unwrap_or_default();
        ensure!(
            output.status.success(),
            "the client ended with {}: {reason}",
            output.status
        );
        Ok(Outcome(serde_json::from_slice(&output.stdout)?))
    }
}

impl Outcome {
    pub(crate) fn number(&self, key: &str) -> Result<f64> {
        let value = self.0[key].as_f64();
        value.with_context(|| {
            format!(
                "the client has measured no {key}; failed: {}",
                self.0["failed"]
            )
        })
    }

    pub(crate) fn gigabits_per_second(&self) -> Result<f64> {
        Ok(self.number("bytes_per_second")? * 8.0 / 1e9)
    }

    pub(crate) fn failed(&self) -> u64 {
        self.failed_with("")
    }

    /// The number of failures whose reason contains this text.
    pub(crate) fn failed_with(&self, text: &str) -> u64 {
        let reasons = self.0["failed"].as_object().into_iter().flatten();
        let matching = reasons.filter(|(reason, _)| reason.contains(text));
        matching.filter_map(|(_, count)| count.as_u64()).sum()
    }
}

/// A client that holds idle connections. Dropping this closes them.
pub(crate) struct Idle {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Idle {
    pub(crate) fn open(prefix: Command, target: SocketAddr, connections: u64) -> Result<Self> {
        let words = format!("idle --target {target} --connections {connections}");
        let mut child = traffic(prefix, &words)?.stdin(Stdio::piped()).spawn()?;
        let stdout = child.stdout.take().context("no standard output")?;
        let mut idle = Self {
            child,
            lines: BufReader::new(stdout).lines(),
        };
        idle.expect("open")?;
        Ok(idle)
    }

    /// Sends a request on each connection, and waits for all answers.
    pub(crate) fn exchange(&mut self) -> Result<()> {
        let stdin = self.child.stdin.as_mut().context("no standard input")?;
        stdin.write_all(b"ask\n")?;
        self.expect("answered")
    }

    fn expect(&mut self, expected: &str) -> Result<()> {
        let line = self.lines.next().context("the idle client ended")??;
        ensure!(line == expected, "the idle client said {line:?}");
        Ok(())
    }
}

impl Drop for Idle {
    fn drop(&mut self) {
        // This fails only if the process has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
