//! Every call against moto, which checks signatures with botocore and actions against the documented policies.

use std::fs;

use anyhow::ensure;
use swarmlet_integration_tests::{Image, swarmlet_binary, wait_until};

use super::deploy::Alias;
use super::fleet::PYTHON;
use crate::cluster::{Cluster, LATER};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clusters/aws/account.py");

#[test]
fn moto_accepts_the_signatures_and_the_documented_policies() {
    let cluster = Cluster::without_swarm().unwrap();
    let (hosts, server) = (&cluster.hosts, &cluster.hosts[2]);
    let name = "123456789012.dkr.ecr.eu-west-1.amazonaws.com";
    let _alias = Alias::new(&hosts[0], name);
    let [one, two, own] = [0, 1, 2].map(|number| hosts[number].address().to_string());
    server
        .spawn("moto", PYTHON, &[SCRIPT, &own, &one, &two])
        .unwrap();
    let logged = |line: &str| {
        wait_until(LATER, line, || {
            let log = fs::read_to_string(server.log("moto"))?;
            assert!(
                !log.split_once("ready")
                    .unwrap_or_default()
                    .1
                    .contains(" 403\n"),
                "{log}"
            );
            ensure!(log.contains(line), "{log}");
            Ok(Some(()))
        })
        .unwrap();
    };
    logged("ready");
    let run = |number: usize, words: &str| {
        let (url, program) = (format!("http://{own}:5000"), swarmlet_binary().unwrap());
        let variables = format!(
            "AWS_EC2_METADATA_DISABLED= AWS_ACCESS_KEY_ID= AWS_REGION=eu-west-1 AWS_ENDPOINT_URL={url} AWS_EC2_METADATA_SERVICE_ENDPOINT={url}"
        );
        hosts[number]
            .run(
                "sh",
                &[
                    "-c",
                    &format!("{variables} '{}' {words}", program.display()),
                ],
            )
            .unwrap()
    };
    let ok = |number, words: &str| run(number, words).success().unwrap();

    assert!(ok(0, "join --aws prod --managers 1 --wait-timeout 30s").contains("created"));
    // moto's password is ACCOUNT-auth-token.
    let registry = hosts.registry(5017).unwrap();
    registry.require("QVdTOjEyMzQ1Njc4OTAxMi1hdXRoLXRva2Vu");
    registry
        .push("web:1", &Image::whoami().unwrap(), 170)
        .unwrap();
    ok(0, &format!("service create --name web {name}:5017/web:1"));
    assert!(ok(1, "join --aws prod --wait-timeout 30s").contains("joined"));
    let findings = run(1, "doctor").stdout;
    let found = Vec::from_iter(findings.lines().filter(|line| line.contains("   aws   ")));
    assert!(
        matches!(found[..], [only] if only.contains("hop limit is 2")),
        "{findings}"
    );
    ok(0, "secret create --aws /prod/db --key password one");
    ok(
        0,
        "secret create --aws /aws/reference/secretsmanager/prod/db two",
    );
    let flags = r#"--secret one --secret two --env 'A={{secret "one"}} {{secret "two"}}' --aws-role arn:aws:iam::123456789012:role/swarmlet-prod-task-web"#;
    ok(
        0,
        &format!("service create --name api --constraint node.role==manager {flags} whoami"),
    );
    let variables = crate::cluster::script(
        &hosts[0],
        "docker inspect $(docker ps --quiet --filter name=api)",
    )
    .unwrap();
    assert!(variables.contains("A=first second"), "{variables}");
    assert!(
        run(0, "cluster update --scale-hosts grow")
            .stderr
            .contains("swarmlet-prod up to 3 hosts")
    );
    ok(
        0,
        "service create --detach --name wide --replicas 3 --replicas-max-per-node 1 whoami",
    );
    logged("SetDesiredCapacity 200");
    ok(0, "service rm wide");
    ok(2, "--via ssm:prod service update --image web:2 web");

    hosts[1]
        .run(
            "curl",
            &[
                "--noproxy",
                "*",
                "-fs",
                &format!("http://{own}:5000/terminate"),
            ],
        )
        .unwrap()
        .success()
        .unwrap();
    logged("DeregisterTargets 200");
    // moto checks this call, but does not implement it.
    logged("CompleteLifecycleAction 500");
}
