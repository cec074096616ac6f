//! Rules that swarmlet adds to the host's firewall, if the firewall could drop packets of containers.
//!
//! - Connections to services and to containers on other hosts arrive at the host itself. Where the INPUT chain drops
//!   what it does not know, as with ufw, it must accept them. The host's rules decide about all other packets that
//!   containers send to the host.
//! - Packets between two containers of one bridge pass the FORWARD chain. `iptables -F` removes Docker's rules for them
//!   and keeps the policy DROP. Docker restores its rules only when it restarts.

use std::collections::BTreeSet;
use std::io;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

/// Firewalls change rarely, and looking at them takes a process.
const CHECK_EVERY: Duration = Duration::from_secs(10);

/// Packets from the bridges of container networks, unless they are for an address of the host:
/// steered addresses are not in the table `local`.
const TO_RELAY: &str = "INPUT -i swl+ -m addrtype ! --dst-type LOCAL -j ACCEPT";

/// The end of a rule for one bridge. The comment distinguishes it from Docker's rule.
const WITHIN_BRIDGE: &str = "-m comment --comment swarmlet -j ACCEPT";

/// Keeps the rules for the host's bridges in force.
#[derive(Default)]
pub(super) struct Firewall {
    bridges: Vec<String>,
    checked: Option<Instant>,
    /// The last failure. Each one is logged once.
    failure: Option<String>,
}

impl Firewall {
    /// The first call also removes the rules that an earlier daemon has left.
    pub(super) fn set(&mut self, bridges: Vec<String>) {
        if self.checked.is_none() || bridges != self.bridges {
            self.bridges = bridges;
            self.check();
        }
    }

    /// Adds the rules that other programs have removed, at most once in [`CHECK_EVERY`].
    pub(super) fn restore(&mut self) {
        let is_due = self.checked.is_some_and(|at| at.elapsed() >= CHECK_EVERY);
        if is_due && !self.bridges.is_empty() {
            self.check();
        }
    }

    fn check(&mut self) {
        let failure = accept(&self.bridges).err().map(|error| error.to_string());
        if let Some(failure) = failure.as_ref().filter(|_| failure != self.failure) {
            tracing::warn!(failure, "cannot update the rules of iptables");
        }
        self.failure = failure;
        self.checked = Some(Instant::now());
    }
}

/// Adds the rules that these bridges need, and removes swarmlet's other rules.
fn accept(bridges: &[String]) -> io::Result<()> {
    // INPUT comes first, because services depend on it. In FORWARD, the user's chain DOCKER-USER must decide first.
    for (chain, add) in [("INPUT", "-I"), ("FORWARD", "-A")] {
        let listed = list(chain)?;
        let (wanted, present) = (wanted(&listed, bridges), own(&listed));
        for rule in wanted.difference(&present) {
            iptables(add, rule)?;
            tracing::info!(rule, "added a rule to iptables");
        }
        for rule in present.difference(&wanted) {
            iptables("-D", rule)?;
        }
    }
    Ok(())
}

/// Removes all rules of swarmlet.
pub(super) fn remove() -> io::Result<()> {
    let rules = installed()?;
    rules
        .iter()
        .try_for_each(|rule| iptables("-D", rule).map(drop))
}

/// The rules of swarmlet that exist.
pub(super) fn installed() -> io::Result<BTreeSet<String>> {
    let input = list("INPUT")?;
    // If iptables cannot read this chain, `accept` has added nothing to it.
    Ok(own(&(input + &list("FORWARD").unwrap_or_default())))
}

/// One chain at a time: iptables refuses to list a table in which any chain has a rule that only nft understands.
fn list(chain: &str) -> io::Result<String> {
    // Without iptables, ufw and Docker do not work either.
    Ok(iptables("-S", chain)?.unwrap_or_default())
}

fn wanted(listed: &str, bridges: &[String]) -> BTreeSet<String> {
    let has = |wanted: &str| listed.lines().any(|line| line == wanted);
    let mut others = rules(listed).filter(|rule| *rule != TO_RELAY);
    let mut wanted = BTreeSet::new();
    if !bridges.is_empty()
        && (has("-P INPUT DROP") || others.any(|rule| rule.starts_with("INPUT ")))
    {
        wanted.insert(TO_RELAY.to_owned());
    }
    if has("-P FORWARD DROP") {
        let within = |bridge| format!("FORWARD -i {bridge} -o {bridge} {WITHIN_BRIDGE}");
        wanted.extend(bridges.iter().map(within));
    }
    wanted
}

fn own(listed: &str) -> BTreeSet<String> {
    let is_own = |rule: &&str| {
        *rule == TO_RELAY || (rule.starts_with("FORWARD -i swl") && rule.ends_with(WITHIN_BRIDGE))
    };
    rules(listed).filter(is_own).map(str::to_owned).collect()
}

/// The rules in the output of `iptables -S`. Each one starts with its chain.
fn rules(listed: &str) -> impl Iterator<Item = &str> {
    listed.lines().filter_map(|line| line.strip_prefix("-A "))
}

/// The output of iptables; `None` if the host has no such program.
fn iptables(command: &str, rule: &str) -> io::Result<Option<String>> {
    let mut iptables = Command::new("iptables");
    // Other programs hold the lock for milliseconds.
    iptables.args(["-w", "5", command]);
    iptables.args(rule.split_whitespace());
    match iptables.output() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
        Ok(Output { status, stdout, .. }) if status.success() => {
            Ok(Some(String::from_utf8_lossy(&stdout).into_owned()))
        }
        Ok(Output { stderr, .. }) => {
            let reason = String::from_utf8_lossy(&stderr);
            Err(io::Error::other(reason.trim().to_owned()))
        }
    }
}

#[cfg(test)]
mod tests {
    use swarmlet_proto::bridge;

    use super::*;

    const WITHIN: &str = "FORWARD -i swl-a -o swl-a -m comment --comment swarmlet -j ACCEPT";

    fn wanted_for(listed: &str) -> Vec<String> {
        Vec::from_iter(wanted(listed, &["swl-a".to_owned()]))
    }

    #[test]
    fn rule_is_for_all_bridges() {
        let (_, interfaces) = TO_RELAY.split_once("-i ").unwrap();
        let (prefix, _) = interfaces.split_once('+').unwrap();
        assert!(bridge::PREFIX.starts_with(prefix));
    }

    #[test]
    fn rule_is_added_only_where_packets_could_be_dropped() {
        let open = "-P INPUT ACCEPT\n-P FORWARD ACCEPT\n-A FORWARD -j DOCKER-USER\n";
        assert_eq!(wanted_for(open), [""; 0]);
        assert_eq!(wanted_for(&format!("{open}-A {TO_RELAY}\n")), [""; 0]);
        let ufw = format!("{open}-A INPUT -j ufw-before-input\n");
        assert_eq!(wanted_for(&ufw), [TO_RELAY]);
        assert_eq!(wanted_for("-P INPUT DROP\n"), [TO_RELAY]);
        assert_eq!(wanted_for("-P FORWARD DROP\n"), [WITHIN]);
        assert!(wanted("-P INPUT DROP\n-P FORWARD DROP\n", &[]).is_empty());
    }

    #[test]
    fn rules_of_docker_are_never_removed() {
        let listed =
            format!("-A {TO_RELAY}\n-A FORWARD -i swl-a -o swl-a -j ACCEPT\n-A {WITHIN}\n");
        assert_eq!(Vec::from_iter(own(&listed)), [WITHIN, TO_RELAY]);
    }
}
