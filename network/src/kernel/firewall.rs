//! Keeps swarmlet's [`rules`] in iptables, where other programs may remove them at any time.

mod rules;

use std::io;
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use self::rules::{CHAINS, Chain, own};
use super::Bridge;

/// Firewalls change rarely, and looking at them takes a process.
const CHECK_EVERY: Duration = Duration::from_secs(10);

/// Keeps the rules for the host's bridges in force.
#[derive(Default)]
pub(super) struct Firewall {
    bridges: Vec<Bridge>,
    checked: Option<Instant>,
    /// The last failure of each chain. Each one is logged once.
    failures: [Option<String>; CHAINS.len()],
}

impl Firewall {
    /// The first call also removes the rules that an earlier daemon has left.
    pub(super) fn set(&mut self, bridges: &[Bridge]) {
        if self.checked.is_none() || bridges != self.bridges {
            self.bridges = bridges.to_vec();
            self.check(|_, _| true);
        }
    }

    /// Adds the rules that other programs have removed, at most once in [`CHECK_EVERY`].
    pub(super) fn restore(&mut self) {
        let is_due = self.checked.is_some_and(|at| at.elapsed() >= CHECK_EVERY);
        if is_due && !self.bridges.is_empty() {
            self.check(Chain::may_have_rules);
        }
    }

    /// Why the rules that containers need could not be added.
    pub(super) fn failure(&self) -> Option<String> {
        let first = self.failures.iter().flatten().next();
        let first = first.filter(|_| !self.bridges.is_empty())?;
        Some(format!("cannot update the rules of iptables: {first}"))
    }

    fn check(&mut self, is_due: fn(Chain, &[Bridge]) -> bool) {
        // A chain that fails does not hold up the others.
        let failures = CHAINS.map(|chain| {
            if !is_due(chain, &self.bridges) {
                return None;
            }
            let error = update(chain, &self.bridges).err()?;
            Some(format!("{chain}: {error}"))
        });
        for failure in failures
            .iter()
            .filter(|new| !self.failures.contains(new))
            .flatten()
        {
            tracing::warn!(failure, "cannot update the rules of iptables");
        }
        self.failures = failures;
        self.checked = Some(Instant::now());
    }
}

/// Adds the rules that these bridges need, and removes swarmlet's other rules.
fn update(chain: Chain, bridges: &[Bridge]) -> io::Result<()> {
    let is_unused = matches!(chain, Chain::Host | Chain::Broadcast)
        && !bridges.iter().any(|bridge| bridge.is_internal);
    let listed = match iptables(chain, "-S", "") {
        Ok(Some(listed)) => listed,
        Ok(None) => return without_iptables(chain, bridges),
        // Another program may have a rule here that iptables cannot read.
        Err(_) if is_unused => return Ok(()),
        Err(error) => return Err(error),
    };
    let wanted = chain.wanted(&listed, bridges);
    let present: Vec<_> = own(&listed).collect();
    for (add, rule) in &wanted {
        if !present.contains(&rule.as_str()) {
            iptables(chain, add, rule)?;
            tracing::info!(%chain, rule, "added a rule to iptables");
        }
    }
    for rule in present {
        if !wanted.iter().any(|(_, wanted)| wanted == rule) {
            iptables(chain, "-D", rule)?;
        }
    }
    Ok(())
}

/// Docker 29 can work with nftables alone. It then separates networks, but does not keep an internal one from its host.
fn without_iptables(chain: Chain, bridges: &[Bridge]) -> io::Result<()> {
    if chain == Chain::Host && bridges.iter().any(|bridge| bridge.is_internal) {
        let reason = "iptables is not installed, so internal networks reach the ports of this host: install it, or add its directory to the daemon's PATH";
        return Err(io::Error::other(reason));
    }
    Ok(())
}

/// Whether iptables drops the packets from containers to other hosts. It does not if it cannot be asked.
#[must_use]
pub fn drops_forwarded_packets() -> bool {
    let listed = iptables(Chain::Forward, "-S", "").ok().flatten();
    listed.is_some_and(|listed| rules::drops_forwarded(&listed))
}

/// Removes all rules of swarmlet.
pub(super) fn remove() -> io::Result<()> {
    let rules = installed()?;
    rules
        .iter()
        .try_for_each(|(chain, rule)| iptables(*chain, "-D", rule).map(drop))
}

/// The rules of swarmlet that exist.
pub(super) fn installed() -> io::Result<Vec<(Chain, String)>> {
    let mut found = Vec::new();
    for chain in CHAINS {
        let listed = match iptables(chain, "-S", "") {
            // If iptables cannot read this chain, `update` has added nothing to it.
            Err(_) if chain != Chain::Input => None,
            listed => listed?,
        };
        let listed = listed.unwrap_or_default();
        found.extend(own(&listed).map(|rule| (chain, rule.to_owned())));
    }
    Ok(found)
}

/// The output of iptables; `None` if the host has no such program.
///
/// Each command names its chain: iptables refuses to list a table in which any chain has a rule that only nft
/// understands.
fn iptables(chain: Chain, command: &str, rule: &str) -> io::Result<Option<String>> {
    let mut iptables = Command::new("iptables");
    // Other programs hold the lock for milliseconds.
    iptables.args(["-w", "5", "-t", chain.table(), command, chain.name()]);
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
    use super::*;

    #[test]
    fn only_an_internal_network_needs_iptables() {
        let failures = |bridges: &[Bridge]| {
            let failed = |chain: &Chain| without_iptables(*chain, bridges).is_err();
            Vec::from_iter(CHAINS.into_iter().filter(failed))
        };
        let bridges = rules::tests::bridges();
        assert_eq!(failures(&bridges[..1]), []);
        assert_eq!(failures(&bridges), [Chain::Host]);
    }
}
