//! Makes files of a dump, in a [loader](swarmlet_core::operations::loader).

use std::io::{Cursor, Read};
use std::time::Duration;

use swarmlet_core::command::Command;
use swarmlet_core::model::{Dump, Operation, OperationKind, ServiceSpec, Task, TaskId};
use swarmlet_core::operations::loader::{self, Loader};
use swarmlet_core::operations::remains::{LoadSizes, VolumeSize};
use swarmlet_core::operations::running_user;
use swarmlet_core::schema;
use swarmlet_core::state::State;
use swarmlet_core::test_restores::is_inconclusive;
use swarmlet_proto::v1::volume_request::Kind;
use swarmlet_proto::v1::{self, VolumeListener};
use tokio::time::{Instant, sleep, timeout};

use super::backup::{BYTES, DUMP, LISTENER, LOAD, SERVICE};
use super::driver::short;
use super::node::{NOTHING, NodeLink, any_copy, program, recorded, staged};
use super::opened::Opened;
use super::preload::Head;
use super::primary::is_for_primary;
use super::{Result, VolumeError, VolumeRestore, Volumes, failed, planned, size};

/// How long a server may take until it listens. Its first start creates a database, and runs the user's scripts.
const LISTEN_WITHIN: Duration = Duration::from_secs(300);

/// The same if nothing says that the container ever listens.
const MAY_LISTEN_WITHIN: Duration = Duration::from_secs(30);

/// Servers open their port a moment before they accept clients.
const SETTLE: Duration = Duration::from_secs(2);

/// The time for a server to stop, unless its service has one. Some write their data only then.
const SAVE_WITHIN: Duration = Duration::from_secs(120);

/// The time for a running database to print its passwords. A damaged one must not delay its restore.
const PASSWORDS_WITHIN: Duration = Duration::from_secs(15);

/// How long a restore waits for the passwords of a database that starts.
const STARTS_WITHIN: Duration = Duration::from_secs(60);

/// Enough for the hashes of 10,000 accounts.
const MAX_PASSWORDS_BYTES: u64 = 4 << 20;

const POLL: Duration = Duration::from_millis(250);

