//! Resource limits in control groups. These tests need root.

use super::*;

/// Whether this machine has control groups that the test may write.
fn may_limit() -> bool {
    ["/sys/fs/cgroup/swarmlet", "/sys/fs/cgroup/pids/swarmlet"]
        .iter()
        .any(|path| {
            let parent = std::path::Path::new(path).parent().unwrap();
            parent.join("cgroup.procs").exists() && std::fs::create_dir_all(path).is_ok()
        })
}

#[tokio::test]
async fn as_root_limits_hold_in_control_groups() {
    assert!(
        may_limit(),
        "this test needs control groups that it may write: run it as root"
    );
    let setup = Setup::new();
    // More processes at a time than are allowed: the shell cannot start them and says so.
    let script = "sleep 0.3; for i in 1 2 3 4 5 6 7 8 9 10 11 12; do sleep 60 & done; wait";
    let container = ContainerSpec {
        image: "/bin/sh".to_owned(),
        args: vec!["-c".to_owned(), script.to_owned()],
        ..ContainerSpec::default()
    };
    let mut limited = with_container(7, container);
    limited.spec.resources.limits.pids = 6;
    limited.spec.resources.limits.nano_cpus = 500_000_000;
    let container = setup.start(&limited).await;
    let own = format!("swarmlet/{}", limited.id);
    let deadline = Instant::now() + LIMIT;
    loop {
        let groups = std::fs::read_to_string(format!("/proc/{}/cgroup", container.pid));
        if groups.is_ok_and(|groups| groups.contains(&own)) {
            break;
        }
        assert!(Instant::now() < deadline, "it is in no group of its own");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_ne!(
        setup.end(&limited).await,
        0,
        "twelve processes were too many"
    );
    setup
        .runtime
        .remove(&setup.scope, &limited.id)
        .await
        .unwrap();
    for root in [
        "/sys/fs/cgroup",
        "/sys/fs/cgroup/pids",
        "/sys/fs/cgroup/cpu",
    ] {
        let left = std::path::Path::new(root).join(&own);
        assert!(!left.exists(), "{} is left", left.display());
    }
}

#[tokio::test]
async fn as_root_a_kill_for_memory_is_no_exit() {
    assert!(
        may_limit(),
        "this test needs control groups: run it as root"
    );
    let setup = Setup::new();
    let limited = |number, script: &str| {
        let container = ContainerSpec {
            image: "/bin/sh".to_owned(),
            args: vec!["-c".to_owned(), script.to_owned()],
            ..ContainerSpec::default()
        };
        let mut task = with_container(number, container);
        task.spec.resources.limits.memory_bytes = 16 << 20;
        task
    };
    let hungry = "dd if=/dev/zero of=/dev/null bs=256M count=1";
    let child = limited(8, &format!("{hungry}; sleep 4; exit 137"));
    let itself = limited(9, &format!("exec {hungry}"));
    let mut events = setup.runtime.events(&setup.scope);
    setup.start(&child).await;
    let changed = Some(RuntimeEvent::Changed(child.id.clone()));
    let told = async { while events.next().await != changed {} };
    timeout(LIMIT, told).await.unwrap();
    let found = setup.inspect(&child).await.unwrap();
    assert!(
        found.is_running() && found.last_memory_kill > 0,
        "{found:?}"
    );
    setup.start(&itself).await;
    for (task, reason) in [(&child, None), (&itself, Some("out of memory".to_owned()))] {
        setup.end(task).await;
        let found = setup.inspect(task).await.unwrap();
        assert_eq!(found.state, ContainerState::Exited { code: 137, reason });
        assert!(found.last_memory_kill > 0);
    }
}
