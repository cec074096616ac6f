//! What a staging site needs: basic authentication, allowed networks, and a redirect to one name.

use std::fs;

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{CLIENT, Signal, released_program, swarmlet_binary, wait_until};

use super::{curl, run};
use crate::cluster::{Cluster, LATER, SOON};
use crate::network::container;
use crate::upgrade::{self, FORMAT_3};

/// Tasks run on the worker, so the first host reaches them over the network.
const CREATE: &str =
    "service create --constraint node.hostname==host2 --update-monitor 1s --drain-timeout 1s";

/// Ways to ask for `shop.test`, whose path `/api` belongs to a service without a guard.
const SPELLINGS: [&str; 8] = [
    "shop.test/",
    "shop.test/api",
    "shop.test//api",
    "shop.test/x/../api",
    "-H Host:SHOP.Test shop.test/api",
    "-H Host:shop.test. shop.test/api",
    "-H Host:shop.test:80 shop.test/api",
    "--http2-prior-knowledge shop.test/api",
];

const FILE: &str = r#"
services:
  web:
    image: whoami
    deploy: {update_config: {monitor: 1s}}
    ports:
      - {published: 80, target: 80, x-host: shop.test, x-basic-auth: users}
      - {published: 80, target: 80, x-host: near.test, x-allow: [192.0.2.0/24, CLIENT/32]}
      - {published: 80, target: 80, x-host: far.test, x-allow: 192.0.2.0/24}
  blog:
    image: whoami
    ports:
      - {published: 80, target: 80, x-host: [blog.test, www.blog.test], x-redirect-to: www.blog.test}
secrets:
  users: {file: ./users.txt}
"#;

#[test]
fn a_new_guard_covers_its_name_and_closes_the_task_port_until_an_update_removes_it() -> Result<()> {
    let cluster = two_nodes()?;
    create_users(&cluster)?;
    create(&cluster, "web", "host=shop.test")?;
    create(&cluster, "api", "host=shop.test,path=/api")?;
    wait_for(&cluster, "shop.test/", 200)?;

    for (guard, refused, with_password) in [
        ("basic-auth=users", 401, 200),
        ("allow=192.0.2.0/24", 403, 403),
    ] {
        ensure!(is_task_port_open(&cluster)?, "closed without a guard");
        let before = container(&cluster.hosts[1], "web")?;
        let update = format!("service update --publish-add 80:80,host=shop.test,{guard} web");
        run(&cluster, &update)?;
        ensure!(!cluster.names()?.contains(&before), "{guard} kept the task");
        wait_for(&cluster, "shop.test/", refused)?;
        for request in SPELLINGS {
            check(&cluster, request, refused)?;
            wait_for(&cluster, &format!("-u ann:first {request}"), with_password)?;
        }
        ensure!(!is_task_port_open(&cluster)?, "open with {guard}");

        run(&cluster, "service rollback web")?;
        check(&cluster, "shop.test/api", refused)?;
        ensure!(!is_task_port_open(&cluster)?, "open after a rollback");
        run(
            &cluster,
            "service update --force --publish-rm 80 --publish-add 80:80,host=shop.test web",
        )?;
        wait_for(&cluster, "shop.test/", 200)?;
    }
    run(
        &cluster,
        "service update --publish-add 80:80,host=shop.test,allow=::1 web",
    )?;
    let refusal = format!("{:?}", run(&cluster, "service rm web"));
    ensure!(refusal.contains("--allow-unguarded"), "{refusal}");
    check(&cluster, "shop.test/api", 403)?;
    let removal = cluster.hosts[0].swarmlet(&["service", "rm", "--allow-unguarded", "web"])?;
    ensure!(
        removal
            .stderr
            .contains("api is no longer protected by the option"),
        "{removal:?}"
    );
    Ok(())
}

#[test]
fn dockers_client_removes_a_stack_and_opens_no_route() -> Result<()> {
    let cluster = two_nodes()?;
    let host = &cluster.hosts[0];
    let docker = |line: &str| {
        let socket = host.socket();
        crate::cluster::script(
            host,
            &format!(
                "export DOCKER_HOST=unix://{}.docker; docker {line}",
                socket.display()
            ),
        )
    };
    write_users(&cluster, "first")?;
    let file = "services:
  site: {image: whoami, ports: [{published: 80, target: 80, x-host: shop.test, x-basic-auth: users}]}
  store: {image: whoami, ports: [{published: 80, target: 80, x-host: shop.test, x-path: /api}]}
secrets: {users: {file: ./users.txt}}";
    let deploy = format!(
        "stack deploy --no-resolve-image -c {} g",
        write(&cluster, "g.yaml", file)?
    );
    run(&cluster, &deploy)?;
    ensure!(format!("{:?}", docker("service rm g_site")).contains("would become public"));
    docker("service rm $(docker service inspect --format {{.ID}} g_site)")?;
    wait_for(&cluster, "-u ann:first shop.test/", 503)?;
    check(&cluster, "shop.test/api", 401)?;
    check(&cluster, "-u ann:first shop.test/api", 200)?;
    ensure!(
        host.swarmlet(&["doctor"])?
            .stdout
            .contains("removed service g_site")
    );
    run(&cluster, &deploy)?;
    wait_for(&cluster, "-u ann:first shop.test/", 200)?;
    docker("stack rm g")?;
    ensure!(docker("service ls --quiet")?.is_empty());
    Ok(())
}

