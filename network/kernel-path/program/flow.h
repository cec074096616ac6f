// SPDX-License-Identifier: MIT OR GPL-2.0-only
// Connections after their handshake.
//
// Each direction writes only its entry, without atomic operations. Packets are forwarded even if their numbers are
// implausible, because the receiver judges them best. Such packets only cannot change the entries.
#pragma once

#include "option.h"

// A forged packet must guess both of its numbers this closely. A real one that follows a larger gap is compared with
// the other direction.
#define NEAR (1u << 20)
// A closed connection still gets its repeated FINs and late packets for as long as Linux stays in TIME_WAIT.
#define CLOSED_SPAN (60 * SECOND)

INLINE bool is_near(__u32 a, __u32 b)
{
	return a - b + NEAR < 2 * NEAR;
}

// The entry of the other direction.
INLINE struct flow *partner(const struct tuple *key, const struct flow *f)
{
	struct tuple back = flip(&f->to), expected = flip(key);
	struct flow *other = bpf_map_lookup_elem(&flows, &back);
	return other && is_same(&other->to, &expected) ? other : 0;
}

INLINE __u64 bytes(const struct flow *f)
{
	__u64 len = f->next - f->first;
	return len && f->fin ? len - 1 : len;
}

// Moves a connection to `closed`. Its entries appear there first, so that no packet misses both.
VERIFIED_ONCE int finish(const struct packet *p)
{
	if (!p)
		return 0;
	struct tuple key = p->key;
	struct flow *f = bpf_map_lookup_elem(&flows, &key);
	if (!f)
		return 0;
	struct flow *other = partner(&key, f);
	f->seen_at = p->now;
	bpf_map_update_elem(&closed, &key, f, BPF_ANY);
	if (!other)
		return bpf_map_delete_elem(&flows, &key);
	struct tuple back = flip(&f->to);
	other->seen_at = p->now;
	bpf_map_update_elem(&closed, &back, other, BPF_ANY);

	bool is_client = f->flags & FROM_CLIENT;
	__u64 target = f->target, in = bytes(is_client ? f : other), out = bytes(is_client ? other : f);
	// Both directions and the daemon may get here at once. The one that deletes the client's entry counts the bytes.
	if (bpf_map_delete_elem(&flows, is_client ? &key : &back))
		return 0;
	bpf_map_delete_elem(&flows, is_client ? &back : &key);
	struct tally *tally = target ? bpf_map_lookup_elem(&tallies, &target) : 0;
	if (tally) {
		__sync_fetch_and_add(&tally->bytes_in, in);
		__sync_fetch_and_add(&tally->bytes_out, out);
	}
	return 0;
}

INLINE bool is_fin_acknowledged(const struct flow *f, __u32 ack)
{
	// A first fragment does not tell how long its packet is.
	return f->fin == FIN_SENT ? ack == f->fin_end : f->fin == FIN_IN_FRAGMENT && ack - f->fin_end < 0x10000;
}

// Follows the numbers of a packet with ACK. Returns whether it ends the connection.
INLINE bool track(struct __sk_buff *skb, const struct packet *p, struct flow *f)
{
	__u32 seq = bpf_ntohl(p->tcp.seq), ack = bpf_ntohl(p->tcp.ack_seq), len = payload_len(skb, p);
	__u64 next = f->next;
	if (!is_near(seq, next) || !is_near(ack, f->ack)) {
		struct flow *other = partner(&p->key, f);
		if (!other || !is_near(seq, other->ack) || !is_near(ack, other->next))
			return false;
	}
	__u32 end = seq + len + p->tcp.fin;
	__s32 gain = end - (__u32)next;
	if (gain > 0)
		f->next = next + gain;
	if (gain > 0 && len) {
		f->data_at = p->now;
		f->flags |= SPOKE_LAST;
	} else if ((__s32)(ack - f->ack) > 0) {
		f->flags &= ~SPOKE_LAST;
	}
	f->ack = ack;
	if (p->tcp.fin) {
		f->fin_end = end;
		f->fin = p->ip.frag_off & MORE_FRAGMENTS ? FIN_IN_FRAGMENT : FIN_SENT;
	}
	if (!f->fin)
		return false;
	struct flow *other = partner(&p->key, f);
	return other && is_fin_acknowledged(other, ack) && is_fin_acknowledged(f, other->ack);
}

