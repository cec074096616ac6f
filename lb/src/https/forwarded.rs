//! What trusted proxies say about a client. Pure.

use std::net::{IpAddr, SocketAddr};

use crate::framing::{Fields, Name};

/// The last address on the way of a request that is not a trusted proxy. The client may have written all earlier ones.
/// `None` if a trusted proxy has written something that is no address.
pub(super) fn client(
    headers: &Fields,
    peer: IpAddr,
    trusts: impl Fn(IpAddr) -> bool,
) -> Option<IpAddr> {
    if !trusts(peer) {
        return Some(peer);
    }
    let mut last = peer;
    for element in headers.elements(Name::ForwardedFor).rev() {
        last = address(element)?;
        if !trusts(last) {
            break;
        }
    }
    Some(last)
}

/// Whether the client has used HTTPS; `None` if the proxy does not say.
pub(super) fn is_https(headers: &Fields) -> Option<bool> {
    let last = headers.elements(Name::ForwardedProto).next_back()?;
    Some(last.eq_ignore_ascii_case(b"https") || last.eq_ignore_ascii_case(b"wss"))
}

/// An Application Load Balancer can append the client's port.
fn address(element: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(element).ok()?;
    let bare = text.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    let with_port = || text.parse::<SocketAddr>().ok().map(|it| it.ip());
    bare.unwrap_or(text).parse().ok().or_else(with_port)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use proptest::prelude::*;

    use super::*;

    const PROXY: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));

    fn check(peer: IpAddr, lines: &str) -> Option<IpAddr> {
        let line = |text| (Name::ForwardedFor, text);
        client(&lines.lines().map(line).collect(), peer, |it| it == PROXY)
    }

    #[test]
    fn an_unreadable_address_is_not_replaced_by_another_one() {
        assert_eq!(check(PROXY, "192.0.2.1, unknown"), None);
        assert_eq!(check(PROXY, "192.0.2.1,"), None);
        assert_eq!(check(PROXY, ""), Some(PROXY));
    }

    proptest! {
        #[test]
        fn a_client_cannot_choose_its_address(
            forged in "[ -~é\n]{0,40}|[0-9.,]{0,20}|192\\.0\\.2\\.1",
            separator in ",|, |\n",
            real: IpAddr,
            port: Option<u16>,
            hops in 0..3_usize,
        ) {
            prop_assume!(real != PROXY);
            let written = port.map_or(real.to_string(), |port| SocketAddr::new(real, port).to_string());
            let proxies = format!("{separator}{PROXY}").repeat(hops);
            prop_assert_eq!(check(PROXY, &format!("{forged}{separator}{written}{proxies}")), Some(real));
            prop_assert_eq!(check(real, &forged), Some(real));
        }
    }
}
