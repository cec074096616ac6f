//! Restores a volume from a sealed backup or from a tar archive, or rehearses that.

use std::io::Read;
use std::time::{Duration, Instant};

use swarmlet_archive::sealed::Key;
use swarmlet_core::losses::Request;
use swarmlet_core::model::{
    Dump, Operation, OperationAction as Action, OperationKind, OperationPhase as Phase,
};
use swarmlet_core::operations::{
    kept, loader, plan_load, plan_restore, plan_verify, running_user, unused_name,
};
use swarmlet_core::schema;
use swarmlet_core::state::State;
use swarmlet_core::{anonymous_data, inner_volumes, untied_writers};
use swarmlet_proto::v1;
use swarmlet_proto::v1::volume_request::Kind;

use super::backup::BYTES;
use super::differences::check_whole;
use super::driver::{Driven, new_operation};
use super::loading::Loading;
use super::node::{NOTHING, NodeLink, any_copy, program, recorded, staged};
use super::opened::{Opened, open, send};
use super::primary::{check_cluster_dump, is_for_primary};
use super::wal::{Offer, Replaying};
use super::{
    Result, VolumeDone, Volumes, blocking, failed, file_count, losses, named_node, planned,
    replaced_files, seconds, size,
};

/// The default time limit for a load if the volume is lost. Giving up sooner would bring no task back.
pub(super) const LONGEST_LOAD: Duration = Duration::from_secs(24 * 3600);

/// What to restore, and where.
#[derive(Debug, Clone)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent flags of the command"
)]
pub struct VolumeRestore {
    /// The volume's name. It may differ from the name in the backup.
    pub name: String,
    /// The name or the identifier of the node that gets the data; `None` lets [`plan_restore`] choose.
    pub node: Option<String>,
    /// A command for `sh -c` that gets a dump as its input in the running task of the volume.
    pub load: Option<String>,
    /// Replaces the load command that a dump carries.
    pub load_with: Option<String>,
    /// Whether the data only goes into a scratch volume.
    pub is_rehearsal: bool,
    /// Whether a named pair may leave out secondary objects that fail.
    pub skips_failed: bool,
    /// Whether the load of a dump may leave next to nothing, and whether files may lack the data of an image's `VOLUME`.
    pub allows_empty: bool,
    /// Whether a load into a primary may replace the present data without a dump of it.
    pub skips_safety_dump: bool,
    /// Whether a restore of files deletes the present ones, instead of keeping them.
    pub allows_data_loss: bool,
    /// Whether a restored cluster or a default test restore asks for it, and no user.
    pub is_automatic: bool,
    /// Whether existing data may be replaced.
    pub replace: bool,
    /// The restore fails if the tasks take longer to stop.
    pub max_stop: Duration,
}

/// How a backup becomes the files of a volume.
enum Method {
    Unpack,
    Load(Box<Loading>),
    Replay(Box<Replaying>),
}

impl Method {
    /// Fails before anything has changed.
    fn plan(
        state: &State,
        request: &VolumeRestore,
        offer: &Offer,
        operation: &Operation,
    ) -> Result<Self> {
        if let Some(replaying) = Replaying::plan(state, request, offer, operation)? {
            return Ok(Self::Replay(Box::new(replaying)));
        }
        let loading = Loading::plan(state, request, &offer.opened, operation)?;
        Ok(loading.map(Box::new).map_or(Self::Unpack, Self::Load))
    }

    /// A sentence for the question before a restore.
    fn describe(&self) -> Option<String> {
        match self {
            Self::Unpack => None,
            Self::Load(loading) => Some(loading.describe()),
            Self::Replay(replaying) => Some(replaying.describe()),
        }
    }

    fn unpacks(&self) -> bool {
        matches!(self, Self::Unpack)
    }
}

impl VolumeRestore {
    /// A restore that replaces any data, with the default node and time limit.
    #[must_use]
    pub fn of(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            node: None,
            load: None,
            load_with: None,
            is_rehearsal: false,
            skips_failed: false,
            allows_empty: false,
            skips_safety_dump: false,
            allows_data_loss: false,
            is_automatic: false,
            replace: true,
            max_stop: Operation::MAX_STOP,
        }
    }
}

