//! `service create`.

use std::process::ExitCode;

use anyhow::Result;
use swarmlet_core::verdict::Aim;
use swarmlet_proto::v1;
use swarmlet_proto::v1::planned_change::Change;

use super::{certificate, guards, job_runs, now, plan, registry_auth, warn};
use crate::args::CreateArgs;
use crate::client::{Client, call};
use crate::output::{next_runs, print};
use crate::progress::{self, Awaited};
use crate::spec::service_spec;

/// Creates a service, prints its identifier and shows the progress of its
/// tasks.
///
/// # Errors
/// An error for the user.
pub(super) async fn create(args: &CreateArgs, client: &Client) -> Result<ExitCode> {
    let mut spec = service_spec(args)?;
    if spec.is_triggered() {
        job_runs::require_triggers(client).await?;
    }
    let container = &mut spec.task.containers[0];
    if args.flags.images.with_registry_auth {
        container.registry_auth = registry_auth::read(&container.image).await?;
    }
    let images = registry_auth::query(&container.image, &args.flags.images).await;
    let request = v1::CreateServiceRequest {
        spec: Some((&spec).into()),
        images,
        allow_data_loss: args.data_loss.allow_data_loss,
    };
    let times = next_runs(&spec, now());
    if args.flags.plan.dry_run {
        if let Some(times) = times {
            eprintln!("{times}");
        }
        let change = Change::CreateService(request);
        return plan::show(vec![change], &args.flags.plan, client).await;
    }
    let answer = call(client.control().create_service(request)).await?;
    warn(&answer.warnings);
    print(&format!("{}\n", answer.id))?;
    if let Some(times) = times {
        eprintln!("{times}");
    } else if !args.flags.wait.detach {
        let awaited = [Awaited::new(&answer.id, Aim::Tasks)?];
        let reports = progress::follow(client, &awaited, &args.flags.wait).await?;
        for report in &reports {
            guards::wait_for_service(&answer.id, &args.flags.wait, client).await?;
            certificate::follow(report, &args.flags.wait, client).await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}
