//! Tests of [`time_limit`](crate::time_limit), together with the waits of this crate.

use std::{env, process::Command, thread, time::Duration};

use crate::{
    measured,
    time_limit::{RUN, within},
    wait_until,
};

const INSIDE: &str = "SWARMLET_TEST_INSIDE";
const SECOND: Duration = Duration::from_secs(1);

/// Runs `body` in a child process, with or without the runner's variable. Returns whether it
/// passed, and its lines about lateness. Inside the child, the function does not return.
fn outcome(run: Option<&str>, body: fn()) -> (bool, Vec<String>) {
    if env::var_os(INSIDE).is_some() {
        body();
        std::process::exit(0);
    }
    let mut child = Command::new(env::current_exe().unwrap());
    child.args(["--exact", thread::current().name().unwrap(), "--nocapture"]);
    child.env(INSIDE, "1").env_remove(RUN);
    let output = child.envs(run.map(|run| (RUN, run))).output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    let late = stderr.lines().filter(|line| line.starts_with("LATE: "));
    (output.status.success(), late.map(str::to_owned).collect())
}

#[test]
fn a_missed_bound_fails_a_test_unless_the_runner_reads_it() {
    let body = || {
        within("in time", SECOND, SECOND);
        within("an answer", 2 * SECOND, SECOND);
    };
    assert_eq!(outcome(None, body), (false, vec![]));
    let late = "LATE: an answer: 2.000s, more than 1s".to_owned();
    assert_eq!(outcome(Some("first"), body), (true, vec![late]));
}

#[test]
fn a_late_test_continues_and_finds_the_lost_write() {
    let (passed, late) = outcome(Some("first"), || {
        measured::within("writes again", 2 * SECOND, SECOND);
        measured::at_most("acknowledged writes that are lost", 1, 0);
    });
    assert_eq!((passed, late.len()), (false, 1));
}

#[test]
fn a_wait_that_ends_after_its_limit_is_late() {
    let (passed, late) = outcome(Some("first"), || {
        let limit = Duration::from_millis(10);
        let slow = || {
            thread::sleep(limit * 3 / 2);
            Ok(Some(()))
        };
        wait_until(limit, "a leader", slow).unwrap();
    });
    assert_eq!((passed, late.len()), (true, 1));
}

#[test]
fn a_wait_that_never_ends_is_not_late_but_fails() {
    let never = || wait_until(Duration::from_millis(10), "equal states", || Ok(None)).unwrap();
    assert_eq!(outcome(Some("first"), never), (false, vec![]));
}

#[test]
fn a_repeat_keeps_the_figures_of_the_first_run() {
    let body = || measured::noted("run", &env::var(RUN).unwrap());
    assert!(outcome(Some("first"), body).0);
    assert!(outcome(Some("repeat"), body).0);
    let name = thread::current().name().unwrap().replace("::", ".") + ".json";
    let first = measured::directory().unwrap();
    let repeat = first.with_extension(measured::REPEATED);
    for (directory, run) in [(first, "first"), (repeat, "repeat")] {
        let record = std::fs::read_to_string(directory.join(&name)).unwrap();
        std::fs::remove_file(directory.join(&name)).unwrap();
        assert!(record.contains(&format!(r#""worst":"{run}""#)), "{record}");
    }
}
