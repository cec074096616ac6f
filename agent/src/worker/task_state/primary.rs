//! Which containers get the primary check, and how long a claim holds.
//!
//! A claim belongs to one run of one container. Health does not matter, because a primary may need its clients or its
//! standbys to become healthy.
//!
//! | event | claim |
//! |---|---|
//! | the container ends or is restarted, or the check is removed | is cleared |
//! | the check changes | stays until the first result |
//! | the daemon restarts, and finds the container's process | stays until the first result |
//! | the daemon restarts, and cannot tell yet whether the container runs | a pass becomes `Unanswered` |

use std::net::{IpAddr, SocketAddr};

use swarmlet_core::model::{ContainerStatus, PrimaryClaim};

use super::Entry;
use super::follow::address;
use crate::bound::reachable;
use crate::check::primary::{PrimaryProbe, PrimarySubject};
use crate::worker::LocalClaim;

impl Entry {
    /// Returns what the primary check asks, if anything. `advertise` is the address on which task ports are bound.
    pub(in crate::worker) fn primary_subject(&self, advertise: IpAddr) -> Option<PrimarySubject> {
        let check = self.task.as_ref()?.primary_check.as_ref()?;
        // A claim from the disk must be renewed even while the engine hangs.
        let status = self.claimant().filter(|_| self.seen || self.still_runs)?;
        let probe = match &check.command {
            Some(command) => PrimaryProbe::Command(command.clone()),
            None => {
                let port = u16::try_from(check.port?).ok()?;
                let known = self
                    .container
                    .as_ref()
                    .and_then(|found| address(port, found, advertise));
                let ip = status.address.unwrap_or(reachable(advertise));
                PrimaryProbe::Http {
                    address: known.unwrap_or(SocketAddr::new(ip, port)),
                    path: check.http.clone()?,
                    proxy_protocol: self.proxy_protocol(port),
                }
            }
        };
        Some(PrimarySubject {
            task: self.id.clone(),
            container: status.id.clone(),
            pid: status.pid,
            probe,
        })
    }

    pub(in crate::worker) fn set_claim(&mut self, claim: Option<PrimaryClaim>) {
        if let Some(container) = &mut self.status.container {
            container.primary_claim = claim;
        }
    }

    /// Takes back a claim that no check renews.
    pub(in crate::worker) fn expire_claim(&mut self) {
        let claim = self.claimant().and_then(|status| status.primary_claim);
        self.set_claim(claim.map(|claim| match claim {
            PrimaryClaim::Passes => PrimaryClaim::Unanswered,
            other => other,
        }));
    }

    /// What this node applies if a table names the task as a primary; `None` without a container or a check.
    pub(in crate::worker) fn local_claim(&self) -> Option<LocalClaim> {
        let status = self.claimant()?;
        let claim = status.primary_claim.filter(|_| !self.suspect);
        Some(LocalClaim {
            claim: claim.unwrap_or(PrimaryClaim::Unanswered),
            address: status.address,
        })
    }

    /// The container of a task with a primary check, unless it is known to have ended.
    fn claimant(&self) -> Option<&ContainerStatus> {
        self.task.as_ref()?.primary_check.as_ref()?;
        let is_alive = self.may_run() && !self.status.state.is_terminal();
        self.status.container.as_ref().filter(|_| is_alive)
    }
}
