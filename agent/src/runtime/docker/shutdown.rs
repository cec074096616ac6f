//! Collects the facts by which [`engine_restart`] tells containers that a shutdown stopped from those that ended.
//!
//! The engine reports neither its start time nor why a container stopped. There are two sources:
//!
//! - **A label.** The engine creates its default network again at each start, unless containers are still running. The
//!   network's identifier therefore identifies the run of the engine, and each container has a label with it. Without
//!   that network, the label names the boot of the host.
//! - **The engine's own events.** They report each reload of its settings, and end with its process. This knowledge is
//!   not stored, because the engine may do anything while no daemon watches it.
//!
//! Neither shows a restart without a reboot if the daemon was down, and the engine has no default network or has kept it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use bollard::errors::Error;
use bollard::models::{ContainerInspectResponse, EventMessage};
use bollard::query_parameters::{EventsOptionsBuilder, ListNetworksOptionsBuilder};
use futures_util::StreamExt;
use swarmlet_core::engine_restart::{self, EndCause, EndFacts, LiveRestore, ObservedRestart};
use tokio::sync::OnceCell;

use super::events::RECONNECT;
use super::{CALL_DEADLINE, DockerRuntime, label};
use crate::runtime::RuntimeError;
use crate::runtime::process::stat;

/// The engine's name for its default network.
pub(super) const DEFAULT_NETWORK: &str = "bridge";

/// Data that distinguishes the current run of the engine from earlier ones, requested at most once. It is used for
/// one inspection of the containers or for [one burst of starts](super::recent) only, because the engine may restart at
/// any time.
#[derive(Debug, Default)]
pub(super) struct Run {
    identifier: OnceCell<Option<String>>,
    live_restore: OnceCell<LiveRestore>,
}

/// What the engine has done since each container was last seen running. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct Restarts(Arc<Mutex<BTreeMap<String, EngineHistory>>>);

#[derive(Debug, Clone, Copy)]
enum EngineHistory {
    SameRun,
    /// It has ended with this setting, and has not answered since.
    Ended(LiveRestore),
    Restarted(ObservedRestart),
}

impl Restarts {
    pub(super) fn note_running(&self, container: &str) {
        self.lock()
            .insert(container.to_owned(), EngineHistory::SameRun);
    }

    /// Forgets all containers that no longer exist.
    pub(super) fn retain(&self, ids: &BTreeSet<&str>) {
        self.lock().retain(|id, _| ids.contains(id.as_str()));
    }

    /// The first restart that stops containers decides, whatever follows.
    fn note_end(&self, before: LiveRestore) {
        for history in self.lock().values_mut() {
            match *history {
                EngineHistory::Restarted(restart) if !restart.keeps_containers() => {}
                _ => *history = EngineHistory::Ended(before),
            }
        }
    }

    fn note_answer(&self, after: LiveRestore) {
        for history in self.lock().values_mut() {
            if let EngineHistory::Ended(before) = *history {
                *history = EngineHistory::Restarted(ObservedRestart { before, after });
            }
        }
    }

    fn of(&self, container: &str) -> Option<EngineHistory> {
        self.lock().get(container).copied()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, EngineHistory>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl DockerRuntime {
    /// Whether an engine's shutdown stopped this container.
    pub(super) async fn was_interrupted(
        &self,
        ended: &ContainerInspectResponse,
        run: &Run,
    ) -> Result<bool, RuntimeError> {
        let labels = ended
            .config
            .as_ref()
            .and_then(|config| config.labels.as_ref());
        let is_other_run = match labels.and_then(|labels| labels.get(label::ENGINE_RUN)) {
            Some(before) => self.identify(run).await? != Some(before.as_str()),
            None => false,
        };
        let observed = match ended.id.as_deref().and_then(|id| self.restarts.of(id)) {
            None | Some(EngineHistory::SameRun) => None,
            Some(EngineHistory::Restarted(restart)) => Some(restart),
            // This inspection has reached the new run before `watch_restarts` did.
            Some(EngineHistory::Ended(before)) => {
                let after = run.live_restore.get_or_try_init(|| self.live_restore());
                let after = *after.await?;
                Some(ObservedRestart { before, after })
            }
        };
        let facts = EndFacts {
            is_other_run,
            observed,
        };
        Ok(engine_restart::end_cause(facts) == EndCause::Shutdown)
    }

    /// The identifier of the default network. For a local engine without that network, it is that of the host's boot.
    pub(super) async fn identify<'a>(&self, run: &'a Run) -> Result<Option<&'a str>, RuntimeError> {
        let id = run.identifier.get_or_try_init(|| async {
            let boot = || self.is_local().then(stat::boot);
            Ok::<_, RuntimeError>(self.default_network().await?.or_else(boot))
        });
        Ok(id.await?.as_deref())
    }

