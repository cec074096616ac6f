//! The tests of the engine use io_uring for every transfer. This runs them again without it.

use std::{env, process::Command};

#[test]
fn the_engine_passes_its_tests_with_plain_calls() {
    let modules = [
        "bypass::",
        "care::",
        "failures::",
        "hostile::",
        "primary::",
        "proxy::",
        "streams::",
    ];
    let mut tests = Command::new(env::current_exe().unwrap());
    tests
        .args(modules)
        .args(["--skip", "https::", "--skip", "slow_"])
        .env("PLAIN_CALLS", "yes");
    let output = tests.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && text.contains("test streams::"),
        "{text}"
    );
}
