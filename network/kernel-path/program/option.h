// SPDX-License-Identifier: MIT OR GPL-2.0-only
// The TCP option between hosts, and the probes that test it. src/probe.rs builds the same bytes.
#pragma once

#include "packet.h"

#define HOST_PORT bpf_htons(2373)
#define PROBE_PORT 1024 // Connections come from the ports above it.
#define OPTION_KIND 253 // For experiments (RFC 4727).

// The version is signed but not sent, which leaves 48 bits for the code. Hosts of two versions fail each other's probes.
enum purpose { OPTION_V1 = 1, PROBE_ANSWER_V1 = 2 };

// The window of a RST that answers a SYN with the option. A host's stack sends 0.
enum refusal { NO_TARGET, BY_TARGET, NOT_THIS_CLIENT };

// It is the first option, so that the receiver needs no parser, and no "end of options" hides it.
struct option {
	__u8 kind, len;
	__be16 client_port;
	__be32 client;
	__be32 ip; // 0 if `port` is a task port.
	__be16 port; // 0 in a probe.
	__u16 code_high;
	__u32 code_low;
};

#define ROTATE(x, bits) ((x) << (bits) | (x) >> (64 - (bits)))

INLINE void sip_round(__u64 v[4])
{
	v[0] += v[1], v[1] = ROTATE(v[1], 13) ^ v[0], v[0] = ROTATE(v[0], 32);
	v[2] += v[3], v[3] = ROTATE(v[3], 16) ^ v[2];
	v[0] += v[3], v[3] = ROTATE(v[3], 21) ^ v[0];
	v[2] += v[1], v[1] = ROTATE(v[1], 17) ^ v[2], v[2] = ROTATE(v[2], 32);
}

INLINE void sip_word(__u64 v[4], __u64 word)
{
	v[3] ^= word;
	sip_round(v);
	sip_round(v);
	v[0] ^= word;
}

// Fills in the code: SipHash-2-4 of 32 bytes. Fails without a key.
VERIFIED_ONCE int sign(struct option *option, const struct tuple *outer, __be32 seq, __u32 purpose)
{
	__u32 zero = 0;
	struct settings *s = bpf_map_lookup_elem(&settings, &zero);
	if (!option || !outer || !s || !s->has_key)
		return -1;
	__u64 v[4] = { s->key[0] ^ 0x736f6d6570736575, s->key[1] ^ 0x646f72616e646f6d, s->key[0] ^ 0x6c7967656e657261,
		       s->key[1] ^ 0x7465646279746573 };
	sip_word(v, outer->saddr | (__u64)outer->daddr << 32);
	sip_word(v, ports(outer) | (__u64)seq << 32);
	sip_word(v, option->client | (__u64)option->ip << 32);
	sip_word(v, option->client_port | (__u64)option->port << 16 | (__u64)purpose << 32);
	sip_word(v, 32ull << 56);
	v[2] ^= 0xff;
	sip_round(v);
	sip_round(v);
	sip_round(v);
	sip_round(v);
	__u64 code = v[0] ^ v[1] ^ v[2] ^ v[3];
	option->code_low = code;
	option->code_high = code >> 32;
	return 0;
}

INLINE bool is_signed(const struct option *option, const struct packet *p)
{
	struct option expected = *option;
	return !sign(&expected, &p->key, p->tcp.seq, OPTION_V1) &&
	       !((expected.code_low ^ option->code_low) | (expected.code_high ^ option->code_high));
}

INLINE __be32 plus_one(__be32 seq)
{
	return bpf_htonl(bpf_ntohl(seq) + 1);
}

// Answers a peer's SYN with a RST.
INLINE int refuse(struct __sk_buff *skb, const struct tuple *key, __be32 seq, enum refusal why)
{
	struct tcphdr rst = { .ack_seq = plus_one(seq), .rst = 1, .ack = 1, .window = bpf_htons(why) };
	return reply(skb, key, &rst, FROM_UPLINK);
}

// The answer is a RST, which leaves no state in firewalls. Its sequence number proves that this host has the key.
INLINE int answer_probe(struct __sk_buff *skb, const struct packet *p)
{
	struct option proof = {};
	if (sign(&proof, &p->key, p->tcp.seq, PROBE_ANSWER_V1))
		return PASS;
	struct tcphdr rst = { .seq = proof.code_low, .ack_seq = plus_one(p->tcp.seq), .rst = 1, .ack = 1 };
	return reply(skb, &p->key, &rst, FROM_UPLINK);
}

// A probe's sequence number is the time at which it was sent, so a replayed answer proves nothing new.
CALLED void record_answer(const struct packet *p)
{
	struct peer *peer = bpf_map_lookup_elem(&peers, &p->key.saddr);
	struct answer *answer = bpf_map_lookup_elem(&answers, &p->key.saddr);
	__u32 sent_at = bpf_ntohl(p->tcp.ack_seq) - 1;
	if (!answer || !is_recent(p->now, sent_at, 3 * SECOND))
		return;
	answer->any_at = sent_at;
	struct option proof = {};
	struct tuple probe = flip(&p->key);
	if (peer && peer->device == p->key.device && !sign(&proof, &probe, bpf_htonl(sent_at), PROBE_ANSWER_V1) &&
	    proof.code_low == p->tcp.seq)
		answer->signed_at = sent_at;
}
