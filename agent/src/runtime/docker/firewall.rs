//! Notices that the engine's rules have left the host's firewall, as after `nft flush ruleset`.
//!
//! The engine writes its chains only when it starts. Without them, running containers still answer through the
//! balancer, but reach nothing outside, and no container with a port starts.
//!
//! An engine may also write no rules to iptables, because of its settings or because it uses nftables, and the rules that
//! were there may be those of its earlier run. Its API does not tell. So when rules are missing, the engine is asked to
//! create a network, once:
//!
//! | the engine | verdict |
//! |---|---|
//! | fails for a missing chain | its rules are missing |
//! | writes rules for the network | they are missing, unless its default network needs none |
//! | writes none | it needs none |

use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bollard::models::{Ipam, IpamConfig, NetworkCreateRequest};
use bollard::query_parameters::InspectNetworkOptions;
use swarmlet_core::model::{EngineNetwork, PortMode, Task};
use tokio::process::Command;
use tokio::sync::Mutex;

use super::shutdown::DEFAULT_NETWORK;
use super::{Answer, CALL_DEADLINE, DockerRuntime};
use crate::runtime::{FirewallRules, RuntimeError, Scope};

/// The network exists for a moment. Its subnet is reserved for documentation (RFC 5737), so it hides no real address.
const TRIAL_NETWORK: &str = "swarmlet_firewall-check";
const TRIAL_SUBNET: &str = "203.0.113.252/30";

/// iptables waits up to 5 s for its lock.
const LIST_DEADLINE: Duration = Duration::from_secs(10);

/// The engine restores its rules within this time after firewalld has reloaded.
const RELOAD_ENDS: Duration = Duration::from_secs(3);

/// How iptables refuses a rule for a missing chain: its nftables variant since 1.8.8, and the others.
const MISSING_CHAIN: [&str; 3] = [
    "does not exist",
    "No chain/target/match by that name",
    "Couldn't load target",
];

const CANNOT_CONNECT: &str = "Docker cannot connect the container, because its firewall rules were removed: on that node, \
    run `systemctl restart docker`";

const MASQUERADE_OPTION: &str = "com.docker.network.bridge.enable_ip_masquerade";

/// What every version of Docker has for its networks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct FoundRules {
    forwards: bool,
    /// Any program may have such a rule, and a start that fails for a missing chain leaves one.
    masquerades: bool,
    has_nat_chain: bool,
}

impl FoundRules {
    /// The jump to DOCKER-USER does not count: it stays after a switch to nftables, and users restore it with their rules.
    fn of(forward: &str, postrouting: &str, has_nat_chain: bool) -> Self {
        let jumps = |rules: &str, targets: [&str; 2]| {
            let mut words = rules.split(" -j ").skip(1);
            words.any(|rest| {
                rest.split_whitespace()
                    .next()
                    .is_some_and(|target| targets.contains(&target))
            })
        };
        Self {
            forwards: jumps(forward, ["DOCKER", "DOCKER-FORWARD"]),
            masquerades: jumps(postrouting, ["MASQUERADE", "SNAT"]),
            has_nat_chain,
        }
    }
}

/// What the engine does with a new network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trial {
    LacksChain,
    /// It has written rules. Its default network needs these.
    WritesRules(FoundRules),
    WritesNone,
}

impl Trial {
    fn verdict(self, found: FoundRules) -> FirewallRules {
        let is_missing = match self {
            Self::LacksChain => true,
            Self::WritesRules(needed) => {
                (needed.forwards && !found.forwards)
                    || (needed.masquerades && !found.masquerades)
                    || (needed.has_nat_chain && !found.has_nat_chain)
            }
            Self::WritesNone => false,
        };
        if is_missing {
            FirewallRules::Missing
        } else {
            FirewallRules::Intact
        }
    }
}

/// What is known about the present run of the engine. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct Firewall {
    /// The last trial, which counts for as long as the same rules are missing.
    trial: Arc<Mutex<Option<(FoundRules, Trial)>>>,
    /// Only the runtime of a node looks at the host's firewall.
    is_monitored: Arc<AtomicBool>,
}

impl Firewall {
    /// The next run of the engine may have other settings.
    pub(super) async fn forget(&self) {
        *self.trial.lock().await = None;
    }
}

