//! Restores of the cluster that meet a deployment.

use super::gates::{after, with_canary};
use super::*;
use crate::images::backups::Supply;
use crate::restore::plan;

impl Shop {
    #[track_caller]
    pub(super) fn restore(&mut self, backup: &State) -> Vec<String> {
        let mut planned = |state: &State| plan(state, backup, &Supply::default(), &mut self.random);
        let first = planned(&self.world.state).unwrap();
        for command in first.commands {
            self.world.ok(command);
        }
        assert_eq!(planned(&self.world.state).unwrap().commands, []);
        self.run();
        first.changes
    }

    fn remove_all(&mut self) {
        for service in self.world.state.clone().services() {
            let id = service.id.clone();
            self.world.ok(Command::RemoveService { id });
        }
        self.run();
    }
}

#[test]
fn a_held_or_rejected_version_does_not_start() {
    // The backup is made at once, or after the update has paused or its canary waits.
    for (web, ticks) in [
        (service("web", "broken"), 0),
        (service("web", "broken"), 30),
        (with_canary(service("web", "v2")), 30),
    ] {
        let (mut shop, worker) = (Shop::new(), |name, image| {
            after("web", service(name, image))
        });
        shop.deploy(&[service("web", "v1"), worker("worker", "v1")]);
        shop.begin(&[web, worker("worker", "v2"), worker("new", "v2")])
            .unwrap();
        (0..ticks).for_each(|_| shop.tick());
        let backup = shop.world.state.clone();
        shop.run();
        match ticks {
            0 => shop.roll_back(None).unwrap(),
            _ => shop.remove_all(),
        }
        let changes = shop.restore(&backup);
        assert_eq!(shop.images(), ["web v1", "worker v1"], "{changes:?}");
    }
}

#[test]
fn a_running_deployment_changes_nothing_after_a_restore() {
    let stack = |image| {
        [
            service("web", image),
            after("web", service("worker", image)),
        ]
    };
    let mut shop = Shop::new();
    shop.deploy(&stack("v1"));
    shop.begin(&stack("v2")).unwrap();
    let changes = shop.restore(&shop.world.state.clone());
    assert_eq!(
        changes,
        ["keep service worker (the running deployment no longer changes it)"]
    );
    assert_eq!(shop.started("worker"), ["v1"]);
    assert_eq!(shop.history(), ["1 succeeded", "2 failed"]);
}

#[test]
fn a_port_of_two_services_returns_to_the_one_that_served_it() {
    let (mut shop, mut heir) = (Shop::new(), published("site", 80));
    shop.deploy(&[published("web", 80)]);
    heir.task.containers[0].image = "broken".to_owned();
    shop.deploy(&[service("web", "v1"), heir]);
    let backup = shop.world.state.clone();
    let ports = |shop: &Shop| ["web", "site"].map(|name| shop.named(name).spec.ports.len());
    assert!(shop.restore(&backup).is_empty());
    assert_eq!(ports(&shop), [1, 1]);
    shop.remove_all();
    shop.restore(&backup);
    assert_eq!(ports(&shop), [1, 0]);
}
