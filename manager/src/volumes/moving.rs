//! Moves volumes to another node.

use std::time::{Duration, Instant};

use swarmlet_core::model::{Operation, OperationAction as Action, OperationPhase as Phase};
use swarmlet_core::operations::plan_move;
use swarmlet_core::state::State;
use swarmlet_proto::v1;
use swarmlet_proto::v1::volume_request::Kind;

use super::driver::new_operation;
use super::node::{NOTHING, NodeLink, any_copy, blame, recorded, staged};
use super::{Result, VolumeDone, Volumes, named_node, planned, replaced_files, seconds, size};

/// After a pass that took longer, so much may have changed that a further one is worth its cost before the stop.
const LONG_PASS: Duration = Duration::from_secs(30);

/// Maximum number of passes while the tasks run. They may write faster than the network copies.
const LIVE_PASSES: usize = 3;

/// What to move, and where.
#[derive(Debug, Clone)]
pub struct VolumeMove {
    /// The volume's name. Volumes that tasks use together with it move, too.
    pub name: String,
    /// The name or the identifier of the target.
    pub node: String,
    /// Whether files in a volume of the same name on the target may be replaced.
    pub replace: bool,
    /// The move fails if it needs to hold the tasks for longer.
    pub max_stop: Duration,
}

/// Both ends of a move.
struct Ends<'a> {
    state: &'a State,
    source: NodeLink,
    target: NodeLink,
}

impl Volumes {
    /// Moves a volume, and returns when the target owns it.
    ///
    /// # Errors
    /// The reason, for the user. The source then still owns the volume, unless the text says otherwise.
    pub async fn move_volume(&self, request: &VolumeMove) -> Result<VolumeDone> {
        let state = self.free(&request.name).await?;
        let node = named_node(&state, &request.node)?;
        let Some(plan) = plan_move(&state, &request.name, node)? else {
            let hostname = &node.description.hostname;
            return Ok(VolumeDone {
                summary: format!("Volume {} is already on {hostname}.", request.name),
                ..VolumeDone::default()
            });
        };
        let mut ends = Ends {
            state: &state,
            source: self.connect(&planned(plan.source.as_ref())?).await?,
            target: self.connect(&node.id).await?,
        };
        let operation = new_operation(plan, request.max_stop)?;
        let (mut found, mut losses) = (Vec::new(), Vec::new());
        for name in &operation.volumes {
            let (own, other) = ends.measure(name).await?;
            losses.extend(replaced_files(&state, &operation, name, &other)?);
            found.push(own);
        }
        self.confirm(request.replace, "", &losses)?;
        let bytes: u64 = found.iter().map(|it| it.bytes).sum();
        let mounts = Vec::from_iter(found.iter().flat_map(|volume| volume.mounts.clone()));
        let (from, to) = (ends.source.hostname.clone(), ends.target.hostname.clone());
        let driven = self.begin(operation).await?;
        let operation = &driven.operation;
        let what = format!("{} ({})", operation.subject(), size(bytes));
        let work = async {
            ends.stage(operation, found, bytes).await?;
            for _ in 0..LIVE_PASSES {
                self.note(format!("copying {what} from {from} to {to}"));
                let began = Instant::now();
                ends.copy(operation, v1::VolumePack { stopped: false })
                    .await?;
                if began.elapsed() < LONG_PASS {
                    break;
                }
            }
            if self.await_work(operation).await? {
                // The target may have changed meanwhile, and the work may have written much.
                let state = self.raft.state();
                plan_move(&state, &request.name, named_node(&state, &request.node)?)?;
                ends.copy(operation, v1::VolumePack { stopped: false })
                    .await?;
            }
            let services = driven.stop_tasks().await?;
            self.note(format!("copying the last changes to {to}"));
            ends.copy(operation, v1::VolumePack { stopped: true })
                .await?;
            driven.take(Action::Install, Phase::Installing).await?;
            Ok(services)
        };
        let services = driven.run(work).await?;
        driven.installed().await?;
        let summary = format!(
            "Moved {what} from {from} to {to}, tasks stopped for {}. The old copy stays on {from} and is no longer \
             used. To delete it, run `swarmlet volume rm --node {from} {}`.",
            seconds(driven.held_for()),
            operation.volumes.join(" ")
        );
        let warning = |mount| {
            format!(
                "{to} has a copy of the files that are mounted at {mount} on {from}, but no such mount"
            )
        };
        Ok(VolumeDone {
            warnings: mounts.into_iter().map(warning).collect(),
            ..VolumeDone::new(summary, services)
        })
    }
}

impl Ends<'_> {
    /// Measures a volume on the source, and what it would replace on the target.
    async fn measure(&mut self, name: &str) -> Result<(v1::VolumeReply, v1::VolumeReply)> {
        tokio::try_join!(
            self.source
                .ask(recorded(self.state, name, Kind::Measure(NOTHING))),
            self.target.ask(any_copy(name, Kind::Measure(NOTHING)))
        )
    }

    async fn stage(
        &mut self,
        operation: &Operation,
        found: Vec<v1::VolumeReply>,
        bytes: u64,
    ) -> Result<()> {
        for (name, found) in operation.volumes.iter().zip(found) {
            let request = v1::VolumeRequest {
                labels: found.labels,
                ..staged(operation, name, Kind::Stage(NOTHING))
            };
            let disk = self.target.ask(request).await?;
            self.target.check_room(&disk, bytes)?;
        }
        Ok(())
    }

    /// One pass over all volumes. The source remembers what it has sent before.
    async fn copy(&mut self, operation: &Operation, pack: v1::VolumePack) -> Result<()> {
        let (source, target) = (&mut self.source, &mut self.target);
        for name in &operation.volumes {
            target
                .send(staged(operation, name, Kind::Unpack(NOTHING)))
                .await?;
            source
                .send(recorded(self.state, name, Kind::Pack(pack)))
                .await?;
            let output = target.link.output.clone();
            let relayed = async {
                let relayed = source.link.input.relay(&output).await;
                // If the target takes no more, its reply has the reason.
                match relayed.map_err(|error| blame(&source.hostname, &error))? {
                    Ok(_) => source.reply().await,
                    Err(_) => std::future::pending().await,
                }
            };
            tokio::try_join!(relayed, target.reply())?;
        }
        Ok(())
    }
}
