//! Makes files of a dump, in a [loader](swarmlet_core::operations::loader).

use std::time::Duration;

use swarmlet_core::command::Command;
use swarmlet_core::model::{Dump, Operation, ServiceSpec, TaskId};
use swarmlet_core::operations::loader::{self, Loader};
use swarmlet_core::schema;
use swarmlet_core::state::State;
use swarmlet_proto::v1::volume_request::Kind;
use swarmlet_proto::v1::{self, VolumeListener};
use tokio::time::{Instant, sleep};

use super::backup::{BYTES, DUMP, LISTENER, LOAD, SERVICE};
use super::driver::short;
use super::node::{NOTHING, NodeLink, any_copy, staged};
use super::opened::Opened;
use super::{Result, VolumeRestore, Volumes, failed, planned};

/// How long a server may take until it listens. Its first start creates a database, and runs the user's scripts.
const LISTEN_WITHIN: Duration = Duration::from_secs(300);

/// The same if nothing says that the container ever listens.
const MAY_LISTEN_WITHIN: Duration = Duration::from_secs(30);

/// Servers open their port a moment before they accept clients.
const SETTLE: Duration = Duration::from_secs(2);

/// The time for a server to stop, unless its service has one. Some write their data only then.
const SAVE_WITHIN: Duration = Duration::from_secs(120);

/// A smaller dump may consist of its format alone, as a tar archive of 10 KiB does.
const LEAST_COMPARED: u64 = 32 * 1024;

const POLL: Duration = Duration::from_millis(250);

/// All that is needed to load one dump.
pub(super) struct Loading {
    service: String,
    /// A shell command, or the name of a pair.
    command: String,
    job: ServiceSpec,
    /// Where the container listened when the dump was made.
    listener: VolumeListener,
    /// Whether the volume was empty then, and is not known to be a database.
    may_be_empty: bool,
    /// The command of the volume's mark, if the backup carries another one.
    marked: Option<String>,
}

impl Loading {
    /// `None` for a backup of files. Fails before anything has changed.
    pub(super) fn plan(
        state: &State,
        request: &VolumeRestore,
        opened: &Opened,
        operation: &Operation,
    ) -> Result<Option<Self>> {
        if !opened.is_dump() {
            return Ok(None);
        }
        let loader = Loader::of(state, &request.name, opened.label(SERVICE))?;
        let carried = request.load_with.as_deref().or(opened.label(LOAD));
        let Some(command) = carried.map(str::to_owned).or_else(|| loader.command()) else {
            return Err(failed(format_args!(
                "this backup is the output of `{}`, and neither it nor the volume has a load command, so nothing has \
                 changed: use `swarmlet volume restore` with --load-with COMMAND for an empty volume, or with \
                 --load COMMAND for the running task",
                opened.label(DUMP).unwrap_or("a command"),
            )));
        };
        let target = operation.target.as_ref().and_then(|id| state.node(id));
        if let Some(node) = target.filter(|node| !schema::can_load(state, node)) {
            return Err(failed(format_args!(
                "a dump needs this version of swarmlet on {} and on all managers: finish the upgrade, or pass the dump \
                 to the running task with `swarmlet volume restore --load COMMAND`",
                node.description.hostname
            )));
        }
        let listener = opened.label(LISTENER).and_then(|it| it.parse::<i32>().ok());
        let listener = listener
            .and_then(|it| it.try_into().ok())
            .unwrap_or_default();
        let mut job = loader.job(state, operation)?;
        for container in &mut job.task.containers {
            if listener > VolumeListener::None && container.settings.stop_grace_period.is_none() {
                container.settings.stop_grace_period = Some(SAVE_WITHIN);
            }
        }
        Ok(Some(Self {
            service: loader.service().to_owned(),
            marked: loader
                .command()
                .filter(|it| *it != command && request.load_with.is_none()),
            may_be_empty: opened.label(BYTES) == Some("0")
                && Dump::load_script(&command) == command,
            command,
            job,
            listener,
        }))
    }

    /// A sentence for the question before a restore.
    pub(super) fn describe(&self) -> String {
        let Self {
            service, command, ..
        } = self;
        format!(
            "Service {service} answers no client until `{command}` has loaded the dump into an empty volume."
        )
    }
}

