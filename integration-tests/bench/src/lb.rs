//! Compares the stand-alone balancer with HAProxy, nginx, the kernel's address translation (nft) and a direct
//! connection. See [`cell`] for the measurements, [`contender`] for the balancers, and `lb/method.md`.

mod calls;
mod cell;
mod configuration;
mod contender;
mod idle;
mod killed;
mod measure;

use anyhow::{Context, Result, ensure};

use crate::{
    peers,
    report::Subject,
    session::{Comparison, Session},
    table::Sample,
    testbed::{Testbed, set_congestion_control},
};
use cell::Cell;
use contender::Contender;
use measure::Setup;

pub(crate) const SUBJECT: Subject = Subject {
    name: "lb",
    title: "The balancer compared with others",
    method: include_str!("lb/method.md"),
};

const RATIOS: [(Contender, Contender); 5] = [
    (Contender::Swarmlet, Contender::HaProxy),
    (Contender::Swarmlet, Contender::HaProxyBuffers),
    (Contender::Swarmlet, Contender::Nginx),
    (Contender::Swarmlet, Contender::Nft),
    (Contender::Swarmlet, Contender::SwarmletAgain),
];

pub(crate) fn measure(session: &mut Session) -> Result<()> {
    session.uses(format!(
        "the congestion control {}",
        crate::testbed::CONGESTION_CONTROL
    ));
    ensure!(
        std::thread::available_parallelism()?.get() >= 2,
        "the layouts X and F need two processors"
    );
    if let Some(version) = peers::baseline_version()? {
        session.uses(version);
    }
    session.uses(peers::haproxy_version()?);
    session.uses(peers::nginx_version()?);
    let (rounds, few_rounds) = (session.rounds(), session.few_rounds());
    let mut bench = Bench {
        testbed: &Testbed::start()?,
        session,
        turns: 0,
    };
    for cell in cell::all() {
        let rows = Contender::of(cell.workload);
        let (name, about) = (&cell.name(), &cell.about());
        bench.compare(
            &Comparison {
                name,
                about,
                rows: &rows,
                ratios: &RATIOS,
                rounds,
            },
            cell,
            measure::measure,
        )?;
    }
    let few = |name, about, rows| Comparison {
        name,
        about,
        rows,
        ratios: &RATIOS,
        rounds: few_rounds,
    };
    let processes = Contender::processes(idle::CELL.workload);
    bench.compare(
        &few(idle::TABLE, idle::ABOUT, &processes),
        idle::CELL,
        idle::measure,
    )?;
    let table = few(crate::killed::TABLE, killed::ABOUT, &[Contender::Swarmlet]);
    bench.compare(&table, killed::CELL, killed::measure)?;
    for cell in calls::cells() {
        let name = &format!("system calls: {}", cell.workload.name());
        let (about, rows) = (&cell.about(), &Contender::processes(cell.workload));
        let table = Comparison {
            name,
            about,
            rows,
            ratios: &[],
            rounds: few_rounds,
        };
        bench.compare(&table, cell, calls::measure)?;
    }
    Ok(())
}

struct Bench<'a> {
    testbed: &'a Testbed,
    session: &'a mut Session,
    /// Each turn has a number, which selects unused addresses.
    turns: u16,
}

impl Bench<'_> {
    fn compare(
        &mut self,
        comparison: &Comparison<'_, Contender>,
        cell: Cell,
        measure: fn(&Setup<'_>, Contender) -> Result<Sample>,
    ) -> Result<()> {
        let window_ms = self.session.window_ms();
        self.session.compare(comparison, |contender| {
            set_congestion_control(
                self.testbed.balancer().holder(),
                cell.workload.congestion_control(),
            )?;
            self.turns = self
                .turns
                .checked_add(1)
                .context("too many turns in one run")?;
            measure(
                &Setup::new(self.testbed, cell, self.turns, window_ms),
                contender,
            )
        })
    }
}
