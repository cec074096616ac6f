//! The container network, on hosts with real engines. Needs root.
//!
//! Starting a swarm takes longer than most checks, so the checks below use one of two hosts, in order.
//! `applications` and `firewalls` start other swarms.

mod applications;
mod firewalls;
mod mtu;
mod on_request;
pub(crate) mod private;
mod rewound;
mod stack;

use std::{fs, path::Path, time::Duration};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use swarmlet_integration_tests::{Host, Image, Output, Signal, sibling_binary, wait_until};

use crate::cluster::{Cluster, LATER, SOON, check_refused, text};

/// How long clients ask without a pause while something is replaced.
const LOAD_SECONDS: &str = "8";

/// A task in a network, as `network inspect` shows it.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) address: String,
    pub(crate) node: String,
}

/// Runs the peer's program in the container of a service on a host.
pub(crate) fn peer(host: &Host, service: &str, words: &[&str]) -> Result<Output> {
    let id = container(host, service)?;
    host.docker(&[&["exec", &id, "/network-peer"], words].concat())
}

pub(crate) fn container(host: &Host, service: &str) -> Result<String> {
    let filter = format!("label=swarmlet.service.name={service}");
    let ids = host.docker(&["ps", "--quiet", "--filter", &filter])?;
    let ids = ids.success()?;
    let id = ids.lines().next();
    Ok(id
        .with_context(|| format!("no container of {service} on {}", host.name()))?
        .to_owned())
}

/// The address of a service in a network, and its tasks.
pub(crate) fn members(
    cluster: &Cluster,
    network: &str,
    service: &str,
) -> Result<(String, Vec<Member>)> {
    let shown: Value = serde_json::from_str(&cluster.swarmlet(&["network", "inspect", network])?)?;
    let services = shown[0]["Services"].as_array().context("no services")?;
    let found = services.iter().find(|one| one["Name"] == service);
    let found = found.with_context(|| format!("no {service} in {shown}"))?;
    let tasks = found["Tasks"].as_array().context("no tasks")?;
    let tasks = tasks.iter().map(|task| Member {
        address: text(task, "EndpointIP"),
        node: text(task, "Node"),
    });
    Ok((text(found, "VIP"), tasks.collect()))
}

/// Drops every packet between the hosts, except those of the two documented ports.
fn open_only_two_ports(cluster: &Cluster) -> Result<()> {
    let [one, two] = [&cluster.hosts[0], &cluster.hosts[1]];
    for (host, other) in [(one, two), (two, one)] {
        let from = format!(
            "add rule ip swarmlet_faults two_ports ip saddr {}",
            other.address()
        );
        let rules = format!(
            "add table ip swarmlet_faults; \
             add chain ip swarmlet_faults two_ports {{ type filter hook prerouting priority -300; }}; \
             {from} tcp dport {{ 2374, 2377 }} accept; {from} tcp sport {{ 2374, 2377 }} accept; {from} drop"
        );
        host.run("nft", &[&rules])?.success()?;
    }
    Ok(())
}

/// A port is refused until a task listens on it. From then on, each accepted client is served.
fn a_service_is_reached_by_name(cluster: &Cluster) -> Result<()> {
    let create = "--name db --constraint node.hostname==host2 peer hesitate 5432";
    cluster.create(&create.split_whitespace().collect::<Vec<_>>())?;
    let [one, two] = [&cluster.hosts[0], &cluster.hosts[1]];
    let refused = |port| {
        let said = peer(one, "web", &["ask", &format!("db:{port}")])?;
        ensure!(said.stderr.contains("ConnectionRefused"), "{said:?}");
        Ok(())
    };
    refused(5432)?;
    peer(two, "db", &["listen"])?.success()?;
    peer(one, "web", &["wait", "db:5432"])?.success()?;
    refused(5433)?;
    peer(one, "web", &["ask", "db:5432"])?.success().map(drop)
}

/// Each container sees the address of its client, whether it was reached by its own address or
/// through its service.
fn the_source_is_the_client(cluster: &Cluster) -> Result<()> {
    let (_, web) = members(cluster, "default", "web")?;
    for host in cluster.hosts.iter() {
        let client = web.iter().find(|task| task.node == host.name());
        let client = &client.context("no task of web")?.address;
        for name in ["db", "tasks.db", "db.default"] {
            let said = peer(host, "web", &["ask", &format!("{name}:5432")])?.success()?;
            // On the host of `db` too, where `auto` uses the kernel path.
            ensure!(
                said.trim().ends_with(client.as_str()),
                "{name} from {}: {said}, not {client}",
                host.name()
            );
        }
    }
    Ok(())
}

