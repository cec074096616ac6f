// SPDX-License-Identifier: MIT OR GPL-2.0-only
// Rewrites, builds and sends packets.
#pragma once

#include <linux/if_ether.h>
#include <linux/if_packet.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/pkt_cls.h>
#include <stdbool.h>
#include <stddef.h>

#include "maps.h"

#include <bpf/bpf_endian.h>

#define INLINE static __always_inline
#define CALLED static __noinline
// The verifier checks such a function once, and not for each way to it. It must test its pointers for null, and must
// return a number. Linux 6.1 does not accept these pointers as keys or values of maps.
#define VERIFIED_ONCE __noinline

#define PASS TC_ACT_UNSPEC // To other programs, and then to the host's stack.
#define DROP TC_ACT_SHOT
#define UNDECIDED (-2) // Not an action: the caller continues.

#define IP_AT ETH_HLEN
#define TCP_AT (IP_AT + 20)
#define IP_CHECK_AT (IP_AT + offsetof(struct iphdr, check))
#define TCP_CHECK_AT (TCP_AT + offsetof(struct tcphdr, check))
#define DONT_FRAGMENT bpf_htons(0x4000)
#define MORE_FRAGMENTS bpf_htons(0x2000)
#define FRAGMENT_OFFSET bpf_htons(0x1fff)
#define NO_MSS_LIMIT 0xffff

#define SECOND 954 // In ticks.

struct packet {
	struct tuple key;
	struct iphdr ip;
	struct tcphdr tcp;
	__u32 now;
};

// A packet without payload. Unused bytes of `options` are 0.
struct segment {
	struct iphdr ip;
	struct tcphdr tcp;
	__u8 options[40];
};

INLINE __u32 ticks(void)
{
	return bpf_ktime_get_coarse_ns() >> 20;
}

// Another processor may have read the clock later, so `at` may be slightly in the future.
INLINE bool is_recent(__u32 now, __u32 at, __u32 span)
{
	return now - at + SECOND < span + SECOND;
}

INLINE void count(__u32 counter)
{
	__u64 *value = bpf_map_lookup_elem(&counters, &counter);
	if (value)
		*value += 1;
}

// The key of the answers to a packet that leaves, or the way out for answers to one that arrives.
INLINE struct tuple flip(const struct tuple *t)
{
	return (struct tuple){ t->daddr, t->saddr, t->dport, t->sport, t->device };
}

INLINE bool is_same(const struct tuple *a, const struct tuple *b)
{
	return !((a->saddr ^ b->saddr) | (a->daddr ^ b->daddr) | (a->sport ^ b->sport) | (a->dport ^ b->dport) |
		 (a->device ^ b->device));
}

INLINE __u32 ports(const struct tuple *t)
{
	return t->sport | (__u32)t->dport << 16;
}

INLINE __u32 payload_len(struct __sk_buff *skb, const struct packet *p)
{
	// Merged packets of more than 64 KB have no length in their header.
	__u32 len = p->ip.tot_len ? bpf_ntohs(p->ip.tot_len) : skb->len - IP_AT;
	__u32 headers = 20 + p->tcp.doff * 4;
	return len > headers ? len - headers : 0;
}

// A redirect to a deleted device is dropped in silence.
INLINE bool exists(struct __sk_buff *skb, __u32 device)
{
	__u32 mtu = 0;
	return device && bpf_check_mtu(skb, device, &mtu, 0, 0) >= 0;
}

INLINE __u16 fold(__u64 sum)
{
	sum = (sum & 0xffffffff) + (sum >> 32);
	sum = (sum & 0xffff) + (sum >> 16);
	sum = (sum & 0xffff) + (sum >> 16);
	return (sum & 0xffff) + (sum >> 16);
}

// What a checksum gains if these addresses are replaced.
INLINE __u32 address_change(__be32 saddr, __be32 daddr, const struct tuple *to)
{
	return fold((__u64)(__u32)~saddr + (__u32)~daddr + to->saddr + to->daddr);
}

// Gives a header new addresses. The host counts as a router, except between two of its containers.
INLINE bool readdress(struct iphdr *ip, const struct tuple *to, __u32 flags)
{
	__u64 sum = (__u16)~ip->check + address_change(ip->saddr, ip->daddr, to);
	if (flags & (FROM_UPLINK | TO_UPLINK)) {
		if (ip->ttl <= 1)
			return false;
		ip->ttl--;
		sum += (__u16)~bpf_htons(0x0100);
	}
	ip->check = ~fold(sum);
	ip->saddr = to->saddr;
	ip->daddr = to->daddr;
	return true;
}

INLINE int leave(struct __sk_buff *skb, __u32 device, __u32 flags)
{
	if (flags & TO_UPLINK)
		return bpf_redirect_neigh(device, 0, 0, 0);
	// A frame for the bridge's MAC address counts as "for another host" on the veth.
	if (skb->pkt_type != PACKET_HOST)
		bpf_skb_change_type(skb, PACKET_HOST);
	return bpf_redirect_peer(device, 0);
}

// The flags of the opposite direction.
INLINE __u32 reversed(__u32 flags)
{
	return (~flags & FROM_CLIENT) | (flags & FROM_UPLINK ? TO_UPLINK : 0) | (flags & TO_UPLINK ? FROM_UPLINK : 0);
}