impl Volumes {
    /// Restores a volume from `input`, which is read from a thread that may block. Nothing changes before all of it is on
    /// the node and verified.
    ///
    /// # Errors
    /// The reason, for the user. The volume is then unchanged, unless the text says otherwise.
    pub async fn restore(
        &self,
        request: &VolumeRestore,
        key: &Key,
        input: impl Read + Send + 'static,
    ) -> Result<VolumeDone> {
        let key = key.clone();
        self.restore_opened(request, blocking(move || open(input, &key)).await?)
            .await
    }

    pub(crate) async fn restore_opened(
        &self,
        request: &VolumeRestore,
        offer: impl Into<Offer>,
    ) -> Result<VolumeDone> {
        let Offer {
            mut opened,
            physical,
        } = offer.into();
        check_whole(&opened)?;
        let is_for_primary = is_for_primary(&*self.current().await, request, &opened);
        if is_for_primary && request.load.is_none() && !opened.is_replayed() {
            opened = check_cluster_dump(opened).await?;
        }
        match &request.load {
            load if !opened.is_dump() && (load.is_some() || request.load_with.is_some()) => {
                Err(failed(
                    "this backup contains files, not a dump: restore it without --load and --load-with",
                ))
            }
            _ if request.is_rehearsal => {
                Box::pin(self.rehearse(request, Offer { opened, physical })).await
            }
            Some(pair) if Dump::is_pair(pair) => Err(failed(format_args!(
                "--load {pair} would first delete all databases of the running task: use --load-with {pair}"
            ))),
            _ if is_for_primary => Box::pin(self.load_primary(request, opened)).await,
            Some(command) => Box::pin(self.load(request, command, opened)).await,
            None => Box::pin(self.replace(request, Offer { opened, physical })).await,
        }
    }

    async fn load(
        &self,
        request: &VolumeRestore,
        command: &str,
        opened: Opened,
    ) -> Result<VolumeDone> {
        let (name, origin) = (&request.name, opened.origin());
        let state = self.free(name).await?;
        let task = running_user(&state, name).map_err(|refused| {
            failed(format_args!(
                "{refused}. To restore without a running task, pass --load-with instead of --load"
            ))
        })?;
        let mut node = self.connect(&planned(task.node.as_ref())?).await?;
        let place = format!("task {} on {}", task.name(), node.hostname);
        let lock = new_operation(plan_load(name, task), request.max_stop)?;
        let question = format!("This loads {origin} into {place}.");
        self.confirm(
            request.replace,
            &question,
            &losses(&state, Request::Load(&lock))?,
        )?;
        let lock = match schema::tracks_data(&state) {
            true => Some(self.begin(lock).await?),
            false => None,
        };
        self.note(format!("loading {origin} into {place}"));
        let program = program(task, name, command);
        let load = recorded(&state, name, Kind::Load(program));
        // The command continues without the client, so the lock must, too.
        let loaded = tokio::spawn(async move {
            let sent = send(&mut node, load, opened.content);
            let Some(lock) = lock else { return sent.await };
            let loaded = lock.run(sent).await?;
            // The load has succeeded, even if the lock ends only with its lease.
            drop(lock.take(Action::Succeed, Phase::Succeeded).await);
            Ok(loaded)
        });
        let loaded = loaded.await.map_err(failed)??;
        Ok(VolumeDone {
            summary: format!("Loaded {origin} into {place}: {}.", size(loaded.bytes)),
            warnings: loaded.warnings,
            ..VolumeDone::default()
        })
    }

