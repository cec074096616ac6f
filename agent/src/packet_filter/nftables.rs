//! Replaces a table of nftables through netlink.
//!
//! Hosts need not have the program `nft`, and `iptables` has no sets. A separate table also survives a restart of Docker
//! and a reload of ufw or firewalld. The constants are those of linux/netfilter/nf_tables.h.

use std::io;

use swarmlet_netlink::{APPEND, CREATE, DUMP, Netlink, encode};

const SUBSYSTEM: u16 = 10;
const BATCH_BEGIN: u16 = 16;
const BATCH_END: u16 = 17;
const NEW_TABLE: u16 = 0;
const DELETE_TABLE: u16 = 2;
const NEW_CHAIN: u16 = 3;
const NEW_RULE: u16 = 6;
const GET_RULE: u16 = 7;
const DELETE_RULE: u16 = 8;
const NEW_SET: u16 = 9;
const NEW_ELEMENTS: u16 = 12;

/// The header of a request for the family `inet`, which sees IPv4 and IPv6.
const INET: [u8; 4] = [1, 0, 0, 0];

/// Before connection tracking, and so before the engine translates the address of a task port.
const PRIORITY: i32 = -300;

/// The kernel numbers the sets that belong to a rule.
const ANONYMOUS_SET: &str = "__set%d";

/// The length of an attribute has 16 bits.
const ELEMENTS_PER_REQUEST: usize = 1000;

/// A chain and its rules. The first chain of a table sees each packet that arrives, before it is routed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Chain {
    pub(super) name: &'static str,
    pub(super) rules: Vec<Vec<Expression>>,
}

/// A step of a rule. A load fills the only register, and a test that fails ends the rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Expression {
    LoadFamily,
    LoadProtocol,
    LoadInputInterface,
    /// Offset and length in the IP header.
    LoadNetwork(u32, u32),
    /// Offset and length in the TCP or UDP header.
    LoadTransport(u32, u32),
    /// The type of the route to the destination, in the byte order of the host.
    LoadRouteType,
    LoadRouteInterface,
    Mask(Vec<u8>),
    /// Compares the first bytes of the register.
    Is(Vec<u8>),
    IsNot(Vec<u8>),
    /// Ports, IPv4 addresses or IPv6 addresses. There must be at least one.
    IsIn(Vec<Vec<u8>>),
    Accept,
    Drop,
    Jump(&'static str),
}

/// A table in the kernel.
pub(super) struct Table {
    socket: Netlink,
    name: String,
}

/// The requests of one transaction.
struct Transaction<'a> {
    table: &'a str,
    requests: Vec<(u16, u16, Vec<u8>)>,
}

impl Table {
    pub(super) fn open(name: String) -> io::Result<Self> {
        let socket = Netlink::netfilter()?;
        Ok(Self { socket, name })
    }

    /// Replaces all rules in one step: each packet meets either the old ones or the new ones.
    pub(super) fn replace(&self, chains: &[Chain]) -> io::Result<()> {
        let mut transaction = Transaction::begin(&self.name);
        for (position, chain) in chains.iter().enumerate() {
            let mut attributes = vec![text(3, chain.name)];
            if position == 0 {
                let hook = [number(1, 0), number(2, PRIORITY.cast_unsigned())];
                attributes.extend([nested(4, &hook), text(7, "filter")]);
            }
            transaction.add(NEW_CHAIN, CREATE, &attributes);
        }
        transaction.add(DELETE_RULE, 0, &[]);
        for chain in chains {
            for rule in &chain.rules {
                let steps = Vec::from_iter(rule.iter().map(|step| transaction.expression(step)));
                let attributes = [text(2, chain.name), nested(4, &steps)];
                transaction.add(NEW_RULE, CREATE | APPEND, &attributes);
            }
        }
        transaction.commit(&self.socket)
    }

    /// Succeeds if the table does not exist.
    pub(super) fn remove(&self) -> io::Result<()> {
        let mut transaction = Transaction::begin(&self.name);
        transaction.add(DELETE_TABLE, 0, &[]);
        transaction.commit(&self.socket)
    }

    pub(super) fn count_rules(&self) -> io::Result<usize> {
        let body = [&INET[..], &text(1, &self.name)].concat();
        let kind = SUBSYSTEM << 8 | GET_RULE;
        Ok(self.socket.query(kind, DUMP, &body, |_| Some(()))?.len())
    }
}

impl<'a> Transaction<'a> {
    /// Starts a batch of changes to `table`, and creates the table if it does not exist.
    fn begin(table: &'a str) -> Self {
        let requests = vec![boundary(BATCH_BEGIN)];
        let mut transaction = Self { table, requests };
        transaction.add(NEW_TABLE, CREATE, &[]);
        transaction
    }

