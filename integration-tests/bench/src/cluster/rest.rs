//! What swarmlet's own processes use while nothing changes.

use std::{thread, time::Duration};

use anyhow::Result;
use swarmlet_integration_tests::{Hosts, resident_bytes};

use super::system::System;
use crate::{session::Session, table::Figure, usage::cpu_time};

pub(super) const TABLE: &str = "at rest";
const ABOUT: &str =
    "The processes of swarmlet's three managers, while ten containers run and nothing changes.";

/// Heartbeats, probes and reports come several times a second, and health records every few seconds.
const WINDOW: Duration = Duration::from_secs(10);

pub(super) fn measure(session: &mut Session, hosts: &Hosts) -> Result<()> {
    System::Swarmlet.begin(hosts)?;
    System::Swarmlet.create(&hosts[0])?;
    System::Swarmlet.scale_attached(&hosts[0], 10)?;
    let mut processes = Vec::new();
    for host in hosts {
        processes.extend([("daemon", host.daemon()?), ("balancer", host.balancer()?)]);
    }
    session.once(TABLE, ABOUT, || {
        let before = processes
            .iter()
            .map(|(_, pid)| cpu_time(*pid))
            .collect::<Result<Vec<_>>>()?;
        thread::sleep(WINDOW);
        let row = |((name, pid), before): (&(&str, _), Duration)| {
            let share = cpu_time(*pid)?
                .saturating_sub(before)
                .div_duration_f64(WINDOW);
            let sample = vec![
                (
                    Figure::Shown("resident memory, MB"),
                    resident_bytes(*pid)? as f64 / 1e6,
                ),
                (Figure::Shown("CPU, % of one core"), 100.0 * share),
            ];
            Ok(((*name).to_owned(), sample))
        };
        processes.iter().zip(before).map(row).collect()
    });
    Ok(())
}