#[test]
fn guards_hold_after_a_restart_without_a_manager() -> Result<()> {
    let cluster = two_nodes()?;
    create_users(&cluster)?;
    create(&cluster, "web", "host=shop.test,basic-auth=users")?;
    let near = format!("host=near.test,allow=192.0.2.0/24,allow={CLIENT}/32,allow=2001:db8::/32");
    create(&cluster, "near", &near)?;
    create(&cluster, "far", "host=far.test,allow=192.0.2.0/24")?;
    let blog = "host=blog.test,www.blog.test,redirect-to=www.blog.test";
    create(&cluster, "blog", blog)?;
    check_sites(&cluster)?;

    let worker = &cluster.hosts[1];
    let balancer = worker.balancer()?;
    for host in cluster.hosts.iter() {
        cluster.kill_daemon(host)?;
    }
    worker.signal(balancer, Signal::KILL)?;
    cluster.start_daemon(worker)?;
    let mut served = Vec::new();
    wait_until(LATER, "an answer of the new balancer", || {
        for request in ["shop.test/", "far.test/"] {
            served.extend(
                curl(&cluster, worker, request)
                    .ok()
                    .filter(|it| it.status == 200),
            );
        }
        ensure!(worker.balancer()? != balancer);
        let response = curl(&cluster, worker, "-u ann:first shop.test/")?;
        ensure!(response.status == 200, "{response:?}");
        Ok(Some(()))
    })?;
    ensure!(served.is_empty(), "open during the start: {served:?}");
    ensure!(!is_task_port_open(&cluster)?, "open after the start");
    check_sites(&cluster)
}

#[test]
fn a_stack_has_guards_and_changes_a_password_without_replacing_a_task() -> Result<()> {
    let cluster = two_nodes()?;
    let file = write(
        &cluster,
        "guards.yaml",
        &FILE.replace("CLIENT", &CLIENT.to_string()),
    )?;
    let deploy = ["stack", "deploy", "-c", &file, "staging"];
    write_users(&cluster, "first")?;
    cluster.swarmlet(&deploy)?;
    check_sites(&cluster)?;

    let before = cluster.started()?;
    write_users(&cluster, "second")?;
    cluster.swarmlet(&deploy)?;
    check(&cluster, "-u ann:second shop.test/", 200)?;
    check(&cluster, "-u ann:first shop.test/", 401)?;
    ensure!(cluster.started()? == before, "a task was replaced");
    Ok(())
}

#[test]
fn a_deployment_fails_while_a_host_without_its_daemon_accepts_an_old_password() -> Result<()> {
    let cluster = two_nodes()?;
    // A host without tasks still serves the routes.
    run(&cluster, "node update --availability drain host2")?;
    let text = FILE.replace("CLIENT", &CLIENT.to_string());
    let file = write(&cluster, "guards.yaml", &text)?;
    let deploy = [
        "stack",
        "deploy",
        "--rollback-on-failure",
        "-c",
        &file,
        "staging",
    ];
    write_users(&cluster, "first")?;
    cluster.swarmlet(&deploy)?;

    let worker = &cluster.hosts[1];
    cluster.kill_daemon(worker)?;
    cluster.swarmlet(&deploy)?;
    write_users(&cluster, "second")?;
    for command in [
        &deploy[..],
        &["service", "update", "--wait-timeout", "8s", "staging_web"],
    ] {
        let refusal = format!("{:?}", cluster.swarmlet(command));
        ensure!(
            refusal.contains("host2") && refusal.contains("but its host is reachable"),
            "{refusal}"
        );
    }
    for (host, status) in cluster.hosts.iter().zip([401, 200]) {
        ensure!(curl(&cluster, host, "-u ann:first shop.test/")?.status == status);
    }
    cluster.start_daemon(worker)?;
    cluster.swarmlet(&deploy)?;
    check(&cluster, "-u ann:first shop.test/", 401)?;

    write(
        &cluster,
        "guards.yaml",
        &text.replace("x-basic-auth", "x-basic_auth"),
    )?;
    let refusal = format!("{:?}", cluster.swarmlet(&deploy));
    ensure!(refusal.contains("did you mean x-basic-auth?"), "{refusal}");
    check(&cluster, "shop.test/", 401)
}