/// Neither names nor addresses lead into another network, on one host or between two.
pub(crate) fn networks_are_separate(cluster: &Cluster, forward: &str) -> Result<()> {
    cluster.swarmlet(&["network", "create", "--forward", forward, "backend"])?;
    let create =
        "--name hidden --mode global --network backend --stop-grace-period 1s peer serve 80";
    cluster.create(&create.split_whitespace().collect::<Vec<_>>())?;
    let (service, tasks) = members(cluster, "backend", "hidden")?;
    ensure!(tasks.len() == 2, "{tasks:?}");
    let own = format!("{service}:80");
    let reached = wait_until(SOON, "an answer within the network", || {
        peer(&cluster.hosts[0], "hidden", &["ask", &own])?
            .success()
            .map(Some)
    });
    reached?;
    let addresses = tasks.into_iter().map(|task| task.address);
    let places: Vec<_> = addresses.chain([service, "hidden".into()]).collect();
    for host in cluster.hosts.iter() {
        for address in &places {
            let said = peer(host, "web", &["ask", &format!("{address}:80")])?;
            ensure!(
                said.code != Some(0),
                "{address} from {}: {said:?}",
                host.name()
            );
        }
    }
    Ok(())
}

/// A service is reached in a network that it joins, by its alias and without a service address, until it leaves.
fn a_service_joins_and_leaves_a_network(cluster: &Cluster) -> Result<()> {
    let update = |flags: &[&str]| {
        let words = [
            "service",
            "update",
            "--detach",
            "--update-parallelism=0",
            "hidden",
        ];
        cluster.swarmlet(&[&words, flags].concat())
    };
    let ask = || peer(&cluster.hosts[0], "web", &["ask", "guest:80"]);
    update(&["--network-add=default:guest", "--endpoint-mode=dnsrr"])?;
    wait_until(LATER, "an answer of the alias", || {
        ask()?.success().map(Some)
    })?;
    let (address, _) = members(cluster, "default", "hidden")?;
    ensure!(address.is_empty(), "service address {address}");
    update(&["--network-rm=default"])?;
    wait_until(LATER, "the end of its tasks in the network", || {
        let shown = cluster.swarmlet(&["network", "inspect", "default"])?;
        Ok((!shown.contains("hidden") && ask()?.code != Some(0)).then_some(()))
    })?;
    Ok(())
}

/// The engine may remove a network without containers. Only `network rm` removes it from the cluster.
fn a_network_lasts_until_it_is_removed(cluster: &Cluster) -> Result<()> {
    let host = &cluster.hosts[0];
    let remove = || host.swarmlet(&["network", "rm", "backend"]);
    check_refused(&remove()?, 1, "hidden");
    cluster.swarmlet(&["service", "rm", "hidden"])?;
    let create = "--name hidden --network backend --constraint node.hostname==host1 --stop-grace-period 1s peer serve 80";
    let has_network = || {
        let listed = host.docker(&["network", "ls", "--format", "{{.Name}}"])?;
        Ok::<_, anyhow::Error>(listed.success()?.contains("backend"))
    };
    cluster.create(&create.split_whitespace().collect::<Vec<_>>())?;
    cluster.swarmlet(&["service", "scale", "hidden=0"])?;
    wait_until(SOON, "a pruned network", || {
        host.docker(&["system", "prune", "--force"])?.success()?;
        Ok((!has_network()?).then_some(()))
    })?;
    cluster.swarmlet(&["service", "scale", "hidden=1"])?;
    wait_until(SOON, "an answer within the network", || {
        peer(host, "hidden", &["ask", "hidden:80"])?
            .success()
            .map(Some)
    })?;
    cluster.swarmlet(&["service", "rm", "hidden"])?;
    wait_until(SOON, "the removal of the network", || {
        remove()?.success().map(Some)
    })?;
    let listed = cluster.swarmlet(&["network", "ls"])?;
    ensure!(!listed.contains("backend"), "{listed}");
    wait_until(SOON, "an engine without the network", || {
        Ok((!has_network()?).then_some(()))
    })
}

/// Runs `work` while a container of each host asks the service on the second one.
fn under_load(cluster: &Cluster, what: &str, work: impl FnOnce() -> Result<()>) -> Result<()> {
    std::thread::scope(|scope| {
        let load = |host| move || peer(host, "web", &["load", "db:5432", LOAD_SECONDS]);
        let loads: Vec<_> = cluster
            .hosts
            .iter()
            .map(|host| scope.spawn(load(host)))
            .collect();
        std::thread::sleep(Duration::from_millis(500));
        let worked = work();
        for load in loads {
            let answers = load.join().unwrap()?.success().context(what.to_owned())?;
            eprintln!("{what}: {} answers", answers.trim());
        }
        worked
    })
}

