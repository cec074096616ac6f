//! Finds the published ports whose clients the host's firewall would keep from the proxy.
//!
//! Rules of iptables, nftables and their front ends cannot be judged by reading them. So a stranger's SYN arrives at the
//! uplink, and a raw socket, which gets packets after the firewall, waits for it. The SYN has a TCP signature: the
//! program leaves it to the host's stack, and the proxy's socket drops it without an answer.

use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::{Duration, Instant};

use socket2::{Domain, Protocol, Socket, Type};

use swarmlet_netlink::Netlink;

use crate::host::Host;
use crate::layout::Ticks;
use crate::links::{self, Link, LinkAddress};
use crate::segment::{Injector, SYN, Segment};
use crate::{FrontAddress, Plan};

/// Reserved for documentation (RFC 5737), so no rule trusts it. Each check has another last byte, because rules
/// such as `ufw limit` block a client that connects often.
const STRANGER: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 0);

/// A new rule should be known before the next deployment.
const EVERY: Duration = Duration::from_secs(5);

/// More ports take turns.
const AT_ONCE: usize = 8;

/// The packet is there when the call returns, unless the kernel steers it to another processor.
const PATIENCE: Duration = Duration::from_millis(10);
const ATTEMPTS: usize = 2;

#[derive(Default)]
pub(crate) struct Firewall {
    ports: BTreeMap<(u16, Option<Ipv4Addr>), Checked>,
    checked_at: Option<Instant>,
    checks: u8,
}

#[derive(Default, Clone, Copy)]
struct Checked {
    at: Option<Instant>,
    is_blocked: bool,
}

impl Firewall {
    pub(crate) fn follow(&mut self, plan: &Plan) {
        let known = std::mem::take(&mut self.ports);
        for front in &plan.fronts {
            if let FrontAddress::Published { ip, port } = front.address {
                self.ports.insert(
                    (port, ip),
                    known.get(&(port, ip)).copied().unwrap_or_default(),
                );
            }
        }
    }

    pub(crate) fn blocked(&self) -> Vec<u16> {
        let blocked = self.ports.iter().filter(|(_, it)| it.is_blocked);
        let mut ports: Vec<_> = blocked.map(|((port, _), _)| *port).collect();
        ports.dedup();
        ports
    }

    /// Checks the ports that are due.
    pub(crate) fn check(
        &mut self,
        host: &Host,
        netlink: &Netlink,
        injector: &mut Injector,
    ) -> io::Result<()> {
        let is_due = self.checked_at.is_none_or(|at| at.elapsed() >= EVERY);
        let mut due: Vec<_> = self
            .ports
            .iter_mut()
            .filter(|(_, it)| is_due || it.at.is_none())
            .collect();
        if due.is_empty() {
            return Ok(());
        }
        self.checked_at = Some(Instant::now());
        due.sort_by_key(|(_, it)| it.at);
        let links = links::links(netlink)?;
        let outward = links::route_to(netlink, STRANGER)
            .unwrap_or_default()
            .devices;
        for (&(port, ip), checked) in due.into_iter().take(AT_ONCE) {
            *checked = Checked {
                at: self.checked_at,
                is_blocked: false,
            };
            let own = host.addresses.iter().filter(|it| {
                host.uplinks.contains_key(&it.device) && ip.is_none_or(|ip| ip == it.ip)
            });
            let Some(own) = own.min_by_key(|it| !outward.contains(&it.device)) else {
                continue;
            };
            self.checks = self.checks.wrapping_add(1);
            // The kernel may drop a packet whose answer would take another device.
            let client = if outward.contains(&own.device) {
                Some(STRANGER | Ipv4Addr::from_bits(self.checks.into()))
            } else {
                neighbour(own, host, self.checks)
            };
            if let Some((client, link)) = client.zip(links.iter().find(|it| it.index == own.device))
            {
                checked.is_blocked = !arrives(
                    injector,
                    netlink,
                    link,
                    client,
                    SocketAddrV4::new(own.ip, port),
                )?;
            }
        }
        Ok(())
    }
}

/// An address of the subnet that belongs to no node.
fn neighbour(own: &LinkAddress, host: &Host, turn: u8) -> Option<Ipv4Addr> {
    let (base, last) = (
        own.subnet().base.to_bits(),
        u32::MAX.checked_shr(own.prefix_len.into())?,
    );
    let all = (1..last)
        .rev()
        .map(|offset| Ipv4Addr::from_bits(base + offset));
    let free = all
        .filter(|ip| !host.ways.contains_key(ip) && host.addresses.iter().all(|it| it.ip != *ip));
    free.cycle().nth(turn.into())
}

fn arrives(
    injector: &mut Injector,
    netlink: &Netlink,
    link: &Link,
    client: Ipv4Addr,
    to: SocketAddrV4,
) -> io::Result<bool> {
    let mut socket = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::TCP))?;
    socket.bind(&SocketAddrV4::new(*to.ip(), 0).into())?;
    socket.connect(&SocketAddrV4::new(client, 0).into())?;
    socket.set_read_timeout(Some(PATIENCE))?;
    let seq = Ticks::now().0;
    let options = [&[1, 1, 19, 18][..], &[0; 16]].concat();
    let syn = Segment {
        from: SocketAddrV4::new(client, 0x8000 | seq as u16),
        to,
        seq,
        ack: 0,
        flags: SYN,
        options: &options,
    };
    for _ in 0..ATTEMPTS {
        injector.inject(netlink, &[syn.frame_at(link)])?;
        let (mut packet, sent) = ([0; 28], Instant::now());
        while socket.read(&mut packet).is_ok() {
            if packet[24..] == seq.to_be_bytes() {
                return Ok(true);
            }
            if sent.elapsed() > PATIENCE {
                break;
            }
        }
    }
    Ok(false)
}
