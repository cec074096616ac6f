//! The group follows `service scale`.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anyhow::Result;
use swarmlet_integration_tests::measured::noted;
use swarmlet_integration_tests::{Hosts, busy, wait_until};

use super::balancer::Balancer;
use super::fleet::{Fleet, check_failed};
use crate::cluster::{LATER, script};

/// Makes the hosts report a tenth of their processors and half a GiB as used, until the result is dropped. They would
/// measure the whole machine otherwise, and a busy group does not shrink.
fn simulate_low_load(hosts: &Hosts) -> Result<Arc<File>> {
    let path = hosts.directory().join("stat");
    let stat = Arc::new(File::create(&path)?);
    let open_stat = Arc::downgrade(&stat);
    thread::spawn(move || {
        let mut ticks = 0_u64;
        while let Some(stat) = open_stat.upgrade() {
            ticks += 1;
            let line = format!("cpu  {ticks} 0 0 {} 0 0 0 0 0 0\n", 9 * ticks);
            stat.write_all_at(line.as_bytes(), 0).unwrap();
            thread::sleep(Duration::from_millis(100));
        }
    });
    let mounts = format!(
        "awk '/^MemTotal:/ {{ total = $2 }} /^MemAvailable:/ {{ $2 = total - 524288 }} 1' /proc/meminfo >meminfo
         mount --bind meminfo /proc/meminfo; mount --bind '{}' /proc/stat",
        path.display()
    );
    for host in hosts {
        script(host, &mounts)?;
    }
    Ok(stat)
}

#[test]
fn three_hosts_become_five_and_three_again_without_a_failed_request() {
    busy();
    let fleet = Fleet::new(5);
    let _low_load = simulate_low_load(&fleet.cluster.hosts).unwrap();
    fleet.aws.account().capacity = [3, 3, 5];
    fleet.aws.account().deregistration_delay = Duration::from_secs(3);
    fleet.start(&[(0, 'a'), (1, 'b'), (2, 'c')]);
    fleet.settled(3, "abc");
    let cpus = thread::available_parallelism().unwrap();
    fleet.ok(
        0,
        &format!("service create --name web --replicas 3 --reserve-cpu {cpus} -p 80:80 whoami"),
    );
    fleet.ok(0, "service create --name free whoami");
    let enable = "cluster update --scale-hosts both --shrink-after 30s";
    fleet
        .aws
        .account()
        .denied
        .insert("autoscaling:DescribeInstanceRefreshes");
    check_failed(
        &fleet.run(0, enable),
        "lacks the permission autoscaling:DescribeInstanceRefreshes",
    );
    fleet.aws.account().denied.clear();
    let told = fleet.run(0, enable).stderr;
    assert!(
        told.contains("between 3 and 5 hosts")
            && told.contains("service free reserves no CPU or memory")
            && !told.contains("web"),
        "{told}"
    );
    let mut balancer = Balancer::new(&fleet);
    (0..3).for_each(|number| balancer.register(number));

    let scaled = thread::scope(|scope| {
        let scale = scope.spawn(|| fleet.run(0, "service scale web=5"));
        wait_until(LATER, "a larger group", || {
            Ok((fleet.aws.account().capacity[1] == 5).then_some(()))
        })
        .unwrap();
        fleet.start(&[(3, 'a'), (4, 'b')]);
        scale.join().unwrap()
    });
    assert!(
        scaled.code == Some(0) && format!("{scaled:?}").contains("the Auto Scaling group "),
        "{scaled:?}"
    );
    (3..5).for_each(|number| balancer.register(number));

    fleet.ok(0, "service scale web=3");
    for _ in 0..2 {
        let has_drained = |number: &usize| {
            let id = fleet.id(*number);
            fleet
                .aws
                .account()
                .instances
                .get(&id)
                .is_some_and(|it| it.completed && !it.terminated)
        };
        let gone = wait_until(5 * LATER, "a drained host", || Ok((3..5).find(has_drained)));
        let gone =
            gone.unwrap_or_else(|_| panic!("{}", fleet.ok(0, "events --filter type=cluster")));
        balancer.release(gone);
        fleet.power_off(gone);
    }
    fleet.settled(3, "abc");
    (0..3).for_each(|number| balancer.release(number));
    assert_eq!(fleet.aws.account().capacity, [3, 3, 5]);
    assert_eq!(fleet.aws.account().count("SetDesiredCapacity"), 1);
    let events = fleet.ok(0, "events --filter type=cluster");
    eprintln!("{}{}{events}", scaled.stdout, scaled.stderr);
    assert!(
        events.contains("grows to 5 hosts: tasks of web need more capacity")
            && events.contains("shrinks to 3 hosts")
    );
    noted("requests, none failed", &balancer.answered.to_string());
}