impl DockerRuntime {
    pub(super) async fn check_firewall(&self) -> FirewallRules {
        if !self.is_local() {
            return FirewallRules::Intact;
        }
        self.firewall.is_monitored.store(true, Ordering::Relaxed);
        let mut last = self.firewall.trial.lock().await;
        let (Some(forward), Some(postrouting), Some(nat_chain)) = (
            list("filter", "FORWARD").await,
            list("nat", "POSTROUTING").await,
            list("nat", "DOCKER").await,
        ) else {
            return FirewallRules::Unknown;
        };
        // iptables cannot list a chain with a rule that only nft understands. Then only a failed trial counts.
        let is_readable = forward.is_some() && postrouting.is_some();
        let found = FoundRules::of(
            &forward.unwrap_or_default(),
            &postrouting.unwrap_or_default(),
            nat_chain.is_some(),
        );
        last.take_if(|(before, _)| *before != found);
        if found.forwards && found.masquerades && found.has_nat_chain {
            return FirewallRules::Intact;
        }
        if last.is_none() {
            *last = self.try_network().await.ok().map(|trial| (found, trial));
        }
        let verdict = match *last {
            Some((_, trial)) if is_readable || trial == Trial::LacksChain => trial.verdict(found),
            Some(_) => FirewallRules::Intact,
            None => FirewallRules::Unknown,
        };
        if verdict == FirewallRules::Missing && is_chain_missing().await {
            return FirewallRules::MissingChains;
        }
        verdict
    }

    async fn try_network(&self) -> Result<Trial, RuntimeError> {
        // A daemon that died may have left it.
        self.remove_network(TRIAL_NETWORK).await?;
        let subnet = IpamConfig {
            subnet: Some(TRIAL_SUBNET.to_owned()),
            ..IpamConfig::default()
        };
        let request = NetworkCreateRequest {
            name: TRIAL_NETWORK.to_owned(),
            ipam: Some(Ipam {
                config: Some(vec![subnet]),
                ..Ipam::default()
            }),
            ..NetworkCreateRequest::default()
        };
        let client = self.client(CALL_DEADLINE)?;
        let call = client.create_network(request);
        let id = match self.call(CALL_DEADLINE, call).await? {
            Answer::Error(_, reason) if lacks_chain(&reason) => return Ok(Trial::LacksChain),
            answer => answer.value()?.id,
        };
        let postrouting = list("nat", "POSTROUTING").await.flatten();
        self.remove_network(TRIAL_NETWORK).await?;
        // A trial that has failed may have left a rule with the same subnet.
        let bridge = format!("br-{id:.12}");
        if !postrouting.is_some_and(|rules| rules.contains(&bridge)) {
            return Ok(Trial::WritesNone);
        }
        let call = client.inspect_network(DEFAULT_NETWORK, None::<InspectNetworkOptions>);
        let default = self.call(CALL_DEADLINE, call).await?.value().ok();
        let options = default.map(|network| network.options.unwrap_or_default());
        Ok(Trial::WritesRules(FoundRules {
            forwards: options.is_some(),
            has_nat_chain: true,
            masquerades: options.is_some_and(|options| {
                options
                    .get(MASQUERADE_OPTION)
                    .is_some_and(|value| value == "true")
            }),
        }))
    }

    /// Rejects a task whose start would fail for the lack of the engine's chains. An update stops the old task before
    /// that start, but after this check.
    pub(super) async fn check_chains(
        &self,
        scope: &Scope,
        task: &Task,
    ) -> Result<(), RuntimeError> {
        let lacks_chains = || async {
            self.firewall.is_monitored.load(Ordering::Relaxed)
                && is_chain_missing().await
                && self.check_firewall().await == FirewallRules::MissingChains
        };
        if !lacks_chains().await {
            return Ok(());
        }
        tokio::time::sleep(RELOAD_ENDS).await;
        if !lacks_chains().await {
            return Ok(());
        }
        let can_start = !binds_port(task)
            && match self.ensure_networks(scope, task).await {
                Err(RuntimeError::Refused(reason)) if lacks_chain(&reason) => false,
                // The start reports other errors, or does without the network.
                _ => true,
            };
        if can_start {
            return Ok(());
        }
        Err(RuntimeError::Rejected(CANNOT_CONNECT.to_owned()))
    }
}

/// Replaces the engine's error about a missing chain, which names no remedy. A reload of firewalld causes it for a moment
/// too, so the start is still tried again.
pub(super) fn explain(error: RuntimeError) -> RuntimeError {
    match error {
        RuntimeError::Refused(reason) if lacks_chain(&reason) => {
            tracing::warn!(reason, "the engine lacks a chain of the firewall");
            RuntimeError::Refused(CANNOT_CONNECT.to_owned())
        }
        other => other,
    }
}

