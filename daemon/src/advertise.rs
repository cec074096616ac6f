//! Chooses the address that other nodes use to reach this machine. [`restart`] keeps it afterwards.

pub(crate) mod restart;

use std::net::{IpAddr, SocketAddr, UdpSocket};

use anyhow::{Context, Result, bail};
use swarmlet_core::model::Cidr;

pub use crate::interfaces::is_own;
use crate::interfaces::{self, Local};
use crate::settings::address;

/// Chooses the address that other nodes use to reach this one.
///
/// In this order: the user's address, interface or network; the daemon's listening address, unless it is
/// unspecified; the source address of connections to a manager (`towards`); the machine's only address.
///
/// # Errors
/// There are several addresses, or none. The message is Docker's.
pub fn advertise(
    requested: &str,
    listen: SocketAddr,
    towards: Option<SocketAddr>,
) -> Result<SocketAddr> {
    if !requested.is_empty() {
        let chosen = address(requested, listen.port())
            .or_else(|_| named(requested, listen.port(), &interfaces::all()))
            .with_context(|| format!("invalid --advertise-addr {requested}"))?;
        if chosen.ip().is_unspecified() {
            bail!("invalid --advertise-addr {requested}: other nodes must be able to reach it");
        }
        return Ok(chosen);
    }
    if !listen.ip().is_unspecified() {
        return Ok(listen);
    }
    if let Some(source) = towards.and_then(source_towards) {
        return Ok(SocketAddr::new(source, listen.port()));
    }
    let mut host = interfaces::all();
    host.retain(|local| !local.is_internal());
    Ok(SocketAddr::new(choose(host)?, listen.port()))
}

/// Checks that a manager listens at its advertised address, unless that belongs to NAT.
pub(crate) fn check_listens(listen: IpAddr, advertised: IpAddr) -> Result<()> {
    if !listen.is_unspecified() && listen != advertised && is_own(advertised) {
        bail!(
            "the advertised address is {advertised}, but the daemon listens only on {listen}: change --advertise-addr \
             or --listen-addr"
        );
    }
    Ok(())
}

/// The address for `INTERFACE[:PORT]` or `CIDR[:PORT]`.
fn named(requested: &str, default_port: u16, host: &[Local]) -> Result<SocketAddr> {
    let split = requested.rsplit_once(':');
    let split = split.and_then(|(name, port)| Some((name, port.parse().ok()?)));
    let (name, port) = split.unwrap_or((requested, default_port));
    let network = name.parse::<Cidr>();
    let found = host.iter().filter(|local| match &network {
        Ok(network) => network.contains(local.address()) && !local.is_internal(),
        Err(_) => local.interface == name,
    });
    let found = Vec::from_iter(found.cloned());
    if found.is_empty() {
        let usable = host.iter().filter(|local| !local.is_internal());
        let listed = usable.map(|local| format!("{} on {}", local.network, local.interface));
        bail!(
            "expected an IP address, or an interface or a network of this machine ({})",
            Vec::from_iter(listed).join(", ")
        );
    }
    Ok(SocketAddr::new(choose(found)?, port))
}

