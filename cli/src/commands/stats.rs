//! `stats`: the CPU and memory of each task.

use std::time::Duration;

use anyhow::Result;
use swarmlet_core::model::Task;
use swarmlet_proto::v1;

use super::project::name::{self, Prefer};
use crate::args::{OutputFormat, StatsArgs};
use crate::client::call;
use crate::output::{ago, list, print, usage};
use crate::remote::Target;

const ALMOST_A_DAY: Duration = Duration::from_secs(23 * 3600);

/// Runs the command.
///
/// # Errors
/// An error for the user.
pub(crate) async fn run(mut args: StatsArgs, target: &Target) -> Result<()> {
    let client = target.connect().await?;
    name::complete(
        args.services.iter_mut().collect(),
        &args.project,
        Prefer::Cluster,
        &client,
    )
    .await?;
    let (all, mut chosen) = (client.services().await?, Vec::new());
    let (mut tasks, mut slots) = (client.tasks("", "").await?, Vec::new());
    for name in &args.services {
        let is_named = |task: &&Task| task.parts().any(|part| part.name() == *name);
        let before = slots.len();
        slots.extend(tasks.iter().filter(is_named).map(|task| task.id.clone()));
        if slots.len() > before {
            continue;
        }
        chosen.push(
            match all
                .iter()
                .find(|it| it.spec.container_names().any(|own| own == name))
            {
                Some(service) => service.id.clone(),
                None => client.service(name).await?.id,
            },
        );
    }
    if args.services.is_empty() && args.project.is_given() {
        let (stack, _) = name::with_services(args.project, Vec::new(), &client).await?;
        let own = all
            .iter()
            .filter(|it| it.spec.labels.get(swarmlet_core::model::NAMESPACE_LABEL) == Some(&stack));
        chosen.extend(own.map(|it| it.id.clone()));
    }
    if !chosen.is_empty() || !slots.is_empty() {
        tasks.retain(|task| chosen.contains(&task.service) || slots.contains(&task.id));
    }
    let used = call(client.usage().read_usage(v1::ReadUsageRequest {})).await?;
    let rows = usage::rows(&tasks, client.nodes_by_id().await?.values(), &used);
    print(&list(&rows, (&args.format).into())?)?;
    let history = Duration::from_millis(used.history_ms);
    if rows.is_empty() {
        eprintln!("note: no task is running: see `swarmlet service ls`");
    } else if history < ALMOST_A_DAY && args.format == OutputFormat::Table {
        eprintln!(
            "note: PEAK covers only {}, because the history starts again when the leader changes",
            ago(history).to_lowercase()
        );
    }
    if rows.iter().any(|row| row.memory_bytes.is_none()) {
        eprintln!(
            "note: some tasks show no CPU and memory usage: usage appears after a task has run for 10 s, and only if \
             its node is ready and runs swarmlet 0.3 or later"
        );
    }
    Ok(())
}
