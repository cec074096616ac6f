//! Makes the files of a physical restore. `core/src/data/wal/physical.rs` has the design.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use futures_util::FutureExt;
use swarmlet_core::model::{Dump, Operation, ServiceSpec, printable};
use swarmlet_core::operations::loader::Loader;
use swarmlet_core::operations::members::MemberVolumes;
use swarmlet_core::state::State;
use swarmlet_core::wal::{self, physical};
use swarmlet_proto::v1;

use super::bases::{ARCHITECTURE, DESCRIPTION, IMAGE};
use super::objects::ReplayError;
use super::replay::{Labels, Replay, Replayer};
use super::scripts::{assignments, lost_slots, unlogged_tables, values};
use crate::volumes::backup::SERVICE;
use crate::volumes::opened::Opened;
use crate::volumes::{Result, VolumeError, VolumeRestore, Volumes, failed, planned};

/// An empty server has more. Fewer mean that another mount covers `PGDATA`.
const MIN_FILES: u64 = 300;

/// What a restore may use: a backup or a dump, or else the files of the replay that would make that dump.
pub(crate) struct Offer {
    pub(in crate::volumes) opened: Opened,
    pub(in crate::volumes) physical: Option<Physical>,
}

impl From<Opened> for Offer {
    fn from(opened: Opened) -> Self {
        let physical = None;
        Self { opened, physical }
    }
}

/// The offer of a replay's files. Clones share the outcome.
#[derive(Clone)]
pub(in crate::volumes) struct Physical {
    replay: Replay,
    labels: Labels,
    outcome: Arc<Mutex<Outcome>>,
}

/// What a restore has made of the offer. Its own error is only a text.
#[derive(Default)]
pub(super) enum Outcome {
    #[default]
    Unused,
    Replayed,
    /// The service cannot use the files for this reason, but a dump may work.
    Misfit(String),
    Failed(ReplayError),
}

/// All that is needed for one physical restore.
pub(in crate::volumes) struct Replaying {
    offer: Physical,
    loader: Loader,
    job: ServiceSpec,
    volume_labels: BTreeMap<String, String>,
    /// Whether a dump follows any failure: the base's own image may work, and lost data must return in some way.
    tries_dump: bool,
}

impl From<ReplayError> for Outcome {
    fn from(error: ReplayError) -> Self {
        Self::Failed(error)
    }
}

impl From<VolumeError> for Outcome {
    fn from(error: VolumeError) -> Self {
        Self::Failed(error.into())
    }
}

impl Physical {
    pub(super) fn new(replay: Replay, labels: Labels) -> Self {
        Self {
            replay,
            labels,
            outcome: Arc::default(),
        }
    }

    pub(super) fn outcome(&self) -> Outcome {
        self.set(Outcome::Unused)
    }

    fn set(&self, outcome: Outcome) -> Outcome {
        let mut known = self.outcome.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut known, outcome)
    }

    /// Records an outcome, and returns the error that ends the operation.
    fn end(&self, outcome: Outcome) -> VolumeError {
        let error = match &outcome {
            Outcome::Misfit(reason) => failed(reason),
            Outcome::Failed(error) => failed(error),
            Outcome::Unused | Outcome::Replayed => failed("the replay was interrupted"),
        };
        // The operation adds to the text of an ordinary error.
        if !matches!(outcome, Outcome::Failed(ReplayError::Other(_))) {
            self.set(outcome);
        }
        error
    }

    fn check_fit(&self, found: &str) -> std::result::Result<(), Outcome> {
        let misfit = physical::misfit(self.labels.get(DESCRIPTION), found);
        let misfit = misfit.or_else(|| values(found, "misfit").next().map(str::to_owned));
        misfit.map_or(Ok(()), |reason| Err(Outcome::Misfit(reason)))
    }
}

impl Replaying {
    /// `None` unless a plain database goes back in its own history. Fails before anything has changed.
    pub(in crate::volumes) fn plan(
        state: &State,
        request: &VolumeRestore,
        Offer {
            opened,
            physical: files,
        }: &Offer,
        operation: &Operation,
    ) -> Result<Option<Self>> {
        let name = &request.name;
        let applies = request.load_with.is_none()
            && opened.data(state, name).is_some()
            && MemberVolumes::of(state, name).is_none();
        let Some(offer) = files.clone().filter(|_| applies) else {
            return Ok(None);
        };
        let labels = &offer.labels;
        let (architecture, description) = (labels.get(ARCHITECTURE), labels.get(DESCRIPTION));
        if let Some(reason) = physical::obstacle(state, operation, architecture, description) {
            return Err(offer.end(Outcome::Misfit(reason)));
        }
        let loader = Loader::of(state, name, opened.label(SERVICE))?;
        Ok(Some(Self {
            job: physical::job(&loader, state, operation)?,
            volume_labels: opened.volume_labels(),
            tries_dump: loader.container().image != labels.get(IMAGE)
                || !wal::has_data(state, name),
            loader,
            offer,
        }))
    }

