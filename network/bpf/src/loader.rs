//! The parts of loading that both BPF programs share.

use aya::EbpfLoader;

use crate::syscall;

/// Passes a loader to `load`, and then frees the kernel's types (BTF). aya always parses them, and they take about
/// 20 MB.
pub fn with_loader<'a, T>(load: impl FnOnce(EbpfLoader<'a>) -> T) -> T {
    syscall::pin_allocator_thresholds();
    let mut loader = EbpfLoader::new();
    // The programs read no structure of the kernel.
    loader.btf(None);
    let loaded = load(loader);
    syscall::release_free_memory();
    loaded
}

/// Why the verifier has rejected a program. The log has thousands of lines, and ends with the reason and statistics.
#[must_use]
pub fn verifier_reason(log: &str) -> &str {
    let statistics = ["processed ", "stack depth", "verification time"];
    let is_reason =
        |line: &&str| !line.is_empty() && !statistics.iter().any(|start| line.starts_with(start));
    log.lines().rfind(is_reason).unwrap_or("no explanation")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_is_the_last_line_before_the_statistics() {
        let log = "7: (85) call 163\nunknown func 163\nverification time 9 usec\nstack depth 8\nprocessed 7 insns\n\n";
        assert_eq!(verifier_reason(log), "unknown func 163");
    }
}