// As in RFC 5961, only an exact number counts. The receiver answers a close one with an ACK, which gets an exact RST.
INLINE bool is_exact_reset(const struct packet *p, const struct flow *f)
{
	__u32 seq = bpf_ntohl(p->tcp.seq);
	if (seq == (__u32)f->next || (f->fin && seq + 1 == f->fin_end))
		return true;
	struct flow *other = partner(&p->key, f);
	return other && seq == other->ack;
}

// Tells the sender that the other end has vanished.
INLINE int reset(struct __sk_buff *skb, const struct packet *p, __u32 flags)
{
	struct tcphdr rst = { .seq = p->tcp.ack_seq, .rst = 1 };
	return p->tcp.rst || !p->tcp.ack ? DROP : reply(skb, &p->key, &rst, flags);
}

// Lets the other fragments follow the first one.
CALLED void remember_fragment(const struct packet *p, const struct tuple *to, __u32 flags)
{
	struct fragment_key key = { p->key.saddr, p->key.daddr, p->ip.id, p->key.device };
	struct fragment fragment = { *to, flags, p->now };
	bpf_map_update_elem(&fragments, &key, &fragment, BPF_ANY);
}

// Forwards any packet of a connection, except for a SYN without ACK.
CALLED int carry(struct __sk_buff *skb, struct packet *p, struct flow *f)
{
	// The memory of a deleted entry is reused at once.
	struct tuple to = f->to;
	__u32 flags = f->flags;
	f->seen_at = p->now;
	if (p->tcp.rst) {
		if (is_exact_reset(p, f))
			finish(p);
	} else if (p->tcp.syn) {
		// The container has forgotten this connection, and accepts one from the host's stack with the same ports.
		if (!(flags & (FROM_UPLINK | FROM_CLIENT)) && bpf_ntohl(p->tcp.seq) + 1 != f->first) {
			finish(p);
			return PASS;
		}
	} else if (p->tcp.ack && track(skb, p, f)) {
		finish(p);
	}
	if (!exists(skb, to.device)) {
		finish(p);
		return reset(skb, p, flags);
	}
	if (p->ip.frag_off & MORE_FRAGMENTS)
		remember_fragment(p, &to, flags);
	return translate(skb, p, &to, flags);
}

// Forwards a late packet. The host's stack may have a newer connection with the same ports, which must keep its packets.
CALLED int carry_closed(struct __sk_buff *skb, struct packet *p, struct flow *f)
{
	struct tuple to = f->to;
	__u32 flags = f->flags;
	if (p->tcp.syn || !(flags & BROKEN || is_recent(p->now, f->seen_at, CLOSED_SPAN))) {
		bpf_map_delete_elem(&closed, &p->key);
		return PASS;
	}
	// A sender with a large window may be far ahead of the packet that has closed the connection, or repeat old data.
	__u32 distance = bpf_ntohl(p->tcp.seq) - (__u32)f->next;
	if (distance + 16 * NEAR >= 32 * NEAR || (p->tcp.ack && bpf_ntohl(p->tcp.ack_seq) - f->ack + 16 * NEAR >= 32 * NEAR))
		return PASS;
	if (flags & BROKEN || !exists(skb, to.device))
		return reset(skb, p, flags);
	return translate(skb, p, &to, flags);
}

// A SYN has the key of a connection: the client has forgotten that one, or the SYN is forged or late.
INLINE int reopen(struct __sk_buff *skb, const struct packet *p, const struct flow *f)
{
	if (!(f->flags & FROM_CLIENT) || bpf_ntohl(p->tcp.seq) + 1 == f->first)
		return DROP;
	if (p->key.dport == HOST_PORT && f->flags & FROM_UPLINK) {
		// The peer has signed it, and so has lost the connection, unless the SYN is a replay.
		if (is_recent(p->now, f->seen_at, CLOSED_SPAN))
			return refuse(skb, &p->key, p->tcp.seq, NOT_THIS_CLIENT);
		finish(p);
		return UNDECIDED;
	}
	// The challenge of RFC 5961: a client that has forgotten answers with an exact RST, and then repeats its SYN. Any
	// other client takes it for a keep-alive.
	struct tcphdr ack = { .seq = bpf_htonl(f->ack - 1), .ack_seq = bpf_htonl(f->next), .ack = 1 };
	return reply(skb, &p->key, &ack, f->flags);
}
