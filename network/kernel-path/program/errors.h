// SPDX-License-Identifier: MIT OR GPL-2.0-only
// Packets of a connection that have no TCP header at the usual place: ICMP errors, and later fragments.
#pragma once

#include "handshake.h"

enum { UNREACHABLE = 3, TIME_EXCEEDED = 11, PARAMETER_PROBLEM = 12 };
enum { FRAGMENTATION_NEEDED = 4 };

// The fragments of a packet follow each other at once. The identification may be used again soon.
#define FRAGMENT_SPAN (2 * SECOND)

struct icmp_error {
	__u8 type, code;
	__sum16 check;
	__u32 rest;
	// The beginning of the packet that has caused it.
	struct iphdr ip;
	__be16 sport, dport;
	__be32 seq;
};

// The error travels like an answer to the packet that it quotes, and comes from the same address as such an answer.
// A router's address would not pass the source checks between hosts.
INLINE int translate_error(struct __sk_buff *skb, struct packet *p, struct icmp_error *error, const struct flow *f)
{
	struct tuple to = f->to, quoted = flip(&to);
	__u32 flags = f->flags, old_ports = error->sport | (__u32)error->dport << 16;
	if (!readdress(&p->ip, &to, flags))
		return DROP;
	// The quoted IP header has the same sum as before, so only the ports change the checksum of the error.
	readdress(&error->ip, &quoted, 0);
	error->sport = quoted.sport;
	error->dport = quoted.dport;
	error->check = ~fold((__u64)(__u16)~error->check + (__u32)~old_ports + ports(&quoted));
	if (bpf_skb_store_bytes(skb, IP_AT, &p->ip, sizeof(p->ip), 0) ||
	    bpf_skb_store_bytes(skb, TCP_AT, error, sizeof(*error), 0))
		return DROP;
	return leave(skb, to.device, flags);
}

CALLED int carry_icmp(struct __sk_buff *skb, struct packet *p)
{
	struct icmp_error error;
	if (p->ip.frag_off & (MORE_FRAGMENTS | FRAGMENT_OFFSET) || bpf_skb_load_bytes(skb, TCP_AT, &error, sizeof(error)))
		return PASS;
	if ((error.type != UNREACHABLE && error.type != TIME_EXCEEDED && error.type != PARAMETER_PROBLEM) ||
	    error.ip.protocol != IPPROTO_TCP || error.ip.ihl != 5 || error.ip.frag_off & FRAGMENT_OFFSET ||
	    error.ip.saddr != p->ip.daddr)
		return PASS;
	p->key = (struct tuple){ error.ip.daddr, error.ip.saddr, error.dport, error.sport, skb->ifindex };
	struct flow *f = bpf_map_lookup_elem(&flows, &p->key);
	if (f) {
		if (!(f->flags & FROM_UPLINK) && p->ip.saddr != p->key.saddr)
			return PASS;
		// The receiver checks the quoted sequence number.
		return translate_error(skb, p, &error, f);
	}
	struct tuple client;
	struct opening *o = claimant(&p->key, &client, ticks());
	if (!o || o->state != WAITING || error.seq != o->syn.seq ||
	    (error.type == UNREACHABLE && error.code == FRAGMENTATION_NEEDED))
		return PASS;
	return move_on(skb, &client, REFUSED, ticks());
}

// A fragment that overtakes the first one goes to the host's stack, and is lost. TCP repeats the packet.
CALLED int carry_fragment(struct __sk_buff *skb, struct packet *p)
{
	struct fragment_key key = { p->ip.saddr, p->ip.daddr, p->ip.id, skb->ifindex };
	struct fragment *fragment = bpf_map_lookup_elem(&fragments, &key);
	if (!fragment || !is_recent(ticks(), fragment->at, FRAGMENT_SPAN))
		return PASS;
	struct tuple to = fragment->to;
	__u32 flags = fragment->flags;
	// At 8 bytes, it could overwrite the flags of the TCP header (RFC 1858).
	if ((p->ip.frag_off & FRAGMENT_OFFSET) == bpf_htons(1) || !readdress(&p->ip, &to, flags) ||
	    bpf_skb_store_bytes(skb, IP_AT, &p->ip, sizeof(p->ip), 0))
		return DROP;
	// The sum that a network card has computed is still right, because the header's sum is unchanged.
	return leave(skb, to.device, flags);
}