/// All that is needed to load one dump.
pub(super) struct Loading {
    volume: String,
    service: String,
    /// A shell command, or the name of a pair.
    command: String,
    job: ServiceSpec,
    /// Where the container listened when the dump was made.
    listener: VolumeListener,
    /// The space of the volume at that time.
    original_bytes: Option<u64>,
    /// The settings for a named pair.
    variables: String,
    /// Whether it rehearses a load into a primary.
    is_for_primary: bool,
    allows_empty: bool,
    /// Whether the passwords of the replaced database precede the dump.
    has_passwords: bool,
    /// The command of the volume's mark, if the backup carries another one.
    marked: Option<String>,
    moved_wal: Option<String>,
    head: Head,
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
        let mut loader = Loader::of(state, &request.name, opened.label(SERVICE))?;
        let is_for_primary = is_for_primary(state, request, opened);
        loader.check_initdb()?;
        if is_for_primary {
            loader.use_plain_postgres();
        }
        let carried = request.load_with.as_deref().or(opened.label(LOAD));
        let Some(command) = carried.map(str::to_owned).or_else(|| loader.command()) else {
            return Err(failed(format_args!(
                "this backup is a dump from `{}` and no load command is set, so nothing has changed: to load it into \
                 an empty volume, restore with --load-with COMMAND; to load it into the running task, restore with \
                 --load COMMAND",
                opened.label(DUMP).unwrap_or("a command"),
            )));
        };
        let target = operation.target.as_ref().and_then(|id| state.node(id));
        if let Some(node) = target.filter(|node| !schema::can_load(state, node)) {
            return Err(failed(format_args!(
                "a dump needs this version of swarmlet on {} and on all managers: finish the upgrade; or load the dump \
                 into the running task with `swarmlet volume restore --load COMMAND VOLUME`",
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
            volume: request.name.clone(),
            service: loader.service().to_owned(),
            marked: loader
                .command()
                .filter(|it| *it != command && request.load_with.is_none()),
            original_bytes: opened.label(BYTES).and_then(|bytes| bytes.parse().ok()),
            variables: pair_variables(loader.service(), request),
            is_for_primary,
            allows_empty: request.allows_empty,
            has_passwords: false,
            moved_wal: loader.moved_wal(),
            head: Head::default(),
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
            "Service {service} is unavailable until `{command}` has loaded the dump into an empty volume."
        )
    }

    /// Must get the dump before it is read.
    pub(super) fn watch(&self, opened: &mut Opened) {
        if self.command == Dump::POSTGRES {
            self.head.watch(opened);
        }
    }

    /// What the shell runs. `core/src/model/dumps/prelude.sh` explains the variables.
    fn script(&self) -> String {
        if !Dump::is_pair(&self.command) {
            return self.command.clone();
        }
        let script = if self.is_for_primary {
            Dump::PRIMARY_LOAD
        } else {
            Dump::load_script(&self.command)
        };
        let passwords = if self.has_passwords { "1" } else { "" };
        format!(
            "{} SWARMLET_PASSWORDS={passwords}\n{script}",
            self.variables
        )
    }
}

pub(super) fn pair_variables(service: &str, request: &VolumeRestore) -> String {
    let skips = if request.skips_failed { "1" } else { "" };
    format!("SWARMLET_SERVICE='{service}' SWARMLET_SKIP_FAILED={skips}")
}

/// The report of a named pair that has failed only for secondary objects.
pub(super) fn failed_objects(error: &VolumeError) -> Option<&str> {
    match error {
        VolumeError::SecondaryObjects { report, .. } => Some(report),
        _ => None,
    }
}

impl Volumes {
    /// Lets a named pair keep the passwords of the running database, which are those that its clients have now. Without
    /// an answer, the pair has only the dump and the service's variables.
    pub(super) async fn keep_passwords(
        &self,
        loading: &mut Loading,
        found: &v1::VolumeReply,
        opened: &mut Opened,
    ) {
        let Some(script) = Dump::passwords_script(&loading.command) else {
            return;
        };
        let asked = self.present_passwords((&loading.volume, &loading.service), script, found);
        if let Some(line) = asked.await {
            let dump = std::mem::replace(&mut opened.content, Box::new(std::io::empty()));
            opened.content = Box::new(Cursor::new(line).chain(dump));
            loading.has_passwords = true;
        }
    }

    /// The line that `script` prints in the running database.
    pub(super) async fn present_passwords(
        &self,
        (volume, service): (&str, &str),
        script: &str,
        found: &v1::VolumeReply,
    ) -> Option<Vec<u8>> {
        let began = Instant::now();
        loop {
            let asked = self.ask_passwords(volume, script);
            if let Ok(Some(line)) = timeout(PASSWORDS_WITHIN, asked).await {
                return Some(line);
            }
            // After a restore that has failed, the database is just starting again.
            let (state, now) = (self.raft.state(), self.raft.now());
            let is_starting = |task: &Task| {
                task.service_name == service
                    && task.is_member()
                    && task.restart.failures == 0
                    && now.since(task.status.at) < STARTS_WITHIN
            };
            if found.files == 0
                || began.elapsed() > STARTS_WITHIN
                || !state.tasks().any(is_starting)
            {
                return None;
            }
            sleep(POLL * 4).await;
        }
    }

    async fn ask_passwords(&self, name: &str, script: &str) -> Option<Vec<u8>> {
        let state = self.raft.state();
        let task = running_user(&state, name).ok()?;
        let mut node = self.connect(task.node.as_ref()?).await.ok()?;
        let request = recorded(&state, name, Kind::Dump(program(task, name, script)));
        node.send(request).await.ok()?;
        let line = node.link.input.read_with(|body| {
            let mut line = Vec::new();
            body.take(MAX_PASSWORDS_BYTES)
                .read_to_end(&mut line)
                .map(|_| line)
        });
        let line = line.await.ok()?;
        let end = line.iter().position(|byte| *byte == b'\n')?;
        (end + 1 == line.len()).then_some(line)
    }

    /// Turns the dump that the node has received into the staged data of the operation.
    pub(super) async fn make_files(
        &self,
        loading: &Loading,
        operation: &Operation,
        node: &mut NodeLink,
        dump_bytes: u64,
    ) -> Result<v1::VolumeReply> {
        if let Some(marked) = &loading.marked {
            self.note(format!(
                "using the load command stored in the backup; to use the load command of the current x-backup \
                 setting instead, pass --load-with with this value: {marked}"
            ));
        }
        let service = &loading.service;
        self.note(format!(
            "starting a separate container of {service} on an empty volume, without a network"
        ));
        let mut sizes = LoadSizes {
            dump: dump_bytes,
            original: loading.original_bytes,
            is_pair: Dump::is_pair(&loading.command),
            ..LoadSizes::default()
        };
        let warnings = match self
            .start_and_load(loading, operation, node, &mut sizes)
            .await
        {
            Ok(loaded) => loaded.warnings,
            Err(error) => return Err(self.explain(error, loading, operation).await),
        };
        self.note("the dump is loaded; stopping its task".to_owned());
        let mut files = self.collect(operation, node).await?;
        files.warnings = warnings;
        files.warnings.extend(loading.moved_wal.clone());
        if sizes.is_pair && !loading.has_passwords && operation.kind != OperationKind::Verify {
            self.note(format!(
                "the accounts of service {service} get their passwords from the backup, because no running database \
                 reported newer ones"
            ));
        }
        sizes.left = volume_size(&files);
        match sizes.shortfall(size) {
            Some(reason) if !loading.allows_empty => Err(failed(format_args!(
                "loading the dump produced almost no data: {reason}. The volume is unchanged: pass a working load \
                 command with --load-with; if you expect an almost empty volume, run {}",
                loader::retry_command(operation.kind, &loading.volume, "--allow-empty")
            ))),
            _ => Ok(files),
        }
    }

    /// Stops the job of an operation, and makes its scratch volume the staged data.
    pub(super) async fn collect(
        &self,
        operation: &Operation,
        node: &mut NodeLink,
    ) -> Result<v1::VolumeReply> {
        self.stop_job(operation).await?;
        let collect = staged(operation, &operation.volumes[0], Kind::Collect(NOTHING));
        node.ask(collect).await
    }

    async fn stop_job(&self, operation: &Operation) -> Result<()> {
        let id = loader::job_id(&operation.id);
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
        stopped.await.map(drop).map_err(failed)
    }

    async fn explain(
        &self,
        error: VolumeError,
        loading: &Loading,
        operation: &Operation,
    ) -> VolumeError {
        if let Some(objects) = failed_objects(&error).filter(|_| Dump::is_pair(&loading.command)) {
            return failed(format_args!(
                "{objects}. The volume is unchanged: to load the rows without these objects, run {}",
                loader::retry_command(operation.kind, &loading.volume, "--skip-failed")
            ));
        }
        let said = self.last_output(operation).await.unwrap_or_default();
        let advice = loader::advice(&self.raft.state(), operation, &loading.service);
        if is_inconclusive(&self.raft.state(), operation, &loading.service) {
            return VolumeError::Unsuitable(format!("{error}{said}"));
        }
        failed(format_args!(
            "{error}{said}. The volume is unchanged: {advice}"
        ))
    }

    /// Creates the loader, and returns its task once that listens.
    async fn start_loader(
        &self,
        loading: &Loading,
        operation: &Operation,
        node: &mut NodeLink,
    ) -> Result<String> {
        let create = Command::CreateService {
            id: loader::job_id(&operation.id),
            spec: Box::new(loading.job.clone()),
        };
        self.commit(create).await?;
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
        Ok(task)
    }

    async fn start_and_load(
        &self,
        loading: &Loading,
        operation: &Operation,
        node: &mut NodeLink,
        sizes: &mut LoadSizes,
    ) -> Result<v1::VolumeReply> {
        let mut task = self.start_loader(loading, operation, node).await?;
        if loading.head.preload(node, &task).await? {
            self.note("starting it again with the settings of the dump's extensions".to_owned());
            self.stop_job(operation).await?;
            task = self.start_loader(loading, operation, node).await?;
        }
        let target = planned(operation.target.as_ref())?;
        let scratch = format!(
            "{}0",
            loader::scratch_prefix(&operation.id, target.as_str())
        );
        let measure = || any_copy(&scratch, Kind::Measure(NOTHING));
        sizes.empty = volume_size(&node.ask(measure()).await?);
        self.note(format!("loading the dump with `{}`", loading.command));
        let program = v1::VolumeProgram {
            task_id: task,
            command: loading.script(),
            stall_ms: 0,
        };
        let loaded = node.ask(any_copy("", Kind::LoadReceived(program))).await?;
        sizes.loaded = volume_size(&node.ask(measure()).await?);
        Ok(loaded)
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

fn volume_size(reply: &v1::VolumeReply) -> VolumeSize {
    VolumeSize {
        files: reply.files,
        bytes: reply.bytes,
        length: reply.length,
    }
}
