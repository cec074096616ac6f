//! Every host of a cluster is replaced while clients use it.

use std::time::{Duration, Instant};

use swarmlet_aws_fake::Target;
use swarmlet_integration_tests::measured::{noted, within};
use swarmlet_integration_tests::wait_until;

use super::balancer::Balancer;
use super::fleet::Fleet;
use crate::cluster::{LATER, SOON};

const ZONES: [char; 3] = ['a', 'b', 'c'];

#[test]
fn six_instances_join_by_one_line_and_all_are_replaced_without_a_failed_request() {
    let fleet = Fleet::new(7);
    fleet.aws.account().early_reads = 2;
    fleet.aws.account().deregistration_delay = Duration::from_secs(3);
    let mut printed = fleet.start(&[(0, 'a'), (1, 'b')]);
    printed.sort();
    assert_eq!(
        printed,
        [
            "This node created the cluster prod.\n",
            "This node joined the cluster prod.\n"
        ]
    );
    fleet.aws.account().failures = vec![(400, "ThrottlingException"); 6];
    fleet.start(&[(2, 'c'), (3, 'a'), (4, 'b'), (5, 'c')]);
    let manager = fleet.settled(6, "abc")[0];
    fleet.ok(manager, "service create --name ng --replicas 6 -p 80:80 --placement-pref spread=node.labels.zone whoami");
    let mut balancer = Balancer::new(&fleet);
    (0..6).for_each(|number| balancer.register(number));

    let mut gone = Vec::new();
    for (old, new) in (0..6).zip([6, 0, 1, 2, 3, 4]) {
        let host = fleet.host(new);
        host.reset().unwrap();
        host.reassign(
            host.name(),
            [10, 99, 0, 100 + u8::try_from(new).unwrap()].into(),
        )
        .unwrap();
        fleet.start(&[(new, ZONES[old % 3])]);
        balancer.register(new);
        let id = fleet.id(old);
        fleet.aws.account().scale_in(&id);
        with_three_managers(&fleet, &gone, || {
            fleet.aws.account().instance(&id).completed
        });
        assert!(is_vacant(&fleet, old), "the hook was completed too early");
        balancer.release(old);
        fleet.power_off(old);
        gone.push(id);
    }

    let managers = fleet.settled(6, "abc");
    let (spot, id) = (managers[0], fleet.id(managers[0]));
    fleet.ok(spot, "service scale ng=12");
    assert_ne!(
        fleet.host(spot).docker(&["ps", "--quiet"]).unwrap().stdout,
        ""
    );
    let begun = Instant::now();
    fleet.aws.account().interrupt(&id);
    with_three_managers(&fleet, &gone, || {
        is_vacant(&fleet, spot) && fleet.aws.account().target(&id) == Target::Unused
    });
    within(
        "a spot notice drains a manager after",
        begun.elapsed(),
        Duration::from_secs(60),
    );
    let listed = fleet.run(managers[1], "node ls");
    assert!(
        listed.stderr.contains(&format!(
            "NOTICE: {id}: EC2 interrupts the spot instance at 20"
        )),
        "{listed:?}"
    );
    let events = fleet.ok(managers[1], "events --filter type=node");
    eprintln!("{}{}{events}", listed.stdout, listed.stderr);
    assert!(
        events.contains(&format!("it replaces {id}: EC2 interrupts"))
            && !events.contains("no node can replace")
    );
    [0, 1, 2, 3, 4, 6]
        .into_iter()
        .for_each(|number| balancer.release(number));
    noted("requests, none failed", &balancer.answered.to_string());
}

/// Waits for a condition, and checks meanwhile that three running hosts have the state. `gone` are the instances
/// that were powered off.
fn with_three_managers(fleet: &Fleet, gone: &[String], done: impl Fn() -> bool) {
    wait_until(LATER, "a drained host", || {
        let nodes = fleet.nodes()?;
        // On a busy machine, a late heartbeat makes a node `Unknown` or `Down` although it runs.
        let runs = |node: &&serde_json::Value| {
            let id = node["Hostname"].as_str().unwrap();
            !gone.iter().any(|gone| gone == id)
        };
        let managers = nodes.iter().filter(|node| node["ManagerStatus"] != "");
        let managers = managers.filter(runs);
        assert!(managers.count() >= 3, "{nodes:?}");
        Ok(done().then_some(()))
    })
    .unwrap();
}

/// Whether a host has no containers, and three others vote.
fn is_vacant(fleet: &Fleet, number: usize) -> bool {
    let nodes = wait_until(SOON, "the nodes", || fleet.nodes().map(Some)).unwrap();
    let votes = |status: &serde_json::Value| status == "Leader" || status == "Reachable";
    let others = nodes
        .iter()
        .filter(|node| node["Hostname"] != fleet.id(number) && votes(&node["ManagerStatus"]));
    others.count() == 3
        && fleet
            .host(number)
            .docker(&["ps", "--quiet"])
            .unwrap()
            .success()
            .unwrap()
            .is_empty()
}
