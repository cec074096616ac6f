//! What nodes observe about the published ports of their tasks, on a loopback cluster.

use crate::cluster::{Cluster, free_port, wait_until};

fn errors(cluster: &Cluster, service: &str) -> Vec<String> {
    let rows = cluster.ok(0, &["service", "ps", "--format=json", service]);
    let error = |line: &str| {
        let row: serde_json::Value = serde_json::from_str(line).unwrap();
        row["Error"].as_str().unwrap().to_owned()
    };
    rows.stdout.lines().map(error).collect()
}

#[test]
fn slow_a_port_on_which_nothing_listens_is_shown_with_its_cause() {
    let cluster = Cluster::with_workers(1);
    let create = |name: &str, command: &[&str]| {
        let publish = format!("{}:8080", free_port());
        let flags = ["--detach", "--constraint=node.role==worker", "-p", &publish];
        let line = [&["service", "create", "--name", name][..], &flags, command];
        cluster.ok(0, &line.concat());
    };
    let program = env!("CARGO_BIN_EXE_swarmlet");
    let other = free_port().to_string();
    // The server ends after a while, and its task continues.
    let closes = format!("{program} whoami & sleep 8; kill $!; exec sleep 600");
    create("good", &["whoami"]);
    create("other", &["whoami", "--port", &other]);
    create("local", &["--env=SWARMLET_ADDRESS=127.0.0.99", "whoami"]);
    create("closes", &["/bin/sh", "-c", &closes]);

    let nothing = "nothing listens on 8080";
    let other = format!("{nothing}; the task listens on {other}");
    let local = format!(
        "{nothing}; the task listens on 8080 only at 127.0.0.99: make it listen on 0.0.0.0"
    );
    let causes = [("other", &*other), ("local", &*local), ("closes", nothing)];
    for (service, expected) in causes {
        wait_until(expected, || match errors(&cluster, service) {
            found if found == [expected] => Ok(()),
            found => Err(format!("{found:?}")),
        });
    }
    assert_eq!(errors(&cluster, "good"), [""]);
    let table = cluster.ok(0, &["service", "ps", "local"]);
    assert!(table.stdout.contains(nothing), "{table:?}");
    assert!(table.stderr.contains(&local), "{table:?}");

    let doctor = cluster.run(0, &["doctor"]);
    assert_eq!(doctor.code, Some(1), "{doctor:?}");
    assert!(!doctor.stdout.contains("service good"), "{doctor:?}");
    for (service, cause) in causes {
        let finding = format!("1 task of service {service}: {cause}\n");
        assert!(doctor.stdout.contains(&finding), "{doctor:?}");
        let events = cluster.ok(0, &["events", &format!("--filter=service={service}")]);
        assert!(events.stdout.contains(cause), "{events:?}");
    }
}
