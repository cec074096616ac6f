//! `swarmlet events` on managers that come and go.

use crate::cluster::{Cluster, wait_until};
use crate::logs::Following;

const JSON: [&str; 3] = ["events", "--format", "json"];

/// Events of a manager, as lines of JSON.
fn events(cluster: &Cluster, node: usize, more: &[&str]) -> Vec<String> {
    let output = cluster.ok(node, &[&JSON[..], more].concat());
    assert_eq!(output.stderr, "", "{output:?}");
    output.stdout.lines().map(str::to_owned).collect()
}

fn index(line: &str) -> u64 {
    let (_, rest) = line.split_once("\"Index\":").unwrap();
    rest.split(',').next().unwrap().parse().unwrap()
}

fn create(cluster: &Cluster, name: &str) {
    let line = [
        "service",
        "create",
        "-q",
        "--name",
        name,
        "--replicas=3",
        "/bin/sleep",
        "600",
    ];
    cluster.ok(2, &line);
}

/// A client of the second manager follows. That manager restarts, and then the leader dies.
#[test]
fn slow_a_client_sees_each_event_once_whichever_manager_answers() {
    let cluster = Cluster::new(3);
    cluster.init(0);
    cluster.join(1, "manager");
    cluster.join(2, "manager");
    let from_the_start = [&JSON[..], &["-f", "--since", "0"]].concat();
    let follower = Following::start(&cluster, 1, &from_the_start);
    create(&cluster, "one");

    cluster.kill_daemon(1);
    create(&cluster, "two");
    let _restarted = cluster.start_daemon(1);
    create(&cluster, "three");
    wait_until("all managers know that the last tasks run", || {
        let filters = ["--filter", "event=start", "--filter", "service=three"];
        let count = |node| events(&cluster, node, &filters).len();
        match (0..3).map(count).all(|count| count == 3) {
            true => Ok(()),
            false => Err("they do not".to_owned()),
        }
    });
    let known = events(&cluster, 2, &[]);
    assert_eq!(follower.takes(known.len()), known);

    // Another manager continues after any entry.
    let middle = index(&known[known.len() / 2]);
    let rest: Vec<String> = known
        .iter()
        .filter(|line| index(line) > middle)
        .cloned()
        .collect();
    let since = middle.to_string();
    for node in 0..3 {
        let found = events(&cluster, node, &["--since", &since]);
        assert_eq!(found[..rest.len()], rest, "node {node}");
    }

    cluster.kill_daemon(0);
    let elected = follower.waits_for("\"leader.new\":\"true\"");
    assert!(elected.contains("\"leader.old\":\"false\""), "{elected}");
    assert!(
        elected.contains("\"Reason\":\"it became the leader in term "),
        "{elected}"
    );
    let lost = follower.waits_for("\"state.new\":\"down\"");
    assert!(
        lost.contains("\"name\":\"host1\"") && lost.contains("no heartbeat for"),
        "{lost}"
    );
    follower.waits_for("its node host1 is down");

    let line = cluster.ok(
        1,
        &[
            "events",
            "--filter",
            "service=one",
            "--filter",
            "type=service",
        ],
    );
    assert!(line.stdout.contains(" service create "), "{line:?}");
    assert!(
        line.stdout
            .contains("(name=one, image=/bin/sleep, replicas=3)"),
        "{line:?}"
    );
}