fn binds_port(task: &Task) -> bool {
    let mut ports = task.ports.iter();
    task.spec.engine_network() != Some(EngineNetwork::Host)
        && ports
            .any(|port| port.mode == PortMode::Host || !task.is_private(port.protocol, port.target))
}

async fn is_chain_missing() -> bool {
    list("filter", "DOCKER").await == Some(None) || list("nat", "DOCKER").await == Some(None)
}

fn lacks_chain(reason: &str) -> bool {
    reason.contains("iptables") && MISSING_CHAIN.iter().any(|text| reason.contains(text))
}

/// The rules of a chain. The inner `None` is a missing chain; the outer one means that iptables cannot tell.
async fn list(table: &str, chain: &str) -> Option<Option<String>> {
    let mut iptables = Command::new("iptables");
    iptables.args(["-w", "5", "-t", table, "-S", chain]);
    let running = iptables.stdin(Stdio::null()).kill_on_drop(true).output();
    let output = tokio::time::timeout(LIST_DEADLINE, running).await;
    let output = output.ok()?.ok()?;
    match output.status.code() {
        Some(0) => Some(Some(String::from_utf8_lossy(&output.stdout).into_owned())),
        // Missing permissions and a busy lock have other codes.
        Some(1) => Some(None),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::FirewallRules::{Intact, Missing};
    use super::*;

    const USER_ONLY: &str = "-P FORWARD DROP\n-A FORWARD -j DOCKER-USER\n";
    const DOCKER_20: &str = "-A FORWARD -j DOCKER-USER\n-A FORWARD -o docker0 -j DOCKER\n";
    const DOCKER_28: &str = "-A FORWARD -j DOCKER-USER\n-A FORWARD -j DOCKER-FORWARD\n";
    const NAT: &str = "-A POSTROUTING -s 172.17.0.0/16 ! -o docker0 -j MASQUERADE\n";

    #[test]
    fn only_rules_that_the_engine_needs_can_be_missing() {
        let needs = |forwards, masquerades| {
            Trial::WritesRules(FoundRules {
                forwards,
                masquerades,
                has_nat_chain: true,
            })
        };
        for (forward, postrouting, trial, expected) in [
            (DOCKER_20, NAT, needs(true, true), Intact),
            (DOCKER_28, NAT, needs(true, true), Intact),
            // `nft flush ruleset`, `iptables -F`, `iptables -t nat -F`
            ("", "", Trial::LacksChain, Missing),
            (USER_ONLY, NAT, needs(true, true), Missing),
            (DOCKER_28, "", needs(true, true), Missing),
            // `--iptables=false` or nftables, `--ip-masq=false`, `--bridge=none`
            (USER_ONLY, "", Trial::WritesNone, Intact),
            (DOCKER_20, "", needs(true, false), Intact),
            (USER_ONLY, "", needs(false, false), Intact),
        ] {
            let found = FoundRules::of(forward, postrouting, true);
            assert_eq!(trial.verdict(found), expected, "{found:?} {trial:?}");
        }
        // `iptables -t nat -F; iptables -t nat -X`, and a rule of another network
        let found = FoundRules::of(DOCKER_28, NAT, false);
        assert_eq!(needs(true, true).verdict(found), Missing);
        assert_eq!(Trial::WritesNone.verdict(found), Intact);
    }

    #[test]
    fn a_missing_chain_is_told_from_other_refusals() {
        assert!(lacks_chain(
            "Failed to Setup IP tables: (iptables failed: iptables --wait -t nat -I DOCKER -i br-1 -j RETURN: \
             iptables: No chain/target/match by that name."
        ));
        assert!(!lacks_chain("network 1f does not exist"));
    }

    #[test]
    fn a_start_that_lacks_a_chain_names_the_remedy_and_is_tried_again() {
        let no_chain = "iptables failed: Chain 'DOCKER' does not exist";
        let port_in_use = "address already in use";
        for (reason, expected) in [(no_chain, CANNOT_CONNECT), (port_in_use, port_in_use)] {
            let error = explain(RuntimeError::Refused(reason.to_owned()));
            assert!(
                matches!(&error, RuntimeError::Refused(text) if text == expected),
                "{error:?}"
            );
        }
    }
}
