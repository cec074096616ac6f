//! How the processor time of a command grows with the number of services.

use std::{
    fs, thread,
    time::{Duration, Instant},
};

use anyhow::Result;
use swarmlet_integration_tests::{Host, Hosts, Image, swarmlet_binary};

use super::LIMIT;
use crate::{
    nodes,
    session::{Comparison, Session},
    table::Figure,
    usage::cpu_time,
};

pub(super) const TABLE: &str = "growth";

const SMALL: &str = "100 services";
const LARGE: &str = "1,000 services";
const REPEATS: u32 = 10;
/// Time for the work that follows a change.
const AFTERMATH: Duration = Duration::from_millis(300);

pub(super) fn measure(session: &mut Session) -> Result<()> {
    let hosts = Hosts::start(2, &Image::whoami()?)?;
    for (host, services) in hosts.iter().zip([100, 1000]) {
        nodes::form(&[host], "worker")?;
        let service = |number| {
            let port = format!("{{published: 80, target: 80, x-host: s{number}.test}}");
            format!(
                "  s{number}: {{image: whoami, ports: [{port}], volumes: ['v{number}:/data'], deploy: {{replicas: 0}}}}\n"
            )
        };
        let volumes = String::from_iter((0..services).map(|number| format!("  v{number}:\n")));
        let path = format!("{}/many.yaml", host.namespace().directory().display());
        fs::write(
            &path,
            format!(
                "services:\n{}volumes:\n{volumes}",
                String::from_iter((0..services).map(service))
            ),
        )?;
        let words = [
            "stack",
            "deploy",
            "--quiet",
            "--no-resolve-image",
            "-c",
            &path,
            "many",
        ];
        host.run_within(LIMIT, swarmlet_binary()?, &words)?
            .success()?;
    }
    let comparison = Comparison {
        name: TABLE,
        about: "The daemon's processor time, without what it uses while idle. Each service has a route and a volume, but no task.",
        rows: &[SMALL, LARGE],
        ratios: &[(LARGE, SMALL)],
        rounds: session.few_rounds(),
    };
    let mut changes = 0;
    session.compare(&comparison, |row| {
        let host = &hosts[usize::from(row == LARGE)];
        let idle = used(host, || Ok(()))?;
        let extra_ms =
            |(cpu, time): (f64, f64)| (cpu - idle.0 / idle.1 * time) * 1e3 / f64::from(REPEATS);
        let change = used(host, || {
            changes += 1;
            nodes::swarmlet(
                host,
                &format!("service update -d --env-add N={changes} many_s1"),
            )
            .map(drop)
        })?;
        // Its findings do not matter.
        let doctor = used(host, || host.swarmlet(&["doctor"]).map(drop))?;
        Ok(vec![
            (Figure::Compared("a change, ms"), extra_ms(change)),
            (Figure::Compared("doctor, ms"), extra_ms(doctor)),
            (Figure::Compared("idle, ms/s"), idle.0 / idle.1 * 1e3),
        ])
    })
}

/// The daemon's processor time during the repeated work, and the time that has passed, in seconds.
fn used(host: &Host, mut work: impl FnMut() -> Result<()>) -> Result<(f64, f64)> {
    let daemon = host.daemon()?;
    let (before, began) = (cpu_time(daemon)?, Instant::now());
    for _ in 0..REPEATS {
        work()?;
        thread::sleep(AFTERMATH);
    }
    Ok((
        cpu_time(daemon)?.saturating_sub(before).as_secs_f64(),
        began.elapsed().as_secs_f64(),
    ))
}
