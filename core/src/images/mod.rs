//! Images without a registry: where the cluster keeps their blobs, and for how long.

/// Space that blobs leave free, so that Raft and the tasks of a node can still write.
pub const RESERVE_BYTES: u64 = 256 << 20;

/// Whether a disk with this free space takes blobs of this size.
#[must_use]
pub fn has_room(free_bytes: u64, bytes: u64) -> bool {
    free_bytes >= bytes.saturating_add(RESERVE_BYTES)
}
