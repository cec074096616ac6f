// SPDX-License-Identifier: MIT OR GPL-2.0-only
// A connection from its first SYN to the client's ACK.
//
//             ┌─ RST, ICMP error or repeated SYN ─▶ MOVING ─ no target is left ─▶ WITH_STACK
//   SYN ─▶ WAITING ◀──────── next target ────────────┘
//             └─ SYN-ACK ─▶ ANSWERED ─ the client's ACK ─▶ `flows`
//
// Packets whose numbers do not fit the handshake may belong to a connection of the host's stack, and go there.
#pragma once

#include <asm-generic/errno-base.h>

#include "choice.h"
#include "flow.h"

// The proxy or the relay continues after this many targets or ports.
#define MAX_TRIES 16
// A SYN that comes sooner is a duplicate, and does not show that the target is silent.
#define MIN_REPEAT (SECOND / 2)
// With more unfinished handshakes in a second, the host's stack gets the SYNs, because it has SYN cookies. Two origins
// then need two seconds to fill `openings`.
#define MAX_UNFINISHED 4096

enum failure { REFUSED, SILENT, PORT_IN_USE, UNWANTED };

INLINE __u32 client_flags(const struct opening *o)
{
	return FROM_CLIENT | (o->origin != CONTAINER ? FROM_UPLINK : 0) | (o->is_remote ? TO_UPLINK : 0);
}

INLINE struct opening *scratch_opening(void)
{
	__u32 zero = 0;
	return bpf_map_lookup_elem(&scratch, &zero);
}

// Whether there is room for another connection.
VERIFIED_ONCE int admit(__u32 origin, __u32 now)
{
	__u32 zero = 0, index = origin;
	struct settings *s = bpf_map_lookup_elem(&settings, &zero);
	struct gate *gate = bpf_map_lookup_elem(&gates, &index);
	if (!s || !gate)
		return false;
	if (gate->second != now / SECOND) {
		gate->second = now / SECOND;
		gate->unfinished = 0;
	}
	if (gate->unfinished >= MAX_UNFINISHED || (gate->full_at && is_recent(now, gate->full_at, SECOND)) ||
	    (s->crowded_at && is_recent(now, s->crowded_at, 60 * SECOND))) {
		count(FULL_MAP);
		return false;
	}
	__sync_fetch_and_add(&gate->unfinished, 1);
	return true;
}

INLINE void count_finished(__u32 origin)
{
	struct gate *gate = bpf_map_lookup_elem(&gates, &origin);
	if (gate)
		__sync_fetch_and_add(&gate->unfinished, -1);
}

// Gives up the port of a handshake, unless another one has it by now.
CALLED void release(const struct tuple *key, const struct opening *o)
{
	struct tuple back = flip(&o->to);
	struct claim *claim = bpf_map_lookup_elem(&claims, &back);
	if (claim && is_same(&claim->client, key))
		bpf_map_delete_elem(&claims, &back);
}

INLINE void forget(const struct tuple *key, const struct opening *o)
{
	count_finished(o->origin);
	release(key, o);
	bpf_map_delete_elem(&openings, key);
}

// Overwrites the packet with the SYN for the target. Data in the client's SYN is left out, and the client repeats it.
VERIFIED_ONCE int send_syn(struct __sk_buff *skb, const struct tuple *key, const struct opening *o)
{
	if (!key || !o)
		return DROP;
	__u32 flags = client_flags(o);
	struct segment s = { .ip.tos = o->tos, .ip.ttl = o->ttl - (flags != FROM_CLIENT), .tcp = o->syn };
	if (o->is_remote) {
		struct option *option = (void *)s.options;
		*option = (struct option){ OPTION_KIND, sizeof(*option), key->sport, key->saddr, o->remote.ip, o->remote.port };
		if (sign(option, &o->to, o->syn.seq, OPTION_V1))
			return DROP;
		__builtin_memcpy(s.options + sizeof(*option), o->options, 40 - sizeof(*option));
		s.tcp.doff += sizeof(*option) / 4;
	} else {
		__builtin_memcpy(s.options, o->options, 40);
	}
	if (overwrite(skb, &s, &o->to) || clamp_mss(skb, s.tcp.doff * 4, o->mss))
		return DROP;
	return leave(skb, o->to.device, flags);
}

// Overwrites the packet with the client's SYN, and lets it arrive again.
VERIFIED_ONCE int return_syn(struct __sk_buff *skb, const struct tuple *key, const struct opening *o)
{
	if (!key || !o)
		return DROP;
	struct segment s = { .ip.tos = o->tos, .ip.ttl = o->ttl, .tcp = o->syn };
	__builtin_memcpy(s.options, o->options, 40);
	if (overwrite(skb, &s, key) || bpf_skb_store_bytes(skb, 0, o->ethernet, sizeof(o->ethernet), 0))
		return DROP;
	return bpf_redirect(key->device, BPF_F_INGRESS);
}

