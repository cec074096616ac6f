//! Ends the connections whose end the program cannot see. It removes all others itself. Keeps idle ones known to
//! the network.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use crate::PORT;
use crate::census::Snapshot;
use crate::layout::{Flow, Label, Ticks, Tuple};
use crate::links::Link;
use crate::segment::{ACK, Segment};
use crate::store::Store;

/// As in Linux's connection tracking.
const IDLE: Duration = Duration::from_secs(5 * 24 * 3600);
/// One side has finished, and the other may still be computing its answer.
const HALF_CLOSED: Duration = Duration::from_secs(3600);
/// A living sender repeats its FIN, and a living client its SYN, at least every 120 s.
const UNREPEATED: Duration = Duration::from_secs(150);
/// The program writes and deletes the two entries of a connection within microseconds.
const ALONE: Duration = Duration::from_secs(2);
/// AWS forgets a connection after 350 s without a packet. This leaves time for a second keepalive.
pub(crate) const KEEPALIVE_AFTER: Duration = Duration::from_secs(120);

/// What connections depend on.
pub(crate) struct World<'a> {
    pub(crate) devices: &'a BTreeMap<u32, Link>,
    pub(crate) keepalive_after: Duration,
    /// With the time for which they have been silent.
    pub(crate) lost: &'a BTreeMap<Ipv4Addr, Duration>,
    /// The targets that lose their connections.
    pub(crate) fenced: &'a BTreeSet<u64>,
}

/// Returns the frames to inject.
///
/// `world` must be newer than `snapshot`, or the devices of new connections could be missing.
pub(crate) fn sweep(
    store: &mut Store,
    snapshot: &Snapshot,
    world: &World<'_>,
) -> io::Result<Vec<Vec<u8>>> {
    let mut frames = Vec::new();
    let now = snapshot.now;
    let flows: HashMap<Tuple, Flow> = snapshot.flows.iter().copied().collect();
    for (key, flow) in &snapshot.flows {
        let back = flow.to.flipped();
        let is_partner = |other: &Flow| other.to == key.flipped();
        match flows.get(&back).filter(|other| is_partner(other)) {
            Some(other)
                if flow.is_from_client() && is_dead([(key, flow), (&back, other)], world, now) =>
            {
                let directions = [(key, flow), (&back, other)];
                if is_unchanged(store, key, flow)? {
                    end(store, directions)?;
                    // An end that only waits sends nothing that the program could answer with a reset.
                    frames.extend(
                        directions
                            .iter()
                            .filter_map(|(key, it)| world.bare_ack(key, it.next as u32, it.ack)),
                    );
                }
            }
            Some(other) if needs_keepalive((key, flow), other, world, now) => {
                // The client's answer goes all the way to the target.
                frames.extend(world.bare_ack(&back, flow.ack.wrapping_sub(1), other.ack));
            }
            None if now.since(flow.data_at) > ALONE
                && !store.flows.get(&back)?.as_ref().is_some_and(is_partner)
                && is_unchanged(store, key, flow)? =>
            {
                store.flows.remove(key)?;
            }
            _ => {}
        }
    }
    // They do no harm, but every report would read them.
    for (key, opening) in &snapshot.openings {
        if now.since(opening.sent_at) > UNREPEATED && store.openings.get(key)? == Some(*opening) {
            store.openings.remove(key)?;
        }
    }
    // The rest is for the connections that begin between two sweeps.
    let crowded = store.flows.max_entries()? as usize / 10 * 9;
    store.set_crowded_at(if flows.len() > crowded { now.0 } else { 0 })?;
    Ok(frames)
}

impl World<'_> {
    /// `None` if the device has vanished.
    fn bare_ack(&self, key: &Tuple, seq: u32, ack: u32) -> Option<Vec<u8>> {
        let address = |ip: [u8; 4], port| SocketAddrV4::new(ip.into(), u16::from_be_bytes(port));
        let segment = Segment {
            from: address(key.source, key.source_port),
            to: address(key.destination, key.destination_port),
            seq,
            ack,
            flags: ACK,
            options: &[],
        };
        Some(segment.frame_at(self.devices.get(&key.device)?))
    }
}

/// Only the first host of a connection sends keepalives. They also keep a living connection from [`IDLE`].
fn needs_keepalive(
    (key, client): (&Tuple, &Flow),
    target: &Flow,
    world: &World<'_>,
    now: Ticks,
) -> bool {
    client.is_from_client()
        && peer_of(key, client).is_none()
        && [client, target]
            .iter()
            .all(|it| it.fin == 0 && now.since(it.seen_at) >= world.keepalive_after)
}

/// The peer from which the packets of an entry come, and this host's address in them.
pub(crate) fn peer_of(key: &Tuple, flow: &Flow) -> Option<(Ipv4Addr, Ipv4Addr)> {
    let is_from_peer = flow.flags & Flow::FROM_UPLINK != 0
        && (!flow.is_from_client() || key.destination_port == PORT.to_be_bytes());
    is_from_peer.then(|| (key.source.into(), key.destination.into()))
}

