//! The SDKs for Python and JavaScript use the roles of their tasks.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use swarmlet_aws_fake::Role;
use swarmlet_integration_tests::{CLIENT, Image, wait_until};

use super::fleet::{Fleet, HERE, check_failed};
use crate::cluster::{Cluster, LATER, script};

const ROLE: &str = "arn:aws:iam::123456789012:role/swarmlet-prod-task";
/// The host of all tasks, which is a worker.
const WORKER: usize = 3;
/// Each container that keeps calling AWS, and its role. A failed call ends it.
const CALLERS: [(&str, &str); 4] = [
    ("web", "web"),
    ("beside", "web"),
    ("script", "other"),
    ("on-host", "other"),
];

const FILE: &str = r#"
x-common: &common
  image: programs
  command: [/cache/moto/bin/python, /here/identity.py]
  stop_signal: SIGKILL
  volumes: ["/var/cache/swarmlet-tests:/cache:ro", "HERE:/here:ro"]
  environment: {AWS_ENDPOINT_URL: "ENDPOINT", AWS_EC2_METADATA_DISABLED: "true", NODE_PATH: /cache/node/node_modules}
x-fetch: &fetch [sh, -c, 'busybox wget -qO- http://169.254.170.2$$AWS_CONTAINER_CREDENTIALS_RELATIVE_URI | grep -q task-web']
services:
  web: {<<: *common, x-aws-role: "ROLE-web", pre_start: [{command: *fetch}]}
  beside: {<<: *common, network_mode: "service:web"}
  script: {<<: *common, x-aws-role: "ROLE-other", image: node, command: [node, --no-warnings, /here/identity.js]}
  on-host: {<<: *common, x-aws-role: "ROLE-other", network_mode: host}
  job: {<<: *common, x-aws-role: "ROLE-web", command: *fetch, deploy: {mode: replicated-job}}
  front: {image: whoami, ports: [{published: 80, target: 80, x-forward: kernel}]}
"#;

#[test]
fn sdks_keep_their_credentials_through_renewals_restarts_and_lost_managers() {
    let fleet = deployed();
    let (cluster, worker) = (&fleet.cluster, fleet.host(WORKER));
    let before = cluster.names().unwrap();
    renewed(&fleet);
    renewed(&fleet);
    only_its_task_gets_a_role(&fleet);

    cluster.kill_daemon(worker).unwrap();
    let fetch = "busybox wget -qO- http://169.254.170.2$AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
    script(
        worker,
        &format!("docker exec $(docker ps -qf name=shop_web.1) sh -c '{fetch}'"),
    )
    .unwrap();
    fleet.start_daemon(WORKER);
    renewed(&fleet);
    fleet.ok(WORKER, "lb restart");
    let leader = fleet.leader();
    // The second loss ends the quorum.
    for lost in [leader, (leader + 1) % 3] {
        cluster.kill_daemon(fleet.host(lost)).unwrap();
        renewed(&fleet);
        renewed(&fleet);
    }
    cluster.kill_daemon(fleet.host((leader + 2) % 3)).unwrap();
    let alarm = || {
        Ok(fleet
            .run(WORKER, "doctor")
            .stdout
            .contains("cannot renew the credentials")
            .then_some(()))
    };
    wait_until(LATER, "an alarm", alarm).unwrap();
    (0..3).for_each(|number| fleet.start_daemon(number));
    renewed(&fleet);
    assert_eq!(cluster.names().unwrap(), before);

    for host in cluster.hosts.iter() {
        script(
            host,
            &format!(
                "! grep -rqD skip secret/TASK {}",
                host.data_directory().display()
            ),
        )
        .unwrap();
    }
    fleet.ok(0, "stack rm shop");
    let is_clean =
        "! ls -d /run/swarmlet-*/aws-roles && ! ip route show table all | grep 169.254.170.2";
    wait_until(LATER, "no credentials", || {
        script(worker, is_clean).map(Some)
    })
    .unwrap();
}