    /// Records the restarts of a local engine, for ever. The connection to a remote engine also ends for other reasons,
    /// such as a reboot of its machine.
    pub(super) async fn watch_restarts(self) {
        while self.is_local() {
            if let Err(error) = self.watch_run().await {
                tracing::debug!(%error, "cannot watch the settings of the engine");
            }
            tokio::time::sleep(RECONNECT).await;
        }
    }

    /// Follows the setting `live-restore` until the engine ends.
    async fn watch_run(&self) -> Result<(), RuntimeError> {
        // The engine repeats the reloads between this time and the subscription.
        let since = SystemTime::now().duration_since(UNIX_EPOCH);
        let since = since.unwrap_or_default();
        let mut setting = self.live_restore().await?;
        self.restarts.note_answer(setting);
        let filters = HashMap::from([("type", vec!["daemon"]), ("event", vec!["reload"])]);
        let options = EventsOptionsBuilder::new()
            .since(&format!("{}.{:09}", since.as_secs(), since.subsec_nanos()))
            .filters(&filters)
            .build();
        let mut reloads = self.client(CALL_DEADLINE)?.events(Some(options)).boxed();
        loop {
            match reloads.next().await {
                Some(Ok(reload)) => setting = reloaded(&reload),
                // An engine that hangs, refuses or cannot be understood still runs.
                Some(Err(
                    error @ (Error::RequestTimeoutError
                    | Error::DockerResponseServerError { .. }
                    | Error::JsonDataError { .. }),
                )) => return Err(self.strange(&error.to_string())),
                Some(Err(_)) | None => break,
            }
        }
        self.restarts.note_end(setting);
        self.firewall.forget().await;
        self.durability.forget().await;
        Ok(())
    }

    pub(super) fn is_local(&self) -> bool {
        self.host.starts_with("unix://")
    }

    async fn default_network(&self) -> Result<Option<String>, RuntimeError> {
        let options = ListNetworksOptionsBuilder::new()
            .filters(&HashMap::from([("name", vec![DEFAULT_NETWORK])]))
            .build();
        let client = self.client(CALL_DEADLINE)?;
        let call = client.list_networks(Some(options));
        let found = self.call(CALL_DEADLINE, call).await?.value()?;
        // The filter also matches parts of names.
        let default = |name: &Option<String>| name.as_deref() == Some(DEFAULT_NETWORK);
        let network = found.into_iter().find(|network| default(&network.name));
        Ok(network.and_then(|network| network.id))
    }

    async fn live_restore(&self) -> Result<LiveRestore, RuntimeError> {
        let client = self.client(CALL_DEADLINE)?;
        let info = self.call(CALL_DEADLINE, client.info()).await?.value()?;
        Ok(match info.live_restore_enabled {
            Some(true) => LiveRestore::On,
            Some(false) | None => LiveRestore::Off,
        })
    }
}

