//! Network faults of a host: it drops the packets of chosen senders.

use std::net::Ipv4Addr;

use anyhow::{Context, Result};

use super::Host;

/// The nft table with the rules that cut the host off from others.
const FAULTS: &str = "swarmlet_faults";

impl Host {
    /// Drops every packet from `sender` to the host or its containers. Packets to `sender` are
    /// still sent. A repeated call has no effect.
    ///
    /// # Errors
    ///
    /// If nft fails.
    pub fn drop_from(&self, sender: Ipv4Addr) -> Result<()> {
        let chain = chain(sender);
        // Prerouting with priority raw, which comes before the engine's address translation.
        let rules = format!(
            "add table ip {FAULTS}; \
             add chain ip {FAULTS} {chain} {{ type filter hook prerouting priority -300; }}; \
             flush chain ip {FAULTS} {chain}; \
             add rule ip {FAULTS} {chain} ip saddr {sender} counter drop"
        );
        self.nft(&rules)
    }

    /// Reverts [`drop_from`](Self::drop_from) for one sender.
    ///
    /// # Errors
    ///
    /// If nft fails, for example because no packets were dropped from this sender.
    pub fn accept_from(&self, sender: Ipv4Addr) -> Result<()> {
        let chain = chain(sender);
        self.nft(&format!(
            "flush chain ip {FAULTS} {chain}; delete chain ip {FAULTS} {chain}"
        ))
    }

    /// Drops new TCP connections from a sender to these ports. Existing connections continue, as when a security group
    /// is closed.
    ///
    /// # Errors
    ///
    /// If nft fails.
    pub fn close_from(&self, sender: Ipv4Addr, ports: &str) -> Result<()> {
        self.nft(&format!(
            "add table ip {FAULTS}; \
             add chain ip {FAULTS} closed {{ type filter hook prerouting priority -300; }}; \
             add rule ip {FAULTS} closed ip saddr {sender} tcp dport {ports} \
             tcp flags & (syn | ack) == syn drop"
        ))
    }

    /// Drops `of_100` of 100 packets from `senders`, chosen at random.
    ///
    /// # Errors
    ///
    /// If nft fails.
    pub fn lose_from(&self, senders: &[Ipv4Addr], of_100: u8) -> Result<()> {
        let senders: Vec<_> = senders.iter().map(Ipv4Addr::to_string).collect();
        let rules = format!(
            "add table ip {FAULTS}; \
             add chain ip {FAULTS} loss {{ type filter hook prerouting priority -300; }}; \
             flush chain ip {FAULTS} loss; \
             add rule ip {FAULTS} loss ip saddr {{ {} }} \
             numgen random mod 100 < {of_100} counter drop",
            senders.join(", ")
        );
        self.nft(&rules)
    }

    /// Number of packets that this host's faults have dropped. If it is zero, the test has
    /// proved nothing.
    ///
    /// # Errors
    ///
    /// If nft fails, for example because there is no fault.
    pub fn dropped(&self) -> Result<u64> {
        let listed = self
            .run("nft", &["list", "table", "ip", FAULTS])?
            .success()?;
        let counts = listed.split("counter packets ").skip(1);
        let counts = counts.map(|rest| {
            let number = rest.split(' ').next().unwrap_or_default();
            number
                .parse::<u64>()
                .with_context(|| format!("not a number: {rest}"))
        });
        counts.sum()
    }

    /// Reverts every [`drop_from`](Self::drop_from) and [`lose_from`](Self::lose_from).
    ///
    /// # Errors
    ///
    /// If nft fails.
    pub fn accept_all(&self) -> Result<()> {
        // "add" ensures that the table exists, so that "delete" cannot fail.
        self.nft(&format!("add table ip {FAULTS}; delete table ip {FAULTS}"))
    }

    fn nft(&self, rules: &str) -> Result<()> {
        self.run("nft", &[rules])?.success().map(drop)
    }
}

fn chain(sender: Ipv4Addr) -> String {
    format!("from_{}", sender.to_string().replace('.', "_"))
}
