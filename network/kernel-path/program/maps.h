// SPDX-License-Identifier: MIT OR GPL-2.0-only
// The maps. They outlive the program, so any change of a key, a value or a size needs a new VERSION in src/layout.rs,
// which has the same structures. Times are ticks of 2^20 ns on the coarse monotonic clock.
#pragma once

#include <linux/bpf.h>
#include <linux/tcp.h>

#include <bpf/bpf_helpers.h>

#define MAP(name, kind, key_type, value_type, entries, flags) \
	struct {                                              \
		__uint(type, BPF_MAP_TYPE_##kind);            \
		__type(key, key_type);                        \
		__type(value, value_type);                    \
		__uint(max_entries, entries);                 \
		__uint(map_flags, flags);                     \
		__uint(pinning, LIBBPF_PIN_BY_NAME);          \
	} name SEC(".maps")
#define ON_DEMAND(name, key, value, entries) MAP(name, HASH, key, value, entries, BPF_F_NO_PREALLOC)
#define EVICTING(name, key, value, entries) MAP(name, LRU_HASH, key, value, entries, 0)

// === The plan, which only the daemon writes ===

struct settings {
	__u64 key[2];
	__u32 has_key;
	__u32 crowded_at; // When the daemon last found `flows` nearly full.
};

struct address {
	__be32 ip;
	__be16 port;
	__u16 zero;
};

struct prefix {
	__u32 len;
	__be32 ip;
};

struct peer {
	__be32 source; // This host's address towards the peer.
	__u32 device;
	__u16 mss;
	__u16 is_reachable;
};

struct container {
	__be32 network;
	__be32 host; // 0 for this host.
	__u32 device; // 0 without a veth on this host.
};

struct front {
	__u64 cursor;
	__u64 schedule;
	__u32 turns; // A round. In the schedule, it is followed by each of its targets once.
	__u32 targets;
	__be32 network; // 0 for a published port.
	__u32 has_remote;
};

struct turn_key {
	__u64 schedule;
	__u64 index;
};

struct turn {
	__u64 target; // 0 for a connection without a front.
	__be32 host; // 0 for this host.
	__u32 device; // The veth, on this host.
	struct address address; // No ip: a task port of `host`. No port: the one that the client has asked for.
};

// Only the daemon reads this, to name the targets of an earlier daemon.
struct label {
	__u64 swept_in, swept_out;
	__u8 name[240];
};

ON_DEMAND(settings, __u32, struct settings, 1);
ON_DEMAND(uplinks, __u32, __u32, 256); // device → MSS
ON_DEMAND(addresses, __be32, __u32, 4096); // The addresses of this host.
MAP(networks, LPM_TRIE, struct prefix, __u32, 8192, BPF_F_NO_PREALLOC);
ON_DEMAND(peers, __be32, struct peer, 4096);
ON_DEMAND(containers, __be32, struct container, 1 << 16);
ON_DEMAND(open_ports, struct address, __u32, 1 << 17); // Of containers. Port 0 stands for all.
ON_DEMAND(published, __u32, struct turn, 1 << 14); // By task port, in host order.
ON_DEMAND(fronts, struct address, struct front, 1 << 14); // Port 0 stands for all others of a service address.
ON_DEMAND(turns, struct turn_key, struct turn, 1 << 17);
ON_DEMAND(labels, __u64, struct label, 1 << 15);

// === What the program records ===

struct tuple {
	__be32 saddr, daddr;
	__be16 sport, dport;
	__u32 device;
};

// SPOKE_LAST: this side has acknowledged nothing new since it last sent data. Ticks are too coarse to tell that.
enum { FROM_CLIENT = 1, FROM_UPLINK = 2, TO_UPLINK = 4, BROKEN = 8, SPOKE_LAST = 16 };
enum { NO_FIN, FIN_SENT, FIN_IN_FRAGMENT };

// One direction of a connection. The key is a packet as it arrives, and `to` is the same packet as it leaves.
struct flow {
	struct tuple to;
	__u64 target;
	__u64 next; // The highest sequence number, with its wraps. `next - first` counts the bytes.
	__u32 first;
	__u32 ack;
	__u32 fin_end;
	__u32 seen_at, data_at;
	__u16 flags;
	__u16 fin;
};

enum state { WAITING, ANSWERED, MOVING, WITH_STACK };
enum origin { OUTSIDE, CONTAINER, PEER };

// A handshake, by the client's packets as they arrive.
struct opening {
	struct tuple to;
	__u64 target;
	__u32 state;
	__u32 sent_at;
	__u32 target_first, target_next; // Once it has answered.
	struct address remote; // What the option names, if the target is on a peer.
	__u16 client_mss, mss; // The limits of the client's side, and of both sides.
	__u8 origin, is_remote, tries, tos, ttl, zero[7];
	__u8 ethernet[12];
	struct tcphdr syn;
	__u8 options[40];
};

// Reserves the key of the target's packets for a handshake.
struct claim {
	struct tuple client;
	__u32 at;
};

struct ejection_key {
	__u64 target;
	__u64 port; // A port that refuses says nothing about the others of a service address.
};

struct ejection {
	__u32 at, span;
};

struct tally {
	__u64 connected, failed, bytes_in, bytes_out; // The bytes are those of closed connections.
};

struct fragment_key {
	__be32 saddr, daddr;
	__u32 id, device;
};

struct fragment {
	struct tuple to;
	__u32 flags, at;
};

// When the last probes that had such replies were sent.
struct answer {
	__u32 signed_at, any_at;
};

struct gate {
	__s64 unfinished; // Handshakes that have begun in this second, less those that have ended.
	__u32 second;
	__u32 full_at;
};

// Room for the current packet's handshake, which is too large for the stack of Linux 6.1. A processor handles one packet
// at a time.
MAP(scratch, PERCPU_ARRAY, __u32, struct opening, 1, 0);

enum counter { OPENED, RETRIED, FULL_SYN, FULL_MAP, REJECTED, COUNTERS };

ON_DEMAND(flows, struct tuple, struct flow, 1 << 18);
EVICTING(openings, struct tuple, struct opening, 1 << 14);
EVICTING(claims, struct tuple, struct claim, 1 << 14);
EVICTING(closed, struct tuple, struct flow, 1 << 15);
EVICTING(ejections, struct ejection_key, struct ejection, 1 << 13);
EVICTING(fragments, struct fragment_key, struct fragment, 1 << 12);
ON_DEMAND(cursors, __u64, __u64, 1 << 15); // The next turn of a front, and the next port for a peer's address.
ON_DEMAND(tallies, __u64, struct tally, 1 << 15);
ON_DEMAND(answers, __be32, struct answer, 4096);
MAP(gates, ARRAY, __u32, struct gate, PEER + 1, 0); // By origin.
MAP(counters, PERCPU_ARRAY, __u32, __u64, COUNTERS, 0);