/// The setting after a reload. An engine that does not report it gives no evidence that containers continue.
fn reloaded(event: &EventMessage) -> LiveRestore {
    let actor = event.actor.as_ref();
    let settings = actor.and_then(|actor| actor.attributes.as_ref());
    match settings.and_then(|settings| settings.get("live-restore")) {
        Some(value) if value == "true" => LiveRestore::On,
        _ => LiveRestore::Off,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swarmlet_core::model::TaskId;

    use super::*;
    use crate::runtime::ContainerState;
    use crate::runtime::docker::fake_engine::{http, runtime};

    /// An engine with one container, whose label has the run `first`, as version 0.3.0 also wrote it.
    struct FakeEngine {
        label: String,
        network: Option<&'static str>,
        live_restore: bool,
        /// The settings of the reloads that its stream of events has before it ends.
        reloads: Vec<bool>,
        status: &'static str,
    }

    impl FakeEngine {
        fn answer(&self, request: &str) -> String {
            let reload = |is_on: &bool| {
                let actor = json!({"Attributes": {"live-restore": is_on.to_string()}});
                json!({"Type": "daemon", "Action": "reload", "Actor": actor}).to_string() + "\n"
            };
            let labels = json!({label::TASK: TaskId::from_random(5).to_string(), label::ENGINE_RUN: self.label});
            let network = self.network.map(|id| json!({"Name": "bridge", "Id": id}));
            let body = match request.split(['?', ' ']).nth(1).unwrap() {
                "/events" => self.reloads.iter().map(reload).collect(),
                "/networks" => json!(Vec::from_iter(network)).to_string(),
                "/info" => json!({"LiveRestoreEnabled": self.live_restore}).to_string(),
                _ => json!({"Id": "job", "Config": {"Labels": labels},
                    "State": {"Status": self.status, "ExitCode": 0}})
                .to_string(),
            };
            http(("200 OK", &body))
        }
    }

    /// Whether a container that has exited with 0 counts as interrupted. It ran in the first of the `watched` runs of
    /// the engine, each of which has its setting at the start and then its reloads. `edit` makes the present run.
    async fn is_interrupted(watched: &[&[bool]], edit: impl FnOnce(&mut FakeEngine)) -> bool {
        let engine = Arc::new(Mutex::new(FakeEngine {
            label: "first".to_owned(),
            network: Some("first"),
            live_restore: false,
            reloads: Vec::new(),
            status: "running",
        }));
        let shared = engine.clone();
        let (runtime, _, _directory) =
            runtime(move |request| shared.lock().unwrap().answer(request));
        let state = async || {
            let found = runtime.inspect_id("job", &Run::default()).await;
            found.unwrap().unwrap().state
        };
        if !watched.is_empty() {
            state().await;
        }
        for run in watched {
            engine.lock().unwrap().live_restore = run[0];
            engine.lock().unwrap().reloads = run[1..].to_vec();
            runtime.watch_run().await.unwrap();
        }
        engine.lock().unwrap().status = "exited";
        engine.lock().unwrap().network = Some("second");
        edit(&mut engine.lock().unwrap());
        match state().await {
            ContainerState::Interrupted { code: 0 } => true,
            ContainerState::Exited { code: 0, .. } => false,
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn an_end_during_a_restart_is_a_result_only_with_live_restore_throughout() {
        let (on, off) = (true, false);
        let cases: [(&[&[bool]], bool, bool); 11] = [
            (&[&[off]], off, true),
            (&[&[off]], on, true),
            (&[&[on]], off, true),
            (&[&[on]], on, false),
            (&[&[on, off]], on, true),
            (&[&[off, on]], on, false),
            (&[&[on], &[on]], on, false),
            (&[&[off], &[on]], on, true),
            (&[&[on], &[off, on]], on, true),
            // After a reboot, or if the daemon was down.
            (&[], on, true),
            (&[], off, true),
        ];
        for (watched, now, expected) in cases {
            let found = is_interrupted(watched, |engine| engine.live_restore = now).await;
            assert_eq!(found, expected, "{watched:?}, then {now}");
        }
    }

    #[tokio::test]
    async fn the_default_network_may_stay_or_be_missing() {
        let stays = |engine: &mut FakeEngine| {
            (engine.network, engine.live_restore) = (Some("first"), true);
        };
        assert!(!is_interrupted(&[], stays).await);
        assert!(is_interrupted(&[&[false]], stays).await);
        assert!(is_interrupted(&[], |engine| engine.network = None).await);
        let same_boot = |engine: &mut FakeEngine| {
            (engine.network, engine.label) = (None, stat::boot());
        };
        assert!(!is_interrupted(&[], same_boot).await);
        assert!(is_interrupted(&[&[false]], same_boot).await);
    }
}
