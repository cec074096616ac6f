//! Counts the balancer's system calls for each request, and the share of splice calls. Uses
//! perf, whose tracepoints cost a balancer little, or strace if perf is missing. This is a
//! separate run, because counting costs time.

use std::{
    fs,
    process::{Child, Command, Stdio},
    thread,
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::Pid;

use super::{
    cell::{Cell, Layout, Workload},
    contender::{Contender, Running},
    measure::{Servers, Setup, work},
};
use crate::{
    table::{Figure, Sample},
    testbed::Route,
};

/// Minimum share of splice calls for contenders that must splice.
const LEAST_SPLICE_SHARE: f64 = 0.3;

/// Time until a counter is attached to the processes. The counters do not report when they
/// are ready.
const TAKE_HOLD: Duration = Duration::from_millis(300);

/// The tool that counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Counter {
    Perf,
    Strace,
}

/// The tool available on this machine, if any.
fn counter() -> Option<Counter> {
    let works = |program: &str, arguments: &[&str]| {
        let mut command = Command::new(program);
        command.args(arguments).arg("true");
        command.stdout(Stdio::null()).stderr(Stdio::null());
        command.status().is_ok_and(|status| status.success())
    };
    if works("perf", &["stat", "-e", "raw_syscalls:sys_enter"]) {
        Some(Counter::Perf)
    } else if works("strace", &["-c", "-o", "/dev/null"]) {
        Some(Counter::Strace)
    } else {
        None
    }
}

/// The workloads in which calls are counted.
pub(crate) fn cells() -> [Cell; 3] {
    let short = Workload::Short {
        client_closes: false,
    };
    [short, Workload::Keep, Workload::Bulk].map(|workload| Cell {
        workload,
        layout: Layout::S,
        route: Route::Loopback,
    })
}

/// Fails if bulk data was not moved in the way that the method says.
pub(crate) fn measure(setup: &Setup<'_>, contender: Contender) -> Result<Sample> {
    let counter = counter().context("neither perf nor strace works")?;
    let servers = Servers::start(setup)?;
    let balancer = Running::start(setup, contender)?;
    let counting = Counting::start(counter, setup, balancer.pids())?;
    let outcome = work(setup, contender, &servers)?;
    let (all, spliced) = counting.stop()?;
    if setup.cell.workload != Workload::Bulk {
        return Ok(vec![(
            Figure::Shown("calls per request"),
            all / outcome.done()?,
        )]);
    }
    let share = spliced / all.max(1.0);
    let may_copy = matches!(contender, Contender::Nginx | Contender::HaProxyBuffers);
    ensure!(
        may_copy || share > LEAST_SPLICE_SHARE,
        "downloads are not spliced: the share of splice calls is {share:.2}, expected more than {LEAST_SPLICE_SHARE}"
    );
    Ok(vec![(Figure::Shown("share of splice"), share)])
}

struct Counting {
    counter: Counter,
    child: Child,
    path: std::path::PathBuf,
}

impl Counting {
    fn start(counter: Counter, setup: &Setup<'_>, pids: &[Pid]) -> Result<Self> {
        let path = setup.testbed.directory().join("calls");
        let pids: Vec<String> = pids
            .iter()
            .map(|pid| pid.as_raw_nonzero().to_string())
            .collect();
        let mut command;
        match counter {
            Counter::Perf => {
                command = Command::new("perf");
                command
                    .args(["stat", "-x", ",", "-e"])
                    .arg("raw_syscalls:sys_enter,syscalls:sys_enter_splice")
                    .args(["-p", &pids.join(","), "-o"]);
            }
            Counter::Strace => {
                command = Command::new("strace");
                command.args(["-f", "-c"]);
                for pid in &pids {
                    command.args(["-p", pid]);
                }
                command.arg("-o");
            }
        }
        command.arg(&path).stdin(Stdio::null());
        command.stdout(Stdio::null()).stderr(Stdio::null());
        let child = command.spawn().context("cannot start the counter")?;
        thread::sleep(TAKE_HOLD);
        Ok(Self {
            counter,
            child,
            path,
        })
    }

    /// Number of all calls, and of splice calls.
    fn stop(mut self) -> Result<(f64, f64)> {
        let interrupt = rustix::process::Signal::INT;
        rustix::process::kill_process(Pid::from_child(&self.child), interrupt)?;
        self.child.wait()?;
        let text = fs::read_to_string(&self.path)?;
        let counts = match self.counter {
            Counter::Perf => perf_counts(&text),
            Counter::Strace => strace_counts(&text),
        };
        counts.with_context(|| format!("no counts in {text:?}"))
    }
}

/// Parses lines such as `29,,raw_syscalls:sys_enter,870577,100.00,,`.
fn perf_counts(text: &str) -> Option<(f64, f64)> {
    let count = |event: &str| {
        let line = text.lines().find(|line| line.contains(event))?;
        line.split(',').next()?.parse().ok()
    };
    Some((
        count("raw_syscalls:sys_enter")?,
        count("syscalls:sys_enter_splice")?,
    ))
}

/// Parses lines such as `  0.00    0.000000           0         3           splice`, and the
/// last line `total`.
fn strace_counts(text: &str) -> Option<(f64, f64)> {
    let count = |name: &str| -> Option<f64> {
        let line = text
            .lines()
            .find(|line| line.ends_with(&format!(" {name}")))?;
        line.split_whitespace().nth(3)?.parse().ok()
    };
    Some((count("total")?, count("splice").unwrap_or(0.0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_perf_writes_is_read() {
        let text = "# started on Mon\n\n2950,,raw_syscalls:sys_enter,8,100.00,,\n\
                    12,,syscalls:sys_enter_splice,8,100.00,,\n";
        assert_eq!(perf_counts(text), Some((2950.0, 12.0)));
        assert_eq!(perf_counts("nothing"), None);
    }

    #[test]
    fn what_strace_writes_is_read() {
        let text = "% time     seconds  usecs/call     calls    errors syscall\n\
                    ------ ----------- ----------- --------- --------- ----------------\n\
                    \x2060.00    0.000003           0        20         2 splice\n\
                    \x2040.00    0.000002           0        10           read\n\
                    ------ ----------- ----------- --------- --------- ----------------\n\
                    100.00    0.000005           0        30         2 total\n";
        assert_eq!(strace_counts(text), Some((30.0, 20.0)));
    }
}