fn deployed() -> Fleet {
    let fleet = Fleet::on(Cluster::of(4).unwrap());
    for image in [Image::programs(), Image::node()] {
        fleet.host(WORKER).import(&image.unwrap()).unwrap();
    }
    fleet.start(&[(0, 'a'), (1, 'b'), (2, 'c')]);
    for manager in fleet.settled(3, "abc") {
        fleet.ok(
            0,
            &format!("node update --availability pause {}", fleet.id(manager)),
        );
    }
    fleet.start(&[(WORKER, 'a')]);
    // Tasks cannot reach the fake's own port, which is also that of the metadata service.
    let (_, port) = fleet.aws.url().rsplit_once(':').unwrap();
    let second_port = format!(
        "add table ip fake; add chain ip fake api {{ type nat hook prerouting priority -100; }}; \
         add rule ip fake api tcp dport 4566 redirect to :{port}"
    );
    let added = fleet.cluster.hosts.client().run("nft", &[&second_port]);
    added.unwrap().success().unwrap();
    let file = fleet.host(0).data_directory().join("compose.yaml");
    fs::write(
        &file,
        FILE.replace("HERE", HERE)
            .replace("\"ENDPOINT\"", &format!("\"http://{CLIENT}:4566\""))
            .replace("ROLE", ROLE),
    )
    .unwrap();
    let deploy = format!("stack deploy -c {} shop", file.display());
    check_failed(
        &fleet.run(0, &deploy),
        r#"{"aws:PrincipalArn": "arn:aws:iam::123456789012:role/host"}"#,
    );
    assert_eq!(fleet.ok(0, "service ls --quiet"), "");
    for name in ["web", "other"] {
        let role = Role {
            lifetime: Some(Duration::from_secs(60)),
            ..Role::default()
        };
        fleet
            .aws
            .account()
            .roles
            .insert(format!("swarmlet-prod-task-{name}"), role);
    }
    fleet.ok(0, &deploy);
    let roles = std::mem::take(&mut fleet.aws.account().roles);
    check_failed(&fleet.run(0, &deploy), "cannot assume role");
    fleet.aws.account().roles = roles;
    fleet
}

fn only_its_task_gets_a_role(fleet: &Fleet) {
    let path = fleet.ok(
        0,
        "exec shop_web printenv AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    );
    let fetch = format!("busybox wget -qO- http://169.254.170.2{}", path.trim());
    assert!(
        fleet
            .ok(0, &format!("exec shop_web {fetch}"))
            .contains("task-web")
    );
    check_failed(
        &fleet.run(0, &format!("exec shop_script {fetch}")),
        "400 Bad Request",
    );
    let once = "print(__import__('boto3').client('sts').get_caller_identity()['Arn'])";
    assert!(
        fleet
            .ok(0, &format!("run shop_web /cache/moto/bin/python -c {once}"))
            .contains("task-web/shop_web-run")
    );
    check_failed(
        &fleet.run(
            0,
            &format!("service update --aws-role {ROLE}-a/HOST shop_web"),
        ),
        "a role of the cluster's hosts",
    );
    check_failed(
        &fleet.run(0, "cluster update --worker-role-add swarmlet-prod-task-web"),
        "hosts cannot join with that IAM role",
    );
    let findings = fleet.run(0, "doctor").stdout;
    assert!(!findings.contains("cannot renew"), "{findings}");
    let named = Vec::from_iter(
        findings
            .lines()
            .filter(|line| line.contains("IAM role of their host")),
    );
    assert!(
        matches!(named[..], [only] if only.contains("shop_on-host.1")),
        "{findings}"
    );
}

/// Waits until each caller has used a further key.
fn renewed(fleet: &Fleet) {
    let keys = || {
        CALLERS.map(|(name, role)| {
            let log = script(
                fleet.host(WORKER),
                &format!("docker logs $(docker ps -qf name=shop_{name}.1)"),
            )
            .unwrap();
            assert!(
                log.lines()
                    .all(|line| line.contains(&format!("-task-{role}/"))),
                "{log}"
            );
            BTreeSet::from_iter(log.lines()).len().max(1)
        })
    };
    let before = keys();
    wait_until(LATER, "new keys", || {
        Ok(keys()
            .iter()
            .zip(&before)
            .all(|(now, before)| now > before)
            .then_some(()))
    })
    .unwrap();
}
