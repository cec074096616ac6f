//! `--via ssm:NAME`: changes images from CI, through AWS Systems Manager.
//!
//! The command finds a manager by the parameter `/swarmlet/NAME`, and runs the SSM document `swarmlet-deploy` there.
//! The document accepts a service and an image, and nothing else.

use anyhow::{Context, Result, bail, ensure};
use swarmlet_aws::{Client, ClusterName};
use swarmlet_core::edit::ServiceEdit;

use crate::args::{Command, ServiceCommand, ServiceUpdateArgs};
use crate::commands::image_definitions;
use crate::output::print;
use crate::spec::edit;
use crate::waiting::Wait;

const ONLY_IMAGES: &str = "--via supports only `service update --image IMAGE SERVICE` and `service update \
    --image-definitions FILE`: change other settings on a manager, or with --host";

/// # Errors
/// A service does not run its new image, or this is unknown.
pub(crate) async fn run(via: &str, command: &Command) -> Result<()> {
    let name = via
        .strip_prefix("ssm:")
        .with_context(|| format!("invalid --via {via:?}: expected ssm:CLUSTER"))?;
    let name: ClusterName = name.parse().map_err(anyhow::Error::msg)?;
    let Command::Service(ServiceCommand::Update(args)) = command else {
        bail!(ONLY_IMAGES);
    };
    ensure!(changes_only_images(args)?, ONLY_IMAGES);
    let updates = image_definitions::updates(args)?;
    let client = Client::from_environment()?;
    for (service, image) in updates {
        let image = image.context(ONLY_IMAGES)?;
        if !args.flags.wait.quiet {
            eprintln!("Updating {service} to {image} in the cluster {name}.");
        }
        let _wait = Wait::open(format!("the update of {service}"));
        let deployment = client.deploy(&name, &service, &image).await?;
        print(&deployment.stdout)?;
        if !deployment.stderr.is_empty() {
            crate::message::lines(deployment.stderr.trim_end());
        }
        ensure!(
            deployment.succeeded,
            "the update of {service} to {image} failed"
        );
    }
    Ok(())
}

/// The document has no parameters for other flags, and ignoring one would be worse than refusing it.
fn changes_only_images(args: &ServiceUpdateArgs) -> Result<bool> {
    let (mut edit, flags) = (edit(args)?, &args.flags);
    edit.set.image = None;
    let switches = [
        args.rollback,
        args.data_loss.allow_data_loss,
        args.project.is_given(),
        args.check_version.is_some(),
        flags.plan.dry_run,
        flags.wait.detach,
        flags.wait.wait_timeout.is_some(),
        flags.images.with_registry_auth,
        flags.images.no_resolve_image,
    ];
    Ok(edit == ServiceEdit::default() && !switches.contains(&true))
}
