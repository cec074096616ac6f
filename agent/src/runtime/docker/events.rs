//! Follows the engine's events and reconnects forever. All containers are inspected after each reconnect, because the
//! engine does not repeat missed events.

use std::collections::HashMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bollard::models::EventMessage;
use bollard::query_parameters::EventsOptionsBuilder;
use futures_util::stream::{self, BoxStream, StreamExt};
use swarmlet_core::model::TaskId;

use super::{CALL_DEADLINE, DockerRuntime, label, scope_labels};
use crate::runtime::{Runtime, RuntimeError, RuntimeEvent, Scope};

/// Pause before reconnecting. The engine's return should be noticed within a second.
pub(super) const RECONNECT: Duration = Duration::from_millis(500);

/// Interval for checking that the engine is still there. A hanging engine may keep the stream open, which looks like
/// a stream without events. The worker lists all containers more often than this, so nothing is missed meanwhile.
const RENEW: Duration = Duration::from_secs(60);

enum State {
    Disconnected {
        pause: Duration,
        /// All events before this time have been received.
        told: Option<Moment>,
    },
    Connected {
        events: Events,
        told: Moment,
    },
}

impl State {
    /// The connection is lost, so events may have been missed.
    const LOST: Self = Self::Disconnected {
        pause: RECONNECT,
        told: None,
    };
}

type Events = BoxStream<'static, Result<EventMessage, bollard::errors::Error>>;

/// A time on the engine's clock, as a duration since 1970.
type Moment = Duration;

/// Events of the scope's containers.
pub(super) fn stream(runtime: DockerRuntime, scope: &Scope) -> BoxStream<'static, RuntimeEvent> {
    let labels = scope_labels(scope);
    let start = State::Disconnected {
        pause: Duration::ZERO,
        told: None,
    };
    stream::unfold(start, move |state| {
        let (runtime, labels) = (runtime.clone(), labels.clone());
        async move { Some(next(&runtime, &labels, state).await) }
    })
    .boxed()
}

async fn next(
    runtime: &DockerRuntime,
    labels: &[String],
    mut state: State,
) -> (RuntimeEvent, State) {
    loop {
        state = match state {
            State::Disconnected { pause, told } => {
                if told.is_none() {
                    runtime.cache.disable();
                    runtime.recent.disable();
                    runtime.unlimited_logs.forget();
                }
                tokio::time::sleep(pause).await;
                match connect(runtime, labels, told).await {
                    Ok(connected) => return (RuntimeEvent::Relist, connected),
                    Err(error) => {
                        tracing::debug!(%error, "no events from the engine");
                        State::LOST
                    }
                }
            }
            State::Connected { mut events, told } => {
                match tokio::time::timeout(RENEW, events.next()).await {
                    Ok(Some(Ok(event))) => {
                        let told = after(&event).unwrap_or(told);
                        let state = State::Connected { events, told };
                        match read(runtime, &event) {
                            Some(event) => return (event, state),
                            None => state,
                        }
                    }
                    Ok(Some(Err(_)) | None) => State::LOST,
                    Err(_) => State::Disconnected {
                        pause: Duration::ZERO,
                        told: Some(told),
                    },
                }
            }
        };
    }
}

/// Subscribes to events from now on, or from `told` on if the last connection was only silent.
async fn connect(
    runtime: &DockerRuntime,
    labels: &[String],
    told: Option<Moment>,
) -> Result<State, RuntimeError> {
    // The request is sent only when the stream is first read, which is after the following list. So events in between
    // are requested by time.
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    // The stream sends nothing until the first event, and does not even report a failed connection.
    runtime.describe().await?;
    let client = runtime.client(CALL_DEADLINE)?;
    // Whole seconds, because the engine's clock may differ.
    let since = told.unwrap_or(Duration::from_secs(now.as_secs()));
    // Without this filter, every run of a health check would cause three exec events.
    let kinds = [
        "start",
        "die",
        "oom",
        "destroy",
        "health_status",
        "pause",
        "unpause",
    ];
    let options = EventsOptionsBuilder::new()
        .since(&format!("{}.{:09}", since.as_secs(), since.subsec_nanos()))
        .filters(&HashMap::from([
            ("type", vec!["container".to_owned()]),
            ("label", labels.to_vec()),
            ("event", kinds.map(str::to_owned).to_vec()),
        ]))
        .build();
    if told.is_none() {
        runtime.cache.enable();
        runtime.recent.enable();
    }
    Ok(State::Connected {
        events: client.events(Some(options)).boxed(),
        told: since,
    })
}

/// Returns the first time after an event.
fn after(event: &EventMessage) -> Option<Moment> {
    let at = u64::try_from(event.time_nano?).ok()?;
    Some(Duration::from_nanos(at + 1))
}

/// Converts an event. Ignores events of copies, because a copy of a task's container has the same labels, and
/// the event of a start that this runtime has requested.
pub(super) fn read(runtime: &DockerRuntime, event: &EventMessage) -> Option<RuntimeEvent> {
    let actor = event.actor.as_ref()?;
    let container = actor.id.as_ref()?;
    let task = TaskId::parse(actor.attributes.as_ref()?.get(label::TASK)?).ok()?;
    match event.action.as_deref() {
        Some("oom") => {
            let at_ns = event.time_nano.and_then(|at_ns| u64::try_from(at_ns).ok());
            runtime.kills.note(container, at_ns.unwrap_or(1));
        }
        Some("destroy") => runtime.kills.forget(container),
        _ => {}
    }
    runtime.cache.forget(container);
    if event.action.as_deref() == Some("start") && runtime.recent.take_start(container) {
        return None;
    }
    let known = runtime.identities.of(&task);
    if known.is_some_and(|known| known != *container) {
        return None;
    }
    Some(match event.action.as_deref() {
        Some("die") => RuntimeEvent::Ended(task),
        _ => RuntimeEvent::Changed(task),
    })
}
