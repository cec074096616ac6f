//! The numbers by which maps know fronts and targets, and the way back to their names.
//!
//! The numbers are hashes, so every daemon finds the same ones, and a number never passes to another target.

use std::hash::Hasher;
use std::net::Ipv4Addr;

use crate::layout::Label;
use crate::{FrontAddress, Place, Target};

/// A label names no more ports of a service address.
const MAX_PORTS: usize = 32;

/// SipHash-2-4, which the program computes as well. `DefaultHasher` may change between releases of Rust.
pub(crate) fn sip_hash(key: [u8; 16], bytes: &[u8]) -> u64 {
    let key = u128::from_le_bytes(key);
    #[expect(deprecated, reason = "the replacement does not promise this algorithm")]
    let mut hasher = std::hash::SipHasher::new_with_keys(key as u64, (key >> 64) as u64);
    hasher.write(bytes);
    hasher.finish()
}

/// Never 0, and never the address of a peer, which has a cursor too.
pub(crate) fn number(bytes: &[u8]) -> u64 {
    sip_hash([0; 16], bytes) | 1 << 63
}

pub(crate) fn front_number(front: &FrontAddress) -> u64 {
    number(&encode(front, usize::MAX))
}

pub(crate) fn target_number(front_number: u64, target: &Target) -> u64 {
    let (ip, port) = match target.place {
        Place::Container(ip) => (Some(ip), 0),
        Place::Published { host, task_port } => (host, task_port),
    };
    let ip = ip.unwrap_or(Ipv4Addr::UNSPECIFIED).octets();
    number(
        &[
            &front_number.to_be_bytes()[..],
            &ip,
            &port.to_be_bytes(),
            target.id.as_bytes(),
        ]
        .concat(),
    )
}

impl Label {
    /// Keeps at least 170 bytes of the id.
    pub(crate) fn new(front: &FrontAddress, id: &str) -> Self {
        let mut label = Self::default();
        let bytes = encode(front, MAX_PORTS).into_iter().chain(id.bytes());
        for (place, byte) in label.name.as_flattened_mut().iter_mut().zip(bytes) {
            *place = byte;
        }
        label
    }

    pub(crate) fn names(&self) -> Option<(FrontAddress, String)> {
        let (&[kind, a, b, c, d, count], rest) = self.name.as_flattened().split_first_chunk()?;
        let (ports, id) = rest.split_at_checked(2 * usize::from(count))?;
        let ip = Ipv4Addr::new(a, b, c, d);
        let open: Vec<u16> = ports
            .as_chunks()
            .0
            .iter()
            .map(|&port| u16::from_be_bytes(port))
            .collect();
        let front = match kind {
            0 | 1 => FrontAddress::Published {
                ip: (kind == 1).then_some(ip),
                port: *open.first()?,
            },
            _ => FrontAddress::Service { ip, open },
        };
        Some((
            front,
            String::from_utf8_lossy(id)
                .trim_end_matches('\0')
                .to_owned(),
        ))
    }
}

fn encode(front: &FrontAddress, max_ports: usize) -> Vec<u8> {
    let (kind, ip, ports) = match front {
        FrontAddress::Published { ip: None, port } => (0, Ipv4Addr::UNSPECIFIED, &[*port][..]),
        FrontAddress::Published { ip: Some(ip), port } => (1, *ip, &[*port][..]),
        FrontAddress::Service { ip, open } => (2, *ip, &open[..open.len().min(max_ports)]),
    };
    let mut bytes = [&[kind][..], &ip.octets(), &[ports.len() as u8]].concat();
    bytes.extend(ports.iter().flat_map(|port| port.to_be_bytes()));
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_give_their_names_back() {
        let ip = Ipv4Addr::new(10, 0, 0, 9);
        for front in [
            FrontAddress::Published { ip: None, port: 80 },
            FrontAddress::Published {
                ip: Some(ip),
                port: 443,
            },
            FrontAddress::Service {
                ip,
                open: vec![0, 5432],
            },
        ] {
            assert_eq!(
                Label::new(&front, "task1").names(),
                Some((front, "task1".to_owned()))
            );
        }
    }

    #[test]
    fn the_hash_has_the_value_of_the_paper() {
        let key = std::array::from_fn(|index| index as u8);
        assert_eq!(sip_hash(key, &key[..15]), 0xa129_ca61_49be_45e5);
    }
}
