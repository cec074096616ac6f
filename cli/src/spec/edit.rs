//! Converts the arguments of `service update`.

use anyhow::Result;
use swarmlet_core::edit::{Entries, EntryKeys, ServiceEdit, ServiceSettings};

use super::engine;
use super::settings::{settings, words};
use crate::args::ServiceUpdateArgs;
use crate::values::env_variable;

/// The edit from the arguments.
///
/// # Errors
/// A message about the first mistake that is visible without the service.
pub(crate) fn edit(args: &ServiceUpdateArgs) -> Result<ServiceEdit> {
    let mut env = Vec::new();
    for text in &args.env_add {
        let lookup = |name: &str| std::env::var(name).ok();
        env.extend(env_variable(text, lookup).map_err(anyhow::Error::msg)?);
    }
    Ok(ServiceEdit {
        remove: EntryKeys {
            labels: args.label_rm.clone(),
            container_labels: args.container_label_rm.clone(),
            env: args.env_rm.clone(),
            mounts: args.mount_rm.clone(),
            ports: crate::values::Ports::joined(&args.publish_rm),
            constraints: args.constraint_rm.clone(),
            preferences: args.placement_pref_rm.clone(),
            platforms: args.platform_rm.clone(),
            generic: args.generic_resource_rm.clone(),
            networks: args.network_rm.clone(),
            secrets: args.secret_rm.clone(),
            configs: args.config_rm.clone(),
        },
        add: Entries {
            labels: args.label_add.iter().cloned().collect(),
            container_labels: args.container_label_add.iter().cloned().collect(),
            env,
            mounts: args.mount_add.clone(),
            ports: crate::values::Ports::joined(&args.publish_add),
            constraints: args.constraint_add.clone(),
            preferences: args.placement_pref_add.clone(),
            platforms: args.platform_add.clone(),
            generic: args.generic_resource_add.iter().cloned().collect(),
            networks: args.network_add.clone(),
            secrets: args.secret_add.clone(),
            configs: args.config_add.clone(),
        },
        set: ServiceSettings {
            image: args.image.clone(),
            no_autoscale: args.no_autoscale,
            args: words(args.args.as_deref())?,
            ..settings(&args.flags)?
        },
        force: args.force,
        engine: engine::edited(&args.flags, &args.engine)?,
    })
}

#[cfg(test)]
pub(super) mod tests;
