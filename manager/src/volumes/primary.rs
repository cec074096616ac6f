//! Restores a service through its primary. `core/src/data/operations/members/mod.rs` has the design.

use std::io::{self, Cursor, Read};
use std::sync::{Arc, Mutex, PoisonError};

use swarmlet_core::command::Command;
use swarmlet_core::losses::Request;
use swarmlet_core::model::{
    Dump, Operation, OperationAction as Action, OperationKind, OperationPhase as Phase, Volume,
};
use swarmlet_core::operations::members::{
    MemberVolumes, backup_record, incomplete_data, plan_primary_load, primary_of, restore_advice,
    way_back,
};
use swarmlet_core::operations::{kept, loader, plan_empty};
use swarmlet_core::state::State;
use swarmlet_proto::bulk::{Inlet, Reader};
use swarmlet_proto::v1;
use swarmlet_proto::v1::volume_request::Kind;

use super::backup::{DUMP, DumpSource, LOAD};
use super::driver::{Driven, new_operation};
use super::loading::{failed_objects, pair_variables};
use super::node::{NOTHING, NodeLink, program, staged};
use super::opened::Opened;
use super::restore::LONGEST_LOAD;
use super::{
    Result, VolumeDone, VolumeError, VolumeRestore, Volumes, blocking, failed, losses, planned,
    seconds, size,
};

/// How the output of `pg_dumpall` begins.
const CLUSTER_DUMP: &[u8] = b"--\n-- PostgreSQL database cluster dump\n";

/// The client's side of a call, while no backup is read from it.
#[derive(Clone, Default)]
pub(super) struct ClientInput(Arc<Mutex<Option<Inlet>>>);

/// The backup that a client sends. Dropping it makes the client's next message available.
pub(super) struct Upload {
    reader: Option<Reader>,
    input: ClientInput,
}

impl ClientInput {
    pub(super) fn replace(&self, inlet: Option<Inlet>) -> Option<Inlet> {
        std::mem::replace(
            &mut self.0.lock().unwrap_or_else(PoisonError::into_inner),
            inlet,
        )
    }

    pub(super) fn upload(&self) -> Upload {
        Upload {
            reader: self.replace(None).map(Inlet::reader),
            input: self.clone(),
        }
    }
}

impl Read for Upload {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.reader
            .as_mut()
            .map_or(Ok(0), |reader| reader.read(buffer))
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        self.input
            .replace(self.reader.take().map(Reader::into_inlet));
    }
}

/// Whether a backup can be loaded into a running primary. Other load commands are written for an empty volume.
pub(super) fn is_for_primary(state: &State, request: &VolumeRestore, opened: &Opened) -> bool {
    let Some(members) = MemberVolumes::of(state, &request.name) else {
        return false;
    };
    let marked = members.dump().and_then(|dump| dump.load);
    let command = request
        .load_with
        .as_deref()
        .or(opened.label(LOAD))
        .or(marked.as_deref());
    opened.is_dump() && (request.load.is_some() || command == Some(Dump::POSTGRES))
}

/// Refuses what the load would find out only after the present data counts as incomplete.
pub(super) async fn check_cluster_dump(mut opened: Opened) -> Result<Opened> {
    blocking(move || {
        let mut start = Vec::new();
        let mut limited = opened.content.by_ref().take(CLUSTER_DUMP.len() as u64);
        limited.read_to_end(&mut start).map_err(failed)?;
        if start != CLUSTER_DUMP {
            return Err(failed(
                "a service with a primary loads only plain output of pg_dumpall: make the backup with --dump postgres, or \
                 restore with --load COMMAND",
            ));
        }
        opened.content = Box::new(Cursor::new(start).chain(opened.content));
        Ok(opened)
    })
    .await
}