// Records a handshake that has a target and a port. Returns whether it may be sent.
INLINE bool store(const struct tuple *key, struct opening *o)
{
	o->state = WAITING;
	if (!bpf_map_update_elem(&openings, key, o, BPF_ANY))
		return true;
	release(key, o);
	count(FULL_MAP);
	return false;
}

// Keeps repeated SYNs with the host's stack. All other packets go there anyway.
INLINE void leave_to_stack(const struct tuple *key, struct opening *o)
{
	o->state = WITH_STACK;
	bpf_map_update_elem(&openings, key, o, BPF_ANY);
}

// Turns the packet that shows a failure into the SYN for the next target, for the next port, or for the host's stack.
VERIFIED_ONCE int move_on(struct __sk_buff *skb, const struct tuple *client, __u32 failure, __u32 now)
{
	if (!client)
		return DROP;
	struct tuple key = *client;
	struct opening *stored = bpf_map_lookup_elem(&openings, &key), *o = scratch_opening();
	// The target's SYN-ACK may be on another processor. Only one of them may win.
	if (!o || !stored || __sync_val_compare_and_swap(&stored->state, WAITING, MOVING) != WAITING)
		return DROP;
	*o = *stored;
	release(&key, o);
	o->sent_at = now;
	bool is_aimed = false, may_try = ++o->tries < MAX_TRIES;
	if (failure == PORT_IN_USE) {
		o->to.sport = 0;
		is_aimed = may_try && claim_port(&key, &o->to, now, false);
	} else if (o->target && failure != UNWANTED) {
		eject(o->target, key.dport, now, failure == SILENT ? SILENT_SPAN : REFUSED_SPAN);
		is_aimed = may_try && aim_at_front(skb, &key, o);
		if (is_aimed)
			count(RETRIED);
	}
	if (is_aimed && store(&key, o))
		return send_syn(skb, &key, o);
	if (o->origin == PEER) {
		forget(&key, o);
		return refuse(skb, &key, o->syn.seq, NO_TARGET);
	}
	leave_to_stack(&key, o);
	return failure == SILENT ? PASS : return_syn(skb, &key, o);
}

// A SYN has the key of a handshake.
INLINE int repeat(struct __sk_buff *skb, const struct packet *p, struct opening *o)
{
	if (o->syn.seq == p->tcp.seq && o->state == WITH_STACK)
		return PASS;
	if (o->syn.seq != p->tcp.seq || !is_recent(p->now, o->sent_at, OPENING_SPAN)) {
		release(&p->key, o);
		bpf_map_delete_elem(&openings, &p->key);
		return UNDECIDED;
	}
	if (o->state == MOVING)
		return DROP;
	bool has_alternative = o->target || o->is_remote;
	if (o->state == WAITING && has_alternative) {
		if (!is_recent(p->now, o->sent_at, MIN_REPEAT))
			return move_on(skb, &p->key, SILENT, p->now);
		return send_syn(skb, &p->key, o);
	}
	struct tuple back = flip(&o->to);
	struct claim *claim = bpf_map_lookup_elem(&claims, &back);
	if (!claim || !is_same(&claim->client, &p->key)) {
		bpf_map_delete_elem(&openings, &p->key);
		return UNDECIDED;
	}
	o->sent_at = claim->at = p->now;
	return send_syn(skb, &p->key, o);
}

// Enters both directions in `flows`.
CALLED void establish(const struct packet *p, const struct opening *o)
{
	struct tuple back = flip(&o->to);
	struct claim *claim = bpf_map_lookup_elem(&claims, &back);
	if (!claim || !is_same(&claim->client, &p->key))
		return;
	__u32 first = bpf_ntohl(o->syn.seq) + 1, origin = o->origin;
	struct flow f = { .to = flip(&p->key), .target = o->target, .seen_at = p->now, .data_at = p->now };
	f.flags = reversed(client_flags(o));
	f.next = f.first = o->target_first;
	f.ack = first;
	long error = bpf_map_update_elem(&flows, &back, &f, BPF_NOEXIST);
	// If the entries exist, the client's next packet is doing the same on another processor.
	if (!error || error == -EEXIST) {
		f.to = o->to;
		f.flags = client_flags(o);
		f.next = f.first = first;
		f.ack = o->target_first;
		error = bpf_map_update_elem(&flows, &p->key, &f, BPF_NOEXIST);
		if (!error)
			forget(&p->key, o);
		if (!error || error == -EEXIST)
			return;
		bpf_map_delete_elem(&flows, &back);
	}
	struct gate *gate = bpf_map_lookup_elem(&gates, &origin);
	if (gate)
		gate->full_at = p->now;
}

