//! Looks for earlier nodes while no daemon runs.

use anyhow::Result;
use swarmlet_core::model::RuntimeKind;
use swarmlet_daemon::earlier_node::Search;
use swarmlet_daemon::{Layout, Settings};

use super::settings;

/// The search for earlier nodes, with the variables of this command or else of the installed daemon.
pub(crate) fn search(layout: &Layout) -> Result<Search> {
    let variable = |name| {
        std::env::var(name)
            .ok()
            .or_else(|| settings::of_daemon(name))
    };
    let mut settings = Settings::default();
    settings.stored.docker_host = variable("DOCKER_HOST");
    if variable("SWARMLET_RUNTIME").as_deref() == Some("process") {
        settings.runtime = RuntimeKind::Process;
    }
    if let Some(listen) = variable("SWARMLET_LISTEN_ADDR") {
        settings.stored.listen = swarmlet_daemon::address(&listen, settings.stored.listen.port())?;
    }
    Search::new(layout, &settings)
}