pub(crate) fn replace_daemon_and_balancer(cluster: &Cluster) -> Result<()> {
    for host in cluster.hosts.iter() {
        let daemon = host.daemon()?;
        host.signal(daemon, Signal::KILL)?;
        wait_until(SOON, "another daemon", || {
            Ok((host.daemon()? != daemon).then_some(()))
        })?;
        wait_until(SOON, "another balancer", || {
            host.swarmlet(&["lb", "restart"])?.success().map(Some)
        })?;
    }
    Ok(())
}

fn clean_up_like_an_administrator(cluster: &Cluster) -> Result<()> {
    for host in cluster.hosts.iter() {
        host.docker(&["system", "prune", "--all", "--force"])?
            .success()?;
        host.run("iptables", &["-F"])?.success()?;
    }
    // Only packets between containers of one host need a rule.
    wait_until(LATER, "an answer of a task on the same host", || {
        let said = peer(&cluster.hosts[1], "web", &["ask", "tasks.db:5432"])?;
        said.success().map(Some)
    })
    .map(drop)
}

/// Without live-restore, the containers stop with their engine.
fn names_work_after_an_engine_has_restarted(cluster: &Cluster) -> Result<()> {
    let two = &cluster.hosts[1];
    two.stop_engine()?;
    two.restart_engine()?;
    wait_until(LATER, "answers of db on both hosts", || {
        peer(two, "db", &["listen"])?.success()?;
        for host in cluster.hosts.iter() {
            peer(host, "web", &["ask", "db:5432"])?.success()?;
        }
        Ok(Some(()))
    })
}

/// The only manager stops, and the worker's daemon restarts without it.
fn lose_all_managers(cluster: &Cluster) -> Result<()> {
    let worker = &cluster.hosts[1];
    cluster.kill_daemon(&cluster.hosts[0])?;
    cluster.kill_daemon(worker)?;
    cluster.start_daemon(worker).map(drop)
}

/// Everything that `doctor` lists is gone after the node has left.
pub(crate) fn nothing_is_left_in_the_kernel(cluster: &Cluster) -> Result<()> {
    let host = &cluster.hosts[1];
    let listed = host.swarmlet(&["doctor"])?.stdout;
    ensure!(listed.contains("lookup 777"), "{listed}");
    host.swarmlet(&["leave", "--force"])?.success()?;
    for words in [&["rule", "list"][..], &["route", "list", "table", "all"]] {
        let left = host.run("ip", words)?.success()?;
        ensure!(!left.contains("777") && !left.contains("swl-"), "{left}");
    }
    let filters = host.run("tc", &["filter", "show", "dev", "eth0", "ingress"])?;
    ensure!(filters.stdout.is_empty(), "{filters:?}");
    let rules = host.run("iptables-save", &[])?.success()?;
    ensure!(!rules.contains("swarmlet"), "{rules}");
    let holder = host.namespace().holder().as_raw_nonzero().to_string();
    let pins = fs::read_dir(Path::new("/proc").join(holder).join("root/sys/fs/bpf"))?;
    let left: Vec<_> = pins
        .map(|pin| Ok(pin?.file_name()))
        .collect::<Result<_>>()?;
    ensure!(
        !left
            .iter()
            .any(|pin| pin.to_string_lossy().starts_with("swarmlet")),
        "{left:?}"
    );
    Ok(())
}

/// Makes the hosts a swarm, with a container of the service `web` on each.
fn start_peers(cluster: &Cluster) -> Result<()> {
    let image = Image::new("peer", &sibling_binary("network-peer")?, &[]);
    cluster.hosts.import(&image)?;
    cluster.make_swarm(1)?;
    let create = ["--name=web", "--mode=global", "peer", "serve", "80"];
    cluster.create(&create).map(drop)
}

#[test]
fn containers_reach_each_other() {
    let cluster = Cluster::of(2).unwrap();
    open_only_two_ports(&cluster).unwrap();
    start_peers(&cluster).unwrap();
    a_service_is_reached_by_name(&cluster).unwrap();
    the_source_is_the_client(&cluster).unwrap();
    networks_are_separate(&cluster, "proxy").unwrap();
    a_service_joins_and_leaves_a_network(&cluster).unwrap();
    a_network_lasts_until_it_is_removed(&cluster).unwrap();
    stack::goes_from_deployment_to_removal(&cluster).unwrap();
    under_load(&cluster, "daemons and balancers replaced", || {
        replace_daemon_and_balancer(&cluster)
    })
    .unwrap();
    under_load(&cluster, "docker system prune, iptables -F", || {
        clean_up_like_an_administrator(&cluster)
    })
    .unwrap();
    names_work_after_an_engine_has_restarted(&cluster).unwrap();
    under_load(&cluster, "all managers lost", || {
        lose_all_managers(&cluster)
    })
    .unwrap();
    cluster.start_daemon(&cluster.hosts[0]).unwrap();
    cluster.all_ready().unwrap();
    nothing_is_left_in_the_kernel(&cluster).unwrap();
}
