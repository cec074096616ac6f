// SPDX-License-Identifier: MIT OR GPL-2.0-only
// The program at the ingress of uplinks and veths. src/lib.rs has the design. Run `make kernel-program` after a change.

#include "admission.h"
#include "errors.h"

// The handshakes. A packet that completes one is then carried like all later ones.
INLINE int shake_hands(struct __sk_buff *skb, struct packet *p)
{
	struct opening *o = bpf_map_lookup_elem(&openings, &p->key);
	int action = o ? from_client(skb, p, o) : UNDECIDED;
	return action == UNDECIDED ? from_target(skb, p) : action;
}

// A packet for the port between hosts that belongs to no connection.
CALLED int stop_stray(struct __sk_buff *skb, struct packet *p)
{
	struct peer *peer = bpf_map_lookup_elem(&peers, &p->key.daddr);
	if (peer) {
		// The engine would give a container's packet this host's address, and the peer would take it for ours.
		struct tuple back = { p->key.daddr, peer->source, HOST_PORT, p->key.sport, peer->device };
		return bpf_map_lookup_elem(&flows, &back) ? DROP : PASS;
	}
	// A firewall could keep the host's stack from telling the peer that the connection is gone.
	peer = bpf_map_lookup_elem(&peers, &p->key.saddr);
	if (peer && peer->device == p->key.device && bpf_map_lookup_elem(&addresses, &p->key.daddr) &&
	    !socket_state(skb, &p->key))
		return reset(skb, p, FROM_UPLINK);
	return PASS;
}

CALLED int carry_rest(struct __sk_buff *skb, struct packet *p)
{
	struct flow *f = bpf_map_lookup_elem(&closed, &p->key);
	if (f)
		return carry_closed(skb, p, f);
	if (p->tcp.rst && p->key.sport == HOST_PORT && p->key.dport == bpf_htons(PROBE_PORT))
		record_answer(p);
	return p->key.dport == HOST_PORT ? stop_stray(skb, p) : PASS;
}

SEC("classifier")
int swarmlet_path(struct __sk_buff *skb)
{
	struct packet p = {};
	// A tagged frame arrives again on the device of its VLAN.
	if (skb->protocol != bpf_htons(ETH_P_IP) || (skb->vlan_present && skb->vlan_tci & 0xfff))
		return PASS;
	// A last fragment may be shorter than a TCP header.
	if (bpf_skb_load_bytes(skb, IP_AT, (void *)&p + offsetof(struct packet, ip), 40) &&
	    bpf_skb_load_bytes(skb, IP_AT, &p.ip, 20))
		return PASS;
	if (p.ip.version != 4 || p.ip.ihl != 5)
		return PASS;
	if (p.ip.protocol != IPPROTO_TCP)
		return p.ip.protocol == IPPROTO_ICMP ? carry_icmp(skb, &p) : PASS;
	if (p.ip.frag_off & FRAGMENT_OFFSET)
		return carry_fragment(skb, &p);
	if (p.tcp.doff < 5)
		return PASS;

	p.key = (struct tuple){ p.ip.saddr, p.ip.daddr, p.tcp.source, p.tcp.dest, skb->ifindex };
	p.now = ticks();
	if (p.tcp.syn && !p.tcp.ack)
		return open_connection(skb, &p);
	struct flow *f = bpf_map_lookup_elem(&flows, &p.key);
	if (!f) {
		int action = shake_hands(skb, &p);
		if (action != UNDECIDED)
			return action;
		// Entries move from the handshakes to `flows` and on to `closed`, also on other processors. Looking in the same
		// order misses none.
		f = bpf_map_lookup_elem(&flows, &p.key);
		if (!f)
			return carry_rest(skb, &p);
	}
	return carry(skb, &p, f);
}

// At the egress of the loopback device, for the daemon's frames only: see src/segment.rs.
SEC("classifier")
int swarmlet_inject(struct __sk_buff *skb)
{
	__u32 device;
	return bpf_skb_load_bytes(skb, ETH_ALEN + 2, &device, sizeof(device)) ? DROP : bpf_redirect(device, BPF_F_INGRESS);
}

char LICENSE[] SEC("license") = "Dual MIT/GPL";
