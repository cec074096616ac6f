//! Keys of a service that Compose knows and swarmlet does not.
//!
//! A key that only tunes how containers share a host is ignored: the program works without it. A key that the program
//! may depend on is an error.

use crate::item::Item;

/// Keys that are errors, with what to do instead.
const REFUSED: &[(&str, &str)] = &[
    ("cgroup", "remove the key"),
    ("cgroup_parent", "remove the key"),
    ("credential_spec", "remove the key"),
    ("device_cgroup_rules", "remove the key"),
    ("external_links", "put both services into one network"),
    (
        "label_file",
        "move the labels to the labels key of the service",
    ),
    ("mac_address", "remove the key"),
    ("models", "remove the key"),
    (
        "post_start",
        "start the command in the container's entrypoint",
    ),
    ("pre_stop", "handle the stop signal in the container"),
    ("provider", "remove the key"),
    ("use_api_socket", "mount /var/run/docker.sock"),
    ("uts", "remove the key"),
    (
        "volume_driver",
        "write the driver into the volume's definition",
    ),
    ("log_driver", "write logging: {driver: NAME}"),
    ("log_opt", "write logging: {options: …}"),
];

/// Reports a key. Returns `false` if it is not one of these.
pub(crate) fn report(field: &Item<'_>) -> bool {
    if let Some((name, advice)) = REFUSED.iter().find(|(name, _)| *name == field.name) {
        field.error(format!("{name} is not supported: {advice}"));
        return true;
    }
    field.warn_ignored(match field.name {
        "cpu_count" | "cpu_percent" | "cpu_period" | "cpu_quota" | "cpu_rt_period"
        | "cpu_rt_runtime" | "cpu_shares" | "cpuset" => {
            "the key has no effect: limit the CPU time with cpus"
        }
        "mem_swappiness" | "memswap_limit" | "oom_kill_disable" => {
            "the key has no effect: limit the memory with mem_limit"
        }
        "annotations" | "blkio_config" | "isolation" | "storage_opt" => {
            field.ignore("the key has no effect in a cluster");
            return true;
        }
        _ => return false,
    });
    true
}
