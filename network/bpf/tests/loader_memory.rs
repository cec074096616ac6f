//! This test runs in a separate process, because other tests would change the memory that it measures.

use std::{fs, thread};

use swarmlet_bpf::with_loader;

fn anonymous_kib() -> u64 {
    let status = fs::read_to_string("/proc/self/status").expect("the status of this process");
    let line = status.lines().find(|line| line.starts_with("RssAnon:"));
    let kib = line.and_then(|line| line.split_whitespace().nth(1)?.parse().ok());
    kib.expect("RssAnon in kB")
}

#[test]
fn repeated_loads_keep_none_of_the_kernels_types() {
    // glibc treats the heap of the main thread differently.
    let loads = thread::spawn(|| {
        let before = anonymous_kib();
        for load in 1..=4 {
            with_loader(|_| ());
            let kept = anonymous_kib().saturating_sub(before);
            assert!(kept < 6 << 10, "{kept} KiB stay after load {load}");
        }
    });
    loads.join().unwrap();
}