impl Volumes {
    /// Turns the dump that the node has received into the staged data of the operation.
    pub(super) async fn make_files(
        &self,
        loading: &Loading,
        operation: &Operation,
        node: &mut NodeLink,
        dump_bytes: u64,
    ) -> Result<v1::VolumeReply> {
        if let Some(marked) = &loading.marked {
            self.note(format!("the backup has its own load command; to use the present one, pass --load-with and: {marked}"));
        }
        let (id, service) = (loader::job_id(&operation.id), &loading.service);
        self.note(format!(
            "starting {service} on an empty volume, without a network"
        ));
        let create = Command::CreateService {
            id: id.clone(),
            spec: Box::new(loading.job.clone()),
        };
        self.commit(create).await?;
        let warnings = match self.start_and_load(loading, operation, node).await {
            Ok(loaded) => loaded.warnings,
            Err(error) => {
                let said = self.last_output(operation).await.unwrap_or_default();
                return Err(failed(format_args!(
                    "{error}{said}. The volume is unchanged: try again, another backup with `volume restore --set`, \
                     or another command with `volume restore --load-with`. \
                     A container that needs its network or its steps takes `volume restore --load`"
                )));
            }
        };
        self.note("the dump is loaded; stopping its task".to_owned());
        let removed = self.commit(Command::RemoveService { id: id.clone() }).await;
        // A repeated proposal may find the job gone.
        if self
            .raft
            .state()
            .service(&id)
            .is_some_and(|it| !it.removing)
        {
            removed?;
        }
        let mut states = self.raft.watch_state();
        let stopped = states.wait_for(|state| state.service(&id).is_none());
        stopped.await.map(drop).map_err(failed)?;
        let collect = staged(operation, &operation.volumes[0], Kind::Collect(NOTHING));
        let mut files = node.ask(collect).await?;
        files.warnings = warnings;
        if files.bytes.saturating_mul(4) < dump_bytes && dump_bytes >= LEAST_COMPARED {
            files.warnings.push(format!(
                "a dump of {} has left only {} in the volume: check the data. A server such as Redis overwrites the \
                 loaded files when it stops", super::size(dump_bytes), super::size(files.bytes)));
        }
        if files.files == 0 && !loading.may_be_empty {
            return Err(failed(format_args!(
                "the load has written no file to the volume, so nothing has changed: check the load command, and that \
                 {service} keeps its data in the volume"
            )));
        }
        Ok(files)
    }

    async fn start_and_load(
        &self,
        loading: &Loading,
        operation: &Operation,
        node: &mut NodeLink,
    ) -> Result<v1::VolumeReply> {
        let running = || -> Result<Option<TaskId>> {
            let state = self.raft.state();
            let task = loader::running(&state, &operation.id, self.raft.now())?;
            Ok(task.map(|task| task.id.clone()))
        };
        let task = loop {
            match running()? {
                Some(task) => break task.to_string(),
                None => sleep(POLL).await,
            }
        };
        // The temporary first server of a database's image listens on no port, or only on loopback.
        let (wanted, limit) = match loading.listener {
            VolumeListener::Unspecified => (VolumeListener::Open, MAY_LISTEN_WITHIN),
            known => (known, LISTEN_WITHIN),
        };
        let began = Instant::now();
        while wanted > VolumeListener::None && began.elapsed() < limit {
            let seen = node.ask(any_copy("", Kind::Observe(task.clone()))).await?;
            if seen.listener() >= wanted {
                break;
            }
            sleep(POLL).await;
            running()?;
        }
        sleep(SETTLE).await;
        running()?;
        self.note(format!("loading the dump with `{}`", loading.command));
        let program = v1::VolumeProgram {
            task_id: task,
            command: Dump::load_script(&loading.command).to_owned(),
            stall_ms: 0,
        };
        node.ask(any_copy("", Kind::LoadReceived(program))).await
    }

    /// The last lines of a loader that has ended, as the end of a sentence. Its log is removed with it.
    async fn last_output(&self, operation: &Operation) -> Option<String> {
        let (state, job) = (self.raft.state(), loader::job_id(&operation.id));
        let task = state
            .tasks_of(&job)
            .find(|it| it.node.is_some())?
            .id
            .to_string();
        let target = planned(operation.target.as_ref()).ok()?;
        let mut node = self.connect(&target).await.ok()?;
        let seen = node.ask(any_copy("", Kind::Observe(task))).await.ok()?;
        let words = Vec::from_iter(seen.output.split_whitespace()).join(" ");
        let words = words.replace(char::is_control, " ");
        (!words.is_empty()).then(|| format!("; its last output: {}", short(&words)))
    }
}
