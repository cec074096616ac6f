//! An upgrade under a stack with a step, jobs, a sidecar, a canary, a route and a stored image.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use anyhow::Result;
use swarmlet_integration_tests::Image;

use super::{STACK, check_no_way_back, check_same_states, check_still_running, run, switch};
use crate::cluster::Cluster;
use crate::updates::traffic::Traffic;

/// Extends [`STACK`]. Each step and each job adds a line to one file, which all hosts share. The schedule is due only on
/// a leap day.
const MORE: &str = r#"
services:
  api:
    build: {context: api, dockerfile_inline: "FROM busybox\nCOPY index.html /"}
    command: [httpd, -f, -p, "8080"]
    ports: [{published: 81, target: 8080, x-path: /}]
    volumes: ["RUNS:/runs"]
    pre_start: [{command: [sh, -c, "echo step >>/runs"]}]
    depends_on: {seed: {condition: service_completed_successfully}}
    deploy: {replicas: 2}
    x-update-canary: 50%
  helper:
    image: busybox
    command: [sleep, "3600"]
    network_mode: service:api
  seed:
    image: busybox
    command: [sh, -c, "echo seed >>/runs"]
    volumes: ["RUNS:/runs"]
    deploy: {mode: replicated-job}
jobs:
  report:
    image: busybox
    command: [sh, -c, "echo report >>/runs"]
    volumes: ["RUNS:/runs"]
    triggers: {schedule: ["0 3 29 2 *"]}
"#;

/// Adds what version 0.3.0 brought.
const SINCE_FORMAT_4: &str = r#"
services:
  staging:
    image: whoami
    secrets: [password]
    environment: {PASSWORD: '{{secret "password"}}'}
    ports: [{published: 82, target: 80, x-host: staging.test, x-basic-auth: staff, x-response-timeout: 30s}]
    x-lb-policy: cookie
volumes:
  data: {x-backup: {dump: echo rows, load: cat}}
secrets:
  staff: {file: ./staff.txt}
"#;

/// Further services for [`SINCE_FORMAT_4`], with what version 0.4.0 brought.
const SINCE_FORMAT_5: &str = r#"services:
  labelled:
    image: busybox
    command: [sleep, "3600"]
    stop_grace_period: 1s
    secrets: [password]
    environment: {STACK: '{{index .Service.Labels "com.docker.stack.namespace"}}'}
  zoned:
    image: whoami
    pull_policy: missing
    ports: [{published: 8443, target: 80, x-tls: own.test, x-passthrough: true}]
    x-lb-prefer-zone: true
    x-lb-outlier-detection: false
    x-update-fail-on-5xx: false"#;

/// Further services for [`SINCE_FORMAT_4`], with what version 0.5.0 brought.
const SINCE_FORMAT_6: &str = r#"services:
  members:
    image: whoami
    ports: ["84:80"]
    x-primary: {http: /health, port: 80}
  uploads:
    image: whoami
    volumes: [{type: volume, source: uploads, target: /uploads}]
    environment: {ARCH: "{{.Node.Platform.Architecture}}"}"#;

pub(super) fn from_format_3(cluster: &Cluster, old: &Path, new: &Path) -> Result<()> {
    runs_nothing_again(cluster, old, new, "services: {}")?;
    check_forward(cluster, new, "proxy")
}

pub(super) fn from_format_4(cluster: &Cluster, old: &Path, new: &Path) -> Result<()> {
    runs_nothing_again(cluster, old, new, SINCE_FORMAT_4)?;
    check_format_4(cluster, new)
}

pub(super) fn from_format_5(cluster: &Cluster, old: &Path, new: &Path) -> Result<()> {
    let newest = SINCE_FORMAT_4.replace("services:", SINCE_FORMAT_5);
    runs_nothing_again(cluster, old, new, &newest)?;
    check_format_4(cluster, new)?;
    // Version 0.4.0 has deployed the placeholder as text.
    let first = &cluster.hosts[0];
    let variables = || run(first, new, "exec shop_labelled /busybox env");
    assert!(variables()?.contains("STACK={{index .Service.Labels"));
    run(first, new, "service update --force shop_labelled")?;
    assert!(variables()?.contains("STACK=shop\n"));
    Ok(())
}

pub(super) fn from_format_6(cluster: &Cluster, old: &Path, new: &Path) -> Result<()> {
    let newest = SINCE_FORMAT_4
        .replace("\nvolumes:", "\nvolumes:\n  uploads: {x-backup: live}")
        .replace("services:", SINCE_FORMAT_5)
        .replace("services:", SINCE_FORMAT_6);
    runs_nothing_again(cluster, old, new, &newest)?;
    check_format_4(cluster, new)?;
    let first = &cluster.hosts[0];
    assert!(run(first, new, "exec shop_labelled /busybox env")?.contains("STACK=shop\n"));
    assert!(run(first, new, "service ps shop_members")?.contains("primary"));
    assert_eq!(cluster.ask(first, 84, 2)?.answered(), 2);
    Ok(())
}

