// SPDX-License-Identifier: MIT OR GPL-2.0-only
// The program that the kernel runs when it looks for the socket of a new connection or of a datagram. SK_PASS continues
// the normal search for a socket, and SK_DROP ends it without one. src/layout.rs writes the keys of the maps.
// Run `make kernel-program` after a change.

#include <linux/bpf.h>
#include <linux/in.h>

#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

#define AF_INET 2

// A value of `swarmlet_ranges`. The value of a network is the first address of its range.
#define THIS_HOST 0
// 169.254.170.2, where the SDKs of AWS ask for credentials.
#define CREDENTIALS bpf_htonl(0xa9feaa02)

struct range {
	__u32 prefix_len;
	__be32 address;
};

struct open_port {
	__be32 address;
	__u16 port; // 0 for all ports.
	__u16 protocol;
};

enum { TCP_SOCKET, UDP_SOCKET, UNLISTED_SOCKET, SOCKETS };

// Sizes instead of types, because older kernels accept no types for a map of sockets.
#define MAP(name, kind, key_type, value_type, entries, flags) \
	struct {                                              \
		__uint(type, BPF_MAP_TYPE_##kind);            \
		__uint(key_size, sizeof(key_type));           \
		__uint(value_size, sizeof(value_type));       \
		__uint(max_entries, entries);                 \
		__uint(map_flags, flags);                     \
	} name SEC(".maps")

// Networks with a bridge on this host, and the addresses of the host in them.
MAP(swarmlet_ranges, LPM_TRIE, struct range, __be32, 4096, BPF_F_NO_PREALLOC);
// 10,000 tasks with 25 open ports each. The kernel reserves 16 bytes for each.
MAP(swarmlet_open, HASH, struct open_port, __u8, 1 << 18, BPF_F_NO_PREALLOC);
// The daemon can read only values of 64 bits.
MAP(swarmlet_socks, SOCKMAP, __u32, __u64, SOCKETS, 0);

static __always_inline __be32 *range_of(__be32 address)
{
	struct range key = { 32, address };
	return bpf_map_lookup_elem(&swarmlet_ranges, &key);
}

static __always_inline int is_open(struct bpf_sk_lookup *ctx, __u16 port)
{
	struct open_port key = { ctx->local_ip4, port, ctx->protocol };
	return bpf_map_lookup_elem(&swarmlet_open, &key) != NULL;
}

SEC("sk_lookup")
int swarmlet_steer(struct bpf_sk_lookup *ctx)
{
	if (ctx->family != AF_INET)
		return SK_PASS;
	__be32 *to = range_of(ctx->local_ip4);
	if (!to || *to == THIS_HOST)
		return SK_PASS;
	// Connections stay in their network, but each network may ask for credentials.
	__be32 *from = range_of(ctx->remote_ip4);
	if (!from || (*from != *to && *to != CREDENTIALS))
		return SK_DROP;

	__u32 index = ctx->protocol == IPPROTO_TCP ? TCP_SOCKET : UDP_SOCKET;
	if (!is_open(ctx, ctx->local_port) && !is_open(ctx, 0)) {
		if (index != TCP_SOCKET)
			return SK_DROP;
		index = UNLISTED_SOCKET;
	}
	struct bpf_sock *socket = bpf_map_lookup_elem(&swarmlet_socks, &index);
	if (!socket)
		return SK_DROP;
	// The socket replaces one that the program of an earlier release has assigned.
	long error = bpf_sk_assign(ctx, socket, BPF_SK_LOOKUP_F_REPLACE);
	bpf_sk_release(socket);
	// Without this socket, a program of the host could answer for the container.
	return error ? SK_DROP : SK_PASS;
}

char LICENSE[] SEC("license") = "Dual MIT/GPL";
