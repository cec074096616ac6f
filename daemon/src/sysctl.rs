//! Sets the kernel settings that the balancer depends on.

use std::fs;

use swarmlet_lb::socket_buffers::NEEDED_RMEM_MAX;

/// Lets outgoing connections reuse a port whose last connection is in TIME_WAIT. Otherwise,
/// with about 28,000 ports and a minute of TIME_WAIT, a node could open only about 470
/// connections a second to one endpoint.
const TCP_TW_REUSE: &str = "/proc/sys/net/ipv4/tcp_tw_reuse";
/// The largest receive buffer that a process may ask for. It changes no default.
const RMEM_MAX: &str = "/proc/sys/net/core/rmem_max";

/// Sets `net.ipv4.tcp_tw_reuse` to 1 if that is allowed, and logs the result.
pub(crate) fn reuse_time_wait() {
    let current = fs::read_to_string(TCP_TW_REUSE).unwrap_or_default();
    if current.trim() == "1" {
        return;
    }
    match fs::write(TCP_TW_REUSE, "1\n") {
        Ok(()) => tracing::info!(before = current.trim(), "set net.ipv4.tcp_tw_reuse to 1"),
        Err(error) => tracing::warn!(
            %error,
            current = current.trim(),
            "cannot set net.ipv4.tcp_tw_reuse to 1: a node can open only about 470 connections per \
             second to one endpoint"
        ),
    }
}

/// Raises `net.core.rmem_max`, so that the balancer can limit its receive buffers without slowing down other zones.
pub(crate) fn allow_receive_buffers() {
    let current = fs::read_to_string(RMEM_MAX).ok();
    let current = current.and_then(|text| text.trim().parse::<usize>().ok());
    let Some(before) = current.filter(|current| *current < NEEDED_RMEM_MAX) else {
        return;
    };
    match fs::write(RMEM_MAX, format!("{NEEDED_RMEM_MAX}\n")) {
        Ok(()) => tracing::info!(before, "raised net.core.rmem_max to {NEEDED_RMEM_MAX}"),
        Err(error) => tracing::warn!(
            %error,
            "cannot raise net.core.rmem_max to {NEEDED_RMEM_MAX}: large transfers between zones can be slower"
        ),
    }
}
