//! The rules that container networks need in the host's firewall.

use std::fmt::{self, Display, Formatter};

use crate::kernel::Bridge;

/// Packets from the bridges of container networks, unless they are for an address of the host:
/// steered addresses are not in the table `local`.
const TO_RELAY: &str =
    "-i swl-+ -m addrtype ! --dst-type LOCAL -m comment --comment swarmlet -j ACCEPT";

/// Packets between two bridges, unless they are for a port that the engine has published on the host.
const BETWEEN_BRIDGES: &str =
    "-i swl-+ -o swl-+ -m conntrack ! --ctstate DNAT -m comment --comment swarmlet -j DROP";

/// Distinguishes swarmlet's rules from Docker's.
const COMMENT: &str = "-m comment --comment swarmlet";

/// The commands of iptables that add a rule at the start and at the end of a chain.
const FIRST: &str = "-I";
const LAST: &str = "-A";

/// `Input` comes first, because services depend on it.
pub(super) const CHAINS: [Chain; 5] = [
    Chain::Input,
    Chain::Forward,
    Chain::Isolation,
    Chain::Host,
    Chain::Broadcast,
];

/// A chain of iptables in which swarmlet has rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::kernel) enum Chain {
    /// Connections to services and to containers on other hosts arrive at the host itself, where ufw would drop them.
    /// An open chain gets the rule as well, because a firewall may start at any time.
    Input,
    /// Packets between two containers of one bridge pass here. `iptables -F` removes Docker's rules for them and keeps
    /// the policy DROP. Docker restores its rules only when it restarts.
    Forward,
    /// Docker separates networks too, but many versions stop doing so when firewalld reloads (CVE-2025-54410). This
    /// chain is in the table `mangle`, which decides before Docker's rules accept a packet.
    Isolation,
    /// The engine keeps an internal network from other hosts, but not from its own. This chain decides before the
    /// engine translates the addresses of its ports, and before any firewall accepts a packet. Answers to the balancer
    /// and the relay pass, and so do packets for steered addresses.
    Host,
    /// Sockets of the host also get broadcasts. In the chain `Host`, a rule would drop those between containers too.
    Broadcast,
}

impl Chain {
    pub(super) fn table(self) -> &'static str {
        match self {
            Self::Input | Self::Forward => "filter",
            Self::Isolation | Self::Host | Self::Broadcast => "mangle",
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Input | Self::Broadcast => "INPUT",
            Self::Host => "PREROUTING",
            Self::Forward | Self::Isolation => "FORWARD",
        }
    }

    pub(super) fn may_have_rules(self, bridges: &[Bridge]) -> bool {
        self == Self::Forward || !self.wanted("", bridges).is_empty()
    }

    /// The rules for these bridges in the order in which they must be added, each after the command that adds it.
    /// `listed` is the output of `iptables -S` for this chain.
    pub(super) fn wanted(self, listed: &str, bridges: &[Bridge]) -> Vec<(&'static str, String)> {
        let within = |add| {
            let rule = move |bridge| (add, format!("-i {bridge} -o {bridge} {COMMENT} -j ACCEPT"));
            bridges.iter().map(|bridge| &bridge.name).map(rule)
        };
        let internal = |packets: &str| -> Vec<_> {
            let internal = bridges.iter().filter(|bridge| bridge.is_internal);
            let rule = |name| format!("-i {name} -m addrtype {packets} {COMMENT} -j DROP");
            internal.map(|bridge| (FIRST, rule(&bridge.name))).collect()
        };
        match self {
            Self::Input if !bridges.is_empty() => vec![(FIRST, TO_RELAY.to_owned())],
            // The user's chain DOCKER-USER must decide first.
            Self::Forward if listed.contains("-P FORWARD DROP") => within(LAST).collect(),
            Self::Isolation if bridges.len() > 1 => within(FIRST)
                .chain([(LAST, BETWEEN_BRIDGES.to_owned())])
                .collect(),
            Self::Host => internal("--dst-type LOCAL -m conntrack --ctstate NEW"),
            Self::Broadcast => internal("--dst-type BROADCAST,MULTICAST"),
            Self::Input | Self::Forward | Self::Isolation => Vec::new(),
        }
    }
}

impl Display for Chain {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.table(), self.name())
    }
}

/// swarmlet's rules in the output of `iptables -S`, without their chain. The last one comes first, because
/// [`BETWEEN_BRIDGES`] must be removed before its exceptions.
pub(super) fn own(listed: &str) -> impl Iterator<Item = &str> {
    let rules = listed
        .lines()
        .rev()
        .filter_map(|line| Some(line.strip_prefix("-A ")?.split_once(' ')?.1));
    rules.filter(|rule| rule.starts_with("-i swl-") && rule.contains(&format!("{COMMENT} -j ")))
}

