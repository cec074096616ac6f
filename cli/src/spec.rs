//! Converts the arguments of `service create` into a specification, and those of `service update`
//! into an edit. [`settings`] has the common part.

mod edit;
mod engine;
mod settings;

use std::hash::{BuildHasher, Hasher, RandomState};
use std::path::Path;

use anyhow::{Context, Result, bail};
use swarmlet_core::edit::ServiceEdit;
use swarmlet_core::model::{
    ContainerSpec, Placement, ResourceRequirements, Resources, ServiceSpec, TaskSpec,
};

use crate::args::CreateArgs;
use crate::values::{env_file, env_variable};

pub(crate) use edit::edit;
use settings::settings;

/// The specification from the arguments, checked as far as possible without the cluster.
///
/// # Errors
/// A message about the first mistake.
pub(crate) fn service_spec(args: &CreateArgs) -> Result<ServiceSpec> {
    let Some((image, image_args)) = args.image.split_first() else {
        bail!("an image is required");
    };
    if args.flags.health_cmd.as_deref() == Some("") {
        bail!("--health-cmd is empty");
    }
    let container = ContainerSpec {
        image: image.clone(),
        args: image_args.to_vec(),
        env: environment(args)?,
        labels: args.container_label.iter().cloned().collect(),
        mounts: args.mount.clone(),
        secrets: args.secret.clone(),
        configs: args.config.clone(),
        ..ContainerSpec::default()
    };
    let mut spec = ServiceSpec {
        name: args.name.clone().unwrap_or_else(|| random_name(image)),
        labels: args.label.iter().cloned().collect(),
        mode: args.mode.initial(),
        task: TaskSpec {
            containers: vec![container],
            resources: ResourceRequirements {
                reservations: Resources {
                    generic: args.generic_resource.iter().cloned().collect(),
                    ..Resources::default()
                },
                ..ResourceRequirements::default()
            },
            placement: Placement {
                constraints: args.constraint.clone(),
                preferences: args.placement_pref.clone(),
                platforms: args.platform.clone(),
                ..Placement::default()
            },
            networks: args.network.clone(),
            ..TaskSpec::default()
        }
        .into(),
        ports: crate::values::Ports::joined(&args.publish),
        ..ServiceSpec::default()
    };
    let edit = ServiceEdit {
        set: settings(&args.flags)?,
        engine: engine::created(&args.flags, &args.engine)?,
        ..ServiceEdit::default()
    };
    // An unset shell variable must not start the job at once.
    if edit.set.triggers.schedule.as_deref() == Some("") {
        bail!(
            "--schedule is empty: pass a cron expression such as '30 2 * * *', or use --manual-trigger"
        );
    }
    edit.apply(&mut spec)?;
    spec.normalize();
    spec.validate()?;
    Ok(spec)
}

/// Variables from files come before those from flags, because the last value of a variable
/// wins.
fn environment(args: &CreateArgs) -> Result<Vec<String>> {
    let lookup = |name: &str| std::env::var(name).ok();
    let mut variables: Vec<String> = Vec::new();
    for path in &args.env_file {
        variables.extend(read_env_file(path)?);
    }
    for text in &args.env {
        variables.extend(env_variable(text, lookup).map_err(anyhow::Error::msg)?);
    }
    Ok(variables)
}

fn read_env_file(path: &Path) -> Result<Vec<String>> {
    let content = crate::small_file::text(path)
        .with_context(|| format!("cannot read the environment file {}", path.display()))?;
    env_file(&content, |name| std::env::var(name).ok())
        .map_err(anyhow::Error::msg)
        .with_context(|| format!("poorly formatted environment file {}", path.display()))
}

/// A name for a service without one: the image's name and a few random digits. They come from
/// the hasher's random keys, which is enough because the name is not secret.
fn random_name(image: &str) -> String {
    let base = image.rsplit('/').next().unwrap_or_default();
    let base = base.split([':', '@']).next().unwrap_or_default();
    let base: String = base
        .chars()
        .filter(char::is_ascii_alphanumeric)
        .take(40)
        .collect();
    let random = RandomState::new().build_hasher().finish();
    format!(
        "{}-{:06x}",
        if base.is_empty() { "service" } else { &base },
        random & 0xff_ffff
    )
}

#[cfg(test)]
mod compose_tests;
#[cfg(test)]
mod mode_tests;
#[cfg(test)]
mod tests;
