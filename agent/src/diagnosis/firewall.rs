//! Raises an alarm while the engine's rules are missing from the host's firewall.

use std::sync::Arc;
use std::time::Duration;

use swarmlet_proto::beat;
use tokio_util::sync::CancellationToken;

use crate::alarm::{Alarms, Duty};
use crate::runtime::{FirewallRules, Runtime};

/// Firewalls change rarely, and each check starts five processes.
const INTERVAL: Duration = Duration::from_secs(10);

/// The engine restores its rules within a moment after firewalld has reloaded. The alarm then ends before it is reported.
const INTERVAL_WHILE_MISSING: Duration = Duration::from_secs(2);

/// Starts monitoring, until `stop` is cancelled.
pub(super) fn start(runtime: Arc<dyn Runtime>, alarms: &Alarms, stop: CancellationToken) {
    let rules = alarms.alarm(Duty::EngineFirewall);
    let chains = alarms.alarm(Duty::EngineChains);
    tokio::spawn(stop.run_until_cancelled_owned(async move {
        loop {
            let pause = match runtime.firewall_rules().await {
                FirewallRules::Intact => {
                    rules.clear();
                    chains.clear();
                    INTERVAL
                }
                FirewallRules::Missing => {
                    rules.raise("iptables lacks rules of Docker's networks");
                    chains.clear();
                    INTERVAL_WHILE_MISSING
                }
                FirewallRules::MissingChains => {
                    chains.raise("iptables lacks the chain DOCKER");
                    rules.clear();
                    INTERVAL_WHILE_MISSING
                }
                FirewallRules::Unknown => INTERVAL,
            };
            beat::next(pause).await;
        }
    }));
}
