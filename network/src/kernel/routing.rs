//! Creates, removes and lists the kernel's routes and policy rules for containers.

use std::collections::BTreeSet;
use std::io;
use std::net::Ipv4Addr;

use rustix::io::Errno;
use rustix::net::AddressFamily;
use swarmlet_bpf::Range;
use swarmlet_netlink::{CREATE, DUMP, EXCLUSIVE, Netlink, attribute, encode, number_attribute};

use super::object::{Object, PRIORITY, TABLE};

// linux/rtnetlink.h
const RTM_NEWROUTE: u16 = 24;
const RTM_DELROUTE: u16 = 25;
const RTM_GETROUTE: u16 = 26;
const RTA_DST: u16 = 1;
const RTA_OIF: u16 = 4;
const RTN_LOCAL: u8 = 2;
const RTN_THROW: u8 = 9;
const RT_SCOPE_UNIVERSE: u8 = 0;
const RT_SCOPE_HOST: u8 = 254;
/// systemd-networkd removes the rules and routes of others when it starts, but not those that the
/// kernel has created.
const RTPROT_KERNEL: u8 = 2;
/// The number of `lo` in each network namespace.
const LOOPBACK: u32 = 1;

// linux/fib_rules.h
const RTM_NEWRULE: u16 = 32;
const RTM_DELRULE: u16 = 33;
const RTM_GETRULE: u16 = 34;
const FRA_IIFNAME: u16 = 3;
const FRA_PRIORITY: u16 = 6;
const FRA_PROTOCOL: u16 = 21;
const FR_ACT_TO_TBL: u8 = 1;

/// `RTA_TABLE` and `FRA_TABLE`. The headers of routes and rules have room only for tables below 256.
const ATTRIBUTE_TABLE: u16 = 15;
/// Both headers have this length.
const ROUTE_HEADER_LEN: usize = 12;

/// A connection to the kernel's routing tables.
#[derive(Debug)]
pub(super) struct RoutingTables(Netlink);

impl RoutingTables {
    pub(super) fn open() -> io::Result<Self> {
        Netlink::route().map(Self)
    }

    /// Returns whether the object was missing.
    pub(super) fn create(&self, object: &Object) -> io::Result<bool> {
        let message = match object {
            Object::Rule { .. } => RTM_NEWRULE,
            Object::Direct(_) | Object::Steered(_) => RTM_NEWROUTE,
        };
        match self
            .0
            .command(message, CREATE | EXCLUSIVE, &request(object))
        {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Removes the object if it exists.
    pub(super) fn remove(&self, object: &Object) -> io::Result<()> {
        let message = match object {
            Object::Rule { .. } => RTM_DELRULE,
            Object::Direct(_) | Object::Steered(_) => RTM_DELROUTE,
        };
        match self.0.command(message, 0, &request(object)) {
            // No such route, no such rule.
            Err(error)
                if [Errno::SRCH, Errno::NOENT]
                    .iter()
                    .any(|missing| error.raw_os_error() == Some(missing.raw_os_error())) =>
            {
                Ok(())
            }
            result => result,
        }
    }

    /// Everything that a process of this program has created in this network namespace.
    pub(super) fn list(&self) -> io::Result<BTreeSet<Object>> {
        let all = header(0, [0; 3]);
        let rules = self.0.query(RTM_GETRULE, DUMP, &all, parse_rule)?;
        let routes = self.0.query(RTM_GETROUTE, DUMP, &all, parse_route)?;
        Ok(rules.into_iter().chain(routes).collect())
    }
}

/// `struct rtmsg` with its protocol, scope and type, or `struct fib_rule_hdr` with its action in the place of the type.
fn header(prefix: u8, [protocol, scope, kind]: [u8; 3]) -> Vec<u8> {
    let family = AddressFamily::INET.as_raw() as u8;
    vec![family, prefix, 0, 0, 0, protocol, scope, kind, 0, 0, 0, 0]
}

fn request(object: &Object) -> Vec<u8> {
    let mut parts = match object {
        Object::Rule { interface } => vec![
            header(0, [0, 0, FR_ACT_TO_TBL]),
            encode(FRA_IIFNAME, &[interface.as_bytes(), &[0]].concat()),
            encode(FRA_PRIORITY, &PRIORITY.to_ne_bytes()),
            encode(FRA_PROTOCOL, &[RTPROT_KERNEL]),
        ],
        Object::Steered(range) => vec![
            header(range.prefix, [RTPROT_KERNEL, RT_SCOPE_HOST, RTN_LOCAL]),
            encode(RTA_DST, &range.base.octets()),
            encode(RTA_OIF, &LOOPBACK.to_ne_bytes()),
        ],
        Object::Direct(address) => vec![
            header(32, [RTPROT_KERNEL, RT_SCOPE_UNIVERSE, RTN_THROW]),
            encode(RTA_DST, &address.octets()),
        ],
    };
    parts.push(encode(ATTRIBUTE_TABLE, &TABLE.to_ne_bytes()));
    parts.concat()
}

/// The header and the attributes of a route or rule in this program's table; `None` for all others.
fn in_table(body: &[u8]) -> Option<(&[u8; ROUTE_HEADER_LEN], &[u8])> {
    let (header, attributes) = body.split_first_chunk()?;
    (number_attribute(attributes, ATTRIBUTE_TABLE)? == TABLE).then_some((header, attributes))
}

fn parse_rule(body: &[u8]) -> Option<Object> {
    let (_, attributes) = in_table(body)?;
    let interface = attribute(attributes, FRA_IIFNAME)?.strip_suffix(&[0])?;
    (number_attribute(attributes, FRA_PRIORITY)? == PRIORITY).then_some(Object::Rule {
        interface: String::from_utf8(interface.to_vec()).ok()?,
    })
}

fn parse_route(body: &[u8]) -> Option<Object> {
    let (&[_, prefix, _, _, _, protocol, _, route_type, ..], attributes) = in_table(body)?;
    let base = Ipv4Addr::from(*attribute(attributes, RTA_DST)?.first_chunk::<4>()?);
    match (protocol, route_type) {
        (RTPROT_KERNEL, RTN_LOCAL) => Some(Object::Steered(Range { base, prefix })),
        (RTPROT_KERNEL, RTN_THROW) => Some(Object::Direct(base)),
        _ => None,
    }
}
