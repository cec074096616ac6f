//! What nodes observe about real containers: closed ports, and kills for memory.

use anyhow::{Result, ensure};

use crate::cluster::Cluster;

/// Needs more memory than its container has.
const HUNGRY: &str = "dd if=/dev/zero of=/dev/null bs=512M count=1";

const KILLED: &str = "a process was killed for memory";

#[test]
fn closed_ports_and_kills_for_memory_are_reported() -> Result<()> {
    let cluster = Cluster::with_programs()?;
    cluster.make_swarm(1)?;
    let create = |name: &str, flags: &str, script: &str| {
        let mut words = vec!["--detach", "--name", name, "--restart-condition=none"];
        words.extend(flags.split(' '));
        if !script.is_empty() {
            words.extend(["programs", "sh", "-c", script]);
        }
        cluster.create(&words)
    };
    let local = "exec redis-server --port 8080 --bind 127.0.0.1";
    create("good", "-p 8101:80 whoami", "")?;
    create("other", "-p 8102:8080 whoami", "")?;
    create("local", "-p 8103:8080", local)?;
    let bridged = "--network bridge -p published=8104,target=8080,mode=host whoami";
    create("bridged", bridged, "")?;
    let on_host = "--network host -p published=8105,target=8105,mode=host whoami --port 8106";
    create("on-host", on_host, "")?;
    let limit = "--limit-memory 32m";
    // Docker 20.10 may send no event for a kill in the first moments of a container.
    let waits = format!("sleep 2; {HUNGRY}; until [ -e /go ]; do sleep 0.2; done; exit 3");
    create("child", limit, &waits)?;
    create("itself", limit, &format!("exec {HUNGRY}"))?;

    let other = "nothing listens on 8080; the task listens on 80";
    let local = "nothing listens on 8080; the task listens on 8080 only at 127.0.0.1: make it listen on 0.0.0.0";
    let on_host = "nothing listens on 8105; the task listens on 8106";
    let causes = [
        ("other", other),
        ("local", local),
        ("bridged", other),
        ("on-host", on_host),
    ];
    let shows = |service: &str, state: &str, error: &str| {
        let task = cluster.wait_for_task(service, state, error)?;
        ensure!(task.error == error, "{task:?}");
        Ok(())
    };
    for (service, cause) in causes {
        shows(service, "Running", cause)?;
    }
    shows("good", "Running", "")?;
    let doctor = cluster.hosts[0].swarmlet(&["doctor"])?.stdout;
    for (service, cause) in causes {
        let finding = format!("1 task of service {service}: {cause}\n");
        ensure!(doctor.contains(&finding), "{doctor}");
    }
    ensure!(!doctor.contains("task of service good"), "{doctor}");

    shows(
        "itself",
        "Failed",
        "task: non-zero exit (137): out of memory",
    )?;
    shows("child", "Running", KILLED)?;
    let events = cluster.swarmlet(&["events", "--filter=service=child", "--filter=event=oom"])?;
    ensure!(events.matches(KILLED).count() == 1, "{events}");
    // The container may end before the command does, so the command's result says nothing.
    cluster.hosts[0].swarmlet(&["exec", "child", "touch", "/go"])?;
    let exit = format!("task: non-zero exit (3); earlier, {KILLED}");
    shows("child", "Failed", &exit)
}
