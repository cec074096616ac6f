//! The routes and rules that lead container addresses to the relay.

use std::collections::BTreeSet;
use std::fmt::{self, Display, Formatter};
use std::net::Ipv4Addr;

use swarmlet_bpf::Range;

use super::Wanted;

/// The routing table that makes container addresses local. In the table `local`, Docker's rules
/// would lead connections to published ports of the same number.
pub(super) const TABLE: u32 = 777;

/// After the table `local`, before `main`.
pub(super) const PRIORITY: u32 = 100;

/// A route or a rule. The order of the variants is the order of their creation: the rules come last,
/// because they put all others into force.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Object {
    /// The address of a container on this host, which packets reach without the relay.
    Direct(Ipv4Addr),
    /// All other addresses of a network.
    Steered(Range),
    /// Packets that arrive at this interface use the table. Addresses of containers therefore mean
    /// nothing to other machines that send packets here, and nothing to the host itself.
    Rule { interface: String },
}

impl Display for Object {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Direct(address) => write!(f, "route throw {address} table {TABLE}"),
            Self::Steered(Range { base, prefix }) => {
                write!(f, "route local {base}/{prefix} table {TABLE}")
            }
            Self::Rule { interface } => {
                write!(f, "rule {PRIORITY}: iif {interface} lookup {TABLE}")
            }
        }
    }
}

/// All objects for these bridges and containers.
pub(super) fn objects(wanted: &Wanted) -> BTreeSet<Object> {
    let rules = wanted.bridges.iter().map(|bridge| Object::Rule {
        interface: bridge.name.clone(),
    });
    let direct = wanted.own.iter().copied().map(Object::Direct);
    wanted
        .ranges()
        .map(Object::Steered)
        .chain(rules)
        .chain(direct)
        .collect()
}
