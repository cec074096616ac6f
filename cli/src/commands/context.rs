//! `context`: the cluster that commands of this user use by default.

use anyhow::Result;

use crate::args::ContextCommand;
use crate::output::print;
use crate::remote::{Chosen, SavedCluster, SavedFile, SshHost, Target};

/// Runs a `context` command.
///
/// # Errors
/// An error for the user.
pub(crate) fn run(command: ContextCommand, target: &Target) -> Result<()> {
    let text = match command {
        ContextCommand::Show => show(&target.choose()?),
        ContextCommand::Use(args) => {
            let file = SavedFile::of_user()?;
            file.save(&SavedCluster {
                hosts: args.hosts,
                cluster: None,
            })?;
            crate::remote::warn_of_overrides();
            format!("Saved in {}.\n", file.0.display())
        }
        ContextCommand::Rm => {
            let file = SavedFile::of_user()?;
            match file.remove()? {
                true => format!("Removed {}.\n", file.0.display()),
                false => "No cluster is saved.\n".to_owned(),
            }
        }
    };
    print(&text)?;
    Ok(())
}

fn show(chosen: &Chosen) -> String {
    let urls = |hosts: &[SshHost]| hosts.iter().map(|host| host.url() + "\n").collect();
    match chosen {
        Chosen::Socket(path) => format!("unix://{}\n", path.display()),
        Chosen::Hosts(hosts) => urls(hosts),
        Chosen::Saved(cluster) => urls(&cluster.hosts),
    }
}
