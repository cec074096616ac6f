// SPDX-License-Identifier: MIT OR GPL-2.0-only
// Chooses the target and the source port of a connection.
#pragma once

#include "option.h"

// Drawing again keeps the other targets even. It finds no light target among heavy ejected ones, so a search follows.
#define MAX_DRAWS 8
#define MAX_SEARCHED 64
#define MAX_PORTS_TRIED 16
#define PORTS (65535 - PROBE_PORT)
// Firewalls between hosts get this time to forget a connection. The cursor returns to a port much later, unless there
// are 60,000 new connections a second.
#define PORT_REST SECOND
// A handshake is forgotten this long after its last SYN.
#define OPENING_SPAN (15 * SECOND)
// Trying again costs a client microseconds after a refusal, but a second after silence.
#define REFUSED_SPAN (2 * SECOND)
#define SILENT_SPAN (5 * SECOND)
// One connection tries a target after its ejection. The others wait until it has been answered or repeated.
#define TRIAL_SPAN (3 * SECOND / 2)

INLINE void eject(__u64 target, __be16 port, __u32 now, __u32 span)
{
	struct ejection_key key = { target, port };
	struct ejection ejection = { now, span };
	bpf_map_update_elem(&ejections, &key, &ejection, BPF_ANY);
	struct tally *tally = bpf_map_lookup_elem(&tallies, &target);
	if (tally)
		__sync_fetch_and_add(&tally->failed, 1);
}

INLINE void acquit(__u64 target, __be16 port)
{
	struct ejection_key key = { target, port };
	// A lookup takes no lock, unlike a deletion.
	if (bpf_map_lookup_elem(&ejections, &key))
		bpf_map_delete_elem(&ejections, &key);
	struct tally *tally = bpf_map_lookup_elem(&tallies, &target);
	if (tally)
		__sync_fetch_and_add(&tally->connected, 1);
}

// Copies a turn of a schedule. Returns whether its target can be tried.
VERIFIED_ONCE int take(struct __sk_buff *skb, __u64 schedule, __u32 index, __u32 port, struct turn *turn)
{
	struct turn_key key = { schedule, index };
	struct turn *found = bpf_map_lookup_elem(&turns, &key);
	if (!turn || !found)
		return false;
	*turn = *found;
	if (!turn->host && !exists(skb, turn->device))
		return false;
	struct ejection_key ejected = { turn->target, port };
	struct ejection *ejection = bpf_map_lookup_elem(&ejections, &ejected);
	if (!ejection)
		return true;
	__u32 now = ticks();
	if (is_recent(now, ejection->at, ejection->span))
		return false;
	*ejection = (struct ejection){ now, TRIAL_SPAN };
	return true;
}

// Takes the next turn whose target is not ejected. Returns whether there is one.
VERIFIED_ONCE int choose(struct __sk_buff *skb, const struct front *front, __u32 port, struct turn *turn)
{
	if (!front || !turn)
		return false;
	__u64 id = front->cursor;
	__u64 *cursor = bpf_map_lookup_elem(&cursors, &id);
	if (!cursor)
		return false;
#pragma nounroll
	for (int i = 0; i < MAX_DRAWS; i++)
		if (take(skb, front->schedule, __sync_fetch_and_add(cursor, 1) % front->turns, port, turn))
			return true;
	__u32 start = bpf_get_prandom_u32() >> 1;
#pragma nounroll
	for (__u32 i = 0; i < MAX_SEARCHED && i < front->targets; i++)
		if (take(skb, front->schedule, front->turns + (start + i) % front->targets, port, turn))
			return true;
	return false;
}

