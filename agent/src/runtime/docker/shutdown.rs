//! Distinguishes containers that the engine stopped from containers that ended for another reason.
//!
//! An engine that shuts down, alone or with its machine, sends its containers their stop signal. Many programs then
//! exit with 0, as if their work were done. The engine reports neither its start time nor why a container stopped.
//! But it creates its default network again at each start, unless containers are still running. The network's
//! identifier therefore identifies the run of the engine, and each container has a label with it.

use std::collections::HashMap;

use bollard::models::ContainerInspectResponse;
use bollard::query_parameters::ListNetworksOptionsBuilder;
use tokio::sync::OnceCell;

use super::{CALL_DEADLINE, DockerRuntime, label};
use crate::runtime::RuntimeError;

/// The engine's name for its default network.
const DEFAULT_NETWORK: &str = "bridge";

/// Data that distinguishes the current run of the engine from earlier ones, requested at most once. It is used for
/// one inspection of the containers or for [one burst of starts](super::recent) only, because the engine may restart at
/// any time.
#[derive(Debug, Default)]
pub(super) struct Run {
    default_network: OnceCell<Option<String>>,
    live_restore: OnceCell<bool>,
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
        let Some(before) = labels.and_then(|labels| labels.get(label::ENGINE_RUN)) else {
            return Ok(false);
        };
        if self.identify(run).await?.is_none_or(|now| now == before) {
            return Ok(false);
        }
        // With live-restore the engine stops no container. Its network is created again if all
        // containers exited while the engine was down.
        let live_restore = run.live_restore.get_or_try_init(|| self.live_restore());
        Ok(!*live_restore.await?)
    }

    /// The identifier of the default network, unless the engine is configured to have none.
    pub(super) async fn identify<'a>(&self, run: &'a Run) -> Result<Option<&'a str>, RuntimeError> {
        let id = run
            .default_network
            .get_or_try_init(|| self.default_network());
        Ok(id.await?.as_deref())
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

    async fn live_restore(&self) -> Result<bool, RuntimeError> {
        let client = self.client(CALL_DEADLINE)?;
        let info = self.call(CALL_DEADLINE, client.info()).await?.value()?;
        Ok(info.live_restore_enabled == Some(true))
    }
}
