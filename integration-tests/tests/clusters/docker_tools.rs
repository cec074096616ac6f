//! Docker's own tools on swarmlet's Docker socket. The clients are the scripts in `docker_tools/`.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{
    Host, Image, Output, alone, sibling_binary, swarmlet_binary, wait_until,
};

use crate::cluster::{Cluster, SOON};

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clusters/docker_tools");

/// Names the tests of docker-py that fail.
const GUIDE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/docker.md");

/// The longest script takes a minute on an idle machine.
const LIMIT: Duration = Duration::from_secs(600);

#[test]
fn the_tests_of_docker_py_pass_except_those_in_the_guide() -> Result<()> {
    // `test_service_logs` expects a log line within two seconds of the container's creation. On a busy machine, Docker
    // can take longer than that to start the container.
    alone();
    let cluster = Cluster::without_swarm()?;
    let host = &cluster.hosts[0];
    cluster.start_daemon(host)?;
    script(host, &engine(host), "images.sh")?.success()?;
    wait_until(SOON, "the Docker socket", || {
        host.docker(&["-H", &socket(host), "info"])?
            .success()
            .map(Some)
    })?;
    let report = script(host, &socket(host), "docker-py.sh")?.stdout;
    let named = |result| {
        report.lines().filter_map(move |line| {
            line.strip_prefix(result)?
                .split(' ')
                .next()?
                .rsplit("::")
                .next()
        })
    };
    let failed: BTreeSet<_> = named("FAILED ").chain(named("ERROR ")).collect();
    let guide = fs::read_to_string(GUIDE)?;
    let listed: BTreeSet<_> = guide
        .split('`')
        .filter(|word| word.starts_with("test_"))
        .collect();
    assert!(
        failed == listed,
        "{report}\ndifferent: {:?}",
        &failed ^ &listed
    );
    assert!(named("PASSED ").count() > 95, "{report}");
    eprintln!("docker-py: {}", report.lines().last().unwrap_or_default());
    Ok(())
}

#[test]
fn the_command_line_prints_the_same_as_with_docker_swarm() -> Result<()> {
    let cluster = Cluster::without_swarm()?;
    let hosts = [&cluster.hosts[0], &cluster.hosts[1]];
    for host in hosts {
        script(host, &engine(host), "images.sh")?.success()?;
    }
    let theirs = transcript(hosts, engine)?;
    for host in hosts {
        cluster.start_daemon(host)?;
    }
    let ours = transcript(hosts, socket)?;
    let pairs = ours.split("\n$ ").zip(theirs.split("\n$ "));
    let different: Vec<_> = pairs
        .filter(|(ours, theirs)| ours != theirs)
        .map(|(ours, theirs)| format!("$ {ours}\n-- Docker Swarm:\n$ {theirs}\n"))
        .collect();
    assert!(ours == theirs, "{}", different.join("\n"));
    Ok(())
}

#[test]
fn tools_find_what_they_need() -> Result<()> {
    let cluster = Cluster::start(1)?;
    for host in cluster.hosts.iter() {
        script(host, &engine(host), "images.sh")?.success()?;
    }
    let (manager, worker) = (&cluster.hosts[0], &cluster.hosts[1]);
    script(worker, &socket(worker), "engine.sh")?.success()?;
    script(manager, &socket(manager), "tools.py")?.success()?;
    images_are_pinned(&cluster)
}

#[test]
fn flags_and_templates_are_those_of_the_real_client() -> Result<()> {
    let cluster = Cluster::start(1)?;
    let manager = &cluster.hosts[0];
    script(manager, &socket(manager), "habits.sh")?
        .success()
        .map(drop)
}

/// Docker's command line asks the registry through the socket. A deployment that does not ask again changes nothing.
fn images_are_pinned(cluster: &Cluster) -> Result<()> {
    let (manager, registry) = (&cluster.hosts[0], cluster.hosts.registry(5000)?);
    let server = Image::new("server", &sibling_binary("hostname-server")?, &[]);
    let digest = registry.push("app:latest", &server, 1)?;
    let file = manager.namespace().directory().join("pinned.yaml");
    let app = registry.reference("app");
    let text = format!("{{version: '3.8', services: {{app: {{image: '{app}'}}}}}}");
    fs::write(&file, text)?;
    let docker = |words: &str| {
        let words = format!("-H {} {words}", socket(manager));
        manager.docker(&Vec::from_iter(words.split(' ')))?.success()
    };
    let deploy = format!(
        "stack deploy --resolve-image changed -c {} pinned",
        file.display()
    );
    let template = "service inspect --format={{.Spec.TaskTemplate|json}} pinned_app";
    docker(&deploy)?;
    let before = docker(template)?;
    ensure!(
        before.contains(&digest) && before.contains("Platforms"),
        "{before}"
    );
    let tasks = wait_until(SOON, "a running task", || {
        let tasks = cluster.tasks(manager, "pinned_app")?;
        Ok(tasks.iter().any(|task| task.is("Running")).then_some(tasks))
    })?;
    docker(&deploy)?;
    assert_eq!(docker(template)?, before);
    assert_eq!(
        docker("service ps --quiet pinned_app")?.lines().count(),
        tasks.len()
    );
    Ok(())
}

#[test]
fn only_chosen_containers_and_clients_with_a_certificate_have_access() -> Result<()> {
    let cluster = Cluster::without_swarm()?;
    let host = &cluster.hosts[0];
    script(host, &engine(host), "images.sh")?.success()?;
    script(host, &engine(host), "access.sh")?.success()?;
    wait_until(SOON, "the end of the relay", || {
        let left = host.guests()?;
        ensure!(left.is_empty(), "{left:?}");
        Ok(Some(()))
    })
}

/// Runs the commands on a swarm of two nodes. Both leave afterwards, because the next swarm needs their ports.
fn transcript(hosts: [&Host; 2], api: fn(&Host) -> String) -> Result<String> {
    let docker = |host: &Host, words: &[&str]| host.docker(&[&["-H", &api(host)], words].concat());
    let run = || {
        let [first, second] = hosts;
        for host in hosts {
            wait_until(SOON, "the Docker socket", || {
                docker(host, &["info"])?.success().map(Some)
            })?;
        }
        let address = first.address().to_string();
        docker(first, &["swarm", "init", "--advertise-addr", &address])?.success()?;
        let token = docker(first, &["swarm", "join-token", "--quiet", "worker"])?.success()?;
        docker(
            second,
            &["swarm", "join", "--token", token.trim(), &address],
        )?
        .success()?;
        script(first, &api(first), "transcript.sh")?.success()
    };
    let (text, left) = (
        run(),
        hosts.map(|host| docker(host, &["swarm", "leave", "--force"])?.success()),
    );
    text.and_then(|text| Result::<String>::from_iter(left).map(|_| text))
}

/// Runs a script in an empty directory.
fn script(host: &Host, api: &str, name: &str) -> Result<Output> {
    let directory = host.namespace().directory().join("docker-tools");
    if directory.exists() {
        fs::remove_dir_all(&directory)?;
    }
    fs::create_dir(&directory)?;
    let words = [
        format!("--chdir={}", directory.display()),
        format!("DOCKER_HOST={api}"),
        format!("SWARMLET={}", swarmlet_binary()?.display()),
        format!("{SCRIPTS}/{name}"),
    ];
    host.run_within(LIMIT, "env", &words.each_ref().map(String::as_str))
}

fn socket(host: &Host) -> String {
    format!("unix://{}.docker", host.socket().display())
}

fn engine(host: &Host) -> String {
    format!("unix://{}", host.engine().socket().display())
}
