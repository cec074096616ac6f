//! A pipeline: images in ECR, and updates through SSM.

use std::{fs, thread};

use swarmlet_aws_fake::{ACCOUNT, REGION};
use swarmlet_integration_tests::{CLIENT, Host, Image, Output, swarmlet_binary, wait_until};

use super::fleet::{Fleet, check_failed};
use crate::cluster::LATER;

/// Passwords, and `AWS:PASSWORD` in base64.
const LOGINS: [(&str, &str); 2] = [("one", "QVdTOm9uZQ=="), ("two", "QVdTOnR3bw==")];

/// Lets a host find a name at the client's address, until it is dropped.
pub(super) struct Alias<'a>(&'a Host);

impl<'a> Alias<'a> {
    pub(super) fn new(host: &'a Host, name: &str) -> Self {
        let file = host.namespace().directory().join("hosts");
        fs::write(&file, format!("127.0.0.1 localhost\n{CLIENT} {name}\n")).unwrap();
        host.run("mount", &["--bind", file.to_str().unwrap(), "/etc/hosts"])
            .unwrap()
            .success()
            .unwrap();
        // The engine remembers the old file for a few seconds.
        host.stop_engine()
            .and_then(|()| host.restart_engine())
            .unwrap();
        Self(host)
    }
}

impl Drop for Alias<'_> {
    fn drop(&mut self) {
        self.0.run("umount", &["--lazy", "/etc/hosts"]).unwrap();
    }
}

#[test]
fn a_pipeline_deploys_from_ecr_and_learns_the_truth() {
    let fleet = Fleet::new(3);
    let name = format!("{ACCOUNT}.dkr.ecr.us-east-2.amazonaws.com");
    let _alias = Alias::new(fleet.host(0), &name);
    let (registry, repository) = (
        fleet.cluster.hosts.registry(5016).unwrap(),
        format!("{name}:5016/web"),
    );
    let digests = [1, 2].map(|version| {
        registry
            .push(
                &format!("web:{version}"),
                &Image::whoami().unwrap(),
                160 + version,
            )
            .unwrap()
    });
    let log_in = |(password, header): (&str, &str)| {
        password.clone_into(&mut fleet.aws.account().ecr_password);
        registry.require(header);
    };
    log_in(LOGINS[0]);
    fleet.start(&[(0, 'a')]);
    for service in ["web", "jobs"] {
        let flags = "--update-failure-action rollback --update-monitor 1s --rollback-monitor 1s";
        fleet.ok(
            0,
            &format!("service create --name {service} {flags} {repository}:1"),
        );
    }
    let runs = |service: &str, digest: &String| {
        let found: serde_json::Value =
            serde_json::from_str(&fleet.ok(0, &format!("service inspect {service}"))).unwrap();
        found[0]["Spec"].to_string().contains(digest)
    };
    assert!(runs("web", &digests[0]));
    assert_eq!(
        fleet
            .aws
            .account()
            .count("us-east-2 ecr:GetAuthorizationToken"),
        1
    );

    log_in(LOGINS[1]);
    let file = fleet.host(0).data_directory().join("imagedefinitions.json");
    let define = |version| {
        let definitions = ["web", "jobs"].map(
            |name| serde_json::json!({"name": name, "imageUri": format!("{repository}:{version}")}),
        );
        fs::write(&file, serde_json::to_string(&definitions).unwrap()).unwrap();
        format!("service update --image-definitions {}", file.display())
    };
    assert_eq!(ci(&fleet, &define(2)).success().unwrap(), "web\njobs\n");
    assert!(runs("web", &digests[1]) && runs("jobs", &digests[1]));
    assert_eq!(fleet.ok(0, &define(1)), "web\njobs\n");

    registry.require("nobody");
    let failed = ci(
        &fleet,
        &format!("service update --image {repository}:3 web"),
    );
    check_failed(&failed, "service rolled back");
    assert!(runs("web", &digests[0]));
    assert!(
        fleet
            .ok(0, "service ps --no-trunc web")
            .contains("IAM role needs ecr:BatchGetImage")
    );
    for other in [
        "service rm web",
        "service update --image a --env-add A=1 web",
        "service update --detach --image a web",
    ] {
        check_failed(&ci(&fleet, other), "--via supports only");
    }
    fleet.power_off(0);
    check_failed(
        &ci(&fleet, "service update --image a web"),
        "SSM reaches no manager",
    );
}

/// Runs a command as CodeBuild does, and acts as the SSM agent of the first host meanwhile.
fn ci(fleet: &Fleet, words: &str) -> Output {
    let (url, program) = (fleet.aws.url(), swarmlet_binary().unwrap());
    let script = format!(
        "AWS_ACCESS_KEY_ID= AWS_ENDPOINT_URL={url} AWS_REGION={REGION} AWS_CONTAINER_CREDENTIALS_FULL_URI={url}/ci swarmlet --via ssm:prod {words}"
    );
    let shell = |number, script: &str| {
        let script = format!(
            "PATH='{}':$PATH; {script}",
            program.parent().unwrap().display()
        );
        fleet.host(number).run("sh", &["-c", &script]).unwrap()
    };
    thread::scope(|scope| {
        let job = scope.spawn(|| shell(2, &script));
        let agent = || {
            let last = fleet.aws.account().invocations.last().cloned();
            if let Some(invocation) = last.filter(|invocation| invocation.result.is_none()) {
                assert_eq!(invocation.instance, fleet.id(0));
                let output = shell(0, &invocation.script);
                fleet.aws.account().invocations.last_mut().unwrap().result =
                    Some((output.code.unwrap(), output.stdout, output.stderr));
            }
            Ok(job.is_finished().then_some(()))
        };
        wait_until(2 * LATER, "the end of the job", agent).unwrap();
        job.join().unwrap()
    })
}
