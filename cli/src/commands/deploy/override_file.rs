//! Confirms an implicit override file. Compose merges it, but it usually holds a developer's settings.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Result, bail};
use swarmlet_compose::{Deployed, Stack};
use swarmlet_core::openings::{openings, replaced_passwords, uninherited};

use crate::args::StackDeployArgs;
use crate::commands::project::files::Input;
use crate::commands::volume_restore::quoted;
use crate::progress::Failed;
use crate::terminal;

/// Asks before such a file exposes something that neither the other file nor the running stack exposes.
///
/// # Errors
/// The user has not agreed, or cannot be asked.
pub(crate) async fn confirm(
    stack: &Stack,
    input: &Input,
    deployed: &Deployed,
    args: &StackDeployArgs,
) -> Result<()> {
    let Some([base, file]) = &stack.found_override else {
        return Ok(());
    };
    let alone = input.without_override(deployed);
    let replaced = alone.iter().flat_map(|alone| &alone.secrets).filter(|old| {
        let mut secrets = stack.secrets.iter();
        !secrets.any(|new| (&new.name, &new.content) == (&old.name, &old.content))
    });
    let replaced = Vec::from_iter(replaced.map(|secret| secret.name.as_str()));
    let alone = Vec::from_iter(
        alone
            .iter()
            .flat_map(|stack| &stack.services)
            .map(|service| &service.spec),
    );
    let merged = Vec::from_iter(stack.services.iter().map(|service| &service.spec));
    let running = Vec::from_iter(&deployed.services);
    let found = merged.iter().flat_map(|spec| {
        let versions = alone
            .iter()
            .chain(&running)
            .copied()
            .filter(|known| known.name == spec.name);
        [
            openings(spec, &Vec::from_iter(versions)),
            replaced_passwords(spec, &replaced),
        ]
        .concat()
    });
    // A route that already runs without the guard loses nothing.
    let (is_new, lost_now) = (
        !running
            .iter()
            .any(|old| merged.iter().any(|new| new.name == old.name)),
        uninherited(&running, &merged),
    );
    let inherited = uninherited(&alone, &merged)
        .into_iter()
        .filter(|text| is_new || lost_now.contains(text));
    let found = Vec::from_iter(BTreeSet::from_iter(found.chain(inherited))).join(", and ");
    if found.is_empty() {
        return Ok(());
    }
    let reason = format!("{file} was not named, but {found}");
    if args.plan.dry_run {
        eprintln!("warning: {reason}: a deployment asks first, and fails in a script");
        return Ok(());
    }
    if terminal::agrees(&format!("{reason}.\nType yes to deploy with this file: ")).await? {
        return Ok(());
    }
    let words = std::env::args_os()
        .skip(1)
        .map(|word| quoted(&word.to_string_lossy()));
    let mut words = Vec::from_iter(words);
    // With -c, the `.env` of a subdirectory is read only if it is named.
    let beside = Path::new(base).with_file_name(".env").display().to_string();
    let was_read = |name: &str| stack.files.iter().any(|file| file == name);
    if args.compose.env_file.is_empty() && beside != ".env" && was_read(".env") {
        let names = [beside.as_str(), ".env"]
            .into_iter()
            .filter(|name| was_read(name));
        words.extend(names.map(|name| format!("--env-file {}", quoted(name))));
    }
    let command = format!("swarmlet {} -c {}", words.join(" "), quoted(base));
    bail!(Failed {
        reason: format!("{reason}, so nothing was deployed"),
        advice: vec![
            format!("To deploy without it, run `{command}`"),
            format!("To deploy with it, run `{command} -c {}`", quoted(file)),
        ],
    })
}