#[test]
fn guards_and_cookies_are_refused_until_the_last_node_is_upgraded() -> Result<()> {
    let (old, new) = (released_program(FORMAT_3)?, swarmlet_binary()?);
    let cluster = Cluster::of(2)?;
    let (one, two) = (&cluster.hosts[0], &cluster.hosts[1]);
    let address = one.address();
    upgrade::run(one, &old, &format!("init --advertise-addr {address}"))?;
    let token = upgrade::run(one, &old, "join-token --quiet worker")?;
    upgrade::run(two, &old, &format!("join --token {token} {address}:2377"))?;
    create_users(&cluster)?;

    let services = [
        ("web", "host=shop.test,basic-auth=users"),
        ("far", "host=far.test,allow=192.0.2.0/24"),
        ("chat", "host=chat.test --lb-policy cookie"),
    ];
    // First the leader is older than the client, and then only a worker is.
    for host in [one, two] {
        for (name, options) in services {
            let said = format!("{:?}", create(&cluster, name, options));
            ensure!(said.contains("needs a newer version"), "{options}: {said}");
        }
        upgrade::switch(&cluster, host, &new)?;
    }
    for (name, options) in services {
        wait_until(LATER, options, || create(&cluster, name, options).map(Some))?;
    }
    wait_for(&cluster, "-u ann:first shop.test/", 200)?;
    check(&cluster, "shop.test/", 401)
}

fn two_nodes() -> Result<Cluster> {
    let cluster = Cluster::of(2)?;
    cluster.make_swarm(1)?;
    Ok(cluster)
}

fn create(cluster: &Cluster, name: &str, options: &str) -> Result<String> {
    let line = format!("{CREATE} --name {name} -p 80:80,{options} whoami");
    run(cluster, &line)
}

/// Returns the path of the file.
fn write(cluster: &Cluster, name: &str, content: &str) -> Result<String> {
    let file = cluster.hosts[0].namespace().directory().join(name);
    fs::write(&file, content)?;
    Ok(file.display().to_string())
}

fn write_users(cluster: &Cluster, password: &str) -> Result<String> {
    write(cluster, "users.txt", &format!("ann:{password}\nbob:a:b\n"))
}

fn create_users(cluster: &Cluster) -> Result<String> {
    cluster.swarmlet(&["secret", "create", "users", &write_users(cluster, "first")?])
}

/// Checks the status of a request through each host.
fn check(cluster: &Cluster, request: &str, status: u16) -> Result<()> {
    for host in cluster.hosts.iter() {
        let (response, host) = (curl(cluster, host, request)?, host.name());
        ensure!(
            response.status == status,
            "{request} on {host}: expected {status}, got {response:?}"
        );
    }
    Ok(())
}

fn wait_for(cluster: &Cluster, request: &str, status: u16) -> Result<()> {
    wait_until(SOON, request, || check(cluster, request, status).map(Some))
}

/// Checks the routes of [`FILE`].
fn check_sites(cluster: &Cluster) -> Result<()> {
    for request in ["-u ann:first shop.test/", "near.test/", "www.blog.test/"] {
        wait_for(cluster, request, 200)?;
    }
    for (request, status) in [
        ("shop.test/", 401),
        ("-u ann:wrong shop.test/", 401),
        ("-u bob:first shop.test/", 401),
        ("-u : shop.test/", 401),
        ("-u bob:a:b shop.test/", 200),
        ("far.test/", 403),
        ("-H X-Forwarded-For:192.0.2.1 far.test/", 403),
        ("blog.test/", 308),
    ] {
        check(cluster, request, status)?;
    }
    let refusal = curl(cluster, &cluster.hosts[1], "shop.test/")?;
    let challenge = refusal.header("www-authenticate").unwrap_or_default();
    ensure!(challenge.starts_with("Basic "), "{refusal:?}");
    let moved = curl(cluster, &cluster.hosts[1], "blog.test/a?b")?;
    let location = moved.header("location");
    ensure!(location == Some("http://www.blog.test/a?b"), "{moved:?}");
    Ok(())
}

/// Whether an outside client gets an answer from the port that the node has reserved for `web`.
fn is_task_port_open(cluster: &Cluster) -> Result<bool> {
    let host = &cluster.hosts[1];
    let format = r#"{{index .Config.Labels "swarmlet.task.ports"}}"#;
    let id = container(host, "web")?;
    let ports = host
        .docker(&["inspect", "--format", format, &id])?
        .success()?;
    let port = ports
        .split_whitespace()
        .find_map(|it| it.strip_prefix("80/tcp="));
    let port = port.with_context(|| format!("no task port in {ports:?}"))?;
    // Only a node can reach any task port.
    let address = format!("http://{}:{port}/", host.address());
    let asked = cluster.hosts[0].run(
        "curl",
        &["-s", "--noproxy", "*", "--max-time", "3", &address],
    )?;
    Ok(asked.code == Some(0))
}
