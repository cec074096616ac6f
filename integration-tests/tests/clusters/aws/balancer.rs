//! The clients of a group of hosts.

use std::collections::BTreeMap;

use swarmlet_integration_tests::{Load, RunningLoad, wait_until};

use super::fleet::Fleet;
use crate::cluster::{SOON, at};

/// A load balancer that uses each host from its first good health check until its very end.
pub(super) struct Balancer<'a> {
    fleet: &'a Fleet,
    loads: BTreeMap<usize, RunningLoad>,
    pub(super) answered: u64,
}

impl<'a> Balancer<'a> {
    pub(super) fn new(fleet: &'a Fleet) -> Self {
        Self {
            fleet,
            loads: BTreeMap::new(),
            answered: 0,
        }
    }

    pub(super) fn register(&mut self, number: usize) {
        let fleet = self.fleet;
        let id = fleet.id(number);
        assert!(fleet.aws.account().instance(&id).in_service);
        wait_until(SOON, "a healthy target", || {
            Ok(fleet.is_healthy(number).then_some(()))
        })
        .unwrap();
        let load = Load {
            requests: None,
            rate: Some(20),
            ..Load::new(at(fleet.host(number), 80), 0)
        };
        self.loads
            .insert(number, load.start(fleet.cluster.hosts.client()).unwrap());
    }

    pub(super) fn release(&mut self, number: usize) {
        assert!(
            self.fleet.is_healthy(number),
            "a Network Load Balancer would reset the connections"
        );
        let report = self.loads.remove(&number).unwrap().stop().unwrap();
        assert!(
            report.failed() == 0 && report.answered() > 0,
            "host {number}: {}",
            report.to_json()
        );
        self.answered += report.answered();
    }
}
