use std::sync::{Arc, Mutex, MutexGuard};

use anyhow::{Result, ensure};
use swarmlet_agent::SinkReport;
use swarmlet_core::model::{Cidr, TaskId};
use swarmlet_kernel_path::{Carriage, Front, FrontReport, Obstacle, Plan, Target, TargetReport};
use swarmlet_lb::status::Path;

use super::super::plan::tests::{PORT_80, tables};
use super::*;

#[derive(Default)]
struct Kernel {
    is_installed: bool,
    starts: u32,
    plan: Option<Plan>,
    /// The call that fails.
    failing: &'static str,
    obstacle: Option<Obstacle>,
    /// Each target has so many connections, of which one is idle.
    active: u64,
    removed: Vec<(FrontAddress, TargetReport)>,
}

#[derive(Clone, Default)]
struct Fake(Arc<Mutex<Kernel>>);

impl Fake {
    fn kernel(&self) -> MutexGuard<'_, Kernel> {
        self.0.lock().unwrap()
    }

    fn call(&self, name: &str) -> Result<MutexGuard<'_, Kernel>> {
        let kernel = self.kernel();
        ensure!(kernel.failing != name, "cannot {name}");
        Ok(kernel)
    }
}

impl Program for Fake {
    fn is_installed(&self) -> bool {
        self.kernel().is_installed
    }

    fn engine_routes(&self) -> Vec<Cidr> {
        Vec::new()
    }

    fn start(&mut self, _: Capacity) -> Result<()> {
        self.kernel().starts += 1;
        self.call("start")?.is_installed = true;
        Ok(())
    }

    fn apply(&mut self, plan: &Plan) -> Result<()> {
        self.call("apply")?.plan = Some(plan.clone());
        Ok(())
    }

    fn maintain(&mut self) -> Result<Duration> {
        Ok(LOOK)
    }

    fn report(&mut self) -> Result<Report> {
        let kernel = self.call("report")?;
        let target = |target: &Target| TargetReport {
            id: target.id.clone(),
            active: kernel.active,
            busy: kernel.active.saturating_sub(1),
            ..TargetReport::default()
        };
        let front = |front: &Front| FrontReport {
            address: front.address.clone(),
            carriage: kernel
                .obstacle
                .clone()
                .map_or(Carriage::Kernel, Carriage::Stack),
            targets: front.targets.iter().map(target).collect(),
        };
        let mut report = Report::default();
        report
            .fronts
            .extend(kernel.plan.iter().flat_map(|plan| &plan.fronts).map(front));
        report.totals.active = kernel.active;
        report.removed.clone_from(&kernel.removed);
        Ok(report)
    }

    fn remove(&mut self) -> Result<()> {
        let mut kernel = self.kernel();
        (kernel.is_installed, kernel.plan) = (false, None);
        Ok(())
    }
}

struct Host {
    fake: Fake,
    driver: Driver,
    now: Instant,
}

impl Host {
    fn new(kernel: Kernel) -> Self {
        let fake = Fake(Arc::new(Mutex::new(kernel)));
        let driver = Driver::new(Ok(Box::new(fake.clone())));
        Self {
            fake,
            driver,
            now: Instant::now(),
        }
    }

    /// Takes each step that is due in the next seconds, and returns the version that may be acknowledged.
    fn run(&mut self, tables: &Tables, seconds: u64) -> u64 {
        let end = self.now + Duration::from_secs(seconds);
        while let Some(pause) = self.driver.step(tables, 0, self.now)
            && self.now + pause <= end
        {
            self.now += pause;
        }
        self.now = end;
        self.driver.progress().version
    }

    fn draining(&self) -> Vec<(&str, u64)> {
        let draining = self.driver.progress().draining.iter();
        draining.map(|(id, count)| (id.as_str(), *count)).collect()
    }

    fn path(&self) -> (Path, String) {
        let forwarding = self.driver.status().unwrap().listeners.remove(0).forwarding;
        (forwarding.path, forwarding.reason)
    }
}

fn left() -> Kernel {
    Kernel {
        is_installed: true,
        ..Kernel::default()
    }
}

#[test]
fn the_program_is_loaded_from_the_first_choice_to_the_last_connection() {
    let mut host = Host::new(Kernel::default());
    assert!(!host.driver.has_work(&tables(1, None, None)));
    assert_eq!(host.driver.progress(), &Progress::NO_PLAN);
    assert_eq!(host.run(&tables(2, Some("a1"), None), 0), 2);
    assert_eq!(host.path(), (Path::Kernel, String::new()));

    host.fake.kernel().active = 1;
    assert_eq!(host.run(&tables(3, None, None), 60), 3);
    assert_eq!(host.fake.kernel().plan.as_ref().unwrap().fronts, []);
    host.fake.kernel().active = 0;
    assert_eq!(host.run(&tables(3, None, None), 1), u64::MAX);
    assert!(!host.fake.kernel().is_installed);
    assert!(!host.driver.has_work(&tables(3, None, None)));
}

