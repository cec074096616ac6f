//! Lets a test say how much of the machine it needs. `run-tests` decides which tests run at the same time.
//!
//! The runner starts each test on hosts as a process, and first assumes the smallest load. A test that needs more than it
//! was granted ends at once, and is started again when there is room. So the need stands in the test, and in no list.

use std::{
    cell::RefCell,
    env, process,
    sync::{Mutex, MutexGuard, PoisonError},
};

/// The runner names the granted load in this variable.
const GRANTED: &str = "SWARMLET_TEST_LOAD";

/// `EX_TEMPFAIL`, as in `runner/jobs.py`.
const START_AGAIN: i32 = 75;

/// The names of the loads, from the smallest to the greatest.
const LOADS: [&str; 3] = ["normal", "busy", "alone"];

/// Declares that this test runs a few small containers. Every cluster does this for its test.
pub fn normal() {
    claim(LOADS[0]);
}

/// Declares that this test runs databases, queues or many containers. Call it before the test starts hosts.
pub fn busy() {
    claim(LOADS[1]);
}

/// Declares that no other test may run, because this one counts elections, reaches a rate or has a bound of less than a
/// second. Call it before the test starts hosts.
pub fn alone() {
    claim(LOADS[2]);
}

fn claim(needed: &str) {
    match env::var(GRANTED) {
        Ok(granted) if covers(&granted, needed) => {}
        Ok(_) => {
            eprintln!("NEEDS: {needed}");
            process::exit(START_AGAIN);
        }
        Err(_) => wait_for_turn(),
    }
}

fn covers(granted: &str, needed: &str) -> bool {
    let rank = |name| LOADS.iter().position(|load| *load == name);
    rank(granted) >= rank(needed)
}

/// With plain `cargo test`, the tests are threads of one process. They run one after the other.
fn wait_for_turn() {
    static MACHINE: Mutex<()> = Mutex::new(());
    thread_local! {
        static TURN: RefCell<Option<MutexGuard<'static, ()>>> = const { RefCell::new(None) };
    }
    TURN.with_borrow_mut(|turn| {
        turn.get_or_insert_with(|| MACHINE.lock().unwrap_or_else(PoisonError::into_inner));
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_load_covers_the_smaller_ones() {
        assert!(covers("normal", "normal") && covers("busy", "normal") && covers("alone", "busy"));
        assert!(!covers("normal", "busy") && !covers("busy", "alone") && !covers("", "normal"));
    }
}
