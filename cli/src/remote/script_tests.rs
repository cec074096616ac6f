//! The tasks of `reboot` in the script for hosts, among processes of the test alone.

use std::process::Command;

use super::session::SCRIPT;

/// `task LINE` runs one task. The directory `/run` is empty, and `dpkg` exists.
fn check(commands: &str) {
    let prepare = r#"mount -t tmpfs none /run; cd /run; [ ! -d /boot ] || mount -t tmpfs none /boot
        mkdir bin; ln -s "$(command -v sleep)" bin/dpkg; PATH=/run/bin:$PATH
        task() { echo "$1" | sh -c "$SCRIPT" swarmlet; }
        soon() { for _ in $(seq 100); do "$@" && return; sleep 0.1; done; return 1; }"#;
    let output = Command::new("unshare")
        .args(["--net", "--pid", "--fork", "--mount-proc", "sh", "-exc"])
        .arg(format!("{prepare}\n{commands}"))
        .env("SCRIPT", SCRIPT)
        .output()
        .unwrap();
    let trace = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{trace}");
}

#[test]
fn as_root_an_engine_whose_program_was_replaced_requires_a_reboot() {
    check(
        r#"mkfifo never; mount -o remount,exec /run
        for name in other dockerd; do
            task boot | grep -x "reboot-required no"
            cp /bin/sh $name; ./$name -c "read line <never" & soon grep -qx $name /proc/$!/comm
            task boot | grep -x "reboot-required no"
            cp /bin/sh new; mv new $name
        done
        task boot | grep -x "reboot-required yes""#,
    );
}

#[test]
fn as_root_a_host_is_busy_while_it_installs_packages() {
    check(
        r#"mkdir dpkg rpm
        for case in other:0 dpkg/lock-frontend:1 rpm/.rpm.lock:1; do
            file=${case%:*}; touch $file; flock --no-fork $file sleep 99 & soon grep -q " $! " /proc/locks
            test "$(task boot | grep -c busy)" = ${case#*:}
            kill $!; wait
        done"#,
    );
}

#[test]
fn as_root_the_last_line_and_the_code_of_a_command_arrive() {
    check(
        r#"test "$(task 'execute seq 30000; exit 7' | grep . | tail -n 3 | xargs)" = "output: 30000 exit code 7 done 7""#,
    );
}