impl Volumes {
    pub(super) async fn load_primary(
        &self,
        request: &VolumeRestore,
        opened: Opened,
    ) -> Result<VolumeDone> {
        let state = &*self.free(&request.name).await?;
        if let Some(&backup_at) = self.latest_backup_at.get() {
            let volume = &request.name;
            losses(state, Request::RestoreLatest { volume, backup_at })?;
        }
        let members = MemberVolumes::of(state, &request.name)
            .ok_or_else(|| failed("the service has changed: try again"))?;
        let (name, service, origin) = (
            members.backup_name(),
            &members.service.spec.name,
            opened.origin(),
        );
        if request.node.is_some() {
            return Err(failed(format_args!(
                "service {service} is restored through its primary: remove --node"
            )));
        }
        let mut operation = new_operation(plan_primary_load(state, members)?, request.max_stop)?;
        if request.max_stop == Operation::MAX_STOP {
            operation.max_stop = LONGEST_LOAD;
        }
        let earlier = members
            .certainly_incomplete()
            .filter(|earlier| earlier.is_partly_loaded);
        operation.data = opened.data(state, &name);
        operation.kept_as =
            (earlier.is_none() && !request.skips_safety_dump && !request.is_automatic)
                .then(|| self.safety_place(state, &name));
        let kept = operation
            .kept_as
            .clone()
            .or_else(|| earlier?.safety_dump.clone());
        let question = format!(
            "This loads {origin} into all members of service {service}. Clients wait until a load has succeeded, so test the \
             backup first with `swarmlet volume verify`."
        );
        self.confirm(
            request.replace,
            &question,
            &losses(state, Request::Load(&operation))?,
        )?;
        let (script, dump) = commands(members, request, &opened);
        let (task, volume) = primary_of(state, members)?;
        let load = program(task, &volume, &script);
        let source = DumpSource {
            task,
            volume,
            script: Dump::safety_script(&dump.command),
        };
        let mut node = self.connect(&planned(operation.target.as_ref())?).await?;
        let driven = self.begin(operation).await?;
        let unsaved = |error| {
            failed(format_args!(
                "cannot save the present data, so nothing has changed: {error}; repair that, and repeat the restore; only \
                 to discard that data, or after you have saved it with `swarmlet volume backup --dump COMMAND {name} FILE`, pass --no-safety-dump"
            ))
        };
        let prepare = async {
            self.check_plan(request, members)?;
            self.stage(&driven.operation, opened, &mut node, Vec::new())
                .await?;
            if let Some(place) = &driven.operation.kept_as {
                self.check_safety_place(state, place)
                    .await
                    .map_err(unsaved)?;
            }
            self.note(format!("holding the clients of {service}"));
            driven.take(Action::Hold, Phase::Stopped).await?;
            let Some(place) = &driven.operation.kept_as else {
                return Ok(());
            };
            self.save_present(state, &source, &dump, place)
                .await
                .map_err(unsaved)
        };
        driven.run(prepare).await?;
        self.note(format!(
            "loading {origin} into {} on {}",
            task.name(),
            node.hostname
        ));
        // An interrupted load would keep the clients waiting, so it continues without the user.
        let loading = tokio::spawn(self.clone().overwrite(driven, node, load));
        let mut done = loading
            .await
            .map_err(failed)?
            .map_err(|error| self.explain_load(request, &error))?;
        let kept =
            kept.map(|place| format!(" The replaced data is saved: {}.", way_back(&name, &place)));
        done.summary = format!(
            "Restored service {service} from {origin}: {}.{}",
            done.summary,
            kept.unwrap_or_default()
        );
        if state.backup_schedule().is_some() && !request.is_automatic {
            done.summary += " To back up the restored data after you have checked it, run `swarmlet cluster backups run`.";
        }
        Ok(done)
    }

    /// Another restore may have ended before this one has excluded the others. Its data would get no safety dump.
    fn check_plan(&self, request: &VolumeRestore, planned: MemberVolumes<'_>) -> Result<()> {
        let state = self.raft.state();
        let incomplete =
            MemberVolumes::of(&state, &request.name).and_then(MemberVolumes::incomplete);
        if incomplete != planned.incomplete() || (request.is_automatic && incomplete.is_none()) {
            return Err(failed(
                "another restore has changed the data meanwhile: check its result first",
            ));
        }
        Ok(())
    }

    async fn overwrite(
        self,
        driven: Driven,
        mut node: NodeLink,
        load: v1::VolumeProgram,
    ) -> Result<VolumeDone> {
        let work = async {
            self.commit(Command::StepOperation(
                driven.operation.step(Action::Install),
            ))
            .await?;
            let name = driven.operation.volumes.concat();
            let loaded = node
                .ask(staged(&driven.operation, &name, Kind::LoadReceived(load)))
                .await?;
            driven.take(Action::Succeed, Phase::Succeeded).await?;
            Ok(loaded)
        };
        let loaded = driven.run(work).await?;
        Ok(VolumeDone {
            summary: format!(
                "a dump of {}, clients held for {}",
                size(loaded.bytes),
                seconds(driven.held_for())
            ),
            warnings: loaded.warnings,
            ..VolumeDone::default()
        })
    }

    fn explain_load(&self, request: &VolumeRestore, error: &VolumeError) -> VolumeError {
        let state = self.raft.state();
        let members = MemberVolumes::of(&state, &request.name);
        let Some((problem, advice)) = members
            .and_then(incomplete_data)
            .zip(members.map(restore_advice))
        else {
            return failed(error);
        };
        match failed_objects(error).filter(|_| request.load.is_none()) {
            Some(objects) => failed(format_args!(
                "{objects}; {problem}: {advice}; to load the rows without these objects, run {}",
                loader::retry_command(OperationKind::Load, &request.name, "--skip-failed")
            )),
            None => failed(format_args!("{error}; {problem}: {advice}")),
        }
    }

    /// Replaces a volume of a lost cluster by an empty one on another node.
    pub(crate) async fn start_empty(&self, name: &str) -> Result<()> {
        let state = &*self.raft.state();
        let mut operation = new_operation(plan_empty(state, name)?, Operation::MAX_STOP)?;
        operation.data = backup_record(state, name).map(Volume::data);
        operation.kept_as = Some(kept::new_name(state, name, self.raft.now()));
        let mut node = self.connect(&planned(operation.target.as_ref())?).await?;
        self.note(format!(
            "creating an empty volume {name} on {}",
            node.hostname
        ));
        let driven = self.begin(operation).await?;
        let work = async {
            node.ask(staged(&driven.operation, name, Kind::Stage(NOTHING)))
                .await?;
            driven.stop_tasks().await?;
            driven.take(Action::Install, Phase::Installing).await
        };
        driven.run(work).await?;
        driven.installed().await
    }
}

/// The script that loads a backup, and the commands of the safety dump.
fn commands(
    members: MemberVolumes<'_>,
    request: &VolumeRestore,
    opened: &Opened,
) -> (String, Dump) {
    let Some(command) = &request.load else {
        let variables = pair_variables(&members.service.spec.name, request);
        return (
            format!("{variables}\n{}", Dump::PRIMARY_LOAD),
            Dump::new(Dump::POSTGRES, None),
        );
    };
    let carried = || Dump::new(opened.label(DUMP).unwrap_or_default(), opened.label(LOAD));
    (command.clone(), members.dump().unwrap_or_else(carried))
}
