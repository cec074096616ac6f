// SPDX-License-Identifier: MIT OR GPL-2.0-only
// Decides which SYNs the program takes: from clients outside, from containers, and from peers.
#pragma once

#include "handshake.h"

#define AF_INET 2

INLINE bool is_open(__be32 ip, __be16 port)
{
	struct address one = { ip, port }, all = { ip };
	return bpf_map_lookup_elem(&open_ports, &one) || bpf_map_lookup_elem(&open_ports, &all);
}

// Whether a client of a published port may have this address. A container would trust the others, or not answer them.
INLINE bool is_outside(__be32 ip)
{
	__u32 first = bpf_ntohl(ip) >> 24;
	struct prefix prefix = { 32, ip };
	return first != 0 && first != 127 && first < 224 && !bpf_map_lookup_elem(&networks, &prefix);
}

// Answers leave through the device by which the SYN came. Only the host's stack can take another way back.
VERIFIED_ONCE int has_way_back(struct __sk_buff *skb, const struct tuple *key)
{
	if (!key)
		return false;
	struct bpf_fib_lookup route = { .family = AF_INET, .l4_protocol = IPPROTO_TCP, .ifindex = key->device };
	route.ipv4_src = key->daddr;
	route.ipv4_dst = key->saddr;
	long result = bpf_fib_lookup(skb, &route, sizeof(route), BPF_FIB_LOOKUP_OUTPUT);
	// The kernel does not tell if the device does not forward. An engine always lets it.
	return result == BPF_FIB_LKUP_RET_SUCCESS || result == BPF_FIB_LKUP_RET_NO_NEIGH ||
	       result == BPF_FIB_LKUP_RET_FRAG_NEEDED || result == BPF_FIB_LKUP_RET_FWD_DISABLED;
}

// The state of the socket of the host's stack that would get this packet, or 0.
VERIFIED_ONCE int socket_state(struct __sk_buff *skb, const struct tuple *key)
{
	if (!key)
		return 0;
	struct bpf_sock_tuple tuple = { .ipv4 = { key->saddr, key->daddr, key->sport, key->dport } };
	struct bpf_sock *socket = bpf_skc_lookup_tcp(skb, &tuple, sizeof(tuple.ipv4), BPF_F_CURRENT_NETNS, 0);
	if (!socket)
		return 0;
	int state = socket->state;
	bpf_sk_release(socket);
	return state;
}

INLINE bool is_with_stack(struct __sk_buff *skb, const struct tuple *key)
{
	int state = socket_state(skb, key);
	return state && state != BPF_TCP_LISTEN && state != BPF_TCP_TIME_WAIT;
}

// Copies the SYN, without the first `skipped` bytes of its options.
VERIFIED_ONCE int save_syn(struct __sk_buff *skb, const struct packet *p, struct opening *o, __u32 skipped)
{
	if (!p || !o)
		return false;
	o->syn = p->tcp;
	o->syn.doff -= skipped / 4;
	o->tos = p->ip.tos;
	o->ttl = p->ip.ttl;
	o->sent_at = p->now;
	if (bpf_skb_load_bytes(skb, 0, o->ethernet, sizeof(o->ethernet)))
		return false;
	__u64 len = p->tcp.doff * 4 - 20 - skipped;
	if (!len)
		return true;
	// Linux 6.1 does not learn from "not 0" that a number is positive.
	len -= 1;
	asm volatile("" : "+r"(len));
	return len < 40 && !bpf_skb_load_bytes(skb, TCP_AT + 20 + skipped, o->options, len + 1);
}

// Whether the saved SYN has a signature of TCP (MD5 or AO). A target drops such a SYN in silence, so a stranger could have
// it ejected. No signature survives the translation anyway.
VERIFIED_ONCE int has_signature(const struct opening *o)
{
	enum { END, NOP, MD5 = 19, AO = 29 };
	if (!o)
		return false;
	// As in `clamp_mss`, the verifier must not follow the position.
	volatile __u8 position = 0;
#pragma nounroll
	for (int i = 0; i < 39; i++) {
		__u64 at = position;
		asm volatile("" : "+r"(at));
		if (at > 38 || o->options[at] == END)
			return false;
		__u8 kind = o->options[at];
		if (kind == MD5 || kind == AO)
			return true;
		position = at + (kind == NOP ? 1 : o->options[at + 1]);
	}
	return false;
}

