//! The addresses that this host reaches through its own routes. Networks of containers must avoid
//! them.

use std::fs;
use std::net::Ipv4Addr;

use swarmlet_core::model::Cidr;
use swarmlet_network::kernel::BRIDGE_PREFIX;

use super::vpc;

/// Shorter prefixes belong to default routes. VPNs split them into two halves.
const SHORTEST: u32 = 2;

const ENGINE_BRIDGE: &str = "docker0";

/// The destinations of the host's IPv4 routes, without the default route and without the bridges of
/// container networks. On EC2, the blocks of the VPC count as routes.
pub(super) fn routes() -> Vec<Cidr> {
    let own = parse(&read(), is_no_network);
    [&own, vpc::blocks()].concat()
}

/// The addresses behind the engine's default bridge, which has the containers that are in no network of the cluster.
pub(crate) fn engine_routes() -> Vec<Cidr> {
    parse(&read(), |interface| interface == ENGINE_BRIDGE)
}

fn is_no_network(interface: &str) -> bool {
    !interface.starts_with(BRIDGE_PREFIX)
}

fn read() -> String {
    // A kernel without this file has no IPv4, and a container network does not start there.
    fs::read_to_string("/proc/net/route").unwrap_or_default()
}

/// Reads `/proc/net/route`: after a title, a line for each route with the interface, the destination
/// and, as the eighth field, the mask. Both are hexadecimal, in the machine's byte order.
fn parse(text: &str, is_wanted: fn(&str) -> bool) -> Vec<Cidr> {
    let lines = text.lines().skip(1);
    let mut routes: Vec<Cidr> = lines
        .filter_map(|line| {
            let fields: Vec<&str> = line.split_whitespace().collect();
            let [interface, destination, _, _, _, _, _, mask, ..] = fields[..] else {
                return None;
            };
            let number = |text| u32::from_str_radix(text, 16).ok();
            let (destination, mask) = (number(destination)?, number(mask)?);
            let base = Ipv4Addr::from(destination.to_ne_bytes());
            let prefix = mask.count_ones();
            let is_other = prefix >= SHORTEST && is_wanted(interface);
            is_other.then(|| format!("{base}/{prefix}").parse().ok())?
        })
        .collect();
    routes.sort_by_key(|route| (route.address(), route.prefix()));
    routes.dedup();
    routes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_bridges_and_the_default_route_are_left_out() {
        let text = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\n\
            eth0\t00000000\t0100000A\t0003\t0\t0\t0\t00000000\t0\n\
            tun0\t00000080\t0100000A\t0003\t0\t0\t0\t00000080\t0\n\
            eth0\t0000000A\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\n\
            swl-abcdefghij\t0000D00A\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\n\
            docker0\t000011AC\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\n";
        let routes: Vec<String> = parse(text, is_no_network)
            .iter()
            .map(Cidr::to_string)
            .collect();
        assert_eq!(routes, ["10.0.0.0/24", "172.17.0.0/16"]);
    }
}