/// Adds a preview, which version 0.6.0 brought. It keeps its task, and is still removed with its volume.
pub(super) fn from_format_7(cluster: &Cluster, old: &Path, new: &Path) -> Result<()> {
    let first = &cluster.hosts[0];
    let file = first.namespace().directory().join("preview.yaml");
    fs::write(
        &file,
        "services: {web: {image: whoami, volumes: ['data:/data']}}\nvolumes: {data: }",
    )?;
    let deploy = format!("stack deploy --expires 1h -c {} pr", file.display());
    run(first, old, &deploy)?;
    from_format_6(cluster, old, new)?;
    assert!(!run(first, new, &deploy)?.contains("updated"));
    crate::exposure::task_ports_are_closed(cluster, "after the upgrade")?;
    run(first, new, "stack rm --yes --volumes pr")?;
    assert!(!run(first, new, "volume ls --copies")?.contains("pr_data"));
    Ok(())
}

fn check_format_4(cluster: &Cluster, new: &Path) -> Result<()> {
    for host in cluster.hosts.iter() {
        for (user, status) in [("ann:public", "200"), ("ann:wrong", "401")] {
            let line = format!(
                "-s -o /dev/null -w %{{http_code}} -u {user} -H Host:staging.test http://{}:82/",
                host.address()
            );
            let words = Vec::from_iter(line.split(' '));
            let answer = cluster.hosts.client().run("curl", &words)?.success()?;
            assert_eq!(answer, status, "{user} at {}", host.name());
        }
    }
    check_forward(cluster, new, "auto")
}

/// A network keeps the default of the release that has created it.
fn check_forward(cluster: &Cluster, new: &Path, of_release: &str) -> Result<()> {
    let first = &cluster.hosts[0];
    run(first, new, "network create later")?;
    let listed = run(first, new, "network ls")?;
    for (network, forward) in [("shop_back", of_release), ("later", "auto")] {
        let is_shown = |line: &str| line.contains(network) && line.trim_end().ends_with(forward);
        assert!(listed.lines().any(is_shown), "{listed}");
    }
    Ok(())
}

/// `newest` is a last Compose file, with keys that not every release knows.
fn runs_nothing_again(cluster: &Cluster, old: &Path, new: &Path, newest: &str) -> Result<()> {
    let first = &cluster.hosts[0];
    cluster
        .hosts
        .import(&Image::new("busybox", Path::new("/bin/busybox"), &[]))?;
    let directory = first.namespace().directory();
    let runs = directory.join("runs").display().to_string();
    fs::create_dir_all(directory.join("api"))?;
    for (name, content) in [
        ("compose.yaml", STACK),
        ("more.yaml", &MORE.replace("RUNS", &runs)),
        ("newest.yaml", newest),
        ("password.txt", "not a secret"),
        ("staff.txt", "ann:public"),
        ("api/index.html", "api"),
        ("runs", ""),
    ] {
        fs::write(directory.join(name), content)?;
    }
    let deploy = format!(
        "stack deploy -c {0}/compose.yaml -c {0}/more.yaml -c {0}/newest.yaml shop",
        directory.display()
    );
    run(first, old, &deploy)?;
    run(first, old, "run shop_report")?;
    let tasks = || -> Result<BTreeSet<String>> {
        Ok(run(first, old, "stack ps --quiet shop")?
            .lines()
            .map(str::to_owned)
            .collect())
    };
    let (containers, before) = (cluster.started()?, tasks()?);
    assert!(containers.len() >= 13, "{containers:?}");
    run(
        first,
        old,
        "service create --name side --mode global whoami",
    )?;
    let traffic = Traffic::start(cluster, 80)?;

    // A manager can go back as long as another one has not been upgraded.
    switch(cluster, &cluster.hosts[1], new)?;
    switch(cluster, &cluster.hosts[1], old)?;

    for (number, program) in [(1, new), (0, old), (2, old), (3, new)] {
        switch(cluster, &cluster.hosts[number], new)?;
        // Leaders and agents of both versions start tasks. A setting of the release does not wait for the upgrade.
        let update = "service update --update-parallelism 0 --update-monitor 1s";
        run(
            first,
            program,
            &format!("{update} --domainname d{number}.test side"),
        )?;
        let said = run(first, program, &deploy)?;
        assert!(!said.contains("updated"), "{said}");
        check_same_states(cluster)?;
    }
    traffic.untouched("an upgrade under a stack");
    check_no_way_back(cluster, old)?;
    check_still_running(cluster, &containers);
    assert_eq!(tasks()?, before);
    assert_eq!(fs::read_to_string(&runs)?, "seed\nstep\nreport\n");

    // The job and the stored image still work.
    run(first, new, "run shop_report")?;
    assert_eq!(fs::read_to_string(&runs)?, "seed\nstep\nreport\nreport\n");
    assert_eq!(run(first, new, "run shop_api cat /index.html")?, "api");
    Ok(())
}
