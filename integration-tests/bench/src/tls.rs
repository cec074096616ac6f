//! Measures what HTTPS and routes cost in the stand-alone balancer and in HAProxy and nginx. See `tls/method.md`.

mod between_hosts;
mod routes;
pub(crate) mod servers;
mod workload;

use anyhow::{Context, Result};

use crate::{
    peers,
    report::Subject,
    session::{Comparison, Session},
    testbed::Testbed,
};
use servers::{AGAIN, HAPROXY, NGINX, SWARMLET};
use workload::WORKLOADS;

pub(crate) const SUBJECT: Subject = Subject {
    name: "tls",
    title: "HTTPS and routes compared with HAProxy and nginx",
    method: include_str!("tls/method.md"),
};

pub(crate) fn measure(session: &mut Session) -> Result<()> {
    session.uses(format!(
        "the congestion control {}",
        crate::testbed::CONGESTION_CONTROL
    ));
    if let Some(version) = peers::baseline_version()? {
        session.uses(version);
    }
    session.uses(peers::haproxy_version()?);
    session.uses(peers::version(peers::HAPROXY, "-vv", "Running on SSL")?);
    session.uses(peers::nginx_version()?);
    session.uses(peers::version("h2load", "--version", "h2load")?);
    let testbed = Testbed::start()?;
    let _endpoint = servers::endpoint(&testbed)?;
    let window_ms = session.window_ms();
    for (workload, port) in WORKLOADS.into_iter().zip((8441..).step_by(4)) {
        session.part(workload.name, |session| {
            let balancers = servers::balancers(&testbed, port, workload.routes)?;
            let comparison = Comparison {
                name: workload.name,
                about: workload.about,
                rows: &[SWARMLET, HAPROXY, NGINX, AGAIN],
                ratios: &[(SWARMLET, HAPROXY), (SWARMLET, NGINX), (SWARMLET, AGAIN)],
                rounds: session.rounds(),
            };
            session.compare(&comparison, |row| {
                let balancer = balancers.iter().find(|balancer| balancer.name == row);
                workload.measure(&testbed, balancer.context("not started")?, window_ms)
            })
        });
    }
    session.part(between_hosts::TABLE, between_hosts::measure);
    Ok(())
}
