//! How many containers a node starts at once.

use std::fs;

use crate::host_use::kibibytes;

/// An engine serialises much of a start, so more of them would only make each one slower.
const MAX_STARTS: usize = 8;

/// The engine's helper processes need several times the memory of a small container while they start it. A host without
/// swap that runs out of it evicts the programs' own pages, and stops answering before the kernel kills anything.
const KIB_PER_START: u64 = 256 << 10;

pub(super) fn of_this_host() -> usize {
    for_meminfo(&fs::read_to_string("/proc/meminfo").unwrap_or_default())
}

fn for_meminfo(meminfo: &str) -> usize {
    kibibytes(meminfo, "MemTotal:")
        .and_then(|total| usize::try_from(total / KIB_PER_START).ok())
        .map_or(MAX_STARTS, |starts| starts.clamp(1, MAX_STARTS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_host_starts_fewer_containers_at_once() {
        for (mebibytes, starts) in [(200, 1), (464, 1), (967, 3), (1950, 7), (65536, 8)] {
            let meminfo = format!("MemTotal: {} kB\nMemFree: 1 kB\n", mebibytes << 10);
            assert_eq!(for_meminfo(&meminfo), starts, "{mebibytes} MiB");
        }
        assert_eq!(for_meminfo(""), 8);
    }
}
