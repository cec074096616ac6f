//! How each fault begins and ends.

use std::fs;

use anyhow::Result;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use swarmlet_integration_tests::{Host, Pid, Signal, swarmlet_binary, wait_until};

use crate::{
    cluster::LATER,
    postgres_ha::database::{Database, RECOVERY_LIMIT},
};

pub(super) const BACKUP: &str = "swarmlet volume backup shop_db-1 soak.backup --dump postgres";

/// A separate table, because the end of a partial cut would remove a rule of [`Host::drop_from`].
const RECEIVE_NOTHING: &str = "add table ip one_way; \
    add chain ip one_way cut { type filter hook prerouting priority -300; }; \
    add rule ip one_way cut iifname eth0 drop";

/// A drain waits while another member is unhealthy. The operator then gives up.
const DRAIN_PATIENCE: &str = "20s";

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    KillDaemon,
    KillBalancer,
    KillEngine,
    PauseDaemon,
    PauseBalancer,
    PauseEngine,
    FullCut,
    /// The host and one other cannot reach each other.
    PartialCut,
    /// The host still sends, but receives nothing.
    OneWayCut,
    PowerCut,
    Drain,
    UpdateDatabase,
    UpdateEtcd,
    Backup,
    /// Nothing can be read or written at the destination of backups.
    DestinationOutage,
}

/// Whether a command succeeded. The other fault may rightly prevent that.
pub(super) enum Effect {
    Done,
    Refused(anyhow::Error),
}

impl Fault {
    pub(super) const ALL: [Self; 15] = [
        Self::KillDaemon,
        Self::KillBalancer,
        Self::KillEngine,
        Self::PauseDaemon,
        Self::PauseBalancer,
        Self::PauseEngine,
        Self::FullCut,
        Self::PartialCut,
        Self::OneWayCut,
        Self::PowerCut,
        Self::Drain,
        Self::UpdateDatabase,
        Self::UpdateEtcd,
        Self::Backup,
        Self::DestinationOutage,
    ];

    pub(super) const HOST_LOSSES: [Self; 3] = [Self::FullCut, Self::OneWayCut, Self::PowerCut];

    /// A balancer that hangs is replaced, too.
    pub(super) fn restarts_a_process(self) -> bool {
        matches!(
            self,
            Self::KillDaemon
                | Self::KillBalancer
                | Self::KillEngine
                | Self::PauseBalancer
                | Self::PowerCut
        )
    }

    /// Keeps the fault in place while `hold` runs. No other fault may have the same `host` meanwhile.
    pub(super) fn inject(
        self,
        database: &Database,
        host: &Host,
        peer: &Host,
        hold: impl Fn(),
    ) -> Result<Effect> {
        let (cluster, hosts) = (&database.cluster, &database.cluster.hosts);
        let mut command = Ok(String::new());
        match self {
            Self::KillDaemon => {
                running(|| host.daemon())?;
                cluster.kill_daemon(host)?;
                hold();
                cluster.start_daemon(host)?;
            }
            Self::KillBalancer => host.signal(running(|| host.balancer())?, Signal::KILL)?,
            Self::KillEngine => {
                host.signal(host.engine().dockerd()?, Signal::KILL)?;
                hold();
                host.restart_engine()?;
            }
            Self::PauseDaemon => pause(host, running(|| host.daemon())?, hold)?,
            Self::PauseBalancer => pause(host, running(|| host.balancer())?, hold)?,
            Self::PauseEngine => pause(host, host.engine().dockerd()?, hold)?,
            Self::FullCut => {
                hosts.disconnect(host)?;
                hold();
                hosts.connect(host)?;
            }
            Self::PartialCut => {
                hosts.cut(host, peer)?;
                hold();
                hosts.heal(host, peer)?;
            }
            Self::OneWayCut => {
                host.run("nft", &[RECEIVE_NOTHING])?.success()?;
                hold();
                host.run("nft", &["delete table ip one_way"])?.success()?;
            }
            Self::PowerCut => {
                hosts.cut_power(&[host])?;
                hold();
                cluster.power_on(host)?;
            }
            Self::Drain => {
                command = set_availability(database, host, "drain");
                hold();
                wait_until(RECOVERY_LIMIT, "the end of a drain", || {
                    set_availability(database, host, "active").map(Some)
                })?;
            }
            // The following faults hit these updates.
            Self::UpdateDatabase => {
                command = database.type_in("swarmlet service update --force --detach db")
            }
            Self::UpdateEtcd => {
                command = database.type_in("swarmlet service update --force --detach etcd")
            }
            Self::Backup => command = database.type_in(BACKUP),
            // An exchange leaves no moment in which the leader could create the directory anew.
            Self::DestinationOutage => {
                let (sets, file) = (
                    database.project().join("sets"),
                    database.project().join("no-directory"),
                );
                fs::write(&file, "")?;
                renameat_with(CWD, &sets, CWD, &file, RenameFlags::EXCHANGE)?;
                (0..3).for_each(|_| hold());
                renameat_with(CWD, &sets, CWD, &file, RenameFlags::EXCHANGE)?;
            }
        }
        Ok(command.map_or_else(Effect::Refused, |_| Effect::Done))
    }
}

/// A process may still be starting after the last fault.
fn running(find: impl Fn() -> Result<Pid>) -> Result<Pid> {
    wait_until(LATER, "the process for a fault", || find().map(Some))
}

fn pause(host: &Host, process: Pid, hold: impl Fn()) -> Result<()> {
    host.signal(process, Signal::STOP)?;
    hold();
    // The daemon kills a balancer that hangs.
    let _ = host.signal(process, Signal::CONT);
    Ok(())
}

fn set_availability(database: &Database, host: &Host, availability: &str) -> Result<String> {
    let program = swarmlet_binary()?;
    let words = [
        DRAIN_PATIENCE,
        &program.to_string_lossy(),
        "node",
        "update",
        "--availability",
        availability,
        host.name(),
    ];
    database.cluster.hosts[0].run("timeout", &words)?.success()
}
