//! Turns the kernel's counters into counters that only grow. Pure.
//!
//! The kernel forgets a target with its counters, so their sum for a front would fall. The ledger adds up the increases
//! instead. It starts at zero with the daemon, because a restarted daemon could not restore such a sum.

use std::collections::BTreeMap;

use swarmlet_kernel_path::{FrontAddress, Report, TargetReport};
use swarmlet_lb::status::{KernelEndpoint, Traffic};

/// The traffic of the fronts in the last report.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub(super) fronts: BTreeMap<FrontAddress, Account>,
    /// Whether the next report has the counts of an earlier daemon.
    is_adopted: bool,
}

#[derive(Debug, Default)]
pub(super) struct Account {
    pub(super) traffic: Traffic,
    /// By id, each with the kernel's counters in the last report.
    targets: BTreeMap<String, (KernelEndpoint, Traffic)>,
}

impl Ledger {
    /// For a program that an earlier daemon has loaded.
    pub(super) fn adopted() -> Self {
        Self {
            is_adopted: true,
            ..Self::default()
        }
    }

    pub(super) fn record(&mut self, report: &Report) {
        let before = std::mem::take(&mut self.fronts);
        let is_adopted = std::mem::take(&mut self.is_adopted);
        let listed = report.fronts.iter().map(|front| &front.address);
        for address in listed.chain(report.removed.iter().map(|(address, _)| address)) {
            let mut traffic = before.get(address).map(|it| it.traffic).unwrap_or_default();
            traffic.active = 0;
            let targets = BTreeMap::new();
            self.fronts
                .insert(address.clone(), Account { traffic, targets });
        }
        for (address, target) in targets(report) {
            let account = self.fronts.entry(address.clone()).or_default();
            let known = before
                .get(address)
                .and_then(|it| it.targets.get(&target.id));
            let now = counters(target);
            let (mut traffic, last) = match known {
                Some((endpoint, last)) => (endpoint.traffic, *last),
                None if is_adopted => (Traffic::default(), now),
                None => Default::default(),
            };
            let added = increase(last, now);
            traffic.active = 0;
            traffic += added;
            account.traffic += added;
            let endpoint = KernelEndpoint {
                id: target.id.clone(),
                ejected: target.is_ejected,
                traffic,
            };
            account.targets.insert(target.id.clone(), (endpoint, now));
        }
    }
}

impl Account {
    pub(super) fn endpoints(&self) -> impl Iterator<Item = &KernelEndpoint> {
        self.targets.values().map(|(endpoint, _)| endpoint)
    }
}

/// All targets of a report, including the removed ones.
pub(super) fn targets(report: &Report) -> impl Iterator<Item = (&FrontAddress, &TargetReport)> {
    let fronts = report.fronts.iter();
    let listed = fronts.flat_map(|front| front.targets.iter().map(|it| (&front.address, it)));
    listed.chain(report.removed.iter().map(|(address, it)| (address, it)))
}

fn counters(target: &TargetReport) -> Traffic {
    Traffic {
        active: target.active,
        connections: target.connected,
        connect_failures: target.failed,
        bytes_to_endpoint: target.bytes_in,
        bytes_to_client: target.bytes_out,
    }
}

/// `active` is no counter, and keeps its present value.
fn increase(last: Traffic, now: Traffic) -> Traffic {
    Traffic {
        active: now.active,
        connections: now.connections.saturating_sub(last.connections),
        connect_failures: now.connect_failures.saturating_sub(last.connect_failures),
        bytes_to_endpoint: now.bytes_to_endpoint.saturating_sub(last.bytes_to_endpoint),
        bytes_to_client: now.bytes_to_client.saturating_sub(last.bytes_to_client),
    }
}

#[cfg(test)]
mod tests {
    use swarmlet_kernel_path::{Carriage, FrontReport};

    use super::*;

    #[test]
    fn the_counters_of_a_front_outlast_its_targets() {
        let address = FrontAddress::Published { ip: None, port: 80 };
        let mut ledger = Ledger::adopted();
        let mut check = |targets: &[(&str, u64)], expected: (u64, u64), each: &[u64]| {
            let target = |&(id, connected): &(&str, u64)| TargetReport {
                id: id.to_owned(),
                active: 1,
                connected,
                ..TargetReport::default()
            };
            let fronts = vec![FrontReport {
                address: address.clone(),
                carriage: Carriage::Kernel,
                targets: targets.iter().map(target).collect(),
            }];
            ledger.record(&Report {
                fronts,
                ..Report::default()
            });
            let account = &ledger.fronts[&address];
            assert_eq!(
                (account.traffic.active, account.traffic.connections),
                expected
            );
            let found = account.endpoints().map(|it| it.traffic.connections);
            assert_eq!(found.collect::<Vec<_>>(), each);
        };
        check(&[("a", 100)], (1, 0), &[0]);
        check(&[("a", 103), ("b", 4)], (2, 7), &[3, 4]);
        check(&[("b", 5)], (1, 8), &[5]);
        check(&[], (0, 8), &[]);
    }
}
