//! Which instances get in, and what happens when managers vanish.

use swarmlet_integration_tests::wait_until;

use super::fleet::{Fleet, USER_DATA, check_failed};
use crate::cluster::SOON;

const ONCE: &str = "join --aws prod --wait-timeout 0s";

#[test]
fn only_listed_roles_join_and_each_instance_once() {
    let fleet = Fleet::new(3);
    let account = || fleet.aws.account();
    account().ahead_s = 1800;
    account().denied.insert("ssm:PutParameter");
    fleet.launch(0, 'a');
    check_failed(&fleet.run(0, ONCE), "lacks the permission ssm:PutParameter");
    account().denied.clear();
    fleet.ok(0, USER_DATA);
    // A manager can repeat the command, as after a restore.
    fleet.ok(0, ONCE);
    check_failed(&fleet.run(0, "join --aws other"), "already part of a swarm");
    // The host has no route to this block of the VPC.
    check_failed(
        &fleet.run(0, "network create --subnet 100.64.8.0/24 hiding"),
        "100.64.0.0/16",
    );
    assert!(
        fleet
            .run(0, "doctor")
            .stdout
            .contains("with a metadata hop limit of 1")
    );
    account().misconfigured = true;
    let findings = fleet.run(0, "doctor").stdout;
    for warning in [
        "hop limit is 2: containers other than tasks",
        "health check type ELB",
        "no lifecycle hook swarmlet",
    ] {
        assert!(findings.contains(warning), "{findings}");
    }

    let id = fleet.launch(1, 'b');
    let own = std::mem::replace(&mut account().instance(&id).account, "999999999999");
    check_failed(&fleet.run(1, ONCE), "no instances of account 999999999999");
    account().instance(&id).account = own;
    account().instance(&id).role = "batch".to_owned();
    check_failed(
        &fleet.run(1, ONCE),
        "swarmlet cluster update --worker-role-add batch",
    );
    fleet.ok(0, "cluster update --worker-role-add batch");
    let own = account()
        .instance(&id)
        .metadata
        .insert("local-ipv4", "10.99.9.9".to_owned());
    check_failed(&fleet.run(1, ONCE), "is not an address of instance");
    account()
        .instance(&id)
        .metadata
        .insert("local-ipv4", own.unwrap());
    fleet.ok(1, USER_DATA);
    assert!(
        fleet
            .ok(0, &format!("node inspect --pretty {id}"))
            .contains("zone=eu-west-1b")
    );

    // A container that can sign as its host would do this.
    let dir = fleet.host(1).data_directory().display().to_string();
    let second = format!(
        "{ONCE} --socket {dir}/s --data-dir {dir}/d --runtime process --http-addr 0.0.0.0:3378 --task-ports 15000-15100"
    );
    check_failed(
        &fleet.run(1, &second),
        &format!("instance {id} is already node"),
    );
    fleet.ok(1, "leave");
    fleet.ok(1, USER_DATA);
    fleet.settled(2, "a");

    let event = r#"[{"Code": "system-reboot", "NotBefore": "21 Jan 2019 09:00:43 GMT", "State": "active"}]"#;
    for (events, is_healthy) in [(event, false), ("[]", true)] {
        account()
            .instance(&id)
            .metadata
            .insert("events/maintenance/scheduled", events.to_owned());
        wait_until(SOON, events, || {
            Ok((fleet.is_healthy(1) == is_healthy).then_some(()))
        })
        .unwrap();
    }

    // The worker is off while the only manager is replaced.
    fleet.cluster.kill_daemon(fleet.host(1)).unwrap();
    fleet.start(&[(2, 'c')]);
    let first = fleet.id(0);
    account().scale_in(&first);
    wait_until(SOON, "another manager", || {
        Ok((fleet.published() == [2]).then_some(()))
    })
    .unwrap();
    fleet.power_off(0);
    fleet.start_daemon(1);
    fleet.settled(2, "c");
}

#[test]
fn a_manager_that_vanishes_is_replaced_and_an_empty_group_says_what_to_do() {
    let fleet = Fleet::new(3);
    fleet.start(&[(0, 'a'), (1, 'b'), (2, 'c')]);
    fleet.settled(3, "abc");
    // Its successor gets the same address.
    fleet.power_off(0);
    fleet.host(0).reset().unwrap();
    fleet.start(&[(0, 'a')]);
    fleet.settled(3, "abc");
    fleet.ok(0, "service create --name kept --replicas 0 whoami");

    (0..3).for_each(|number| fleet.power_off(number));
    fleet.host(0).reset().unwrap();
    fleet.launch(0, 'a');
    check_failed(
        &fleet.run(0, ONCE),
        "all its managers were terminated: to restore the services",
    );

    // A backup: the disk of a manager, on a new instance with another address.
    let restored = fleet.host(1);
    restored
        .reassign(restored.name(), [10, 99, 0, 100].into())
        .unwrap();
    restored.restart_engine().unwrap();
    fleet.launch(1, 'c');
    fleet.ok(1, "init --force-new-cluster --advertise-addr 10.99.0.100");
    fleet.ok(0, USER_DATA);
    fleet.settled(2, "ac");
    assert!(fleet.ok(0, "service ls").contains("kept"));
}