    async fn replace(&self, request: &VolumeRestore, offer: Offer) -> Result<VolumeDone> {
        let (name, origin) = (&request.name, offer.opened.origin());
        let state = &*self.free(name).await?;
        let target = request.node.as_deref().map(|it| named_node(state, it));
        let plan = plan_restore(state, name, target.transpose()?)?;
        let mut operation = new_operation(plan, request.max_stop)?;
        operation.data = offer
            .opened
            .data(state, name)
            .filter(|_| schema::tracks_data(state));
        let method = Method::plan(state, request, &offer, &operation)?;
        let opened = offer.opened;
        let mut node = self.connect(&planned(operation.target.as_ref())?).await?;
        let found = node.ask(any_copy(name, Kind::Measure(NOTHING))).await?;
        let hostname = node.hostname.clone();
        let target = operation.target.as_ref().and_then(|id| state.node(id));
        let can_keep = target.is_some_and(|target| schema::can_load(state, target));
        if !method.unpacks() || (can_keep && !request.allows_data_loss) {
            operation.kept_as = Some(kept::new_name(state, name, self.raft.now()));
        }
        if !method.unpacks()
            && request.max_stop == Operation::MAX_STOP
            && !loader::has_fallback(state, &operation)
        {
            operation.max_stop = LONGEST_LOAD;
        }
        let unused =
            unused_name(state, name).filter(|_| !anonymous_data::is_advised_copy(state, name));
        // The name in the backup is not mistyped: its service may be deployed afterwards.
        let is_own_name = opened.header.as_ref().is_some_and(|it| it.name == *name);
        let mut reasons = Vec::from_iter(method.describe().filter(|_| !request.replace));
        reasons.extend(replaced_files(state, &operation, name, &found)?);
        if method.unpacks() && operation.kept_as.is_some() && found.files > 0 {
            reasons.extend(superseded_copies(state, &operation, &mut node).await?);
        }
        reasons.extend(unused.clone().filter(|_| !is_own_name && !request.replace));
        let question = format!("This restores volume {name} on {hostname} from {origin}.");
        self.confirm(request.replace, &question, &reasons)?;
        if let Some(unused) = unused {
            self.note(unused);
        }
        let driven = self.begin(operation).await?;
        let inner_paths = if request.allows_empty {
            Vec::new()
        } else {
            inner_volumes::directories(state, name)
        };
        let done = self
            .exchange(driven, node, opened, method, &found, inner_paths)
            .await?;
        for warning in untied_writers::between(state, &self.raft.state()) {
            self.note(warning);
        }
        Ok(done)
    }

    /// Carries a restore out. `found` describes the files that were there at the start.
    async fn exchange(
        &self,
        driven: Driven,
        mut node: NodeLink,
        mut opened: Opened,
        mut method: Method,
        found: &v1::VolumeReply,
        inner_paths: Vec<String>,
    ) -> Result<VolumeDone> {
        let (operation, state) = (&driven.operation, self.raft.state());
        let (name, origin, hostname) = (
            &operation.volumes[0],
            opened.origin(),
            node.hostname.clone(),
        );
        let last = state.volume(name).and_then(|it| it.last_backup.as_ref());
        let is_outdated =
            last.is_some_and(|it| opened.is_older_than(it.at)) && !opened.is_replayed();
        let work = async {
            if let Method::Load(loading) = &mut method {
                loading.watch(&mut opened);
                self.keep_passwords(loading, found, &mut opened).await;
            }
            let mut staged = match &method {
                Method::Replay(replaying) => {
                    self.stage_replay(replaying, operation, Some(found)).await?
                }
                _ => {
                    self.stage(operation, opened, &mut node, inner_paths)
                        .await?
                }
            };
            let services = driven.hold().await?;
            let measure = any_copy(name, Kind::Measure(NOTHING));
            let has_files = found.files > 0 || node.ask(measure).await?.files > 0;
            match &method {
                Method::Unpack => {}
                Method::Load(loading) => {
                    staged = self
                        .make_files(loading, operation, &mut node, staged.bytes)
                        .await?
                }
                Method::Replay(replaying) => replaying.check_service(&self.raft.state())?,
            }
            driven.take(Action::Install, Phase::Installing).await?;
            Ok((staged, services, has_files))
        };
        let (staged, services, has_files) = driven.run(work).await?;
        driven.installed().await?;
        let (files, bytes) = (file_count(staged.files), size(staged.bytes));
        let mut said = vec![format!(
            "Restored volume {name} on {hostname} from {origin}: {files}, {bytes}."
        )];
        if let Some(kept) = operation.kept_as.as_ref().filter(|_| has_files) {
            let is = if driven.tidied().await {
                "is"
            } else {
                "will be"
            };
            said.push(format!(
                "The earlier data {is} in volume {kept}, which `swarmlet volume ls --copies` lists. Check the restored data \
                 first. To delete the earlier data, run `swarmlet volume rm --node {hostname} {kept}`."
            ));
            if method.unpacks() {
                said.push("The next restore of files replaces this copy.".to_owned());
            }
        }
        if is_outdated && state.backup_schedule().is_some() {
            said.push("A newer backup still contains the data that this restore replaced: check the volume, then run \
                `swarmlet cluster backups run`.".to_owned());
        }
        Ok(VolumeDone {
            warnings: staged.warnings,
            ..VolumeDone::new(driven.with_stranded(said.join(" ")), services)
        })
    }