/// The source address of packets to `remote`. Nothing is sent to find it.
fn source_towards(remote: SocketAddr) -> Option<IpAddr> {
    let any = if remote.is_ipv4() {
        "0.0.0.0:0"
    } else {
        "[::]:0"
    };
    let socket = UdpSocket::bind(any).ok()?;
    socket.connect(remote).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// The only IPv4 address or, if there is none, the only IPv6 address.
fn choose(mut addresses: Vec<Local>) -> Result<IpAddr> {
    if addresses.iter().any(|local| local.address().is_ipv4()) {
        addresses.retain(|local| local.address().is_ipv4());
    }
    match addresses.as_slice() {
        [only] => Ok(only.address()),
        [] => bail!("could not find the system's IP address - specify one with --advertise-addr"),
        [first, second, ..] if first.interface == second.interface => bail!(
            "could not choose an IP address to advertise since this system has multiple addresses \
             on interface {} ({} and {}) - specify one with --advertise-addr",
            first.interface,
            first.address(),
            second.address()
        ),
        [first, second, ..] => bail!(
            "could not choose an IP address to advertise since this system has multiple addresses \
             on different interfaces ({} on {} and {} on {}) - specify one with --advertise-addr",
            first.address(),
            first.interface,
            second.address(),
            second.interface
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DROPLET: &str = "eth0=203.0.113.7/24 eth0=10.19.0.5/16 docker0=10.1.0.1/16 \
        eth1=10.114.0.2/20 eth1=fd77::2/64 wg0=fd78::2/64";

    #[test]
    fn an_interface_or_a_network_names_its_only_address() {
        for (requested, expected) in [
            ("eth1", "10.114.0.2:77"),
            ("eth1:5", "10.114.0.2:5"),
            ("wg0", "[fd78::2]:77"),
            ("10.114.0.0/16", "10.114.0.2:77"),
            ("fd77::/64:5", "[fd77::2]:5"),
            ("eth0", "on interface eth0 (203.0.113.7 and 10.19.0.5)"),
            ("10.1.0.0/16", "of this machine (203.0.113.7/24 on eth0, "),
        ] {
            let found = named(requested, 77, &interfaces::parse(DROPLET));
            let found = found.map_or_else(|error| error.to_string(), |it| it.to_string());
            assert!(found.contains(expected), "{requested}: {found}");
        }
    }

    #[test]
    fn several_addresses_are_the_users_choice() {
        let error = choose(interfaces::parse("eth0=10.0.0.7/24 eth0=10.0.0.8/24")).unwrap_err();
        assert_eq!(
            error.to_string(),
            "could not choose an IP address to advertise since this system has multiple addresses \
             on interface eth0 (10.0.0.7 and 10.0.0.8) - specify one with --advertise-addr"
        );
        let error = choose(interfaces::parse("eth0=10.0.0.7/24 eth1=10.1.0.7/24")).unwrap_err();
        assert_eq!(
            error.to_string(),
            "could not choose an IP address to advertise since this system has multiple addresses \
             on different interfaces (10.0.0.7 on eth0 and 10.1.0.7 on eth1) - specify one with \
             --advertise-addr"
        );
        let error = choose(Vec::new()).unwrap_err();
        assert_eq!(
            error.to_string(),
            "could not find the system's IP address - specify one with --advertise-addr"
        );
    }

    #[test]
    fn an_address_of_another_machine_is_told_from_an_own_one() {
        for (address, expected) in [
            ("127.0.0.1", true),
            ("127.9.9.9", true),
            // An address for documentation, which no machine has.
            ("192.0.2.1", false),
        ] {
            assert_eq!(is_own(address.parse().unwrap()), expected, "{address}");
        }
    }

    #[test]
    fn a_requested_address_and_a_particular_listener_decide() {
        let listen: SocketAddr = "127.0.0.2:77".parse().unwrap();
        let check = |requested: &str, expected: &str| {
            let found = advertise(requested, listen, None);
            let found = found.map_or_else(|e| format!("{e:#}"), |a| a.to_string());
            assert_eq!(found, expected);
        };
        check("", "127.0.0.2:77");
        check("10.0.0.1", "10.0.0.1:77");
        check("10.0.0.1:5", "10.0.0.1:5");
        check("lo", "127.0.0.1:77");
        check_listens(listen.ip(), [127, 0, 0, 1].into()).unwrap_err();
        check_listens(listen.ip(), [192, 0, 2, 1].into()).unwrap();
        check(
            "0.0.0.0",
            "invalid --advertise-addr 0.0.0.0: other nodes must be able to reach it",
        );
        let any = "0.0.0.0:77".parse().unwrap();
        let towards = Some("127.0.0.1:1".parse().unwrap());
        assert_eq!(
            advertise("", any, towards).unwrap().to_string(),
            "127.0.0.1:77"
        );
    }
}