// A packet of the client, other than a SYN. A forged source cannot know the number that it must acknowledge.
CALLED int from_client(struct __sk_buff *skb, struct packet *p, struct opening *o)
{
	__u32 offset = bpf_ntohl(p->tcp.seq) - bpf_ntohl(o->syn.seq) - 1;
	if (o->state == WITH_STACK || !is_recent(p->now, o->sent_at, OPENING_SPAN))
		return UNDECIDED;
	if (p->tcp.rst && offset == 0) {
		struct tuple to = o->to;
		__u32 flags = client_flags(o);
		forget(&p->key, o);
		return translate(skb, p, &to, flags);
	}
	if (o->state != ANSWERED || p->tcp.rst || p->tcp.syn || !p->tcp.ack || offset >= NEAR ||
	    bpf_ntohl(p->tcp.ack_seq) - o->target_first > o->target_next - o->target_first)
		return UNDECIDED;
	establish(p, o);
	// Without room, the packet is lost, and its repetition tries again.
	return bpf_map_lookup_elem(&flows, &p->key) ? UNDECIDED : DROP;
}

// The handshake that has claimed this key, and the key of its client.
INLINE struct opening *claimant(const struct tuple *key, struct tuple *client, __u32 now)
{
	struct claim *claim = bpf_map_lookup_elem(&claims, key);
	if (!claim)
		return 0;
	*client = claim->client;
	struct opening *o = bpf_map_lookup_elem(&openings, client);
	if (!o || o->state == WITH_STACK || !is_recent(now, o->sent_at, OPENING_SPAN))
		return 0;
	struct tuple back = flip(&o->to);
	return is_same(&back, key) ? o : 0;
}

INLINE int refused(struct __sk_buff *skb, struct packet *p, const struct tuple *client, struct opening *o)
{
	__u32 why = o->is_remote ? bpf_ntohs(p->tcp.window) : BY_TARGET;
	if (o->target || why != BY_TARGET)
		return move_on(skb, client, why == NOT_THIS_CLIENT ? UNWANTED : REFUSED, p->now);
	struct tuple to = flip(client);
	__u32 flags = reversed(client_flags(o)), origin = o->origin;
	__be32 seq = o->syn.seq;
	forget(client, o);
	return origin == PEER ? refuse(skb, client, seq, BY_TARGET) : translate(skb, p, &to, flags);
}

// A packet that may come from the target of a handshake.
CALLED int from_target(struct __sk_buff *skb, struct packet *p)
{
	struct tuple client;
	struct opening *o = claimant(&p->key, &client, p->now);
	if (!o)
		return UNDECIDED;
	__u32 seq = bpf_ntohl(p->tcp.seq);
	bool fits = p->tcp.ack && p->tcp.ack_seq == plus_one(o->syn.seq);
	if (p->tcp.rst) {
		if (fits && o->state == WAITING)
			return refused(skb, p, &client, o);
		if (o->state != ANSWERED || seq != o->target_next)
			return UNDECIDED;
	} else if (!fits) {
		// The container has a connection with these ports, or its TIME_WAIT. The client would answer with a RST, and
		// so end a connection that is not its own.
		if (o->state == WAITING && !o->is_remote && !p->tcp.syn && !p->tcp.fin && !payload_len(skb, p))
			return move_on(skb, &client, PORT_IN_USE, p->now);
		return UNDECIDED;
	} else if (p->tcp.syn) {
		__u32 state = __sync_val_compare_and_swap(&o->state, WAITING, ANSWERED);
		if (state != WAITING && state != ANSWERED)
			return DROP;
		if (state == WAITING || o->target_first != seq + 1)
			o->target_first = o->target_next = seq + 1;
		if (state == WAITING && o->target)
			acquit(o->target, client.dport);
		if (clamp_mss(skb, p->tcp.doff * 4, o->mss))
			return DROP;
	} else if (o->state != ANSWERED) {
		return DROP;
	} else if (seq == o->target_next) {
		// With Fast Open, a server may send before the handshake has ended.
		o->target_next += payload_len(skb, p) + p->tcp.fin;
	}
	struct tuple to = flip(&client);
	__u32 flags = reversed(client_flags(o));
	if (p->tcp.rst)
		forget(&client, o);
	return translate(skb, p, &to, flags);
}
