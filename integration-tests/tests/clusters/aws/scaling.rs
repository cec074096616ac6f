//! Autoscaling with the control groups of real containers. It needs no AWS.

use std::time::{Duration, Instant};
use std::{fs, thread};

use swarmlet_integration_tests::measured::within;
use swarmlet_integration_tests::{Load, wait_until};

use crate::cluster::{Cluster, LATER, at, check_refused};

/// The first report that counts begins after this time at the latest.
const WARM_UP: Duration = Duration::from_secs(35);

#[test]
fn load_adds_tasks_within_20_s_and_a_deployment_keeps_them() {
    let cluster = Cluster::start(3).unwrap();
    let host = &cluster.hosts[0];
    let file = host.data_directory().join("compose.yaml");
    let deploy = "{resources: {reservations: {cpus: '0.001'}}, placement: {constraints: [node.hostname != host1]}}";
    fs::write(
        &file,
        format!("services: {{web: {{image: whoami, ports: ['80:80'], deploy: {deploy}}}}}"),
    )
    .unwrap();
    let deploy = || {
        cluster
            .swarmlet(&["stack", "deploy", "-c", file.to_str().unwrap(), "shop"])
            .unwrap()
    };
    let running = || {
        cluster
            .tasks(host, "shop_web")
            .unwrap()
            .iter()
            .filter(|task| task.is("Running"))
            .count()
    };
    deploy();
    cluster
        .swarmlet(&[
            "service",
            "update",
            "--autoscale",
            "2..4",
            "--autoscale-cpu",
            "200",
            "shop_web",
        ])
        .unwrap();
    check_refused(
        &host.swarmlet(&["service", "scale", "shop_web=3"]).unwrap(),
        1,
        "the autoscaler controls it",
    );
    thread::sleep(WARM_UP);
    assert_eq!(running(), 2);

    let load = Load {
        requests: None,
        rate: Some(300),
        ..Load::new(at(host, 80), 0)
    };
    let (load, begun) = (load.start(cluster.hosts.client()).unwrap(), Instant::now());
    wait_until(LATER, "four tasks", || Ok((running() == 4).then_some(()))).unwrap();
    within(
        "further tasks run after",
        begun.elapsed(),
        Duration::from_secs(20),
    );
    assert_eq!(load.stop().unwrap().failed(), 0);
    deploy();
    assert_eq!(running(), 4);
    let told = host
        .swarmlet(&["service", "ps", "shop_web"])
        .unwrap()
        .stderr;
    eprint!("{told}");
    assert!(
        told.contains("2..4 tasks at 200 % CPU")
            && told.contains("scaled from 2 to 4 tasks: they used")
    );
}
