//! Runs a test in network and mount namespaces that vanish with it.

use std::process::Command;
use std::{env, thread};

const INSIDE: &str = "SWARMLET_TEST_ISOLATED";

/// Runs `body` in new namespaces: the current test starts itself there again.
pub fn isolated(body: impl FnOnce()) {
    if env::var_os(INSIDE).is_some() {
        run("ip link set lo up");
        return body();
    }
    let test = thread::current();
    let name = test.name().unwrap();
    let output = Command::new("unshare")
        .args(["--net", "--mount", "--"])
        .arg(env::current_exe().unwrap())
        .args([name, "--exact", "--nocapture"])
        .env(INSIDE, "1")
        .output()
        .expect("this test needs the program unshare");
    // The runner must see whether the child was late.
    eprint!("{}", String::from_utf8_lossy(&output.stderr));
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && stdout.contains(" 1 passed"),
        "{name} did not pass in new namespaces, which need root: {stdout}"
    );
}

/// Runs a command, which must succeed.
pub fn run(command: &str) {
    let mut words = command.split_whitespace();
    let output = Command::new(words.next().unwrap())
        .args(words)
        .output()
        .unwrap();
    assert!(output.status.success(), "{command}: {output:?}");
}