    pub(in crate::volumes) fn describe(&self) -> String {
        format!(
            "Service {} serves until that state is ready, and then restarts with it. Only if the files do not fit its \
             present image, it is down while a dump is loaded.",
            self.loader.service()
        )
    }

    /// Another image, or another `PGDATA`, may not fit the files.
    pub(in crate::volumes) fn check_service(&self, state: &State) -> Result<()> {
        let (volume, service) = (&self.offer.replay.archives.volume, self.loader.service());
        let present = Loader::of(state, volume, Some(service))?;
        let (before, now) = (self.loader.container(), present.container());
        if (&before.image, &before.env, self.loader.target())
            == (&now.image, &now.env, present.target())
        {
            return Ok(());
        }
        Err(failed(format_args!(
            "service {service} was changed during the replay, so the volume is unchanged: repeat the command"
        )))
    }
}

impl Volumes {
    /// Makes the staged data of an operation. `found` describes the files that it replaces, unless it is a test.
    pub(in crate::volumes) async fn stage_replay(
        &self,
        replaying: &Replaying,
        operation: &Operation,
        found: Option<&v1::VolumeReply>,
    ) -> Result<v1::VolumeReply> {
        let offer = &replaying.offer;
        match self.replay_files(replaying, operation, found).boxed().await {
            Ok(files) => {
                offer.set(Outcome::Replayed);
                Ok(files)
            }
            Err(Outcome::Failed(ReplayError::Stopped(reason))) if replaying.tries_dump => {
                Err(offer.end(Outcome::Misfit(reason)))
            }
            Err(outcome) => Err(offer.end(outcome)),
        }
    }

    async fn replay_files(
        &self,
        replaying: &Replaying,
        operation: &Operation,
        found: Option<&v1::VolumeReply>,
    ) -> std::result::Result<v1::VolumeReply, Outcome> {
        let Replaying { offer, loader, .. } = replaying;
        let Physical { replay, labels, .. } = offer;
        let node = self.connect(&planned(operation.target.as_ref())?).await?;
        let job = (replaying.job.clone(), replaying.volume_labels.clone());
        let mut replayer = self
            .start_replayer((replay, labels), operation, node, job)
            .await?;
        replayer.variables += &assignments(&[
            ("mount", loader.target()),
            ("SWARMLET_SERVICE", loader.service()),
        ]);
        offer.check_fit(&replayer.output("replay-inspect").await?)?;
        let checked = replay.run(&mut replayer).await?;
        offer.check_fit(&checked)?;
        let mut warnings = Vec::from_iter(unlogged_tables(&[&checked]));
        if let Some(found) = found {
            let present = self.present_description(&replay.archives.volume).await;
            let slots = lost_slots(&[present.as_deref().unwrap_or(labels.get(DESCRIPTION))]);
            warnings.extend(slots.into_iter().chain(loader.moved_wal()));
            warnings.extend(self.set_passwords(replaying, &mut replayer, found).await?);
        }
        let finished = replayer.output("replay-finish").await?;
        offer.check_fit(&finished)?;
        warnings.extend(values(&finished, "warning").map(|text| printable(text).into_owned()));
        let files = self
            .collect(operation, &mut replayer.container.node)
            .await?;
        if files.files < MIN_FILES {
            return Err(failed(format_args!(
                "service {} keeps its data outside this volume, so nothing has changed: mount the volume at PGDATA",
                loader.service()
            ))
            .into());
        }
        Ok(v1::VolumeReply { warnings, ..files })
    }

    /// It asks after the replay, which may have taken hours.
    async fn set_passwords(
        &self,
        replaying: &Replaying,
        replayer: &mut Replayer<'_>,
        found: &v1::VolumeReply,
    ) -> std::result::Result<Vec<String>, ReplayError> {
        let service = replaying.loader.service();
        let names = (&*replaying.offer.replay.archives.volume, service);
        let script = Dump::passwords_script(Dump::POSTGRES).unwrap_or_default();
        let line = self.present_passwords(names, script, found).await;
        if line.is_none() {
            self.note(format!(
                "the accounts of service {service} get their passwords from the backup, because no running database \
                 reported newer ones"
            ));
        }
        replayer
            .feed("replay-passwords", line.unwrap_or(b"\n".to_vec()))
            .await
    }
}
