//! The address of a node after a restart.
//!
//! | the machine | the node |
//! |---|---|
//! | has the last address | keeps it |
//! | has a new address on the same interface, or another `--listen-addr` | takes that |
//! | has several new addresses on it | waits for [`ADDRESS_WAIT`], and then takes the first |
//! | has only other addresses that the interface had before | waits for [`ADDRESS_WAIT`], and then takes the only one |
//! | has no address on that interface, or only a public one for a private one | waits without a limit |
//!
//! The node does not start meanwhile: without the address, task ports would open on all interfaces.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use swarmlet_core::model::is_public;

use crate::interfaces::{self, Local, is_own};
use crate::record::{Interface, Leaving, NodeRecord};

/// Tailscale sets its address only after its control server has answered, which may be long after the boot.
const ADDRESS_WAIT: Duration = Duration::from_secs(120);

/// The interface that has the address now.
pub(crate) fn interface_of(address: IpAddr) -> Option<Interface> {
    let host = interfaces::all();
    let name = &host.iter().find(|it| it.address() == address)?.interface;
    let same = host.iter().filter(|it| it.interface == *name);
    Some(Interface {
        name: name.clone(),
        addresses: same.map(Local::address).collect(),
    })
}

/// `last` is the record of the last run, and `listen` the address of this one. `None` means to wait.
pub(crate) fn present_address(
    last: &NodeRecord,
    listen: SocketAddr,
    waited: Duration,
) -> Option<SocketAddr> {
    after_restart(last, listen, &interfaces::all(), waited)
}

fn after_restart(
    last: &NodeRecord,
    listen: SocketAddr,
    host: &[Local],
    waited: Duration,
) -> Option<SocketAddr> {
    let mut before = last.advertise;
    // The user may have chosen a port that is forwarded to the daemon's.
    if !last.external && before.port() == last.settings.listen.port() {
        before.set_port(listen.port());
    }
    let (lost, listen) = (before.ip(), listen.ip());
    if last.external || is_own(lost) || last.leaving == Some(Leaving::Forced) {
        return Some(before);
    }
    if !listen.is_unspecified() && listen != last.settings.listen.ip() && is_own(listen) {
        return Some(SocketAddr::new(listen, before.port()));
    }
    let same_interface = host.iter().filter(|it| match &last.interface {
        Some(interface) => interface.name == it.interface,
        None => it.network.contains(lost),
    });
    let mut candidates = Vec::from_iter(same_interface.map(Local::address));
    candidates.retain(|&address| {
        address.is_ipv4() == lost.is_ipv4()
            && (is_public(lost) || !is_public(address))
            && (listen.is_unspecified() || listen == address)
    });
    let known = last.interface.as_ref().map(|it| &it.addresses);
    let is_new = |address: &&IpAddr| known.is_some_and(|known| !known.contains(address));
    let new = Vec::from_iter(candidates.iter().filter(is_new).copied());
    match (new.as_slice(), candidates.as_slice()) {
        ([only], _) => Some(SocketAddr::new(*only, before.port())),
        _ if waited < ADDRESS_WAIT => None,
        (_, [only]) => Some(SocketAddr::new(*only, before.port())),
        // The kernel lists the primary address of an interface first.
        ([first, ..], _) => Some(SocketAddr::new(*first, before.port())),
        _ => None,
    }
}

/// Says what the node waits for, and how a user ends the wait.
pub(crate) fn missing(last: &NodeRecord) -> String {
    let name = last.interface.as_ref().map(|it| format!(" on {}", it.name));
    format!(
        "this node waits for its address {}{}: restore the address; or restart the daemon with another address in \
         SWARMLET_LISTEN_ADDR; or, unless this is the only manager, run `swarmlet leave --force`",
        last.advertise.ip(),
        name.unwrap_or_default()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANY: &str = "0.0.0.0:2377";

    fn record(advertise: &str) -> NodeRecord {
        let mut last = crate::record::sample();
        last.advertise = advertise.parse().unwrap();
        last.interface = Some(Interface {
            name: "wg0".to_owned(),
            addresses: vec![last.advertise.ip(), [100, 77, 0, 2].into()],
        });
        last
    }

    /// `expected` has the address at once and after the wait; "-" is none.
    #[track_caller]
    fn check(last: &NodeRecord, listen: &str, host: &str, expected: &str) {
        let found = [Duration::ZERO, ADDRESS_WAIT].map(|waited| {
            let found = after_restart(
                last,
                listen.parse().unwrap(),
                &interfaces::parse(host),
                waited,
            );
            found.map_or("-".to_owned(), |address| address.to_string())
        });
        assert_eq!(found.join(" "), expected);
    }

    #[test]
    fn a_lost_address_is_replaced_only_on_its_interface_and_never_exposed() {
        let mut last = record("100.77.0.1:9");
        check(&last, ANY, "eth0=10.77.0.1/8 eth1=203.0.113.1/24", "- -");
        check(&last, ANY, "wg0=100.128.0.1/32 wg0=fd77::1/64", "- -");
        check(&last, ANY, "wg0=100.77.0.2/32", "- 100.77.0.2:9");
        let changed = "wg0=100.77.0.2/32 wg0=10.77.0.3/32";
        check(&last, ANY, changed, "10.77.0.3:9 10.77.0.3:9");
        check(
            &last,
            ANY,
            "wg0=10.77.0.3/32 wg0=10.77.0.4/32",
            "- 10.77.0.3:9",
        );
        check(&last, "100.77.0.1:2377", changed, "- -");
        check(&last, "127.0.0.2:2377", "", "127.0.0.2:9 127.0.0.2:9");
        check(&record("[fd77::1]:9"), ANY, "wg0=2001:db8::1/64", "- -");
        let public = "203.0.113.2:9 203.0.113.2:9";
        check(&record("203.0.113.1:9"), ANY, "wg0=203.0.113.2/24", public);
        // Earlier releases have stored no interface.
        last.interface = None;
        check(&last, ANY, "eth0=10.77.0.1/8", "- -");
        check(&last, ANY, "eth0=100.77.0.3/24", "- 100.77.0.3:9");
    }

    #[test]
    fn a_present_address_stays_and_follows_the_port_of_the_daemon() {
        let (other, own) = ("0.0.0.0:24", "127.0.0.9:24 127.0.0.9:24");
        check(&record("127.0.0.9:2377"), other, "", own);
        check(&record("127.0.0.9:24"), "0.0.0.0:25", "", own);
        let mut nat = record("10.77.0.1:2377");
        nat.external = true;
        check(&nat, other, "", "10.77.0.1:2377 10.77.0.1:2377");
    }
}
