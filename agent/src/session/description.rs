//! Describes the node again when its engine or its container network changes.

use std::sync::Arc;
use std::time::Duration;

use swarmlet_core::model::NodeDescription;
use swarmlet_proto::v1;
use tokio::sync::watch;
use tokio::time::sleep;

use super::link::{Link, SessionError};
use crate::description::{NodeFacts, describe_within};
use crate::network::NetworkSupport;
use crate::runtime::Runtime;

/// Pause before asking again for the description of an engine that answers but has not described itself.
const ENGINE_PAUSE: Duration = Duration::from_secs(2);

/// Docker starts several programs to describe itself. With a short limit, a busy engine would never finish, and each new
/// request would make it busier.
const ENGINE_DEADLINE: Duration = Duration::from_secs(30);

/// Adds what is known about the host's container network.
pub(super) fn describe_network(
    description: &mut NodeDescription,
    network: &watch::Receiver<Option<NetworkSupport>>,
) {
    if let Some(support) = &*network.borrow() {
        description.relay_port = support.relay_port;
        description.network_problem.clone_from(&support.problem);
        description.routes.clone_from(&support.routes);
    }
}

/// Tells the manager whenever the engine stops or starts answering, or the container network changes, until the session
/// ends.
///
/// While an engine does not answer, its last description stays in use, except for the version: an empty version means
/// that the engine does not answer.
pub(super) async fn redescribe(
    link: &Link,
    facts: NodeFacts,
    runtime: Arc<dyn Runtime>,
    mut engine: watch::Receiver<bool>,
    mut network: watch::Receiver<Option<NetworkSupport>>,
    mut sent: NodeDescription,
) -> SessionError {
    loop {
        let answers = *engine.borrow_and_update();
        let described = !sent.engine_version.is_empty();
        let mut news = match (answers, described) {
            (true, false) => describe_within(ENGINE_DEADLINE, &facts, &*runtime).await,
            (false, true) => NodeDescription {
                engine_version: String::new(),
                ..sent.clone()
            },
            (true, true) | (false, false) => sent.clone(),
        };
        network.mark_unchanged();
        describe_network(&mut news, &network);
        if news != sent {
            let kind = v1::agent_message::Kind::Description(v1::NodeDescription::from(&news));
            if let Err(error) = link.send(kind).await {
                return error;
            }
            sent = news;
        }
        // An engine that answers but did not describe itself in time is asked again.
        let again = answers && sent.engine_version.is_empty();
        tokio::select! {
            changed = engine.changed() => if changed.is_err() {
                // The worker has ended, and the agent is about to end.
                std::future::pending::<()>().await;
            },
            Ok(()) = network.changed() => {}
            () = sleep(ENGINE_PAUSE), if again => {}
        }
    }
}