#[test]
fn a_drain_waits_for_the_plan_of_both_tables_and_for_its_connections() {
    let mut host = Host::new(Kernel::default());
    host.fake.kernel().active = 3;
    let before = tables(1, Some("a1 b2"), Some("a1 c3"));
    host.run(&before, 0);
    assert_eq!(host.draining(), []);

    let after = tables(2, Some("a1 -b2"), Some("a1 -c3"));
    let half = Tables {
        networks: before.networks,
        ..after.clone()
    };
    assert_eq!(host.run(&half, 0), 1);
    let gone = TargetReport {
        id: "b9".to_owned(),
        active: 1,
        ..TargetReport::default()
    };
    host.fake.kernel().removed = vec![(PORT_80, gone)];
    assert_eq!(host.run(&after, 0), 2);
    assert_eq!(host.draining(), [("b2", 3), ("b9", 1), ("c3", 2)]);
}

#[test]
fn a_restarted_daemon_keeps_the_plan_until_it_has_its_tables() {
    let mut host = Host::new(left());
    let all = tables(5, Some("a1"), None);
    let older = tables(4, None, None).networks;
    assert_eq!(host.run(&Tables::default(), 600), 0);
    assert_eq!(
        host.run(
            &Tables {
                listening: None,
                ..all.clone()
            },
            2
        ),
        0
    );
    assert_eq!(
        host.run(
            &Tables {
                networks: older,
                ..all.clone()
            },
            2
        ),
        0
    );
    assert_eq!(host.fake.kernel().starts, 0);
    assert_eq!(host.run(&all, 0), 5);

    let mut host = Host::new(left());
    let without_networks = Tables {
        networks: None,
        ..all
    };
    assert_eq!(host.run(&without_networks, 9), 0);
    assert_eq!(host.run(&without_networks, 1), 5);
    assert!(
        host.fake.kernel().plan.as_ref().unwrap().fronts[0]
            .turns
            .is_empty()
    );
}

#[test]
fn a_plan_that_cannot_be_changed_is_removed() {
    let mut host = Host::new(Kernel {
        failing: "start",
        ..left()
    });
    let tables = tables(5, Some("a1"), None);
    assert_eq!(host.run(&tables, 9), 0);
    assert!(host.fake.kernel().is_installed);
    assert_eq!(host.run(&tables, 1), u64::MAX);
    assert!(!host.fake.kernel().is_installed);
    assert_eq!(host.path(), (Path::Proxy, "cannot start".to_owned()));
    assert_eq!(host.driver.fault(), Some("cannot start"));

    host.fake.kernel().failing = "";
    assert_eq!(host.run(&tables, 29), u64::MAX);
    assert_eq!(host.run(&tables, 7), 5);
    assert_eq!(host.driver.fault(), None);
}

#[test]
fn failing_calls_delay_drains_for_a_limited_time() {
    let mut host = Host::new(Kernel {
        failing: "apply",
        ..Kernel::default()
    });
    let first = tables(1, Some("a1 b2"), None);
    assert_eq!(host.run(&first, 0), 1);
    assert_eq!(host.path().0, Path::Proxy);
    host.fake.kernel().failing = "";
    host.run(&first, 1);
    assert_eq!(host.path().0, Path::Kernel);

    host.fake.kernel().failing = "report";
    let second = tables(2, Some("a1 -b2"), None);
    assert_eq!(host.run(&second, 9), 1);
    assert_eq!(host.run(&second, 1), 2);
    assert_eq!(host.draining(), [("b2", 1)]);
}

#[test]
fn only_a_lasting_fall_back_raises_the_alarm() {
    let mut host = Host::new(Kernel::default());
    let tables = tables(1, Some("a1 b2"), None);
    let closed = || Some(Obstacle::Unanswered([192, 168, 0, 2].into()));
    let mut check = |obstacle, seconds, is_raised| {
        host.fake.kernel().obstacle = obstacle;
        host.run(&tables, seconds);
        assert_eq!(host.driver.fault().is_some(), is_raised);
    };
    check(Some(Obstacle::NoTurns), 60, false);
    for _ in 0..3 {
        check(closed(), 3, false);
        check(None, 1, false);
    }
    check(closed(), 6, true);
    check(Some(Obstacle::NoTurns), 3, true);
    check(closed(), 1, true);
    check(None, 6, false);
}

#[test]
fn a_report_has_the_older_version_and_the_connections_of_both_paths() {
    let task = TaskId::from_random(1);
    let progress = Progress {
        version: 6,
        draining: [(task.to_string(), 2)].into(),
    };
    let of_balancer = SinkReport {
        version: 7,
        draining: [(task.clone(), 1)].into(),
        ..SinkReport::default()
    };
    assert_eq!(Progress::NO_PLAN.added_to(of_balancer.clone()), of_balancer);
    let both = progress.added_to(of_balancer);
    assert_eq!((both.version, both.draining), (6, [(task, 3)].into()));
}
