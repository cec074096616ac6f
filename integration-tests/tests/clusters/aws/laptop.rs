//! A laptop deploys from source by `aws://`, with a secret of Parameter Store.

use swarmlet_integration_tests::{Host, Image, Laptop};

use super::fleet::{Fleet, HERE, PYTHON, check_failed};
use crate::cluster::script;

const FILE: &str = r#"
services:
  web:
    build: .
    command: [busybox, httpd, -f]
    stop_signal: SIGKILL
    secrets: [{source: db, target: password}]
    environment: {DATABASE_URL: 'postgres://app:{{secret "db" | urlquery}}@db/{{.Service.Name}}'}
    pre_start: [{command: [sh, -c, 'echo $$DATABASE_URL | busybox grep -q %40.@db/shop_web$$']}]
secrets:
  db: {x-aws: /prod/db, x-key: password}
"#;

/// Gives a host the user of Amazon Linux, as another name of root, until it is dropped.
struct User<'a>(&'a Host);

impl<'a> User<'a> {
    fn new(host: &'a Host) -> Self {
        let file = host
            .namespace()
            .directory()
            .join("passwd")
            .display()
            .to_string();
        script(host, &format!("(cat /etc/passwd; echo 'ec2-user:*:0:0::/:/bin/sh') >{file} && mount --bind {file} /etc/passwd")).unwrap();
        Self(host)
    }
}

impl Drop for User<'_> {
    fn drop(&mut self) {
        self.0.run("umount", &["--lazy", "/etc/passwd"]).unwrap();
    }
}

#[test]
fn a_laptop_deploys_from_source_and_follows_the_managers() {
    let fleet = Fleet::new(4);
    fleet.start(&[(0, 'a'), (1, 'b'), (2, 'c')]);
    fleet.settled(3, "abc");
    let servers = [0, 1, 2].map(|number| fleet.host(number));
    let _users = servers.map(User::new);
    fleet.host(3).import(&Image::servers().unwrap()).unwrap();
    let laptop = Laptop::new(fleet.host(3), &servers).unwrap();
    laptop.done(&format!(r#"rm ~/ssh; : >~/key.pub; printf '#!/bin/sh\nexec {PYTHON} {HERE}/aws.py "$@"\n' >~/aws; chmod +x ~/aws"#)).unwrap();
    laptop
        .write("Dockerfile", "FROM servers\nCOPY Dockerfile /\n")
        .unwrap();
    laptop.write("compose.yaml", FILE).unwrap();
    let run = |variables: &str, words: &str| {
        let login = "AWS_DEFAULT_REGION=eu-west-1 AWS_ACCESS_KEY_ID=AKIAADMIN AWS_SECRET_ACCESS_KEY=secret/AKIAADMIN";
        let line = format!(
            "no_proxy='*' KEYS=~/key.pub AWS_ENDPOINT_URL={} {login} {variables} swarmlet --host aws://prod {words}",
            fleet.aws.url()
        );
        laptop.run(&line).unwrap()
    };
    let ok = |words| run("", words).success().unwrap();
    check_failed(
        &run("", "stack deploy"),
        "cannot read secret shop_db from /prod/db",
    );
    for version in [1, 2] {
        fleet.aws.account().parameters.insert(
            "/prod/db".to_owned(),
            format!(r#"{{"password": "hunter@{version}"}}"#),
        );
        let shown = [
            "stack deploy --dry-run",
            "stack deploy",
            "service inspect shop_web",
            "secret inspect shop_db",
            "events",
        ]
        .map(|words| run("", words));
        assert!(
            shown[1].code == Some(0) && !format!("{shown:?}").contains("hunter"),
            "{shown:?}"
        );
        assert!(
            ok("exec web busybox env")
                .contains(&format!("=postgres://app:hunter%40{version}@db/shop_web\n"))
        );
    }
    let before = fleet.cluster.names().unwrap();
    ok("stack deploy");
    assert_eq!(fleet.cluster.names().unwrap(), before);
    fleet.aws.account().parameters.remove("/prod/db");
    ok("stack rollback shop");
    assert!(ok("run web busybox env").contains("hunter%401"));
    for host in servers {
        script(
            host,
            &format!(
                "! grep -rqD skip hunter {}",
                host.data_directory().display()
            ),
        )
        .unwrap();
    }
    assert!(ok("doctor").contains(&fleet.id(2)));

    // Commands over SSH now reach the fake, too. Without `--yes`, no run gets beyond its question.
    let as_instance = fleet.line(0, "\"$@\"").join(" ");
    laptop
        .done(&format!(
            r"cd ~/of-servers; printf '#!/bin/sh\nexec env %s\n' '{as_instance}' >new; chmod +x new; mv new swarmlet"
        ))
        .unwrap();
    fleet.aws.account().misconfigured = true;
    check_failed(&run("", "reboot"), "would be terminated");
    fleet.aws.account().suspended.push("ReplaceUnhealthy");
    check_failed(&run("", "reboot"), "Nothing was changed.");

    let ci = "AWS_ACCESS_KEY_ID=AKIACI AWS_SECRET_ACCESS_KEY=secret/AKIACI";
    check_failed(
        &run(ci, "node ls"),
        "through aws://prod: you do not have the permission ec2-instance-connect:SendSSHPublicKey",
    );
    check_failed(
        &run("NO_PLUGIN=1", "node ls"),
        "through aws://prod: the Session Manager plugin",
    );
    fleet.power_off(fleet.leader());
    ok("service scale shop_web=2");
}
