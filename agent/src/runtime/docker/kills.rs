//! Remembers the engine's `oom` events, and the containers that the node has evicted.
//!
//! The engine sends one if any process of a container is killed for lack of memory. `OOMKilled` says less: it stays
//! true if the container later ends for another reason, and Docker 20.10 sets it only when the container ends.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bollard::models::ContainerState as EngineState;
use rustix::process::{Signal, kill_process};
use swarmlet_core::moment::nanoseconds;

use crate::runtime::process::stat::pid_of;
use crate::runtime::{Container, ContainerProcesses, ContainerState, exits, memory};

/// The time of an eviction. It is after every end, because a starved engine may notice the end much later.
const EVICTED: u64 = u64::MAX;

/// The time of each container's last event, in nanoseconds by the engine's clock. Clones share them.
#[derive(Debug, Clone, Default)]
pub(super) struct Kills(Arc<Mutex<BTreeMap<String, u64>>>);

impl Kills {
    /// Records an event. The engine may repeat it after a reconnect.
    pub(super) fn note(&self, container: &str, at_ns: u64) {
        let mut all = self.lock();
        let last = all.entry(container.to_owned()).or_default();
        *last = at_ns.max(*last);
    }

    /// Kills the processes that still belong to the container.
    pub(super) fn evict(&self, container: &ContainerProcesses) -> io::Result<()> {
        // Locked before the kill, so that no inspection sees the end without its reason.
        let mut all = self.lock();
        let pids = container.pids.iter().copied();
        let own = pids.filter(|pid| exits::is_of(*pid, &container.id));
        let mut result = Err(io::ErrorKind::NotFound.into());
        for pid in own.filter_map(pid_of) {
            result = result.or(kill_process(pid, Signal::KILL).map_err(io::Error::from));
        }
        result?;
        all.insert(container.id.clone(), EVICTED);
        Ok(())
    }

    pub(super) fn forget(&self, container: &str) {
        self.lock().remove(container);
    }

    /// Adds the kills to an inspected container.
    pub(super) fn complete(&self, container: &mut Container, state: &EngineState) {
        let event = self.lock().get(&container.id).copied();
        let flag = u64::from(state.oom_killed == Some(true));
        container.last_memory_kill = event.unwrap_or_default().max(flag);
        if let ContainerState::Exited { code, reason } = &mut container.state
            && container.last_memory_kill > 0
        {
            let ended = state.finished_at.as_deref().and_then(nanoseconds);
            // The event may still be on its way, or may have come while no daemon ran. The exit code then decides.
            let since = ended.zip(event).map(|(end, at)| end.saturating_sub(at));
            let since = Duration::from_nanos(since.unwrap_or_default());
            *reason = memory::reason(*code, since).or(reason.take());
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swarmlet_core::model::TaskId;

    use super::super::{DockerRuntime, events, label, observe};
    use super::*;

    /// Sends an event at this second, if any, and inspects a container that runs or has ended at second 100. Returns
    /// whether a kill is known, and the reason of the end.
    fn seen(event_s: Option<u64>, flag: bool, exit: Option<i32>) -> (bool, Option<String>) {
        let runtime = DockerRuntime::new(None).unwrap();
        let labels = json!({label::TASK: TaskId::from_random(1).to_string()});
        if let Some(second) = event_s {
            let event = json!({"Type": "container", "Action": "oom",
                "timeNano": second * 1_000_000_000, "Actor": {"ID": "c", "Attributes": labels}});
            assert!(events::read(&runtime, &serde_json::from_value(event).unwrap()).is_some());
        }
        let found = json!({"Id": "c", "Config": {"Labels": labels}, "State": {
            "Status": if exit.is_some() { "exited" } else { "running" },
            "ExitCode": exit, "OOMKilled": flag, "FinishedAt": "1970-01-01T00:01:40.5Z"}});
        let found = serde_json::from_value(found).unwrap();
        let mut container = observe::container(&found).unwrap().unwrap();
        let state = found.state.as_ref().unwrap();
        runtime.kills.complete(&mut container, state);
        let reason = match container.state {
            ContainerState::Exited { reason, .. } => reason,
            _ => None,
        };
        (container.last_memory_kill > 0, reason)
    }

    #[test]
    fn only_a_container_that_the_kill_has_ended_is_out_of_memory() {
        let out_of_memory = (true, Some("out of memory".to_owned()));
        assert_eq!(seen(None, false, None), (false, None));
        assert_eq!(seen(Some(50), false, None), (true, None));
        assert_eq!(seen(None, true, None), (true, None));
        assert_eq!(seen(Some(50), true, Some(3)), (true, None));
        assert_eq!(seen(Some(100), true, Some(3)), (true, None));
        assert_eq!(seen(Some(50), true, Some(137)), (true, None));
        assert_eq!(seen(None, false, Some(137)), (false, None));
        assert_eq!(seen(Some(100), true, Some(137)), out_of_memory);
        assert_eq!(seen(Some(101), false, Some(137)), out_of_memory);
        assert_eq!(seen(None, true, Some(137)), out_of_memory);
    }
}