    /// The first attribute of every kind of request is the name of the table.
    fn add(&mut self, kind: u16, flags: u16, attributes: &[Vec<u8>]) {
        let body = [&INET[..], &text(1, self.table), &attributes.concat()].concat();
        self.requests.push((SUBSYSTEM << 8 | kind, flags, body));
    }

    fn commit(mut self, socket: &Netlink) -> io::Result<()> {
        self.requests.push(boundary(BATCH_END));
        socket.batch(&self.requests)
    }

    /// Returns the number of the set within this transaction.
    fn add_set(&mut self, keys: &[Vec<u8>]) -> u32 {
        const ANONYMOUS_AND_CONSTANT: u32 = 3;
        let (id, key_len) = (self.requests.len() as u32, keys.first().map_or(0, Vec::len));
        // Only `nft` reads the type, to print the keys.
        let key_type = match key_len {
            4 => 7,
            16 => 8,
            _ => 13,
        };
        let set = [
            text(2, ANONYMOUS_SET),
            number(3, ANONYMOUS_AND_CONSTANT),
            number(4, key_type),
            number(5, key_len as u32),
            nested(9, &[number(1, keys.len() as u32)]),
            number(10, id),
        ];
        self.add(NEW_SET, CREATE, &set);
        for part in keys.chunks(ELEMENTS_PER_REQUEST) {
            let elements = Vec::from_iter(part.iter().map(|key| nested(1, &[value(1, key)])));
            let list = [text(2, ANONYMOUS_SET), nested(3, &elements), number(4, id)];
            self.add(NEW_ELEMENTS, CREATE, &list);
        }
        id
    }

    fn expression(&mut self, expression: &Expression) -> Vec<u8> {
        const REGISTER: u32 = 1;
        const BY_DESTINATION: u32 = 2;
        let register = number(1, REGISTER);
        let verdict = |code: i32, chain: Option<&str>| {
            let mut verdict = vec![number(1, code.cast_unsigned())];
            verdict.extend(chain.map(|chain| text(2, chain)));
            vec![number(1, 0), nested(2, &[nested(2, &verdict)])]
        };
        let payload = |base, offset, len| {
            vec![
                register.clone(),
                number(2, base),
                number(3, offset),
                number(4, len),
            ]
        };
        let route = |result| {
            vec![
                register.clone(),
                number(2, result),
                number(3, BY_DESTINATION),
            ]
        };
        let (name, attributes) = match expression {
            Expression::LoadFamily => ("meta", vec![register, number(2, 15)]),
            Expression::LoadProtocol => ("meta", vec![register, number(2, 16)]),
            Expression::LoadInputInterface => ("meta", vec![register, number(2, 6)]),
            Expression::LoadNetwork(offset, len) => ("payload", payload(1, *offset, *len)),
            Expression::LoadTransport(offset, len) => ("payload", payload(2, *offset, *len)),
            Expression::LoadRouteType => ("fib", route(3)),
            Expression::LoadRouteInterface => ("fib", route(2)),
            Expression::Mask(mask) => {
                let (len, zeros) = (number(3, mask.len() as u32), vec![0; mask.len()]);
                let attributes = [
                    register,
                    number(2, REGISTER),
                    len,
                    value(4, mask),
                    value(5, &zeros),
                ];
                ("bitwise", attributes.to_vec())
            }
            Expression::Is(bytes) => ("cmp", vec![register, number(2, 0), value(3, bytes)]),
            Expression::IsNot(bytes) => ("cmp", vec![register, number(2, 1), value(3, bytes)]),
            Expression::IsIn(keys) => {
                let id = number(4, self.add_set(keys));
                (
                    "lookup",
                    vec![text(1, ANONYMOUS_SET), number(2, REGISTER), id],
                )
            }
            Expression::Accept => ("immediate", verdict(1, None)),
            Expression::Drop => ("immediate", verdict(0, None)),
            Expression::Jump(chain) => ("immediate", verdict(-3, Some(chain))),
        };
        nested(1, &[text(1, name), nested(2, &attributes)])
    }
}

fn boundary(kind: u16) -> (u16, u16, Vec<u8>) {
    (kind, 0, [[0, 0], SUBSYSTEM.to_be_bytes()].concat())
}

fn number(kind: u16, number: u32) -> Vec<u8> {
    encode(kind, &number.to_be_bytes())
}

fn text(kind: u16, text: &str) -> Vec<u8> {
    encode(kind, &[text.as_bytes(), &[0]].concat())
}

fn value(kind: u16, bytes: &[u8]) -> Vec<u8> {
    nested(kind, &[encode(1, bytes)])
}

fn nested(kind: u16, attributes: &[Vec<u8>]) -> Vec<u8> {
    const IS_NESTED: u16 = 0x8000;
    encode(kind | IS_NESTED, &attributes.concat())
}