// Reserves the key of the answers to `to`. Returns whether it was free.
VERIFIED_ONCE int reserve(const struct tuple *client, const struct tuple *to, __u32 now, __u32 is_remote)
{
	if (!client || !to)
		return false;
	struct tuple back = flip(to);
	struct claim claim = { *client, now };
	if (is_same(&back, client))
		return false;
	if (is_remote) {
		struct flow *last = bpf_map_lookup_elem(&closed, &back);
		if (last && is_recent(now, last->seen_at, PORT_REST))
			return false;
	}
	struct claim *old = bpf_map_lookup_elem(&claims, &back);
	if (old) {
		// The exchange lets only one processor replace an expired claim.
		__u32 at = old->at;
		if (is_recent(now, at, OPENING_SPAN) || __sync_val_compare_and_swap(&old->at, at, now) != at)
			return false;
	}
	if (bpf_map_update_elem(&claims, &back, &claim, old ? BPF_EXIST : BPF_NOEXIST))
		return false;
	// In this order, because a connection enters `flows` before it gives up its claim.
	if (!bpf_map_lookup_elem(&flows, &back))
		return true;
	bpf_map_delete_elem(&claims, &back);
	return false;
}

// Finds a source port for `to`: the given one, unless that is 0 or taken. Returns whether there is one.
INLINE bool claim_port(const struct tuple *client, struct tuple *to, __u32 now, __u32 is_remote)
{
	__u64 peer = to->daddr;
	__u64 *cursor = is_remote ? bpf_map_lookup_elem(&cursors, &peer) : 0;
	if (cursor)
		to->sport = bpf_htons(PROBE_PORT + 1 + __sync_fetch_and_add(cursor, 1) % PORTS);
#pragma nounroll
	for (int i = 0; i < MAX_PORTS_TRIED; i++) {
		if (to->sport && reserve(client, to, now, is_remote))
			return true;
		// Not the next one: long connections often have adjacent ports.
		to->sport = bpf_htons(PROBE_PORT + 1 + bpf_get_prandom_u32() % PORTS);
	}
	count(FULL_MAP);
	return false;
}

INLINE bool has_room_for_option(const struct tcphdr *syn)
{
	return syn->doff * 4 + sizeof(struct option) <= 60;
}

// Points a handshake at a target, and claims a port. `client` has the addresses that a container must see.
VERIFIED_ONCE int aim(const struct tuple *key, const struct tuple *client, const struct turn *turn, struct opening *o)
{
	if (!key || !client || !turn || !o)
		return false;
	__be16 port = turn->address.port ?: client->dport;
	__be32 host = turn->host;
	o->target = turn->target;
	o->is_remote = host != 0;
	o->mss = o->client_mss;
	if (host) {
		struct peer *peer = bpf_map_lookup_elem(&peers, &host);
		// Both hosts lower the TTL.
		if (!peer || !peer->is_reachable || o->ttl < 3)
			return false;
		if (!has_room_for_option(&o->syn)) {
			count(FULL_SYN);
			return false;
		}
		o->to = (struct tuple){ peer->source, host, 0, HOST_PORT, peer->device };
		o->remote = (struct address){ turn->address.ip, port };
		if (peer->mss < o->mss)
			o->mss = peer->mss;
	} else {
		// A container would not send answers for its own address through the veth, so it sees the service address.
		__be32 source = client->saddr == turn->address.ip ? client->daddr : client->saddr;
		o->to = (struct tuple){ source, turn->address.ip, client->sport, port, turn->device };
	}
	return claim_port(key, &o->to, o->sent_at, o->is_remote);
}

// Copies the front for a client's packets, if it is carried.
INLINE bool find_front(const struct tuple *key, enum origin origin, struct front *front)
{
	struct address address = { key->daddr, key->dport };
	struct front *found = bpf_map_lookup_elem(&fronts, &address);
	address.port = 0;
	if (!found && origin == CONTAINER)
		found = bpf_map_lookup_elem(&fronts, &address);
	if (!found)
		return false;
	*front = *found;
	return front->turns && (origin == OUTSIDE) == !front->network;
}

// Points a handshake at the next target of its front.
VERIFIED_ONCE int aim_at_front(struct __sk_buff *skb, const struct tuple *key, struct opening *o)
{
	struct front front;
	struct turn turn = {};
	if (!key || !o || !find_front(key, o->origin, &front))
		return false;
	// Before the choice: such clients would otherwise use up the turns of other hosts, and reach only this one.
	if (front.has_remote && !has_room_for_option(&o->syn)) {
		count(FULL_SYN);
		return false;
	}
	return choose(skb, &front, key->dport, &turn) && aim(key, key, &turn, o);
}