// Sends the packet on with other addresses and ports.
VERIFIED_ONCE int translate(struct __sk_buff *skb, struct packet *p, const struct tuple *to, __u32 flags)
{
	if (!p || !to)
		return DROP;
	__u32 change = address_change(p->key.saddr, p->key.daddr, to);
	if (!readdress(&p->ip, to, flags))
		return DROP;
	p->tcp.source = to->sport;
	p->tcp.dest = to->dport;
	if (bpf_skb_store_bytes(skb, IP_AT, (void *)p + offsetof(struct packet, ip), 24, 0) ||
	    bpf_l4_csum_replace(skb, TCP_CHECK_AT, 0, change, BPF_F_PSEUDO_HDR))
		return DROP;
	if (ports(&p->key) != ports(to) && bpf_l4_csum_replace(skb, TCP_CHECK_AT, ports(&p->key), ports(to), 4))
		return DROP;
	return leave(skb, to->device, flags);
}

// Overwrites the packet. The caller has filled in the TOS, the TTL, and the TCP header except for its ports.
VERIFIED_ONCE int overwrite(struct __sk_buff *skb, struct segment *s, const struct tuple *to)
{
	if (!s || !to)
		return -1;
	__u64 len = s->tcp.doff * 4;
	// Keeps the compiler from testing a copy, which older verifiers do not connect with the original.
	asm volatile("" : "+r"(len));
	if (len < 20 || len > 60)
		return -1;
	s->ip.version = 4;
	s->ip.ihl = 5;
	s->ip.tot_len = bpf_htons(20 + len);
	s->ip.frag_off = DONT_FRAGMENT;
	s->ip.protocol = IPPROTO_TCP;
	s->ip.saddr = to->saddr;
	s->ip.daddr = to->daddr;
	s->ip.check = ~fold((__u32)bpf_csum_diff(0, 0, (void *)&s->ip, 20, 0));
	s->tcp.source = to->sport;
	s->tcp.dest = to->dport;
	s->tcp.check = 0;
	__u32 pseudo_sum = fold((__u64)to->saddr + to->daddr + bpf_htonl(IPPROTO_TCP << 16 | len));
	__u32 tcp_sum = bpf_csum_diff(0, 0, (void *)&s->tcp, 60, 0);
	// Only a change of the length makes the kernel forget the sum that a network card has computed.
	if (skb->len == TCP_AT + len && bpf_skb_change_tail(skb, TCP_AT + len + 1, 0))
		return -1;
	// The program cannot see whether the checksum is left to the device. Starting from 0, and adding the pseudo header
	// and the header in separate calls, is right in both cases.
	return bpf_skb_change_tail(skb, TCP_AT + len, 0) ||
	       bpf_skb_store_bytes(skb, IP_AT, s, 20 + len, BPF_F_INVALIDATE_HASH) ||
	       bpf_l4_csum_replace(skb, TCP_CHECK_AT, 0, pseudo_sum, BPF_F_PSEUDO_HDR) ||
	       bpf_l4_csum_replace(skb, TCP_CHECK_AT, 0, tcp_sum, 0);
}

// Turns the packet into a bare header for the sender of the packets with this key.
VERIFIED_ONCE int reply(struct __sk_buff *skb, const struct tuple *key, const struct tcphdr *tcp, __u32 flags)
{
	if (!key || !tcp)
		return DROP;
	struct segment s = { .ip.ttl = 64, .tcp = *tcp };
	struct tuple to = flip(key);
	s.tcp.doff = 5;
	return overwrite(skb, &s, &to) ? DROP : leave(skb, to.device, reversed(flags));
}

// Lowers the maximum segment size in the packet, which is a SYN or a SYN-ACK.
VERIFIED_ONCE int clamp_mss(struct __sk_buff *skb, __u32 header_len, __u32 limit)
{
	enum { END, NOP, MSS };
	struct {
		__u8 kind, len;
		__be16 value;
	} option;
	if (limit >= NO_MSS_LIMIT)
		return 0;
	// The position is in memory that the verifier does not follow. It would otherwise try each sum of lengths.
	volatile __u8 at = 20;
#pragma nounroll
	for (int i = 0; i < 37; i++) {
		if (at + 4 > header_len || bpf_skb_load_bytes(skb, TCP_AT + at, &option, 4) || option.kind == END)
			return 0;
		if (option.kind == MSS && option.len == 4)
			break;
		at += option.kind == NOP ? 1 : option.len;
	}
	if (option.kind != MSS || option.len != 4 || bpf_ntohs(option.value) <= limit)
		return 0;
	__u16 old = option.value, new = bpf_htons(limit);
	if (bpf_skb_store_bytes(skb, TCP_AT + at + 2, &new, 2, 0))
		return -1;
	// At an odd position, the two bytes belong to different words of the sum.
	if (at & 1)
		return bpf_l4_csum_replace(skb, TCP_CHECK_AT, __builtin_bswap16(old), __builtin_bswap16(new), 2);
	return bpf_l4_csum_replace(skb, TCP_CHECK_AT, old, new, 2);
}
