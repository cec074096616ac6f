//! What idle nodes cost, and how a large cluster works. See `scale/method.md`.

mod cost;
mod large;

use anyhow::Result;
use swarmlet_integration_tests::{Host, Hosts, Image, wait_until};

use crate::{
    nodes,
    report::Subject,
    session::Session,
    table::{Figure, Sample},
};
use large::Large;

pub(crate) const SUBJECT: Subject = Subject {
    name: "scale",
    title: "Idle nodes and large clusters",
    method: include_str!("scale/method.md"),
};

const MANAGERS: usize = 3;
const SMALL: u8 = 10;

type Rows = Vec<(String, Sample)>;

pub(crate) fn measure(session: &mut Session, count: u8) {
    let idle = |hosts: &Hosts, run: fn(&Host, &str) -> Result<String>| {
        let nodes = Vec::from_iter(hosts.iter().map(Host::namespace));
        cost::idle(&nodes, |words| run(&hosts[0], words))
    };
    let mut of_swarm = Rows::new();
    table(
        session,
        ["idle Docker Swarm", "Ten hosts with containers."],
        swarm,
        |hosts| idle(hosts, nodes::docker).inspect(|rows| of_swarm.clone_from(rows)),
    );
    table(
        session,
        ["idle with containers", "swarmlet on ten such hosts."],
        containers,
        |hosts| Ok(with_ratios(idle(hosts, nodes::swarmlet)?, &of_swarm)),
    );
    table(
        session,
        ["idle with processes", "Ten nodes without engines."],
        || Large::form(SMALL),
        |large| Ok(with_ratios(large.idle()?, &of_swarm)),
    );
    let about = format!("{count} nodes without engines.");
    table(
        session,
        ["a large cluster", &about],
        || Large::form(count),
        |large| Ok([large.idle()?, large.work()?].concat()),
    );
}

/// Divides the first figure of each idle row, the CPU, by that of Docker Swarm, if it was measured.
fn with_ratios(mut rows: Rows, of_swarm: &Rows) -> Rows {
    for ((_, own), (_, other)) in rows.iter_mut().zip(of_swarm) {
        own.push((Figure::Shown("CPU / Docker Swarm's"), own[0].1 / other[0].1));
    }
    rows
}

/// The cluster outlives the measurement: the time of its ended processes would count as that of other programs.
fn table<T>(
    session: &mut Session,
    [name, about]: [&str; 2],
    form: impl FnOnce() -> Result<T>,
    measure: impl FnOnce(&T) -> Result<Rows>,
) {
    session.part(name, |session| {
        let cluster = form()?;
        session.once(name, about, || measure(&cluster));
        Ok(())
    });
}

fn swarm() -> Result<Hosts> {
    let hosts = Hosts::start(SMALL, &Image::whoami()?)?;
    nodes::form_swarm(&Vec::from_iter(&hosts), "worker")?;
    nodes::docker(&hosts[0], "node promote host2 host3")?;
    nodes::create_overlay(&hosts[0], "cluster")?;
    // The address of a service would need IPVS, which not every kernel has.
    let flags = "--network=cluster --endpoint-mode=dnsrr";
    start_containers(&hosts, nodes::docker, [flags; 2])?;
    Ok(hosts)
}

fn containers() -> Result<Hosts> {
    let hosts = Hosts::start(SMALL, &Image::whoami()?)?;
    let all = Vec::from_iter(&hosts);
    nodes::form(&all[..MANAGERS], "manager")?;
    for host in &all[MANAGERS..] {
        nodes::join(all[0], host, "worker")?;
    }
    start_containers(&hosts, nodes::swarmlet, ["--publish=8080:80", ""])?;
    Ok(hosts)
}

/// Starts a global service and a service for each host, with these flags.
fn start_containers(
    hosts: &Hosts,
    run: fn(&Host, &str) -> Result<String>,
    [global, single]: [&str; 2],
) -> Result<()> {
    let create = |flags: String| {
        run(
            &hosts[0],
            &format!("service create --detach --no-resolve-image {flags} whoami"),
        )
    };
    create(format!("--name=all --mode=global {global}"))?;
    for name in hosts.iter().map(Host::name) {
        create(format!(
            "--name={name} --constraint=node.hostname=={name} {single}"
        ))?;
    }
    hosts.iter().try_for_each(|host| {
        wait_until(nodes::LIMIT, "two containers", || {
            Ok((nodes::docker(host, "ps --quiet")?.lines().count() == 2).then_some(()))
        })
    })
}
