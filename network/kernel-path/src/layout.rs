//! The keys and values of the maps. program/maps.h has the same structures, and explains their fields.

use std::net::Ipv4Addr;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// A program continues only with maps of its version. Raising it ends all connections during the upgrade.
pub(crate) const VERSION: u32 = 1;

/// In network order.
pub(crate) type Ip = [u8; 4];
/// In network order.
pub(crate) type Port = [u8; 2];

pub(crate) const MAX_ADDRESSES: usize = 4096;
pub(crate) const MAX_UPLINKS: usize = 256;
pub(crate) const MAX_CONTAINERS: usize = 1 << 16;
pub(crate) const MAX_OPEN_PORTS: usize = 1 << 17;
pub(crate) const MAX_PUBLISHED: usize = 1 << 14;
pub(crate) const MAX_FRONTS: usize = 1 << 14;
// These are half of their maps, which also contain the entries of the previous plan for a while.
pub(crate) const MAX_NETWORKS: usize = 4096;
pub(crate) const MAX_PEERS: usize = 2048;
pub(crate) const MAX_TURNS: usize = 1 << 16;
pub(crate) const MAX_TARGETS: usize = 1 << 14;

macro_rules! plain {
    ($(struct $name:ident { $($field:ident: $type:ty,)* })*) => {$(
        #[repr(C)]
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub(crate) struct $name { $(pub(crate) $field: $type,)* }

        const _: () = {
            const fn size_of_plain<T: aya::Pod>() -> usize {
                size_of::<T>()
            }
            assert!(size_of::<$name>() == 0 $(+ size_of_plain::<$type>())*);
        };

        // SAFETY: the assertion shows that all fields are plain, and that there is no padding.
        unsafe impl aya::Pod for $name {}
    )*};
}

plain! {
    struct Settings { key: [u8; 16], has_key: u32, crowded_at: u32, }
    struct Address { ip: Ip, port: Port, zero: u16, }
    struct Prefix { len: u32, ip: Ip, }
    struct Peer { source: Ip, device: u32, mss: u16, is_reachable: u16, }
    struct Container { network: Ip, host: Ip, device: u32, }
    struct Front { cursor: u64, schedule: u64, turns: u32, targets: u32, network: Ip, has_remote: u32, }
    struct TurnKey { schedule: u64, index: u64, }
    struct Turn { target: u64, host: Ip, device: u32, address: Address, }
    struct Label { swept_in: u64, swept_out: u64, name: [[u8; 16]; 15], }
    struct Tuple { source: Ip, destination: Ip, source_port: Port, destination_port: Port, device: u32, }
    struct Flow {
        to: Tuple, target: u64, next: u64, first: u32, ack: u32, fin_end: u32, seen_at: u32, data_at: u32,
        flags: u16, fin: u16,
    }
    struct Opening { to: Tuple, target: u64, state: u32, sent_at: u32, rest: [u64; 13], }
    struct EjectionKey { target: u64, port: u64, }
    struct Ejection { at: u32, span: u32, }
    struct Tally { connected: u64, failed: u64, bytes_in: u64, bytes_out: u64, }
    struct Answer { signed_at: u32, any_at: u32, }
}

/// The indexes of the map `counters`.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Counter {
    Opened,
    Retried,
    FullSyn,
    FullMap,
    Rejected,
}

impl Address {
    pub(crate) fn new(ip: Ipv4Addr, port: u16) -> Self {
        Self {
            ip: ip.octets(),
            port: port.to_be_bytes(),
            zero: 0,
        }
    }
}

impl Tuple {
    pub(crate) fn flipped(self) -> Self {
        Self {
            source: self.destination,
            destination: self.source,
            source_port: self.destination_port,
            destination_port: self.source_port,
            device: self.device,
        }
    }
}

impl Flow {
    pub(crate) const FROM_CLIENT: u16 = 1;
    pub(crate) const FROM_UPLINK: u16 = 2;
    pub(crate) const BROKEN: u16 = 8;
    pub(crate) const SPOKE_LAST: u16 = 16;

    pub(crate) fn is_from_client(&self) -> bool {
        self.flags & Self::FROM_CLIENT != 0
    }

    pub(crate) fn awaits_answer(&self) -> bool {
        self.is_from_client() && self.flags & Self::SPOKE_LAST != 0
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.next
            .saturating_sub(u64::from(self.first) + u64::from(self.fin != 0))
    }
}

impl Opening {
    const WITH_STACK: u32 = 3;
    /// `OPENING_SPAN` of the program, which may still accept an ACK that it has begun to handle.
    const SPAN: Duration = Duration::from_secs(16);

    pub(crate) fn is_alive(&self, now: Ticks) -> bool {
        self.state != Self::WITH_STACK && now.since(self.sent_at) < Self::SPAN
    }
}

/// A time of the program's clock, which wraps after 52 days.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Ticks(pub(crate) u32);

impl Ticks {
    const SHIFT: u32 = 20;
    /// The program goes on while its maps are read, so entries may be this much newer than a reading of the clock.
    const MAX_AHEAD: u32 = 1 << 20;

    pub(crate) fn now() -> Self {
        let now = clock_gettime(ClockId::MonotonicCoarse);
        Self(((now.tv_sec * 1_000_000_000 + now.tv_nsec) >> Self::SHIFT) as u32)
    }

    pub(crate) fn since(self, at: u32) -> Duration {
        if at.wrapping_sub(self.0) < Self::MAX_AHEAD {
            return Duration::ZERO;
        }
        Self::duration(self.0.wrapping_sub(at))
    }

    pub(crate) fn duration(ticks: u32) -> Duration {
        Duration::from_nanos(u64::from(ticks) << Self::SHIFT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_survive_the_wrap_of_the_clock() {
        assert_eq!(Ticks(500).since(u32::MAX - 499), Ticks::duration(1000));
        assert_eq!(Ticks(u32::MAX).since(3), Duration::ZERO);
        assert_eq!(Ticks(7).since(9), Duration::ZERO);
        assert_eq!(Ticks::duration(954).as_millis(), 1000);
    }
}