fn is_dead(directions: [(&Tuple, &Flow); 2], world: &World<'_>, now: Ticks) -> bool {
    let is_cut = |(key, flow): &(&Tuple, &Flow)| {
        let silence = peer_of(key, flow).and_then(|(peer, _)| world.lost.get(&peer));
        !world.devices.contains_key(&key.device)
            || silence.is_some_and(|&span| now.since(flow.seen_at) >= span)
    };
    let [(_, a), (_, b)] = directions;
    let is_finished =
        |own: &Flow, other: &Flow| other.ack.wrapping_sub(own.fin_end).cast_signed() >= 0;
    let limit = match (a.fin != 0, b.fin != 0) {
        (false, false) => IDLE,
        (true, false) if is_finished(a, b) => HALF_CLOSED,
        (false, true) if is_finished(b, a) => HALF_CLOSED,
        _ => UNREPEATED,
    };
    // Keepalives count as packets of the target, so only the client shows whether it is still there.
    directions.iter().any(is_cut)
        || world.fenced.contains(&a.target)
        || now.since(a.seen_at) > IDLE
        || now.since(a.seen_at).min(now.since(b.seen_at)) > limit
}

/// Whether the key still belongs to the same connection.
fn is_unchanged(store: &Store, key: &Tuple, flow: &Flow) -> io::Result<bool> {
    Ok(store
        .flows
        .get(key)?
        .is_some_and(|current| (current.to, current.first) == (flow.to, flow.first)))
}

/// Like `finish` of the program, but the next packet is answered with a reset. The client's direction comes first.
fn end(store: &mut Store, directions: [(&Tuple, &Flow); 2]) -> io::Result<()> {
    let [(client_key, client), (target_key, target)] = directions;
    for (key, flow) in directions {
        store.closed.set(
            key,
            &Flow {
                flags: flow.flags | Flow::BROKEN,
                ..*flow
            },
        )?;
    }
    if !store.flows.remove(client_key)? {
        return Ok(());
    }
    store.flows.remove(target_key)?;
    // Not in the tally: a system call cannot add to it atomically.
    let Some(&label) = store.labels.written().get(&client.target) else {
        return Ok(());
    };
    let swept = Label {
        swept_in: label.swept_in + client.bytes(),
        swept_out: label.swept_out + target.bytes(),
        ..label
    };
    store.labels.set(client.target, swept)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: [u8; 4] = [192, 168, 0, 2];

    /// A container's connection to a peer, whose last packets were at time 0.
    fn is_dead_after(
        seconds: u32,
        change: impl Fn(&mut Flow, &mut Flow),
        devices: &[u32],
        lost: &[[u8; 4]],
    ) -> bool {
        let client_key = Tuple {
            device: 10,
            ..Tuple::default()
        };
        let target_key = Tuple {
            source: PEER,
            device: 2,
            ..Tuple::default()
        };
        let mut client = Flow {
            flags: Flow::FROM_CLIENT,
            ..Flow::default()
        };
        let mut target = Flow {
            flags: Flow::FROM_UPLINK,
            ..Flow::default()
        };
        change(&mut client, &mut target);
        let world = World {
            devices: &devices.iter().map(|&it| (it, Link::default())).collect(),
            keepalive_after: KEEPALIVE_AFTER,
            fenced: &BTreeSet::new(),
            lost: &lost
                .iter()
                .map(|&peer| (peer.into(), Duration::from_secs(30)))
                .collect(),
        };
        is_dead(
            [(&client_key, &client), (&target_key, &target)],
            &world,
            Ticks(seconds * 954),
        )
    }

    #[track_caller]
    fn check_limit(seconds: u32, change: impl Fn(&mut Flow, &mut Flow)) {
        assert!(!is_dead_after(
            seconds - seconds / 100,
            &change,
            &[2, 10],
            &[]
        ));
        assert!(is_dead_after(seconds + 1, &change, &[2, 10], &[]));
    }

    #[test]
    fn silence_ends_a_connection_sooner_the_further_it_has_closed() {
        check_limit(5 * 24 * 3600, |_, _| {});
        check_limit(3600, |client, target| {
            (client.fin, client.fin_end, target.ack) = (1, 8, 8)
        });
        check_limit(150, |client, target| {
            (client.fin, client.fin_end, target.ack) = (1, 8, 7)
        });
        check_limit(150, |client, target| (client.fin, target.fin) = (1, 1));
        check_limit(250, |client, target| {
            (client.fin, target.fin, target.seen_at) = (1, 1, 100 * 954)
        });
    }

    #[test]
    fn a_connection_ends_with_its_device_or_its_peer() {
        assert!(is_dead_after(0, |_, _| {}, &[2], &[]));
        assert!(is_dead_after(31, |_, _| {}, &[2, 10], &[PEER]));
        assert!(!is_dead_after(31, |_, _| {}, &[2, 10], &[[192, 168, 0, 3]]));
        // Only the probes are lost.
        assert!(!is_dead_after(
            31,
            |_, target| target.seen_at = 20 * 954,
            &[2, 10],
            &[PEER]
        ));
    }
}
