//! `import swarm` and `import ecs`: print a Compose file. [`swarmlet_import`] writes it.

mod secrets;

use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result};
use swarmlet_import::{Import, ImportError, MAX_ECS_FILE_BYTES, MAX_ECS_TOTAL_BYTES};

use crate::args::{ImportCommand, ImportSwarmArgs};
use crate::local_engine::LocalEngine;
use crate::output::{counted, print};
use crate::remote::Target;

/// A manager of Docker Swarm reports a lost quorum after 20 s.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs an `import` command.
///
/// # Errors
/// An error for the user. After one about a secret, the file is complete.
pub(crate) async fn run(command: ImportCommand, target: &Target) -> Result<ExitCode> {
    let (import, flag) = match &command {
        ImportCommand::Swarm(args) => (swarm(args, target).await?, &args.strict),
        ImportCommand::Ecs(args) => {
            let files = read_all(&args.files)?;
            (
                show(swarmlet_import::ecs(&files, &args.host_role)?)?,
                &args.strict,
            )
        }
    };
    for mistake in &import.mistakes {
        eprintln!("Error: correct the printed file before you deploy it: {mistake}");
    }
    let is_refused = flag.strict && !import.warnings.is_empty();
    if is_refused {
        eprintln!(
            "Error: the import has {}, and --strict allows none",
            counted(import.warnings.len(), "warning")
        );
    }
    Ok(ExitCode::from(u8::from(
        is_refused || !import.mistakes.is_empty(),
    )))
}

async fn swarm(args: &ImportSwarmArgs, target: &Target) -> Result<Import> {
    let engine = LocalEngine::new(std::env::var("DOCKER_HOST").ok().as_deref(), ENGINE_TIMEOUT)?;
    let get = |path: &str| {
        engine
            .get(path)
            .map_err(|error| ImportError::Engine(format!("{error:#}")))
    };
    let import = show(swarmlet_import::swarm(&args.names, &get)?)?;
    let names = Vec::from_iter(import.secrets.iter().map(|secret| secret.name.as_str())).join(", ");
    if args.copy_secrets {
        secrets::copy(&import.secrets, &engine, &target.connect().await?).await?;
    } else if !names.is_empty() {
        eprintln!(
            "note: the cluster needs these secrets: {names}. Create them, or repeat the command with --copy-secrets"
        );
    }
    Ok(import)
}

fn show(import: Import) -> Result<Import> {
    print(&import.yaml)?;
    import
        .warnings
        .iter()
        .for_each(|warning| eprintln!("warning: {warning}"));
    import
        .notes
        .iter()
        .for_each(|note| crate::message::lines(&format!("note: {note}")));
    Ok(import)
}

/// Stops just beyond the limits of the import, which then refuses the files.
fn read_all(paths: &[PathBuf]) -> Result<Vec<(String, Vec<u8>)>> {
    let (mut files, mut total) = (Vec::new(), 0);
    for path in paths {
        let bytes = read(path)?;
        total += bytes.len();
        files.push((path.display().to_string(), bytes));
        if total > MAX_ECS_TOTAL_BYTES {
            break;
        }
    }
    Ok(files)
}

fn read(path: &Path) -> Result<Vec<u8>> {
    let failed = || format!("cannot read {}", path.display());
    let source: Box<dyn Read> = if path == Path::new("-") {
        Box::new(std::io::stdin())
    } else {
        Box::new(std::fs::File::open(path).with_context(failed)?)
    };
    let mut bytes = Vec::new();
    source
        .take(MAX_ECS_FILE_BYTES as u64 + 1)
        .read_to_end(&mut bytes)
        .with_context(failed)?;
    Ok(bytes)
}