// Removes the padding between the options of the saved SYN. Those of macOS and iOS then take 20 bytes instead of 24.
VERIFIED_ONCE int pack_options(struct opening *o)
{
	enum { END, NOP };
	if (!o)
		return 0;
	// The verifier does not follow numbers in a map, and so need not try each sum of lengths.
	volatile __u8 *packed = &o->zero[0], *left = &o->zero[1], *has_ended = &o->zero[2];
#pragma nounroll
	for (int i = 0; i < 40; i++) {
		__u8 byte = o->options[i];
		o->options[i] = END;
		if (!*left) {
			if (byte == NOP || *has_ended)
				continue;
			__u8 len = i < 39 ? o->options[i + 1] : 0;
			if (byte == END || len < 2) {
				*has_ended = true;
				continue;
			}
			*left = len;
		}
		__u64 at = *packed;
		asm volatile("" : "+r"(at));
		if (at < 40)
			o->options[at] = byte;
		*packed += 1;
		*left -= 1;
	}
	o->syn.doff = 5 + (*packed + 3) / 4;
	*packed = *left = *has_ended = 0;
	return 0;
}

// Deals with what an earlier connection with this key has left.
VERIFIED_ONCE int make_way(struct __sk_buff *skb, const struct packet *packet)
{
	if (!packet)
		return DROP;
	struct tuple key = packet->key;
	struct flow *f = bpf_map_lookup_elem(&flows, &key);
	if (f) {
		int action = reopen(skb, packet, f);
		if (action != UNDECIDED)
			return action;
	}
	if (bpf_map_lookup_elem(&closed, &key))
		bpf_map_delete_elem(&closed, &key);
	return UNDECIDED;
}

INLINE int meet_earlier(struct __sk_buff *skb, const struct packet *p)
{
	struct opening *o = bpf_map_lookup_elem(&openings, &p->key);
	int action = o ? repeat(skb, p, o) : UNDECIDED;
	return action == UNDECIDED ? make_way(skb, p) : action;
}

INLINE struct opening *new_opening(enum origin origin, __u32 client_mss)
{
	struct opening *o = scratch_opening();
	if (o)
		*o = (struct opening){ .origin = origin, .client_mss = client_mss };
	return o;
}

// Where a connection to a container's address goes.
INLINE bool find_container(struct __sk_buff *skb, const struct tuple *key, __be32 network, struct turn *turn)
{
	struct container *target = bpf_map_lookup_elem(&containers, &key->daddr);
	if (!target || target->network != network || key->saddr == key->daddr)
		return false;
	*turn = (struct turn){ .host = target->host, .device = target->device, .address.ip = key->daddr };
	// The bridge reaches all ports, too. But there, the answers could have the key of a connection through a front.
	return turn->host ? is_open(key->daddr, key->dport) : exists(skb, turn->device);
}

CALLED int from_outside_or_container(struct __sk_buff *skb, const struct packet *p, __u32 uplink_mss)
{
	struct opening *o = new_opening(uplink_mss ? OUTSIDE : CONTAINER, uplink_mss ?: NO_MSS_LIMIT);
	if (!o)
		return PASS;
	struct turn turn = {};
	struct front front;
	bool has_front = find_front(&p->key, o->origin, &front);
	if (uplink_mss) {
		if (!has_front || p->ip.ttl < 2 || !is_outside(p->key.saddr) || !has_way_back(skb, &p->key))
			return PASS;
	} else {
		struct container *client = bpf_map_lookup_elem(&containers, &p->key.saddr);
		if (!client || client->device != p->key.device)
			return PASS;
		if (has_front ? front.network != client->network : !find_container(skb, &p->key, client->network, &turn))
			return PASS;
	}
	if (is_with_stack(skb, &p->key) || !save_syn(skb, p, o, 0) || has_signature(o) || !admit(o->origin, p->now))
		return PASS;
	if (!has_room_for_option(&o->syn))
		pack_options(o);
	if (!(has_front ? aim_at_front(skb, &p->key, o) : aim(&p->key, &p->key, &turn, o)) || !store(&p->key, o)) {
		leave_to_stack(&p->key, o);
		return PASS;
	}
	count(OPENED);
	return send_syn(skb, &p->key, o);
}