/// Whether the chain FORWARD, as `iptables -S` lists it, drops by default and has no rule that accepts for the engine.
/// The jump to DOCKER-USER does not count: it stays after a switch to nftables.
pub(super) fn drops_forwarded(listed: &str) -> bool {
    let accepts = |rule: &str| {
        let target = rule.rsplit_once(" -j ").map(|(_, target)| target);
        !rule.contains(COMMENT) && matches!(target, Some("DOCKER" | "DOCKER-FORWARD" | "ACCEPT"))
    };
    listed.contains("-P FORWARD DROP") && !listed.lines().any(accepts)
}

#[cfg(test)]
pub(super) mod tests {
    use swarmlet_proto::bridge::PREFIX;

    use super::*;

    const WITHIN: &str = "-i swl-a -o swl-a -m comment --comment swarmlet -j ACCEPT";

    /// The second one is internal.
    pub(crate) fn bridges() -> [Bridge; 2] {
        ["swl-a", "swl-b"].map(|name| Bridge {
            name: name.to_owned(),
            range: swarmlet_bpf::Range {
                base: [10, 208, 0, 0].into(),
                prefix: 20,
            },
            address: [10, 208, 0, 2].into(),
            is_internal: name == "swl-b",
        })
    }

    fn wanted(chain: Chain, listed: &str, count: usize) -> Vec<String> {
        let rules = chain.wanted(listed, &bridges()[..count]).into_iter();
        rules.map(|(add, rule)| format!("{add} {rule}")).collect()
    }

    #[test]
    fn rules_are_for_all_bridges() {
        for rule in [TO_RELAY, BETWEEN_BRIDGES] {
            assert!(rule.starts_with(&format!("-i {PREFIX}+ ")), "{rule}");
        }
    }

    #[test]
    fn a_host_without_bridges_has_no_rules() {
        for chain in CHAINS {
            assert_eq!(wanted(chain, "-P FORWARD DROP\n", 0), [""; 0]);
        }
    }

    #[test]
    fn forward_gets_rules_only_if_it_drops() {
        assert_eq!(wanted(Chain::Forward, "-P FORWARD ACCEPT\n", 1), [""; 0]);
        let rules = wanted(Chain::Forward, "-P FORWARD DROP\n", 1);
        assert_eq!(rules, [format!("-A {WITHIN}")]);
    }

    #[test]
    fn a_policy_of_drop_needs_the_rules_of_the_engine() {
        for (policy, rule, expected) in [
            ("DROP", "-j DOCKER-USER", true),
            ("DROP", WITHIN, true),
            ("DROP", "-j DOCKER-FORWARD", false),
            ("DROP", "-o docker0 -j DOCKER", false),
            ("DROP", "-i swl-+ -j ACCEPT", false),
            ("ACCEPT", "-j DOCKER-USER", false),
        ] {
            let listed = format!("-P FORWARD {policy}\n-A FORWARD {rule}\n");
            assert_eq!(drops_forwarded(&listed), expected, "{listed}");
        }
    }

    #[test]
    fn isolation_never_drops_packets_within_a_bridge() {
        assert_eq!(wanted(Chain::Isolation, "", 1), [""; 0]);
        let rules = wanted(Chain::Isolation, "", 2);
        assert_eq!(rules[0], format!("-I {WITHIN}"));
        assert_eq!(rules[2..], [format!("-A {BETWEEN_BRIDGES}")]);
        let listed = format!("-A FORWARD {WITHIN}\n-A FORWARD {BETWEEN_BRIDGES}\n");
        assert_eq!(Vec::from_iter(own(&listed)), [BETWEEN_BRIDGES, WITHIN]);
    }

    #[test]
    fn only_internal_bridges_are_kept_from_the_host() {
        for chain in [Chain::Host, Chain::Broadcast] {
            assert_eq!(wanted(chain, "", 1), [""; 0]);
            let rules = wanted(chain, "", 2);
            assert_eq!(rules.len(), 1);
            let rule = rules[0].strip_prefix("-I ").unwrap();
            assert!(rule.starts_with("-i swl-b ") && rule.ends_with("DROP"));
            let listed = format!("-A {} {rule}\n", chain.name());
            assert_eq!(Vec::from_iter(own(&listed)), [rule]);
        }
    }

    #[test]
    fn rules_of_docker_are_never_removed() {
        let listed = format!(
            "-P FORWARD DROP\n-A FORWARD -i swl-a -o swl-a -j ACCEPT\n-A FORWARD {WITHIN}\n"
        );
        assert_eq!(Vec::from_iter(own(&listed)), [WITHIN]);
    }
}
