//! Converts edits of service specifications.

use swarmlet_core::edit::{Entries, EntryKeys, ResourceSettings, ServiceEdit, ServiceSettings};

use super::Malformed;
use super::field::{Field, record, settings};
use crate::v1;

record!(ServiceEdit {
    remove,
    add,
    set,
    force,
    engine
});
record!(EntryKeys {
    labels,
    container_labels,
    env,
    mounts,
    ports,
    constraints,
    preferences,
    platforms,
    generic,
    networks,
    secrets,
    configs
});
record!(Entries {
    labels,
    container_labels,
    env,
    mounts,
    ports,
    constraints,
    preferences,
    platforms,
    generic,
    networks,
    secrets,
    configs
});
record!(ServiceSettings {
    image,
    entrypoint,
    args,
    registry_auth,
    replicas,
    max_concurrent,
    autoscale,
    autoscale_cpu,
    no_autoscale,
    limits,
    reservations,
    restart,
    triggers,
    primary,
    max_replicas,
    strategy,
    log_driver,
    log_options,
    container,
    health_command,
    health,
    no_health,
    check,
    check_timing,
    no_check,
    lb,
    update,
    release,
    rollback
});
record!(ResourceSettings {
    nano_cpus,
    memory_bytes,
    pids
});
settings!(EntryKeys, Entries, ServiceSettings, ResourceSettings);

impl Field<v1::Words> for Vec<String> {
    fn encode(&self) -> v1::Words {
        let words = self.clone();
        v1::Words { words }
    }

    fn decode(_: &str, value: v1::Words) -> Result<Self, Malformed> {
        Ok(value.words)
    }
}