// Checks a signed option against this host's plan. Returns an `enum refusal`, or UNDECIDED with the target.
VERIFIED_ONCE int judge(const struct option *option, __be32 peer, struct turn *turn)
{
	if (!option || !turn)
		return NO_TARGET;
	__be32 client_ip = option->client, ip = option->ip;
	if (!ip) {
		__u32 task_port = bpf_ntohs(option->port);
		struct turn *found = bpf_map_lookup_elem(&published, &task_port);
		if (!found)
			return NO_TARGET;
		*turn = *found;
		return is_outside(client_ip) ? UNDECIDED : NOT_THIS_CLIENT;
	}
	struct container *target = bpf_map_lookup_elem(&containers, &ip);
	if (!target || target->host || !is_open(ip, option->port))
		return NO_TARGET;
	*turn = (struct turn){ .device = target->device, .address = { ip, option->port } };
	struct container *client = bpf_map_lookup_elem(&containers, &client_ip);
	return client && client->host == peer && client->network == target->network ? UNDECIDED : NOT_THIS_CLIENT;
}

CALLED int accept_option(struct __sk_buff *skb, const struct packet *p, const struct option *option, __u32 mss)
{
	struct opening *o = new_opening(PEER, mss);
	if (!o)
		return DROP;
	struct turn turn = {};
	int refusal = judge(option, p->key.saddr, &turn);
	if (refusal != UNDECIDED) {
		count(REJECTED);
		return refuse(skb, &p->key, p->tcp.seq, refusal);
	}
	if (!exists(skb, turn.device))
		return refuse(skb, &p->key, p->tcp.seq, NO_TARGET);
	struct tuple client = { option->client, turn.address.ip, option->client_port };
	if (p->ip.ttl < 2 || !save_syn(skb, p, o, sizeof(*option)) || !admit(PEER, p->now) ||
	    !aim(&p->key, &client, &turn, o) || !store(&p->key, o))
		return refuse(skb, &p->key, p->tcp.seq, NOT_THIS_CLIENT);
	count(OPENED);
	return send_syn(skb, &p->key, o);
}

// A SYN without a valid option changes no entry.
INLINE int from_peer(struct __sk_buff *skb, const struct packet *p)
{
	struct option option;
	if (p->tcp.doff * 4 < 20 + sizeof(option) || bpf_skb_load_bytes(skb, TCP_AT + 20, &option, sizeof(option)) ||
	    option.kind != OPTION_KIND || option.len != sizeof(option))
		return PASS;
	struct peer *peer = bpf_map_lookup_elem(&peers, &p->key.saddr);
	if (!peer || peer->device != p->key.device || !is_signed(&option, p)) {
		// Probes fail whenever one host gets its plan before the other.
		if (option.port)
			count(REJECTED);
		// A firewall could keep the host's stack from refusing it, and a peer with another key would wait.
		return refuse(skb, &p->key, p->tcp.seq, NOT_THIS_CLIENT);
	}
	if (!option.port)
		return answer_probe(skb, p);
	__u32 mss = peer->mss;
	int action = meet_earlier(skb, p);
	return action == UNDECIDED ? accept_option(skb, p, &option, mss) : action;
}

// A SYN without ACK.
CALLED int open_connection(struct __sk_buff *skb, const struct packet *p)
{
	__u32 *uplink = bpf_map_lookup_elem(&uplinks, &p->key.device);
	__u32 mss = uplink ? *uplink : 0;
	if (p->tcp.rst || p->tcp.fin || !p->key.sport || !p->key.dport || p->ip.frag_off & MORE_FRAGMENTS ||
	    (mss && skb->pkt_type != PACKET_HOST))
		return PASS;
	if (mss && p->key.dport == HOST_PORT && bpf_map_lookup_elem(&addresses, &p->key.daddr))
		return from_peer(skb, p);
	int action = meet_earlier(skb, p);
	return action == UNDECIDED ? from_outside_or_container(skb, p, mss) : action;
}