    async fn rehearse(&self, request: &VolumeRestore, offer: Offer) -> Result<VolumeDone> {
        let (origin, began) = (offer.opened.origin(), Instant::now());
        let state = &*self.current().await;
        let target = request.node.as_deref().map(|it| named_node(state, it));
        let mut plan = plan_verify(state, &request.name, target.transpose()?)?;
        if request.is_automatic {
            plan.volumes = vec![format!("{}{}", request.name, Operation::DEFAULT_TEST)];
        }
        let operation = new_operation(plan, request.max_stop)?;
        let method = Method::plan(state, request, &offer, &operation)?;
        let mut opened = offer.opened;
        if let Method::Load(loading) = &method {
            loading.watch(&mut opened);
        }
        let mut node = self.connect(&planned(operation.target.as_ref())?).await?;
        let driven = self.begin(operation).await?;
        let work = async {
            let mut staged = match &method {
                Method::Replay(replaying) => {
                    self.stage_replay(replaying, &driven.operation, None)
                        .await?
                }
                _ => {
                    self.stage(&driven.operation, opened, &mut node, Vec::new())
                        .await?
                }
            };
            if let Method::Load(loading) = &method {
                staged = self
                    .make_files(loading, &driven.operation, &mut node, staged.bytes)
                    .await?;
            }
            driven.take(Action::Succeed, Phase::Succeeded).await?;
            Ok(staged)
        };
        let staged = driven.run(work).await?;
        let (files, bytes, time) = (
            file_count(staged.files),
            size(staged.bytes),
            seconds(began.elapsed()),
        );
        let is = if driven.tidied().await {
            "is"
        } else {
            "will be"
        };
        Ok(VolumeDone {
            summary: format!(
                "Verified {origin} on {}: {files}, {bytes}, restored in {time}. The scratch volume {is} removed.",
                node.hostname
            ),
            warnings: staged.warnings,
            ..VolumeDone::default()
        })
    }

    /// Brings all of a backup to the node, next to the volume: the unpacked files, or the dump.
    pub(super) async fn stage(
        &self,
        operation: &Operation,
        opened: Opened,
        node: &mut NodeLink,
        inner_paths: Vec<String>,
    ) -> Result<v1::VolumeReply> {
        let (name, origin) = (&operation.volumes[0], opened.origin());
        // A loaded database is often much smaller than the one that was dumped, so a restore tries its luck.
        let is_binding = !opened.is_dump() || operation.kind == OperationKind::Verify;
        let needed = opened.label(BYTES).filter(|_| is_binding);
        let needed = needed.and_then(|bytes| bytes.parse().ok()).unwrap_or(0);
        let stage = v1::VolumeRequest {
            labels: opened.volume_labels(),
            ..staged(operation, name, Kind::Stage(NOTHING))
        };
        let disk = node.ask(stage).await?;
        node.check_room(&disk, needed)?;
        self.note(format!("unpacking {origin} on {}", node.hostname));
        if !opened.is_dump() {
            let unpack = v1::VolumeRequest {
                inner_paths,
                ..staged(operation, name, Kind::Unpack(NOTHING))
            };
            return send(node, unpack, opened.content).await;
        }
        let dump = send(
            node,
            staged(operation, name, Kind::Receive(NOTHING)),
            opened.content,
        )
        .await?;
        node.check_room(&dump, if needed > 0 { needed } else { dump.bytes })?;
        Ok(dump)
    }
}

/// Names the copies that the target deletes once it has kept the present files. Only the node knows their labels.
async fn superseded_copies(
    state: &State,
    operation: &Operation,
    node: &mut NodeLink,
) -> Result<Vec<String>> {
    let (name, mut reasons) = (&operation.volumes[0], Vec::new());
    let report = state.node_volumes(&planned(operation.target.as_ref())?);
    let copies = report.into_iter().flat_map(|report| &report.volumes);
    let copies: Vec<_> = copies
        .filter(|copy| kept::is_unused_copy(copy, name))
        .collect();
    for copy in copies {
        let found = node
            .ask(any_copy(&copy.name, Kind::Measure(NOTHING)))
            .await?;
        if kept::is_superseded(copy, &found.labels, name) {
            reasons.extend(losses(state, Request::ReplaceKeptCopy(&copy.name))?);
        }
    }
    Ok(reasons)
}
