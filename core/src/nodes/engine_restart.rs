//! Decides whether a container has ended on its own, or with a shutdown of its engine or its host.
//!
//! An engine that shuts down sends its containers their stop signal. Many programs then exit with 0, as if their work
//! were done, and the engine does not report why a container stopped. With `live-restore`, containers outlive the
//! engine, but only if both of its runs have that setting:
//!
//! | before the restart | after it | the containers |
//! |---|---|---|
//! | off | off or on | are stopped by the old run, or by the new one after a crash |
//! | on | off | are stopped by the new run |
//! | on | on | continue, unless the host reboots |
//!
//! The present setting therefore proves nothing about an earlier shutdown. Neither does the setting at the start of a
//! container, because a reload changes it. The only evidence is a restart that the node's daemon has watched. Without
//! evidence, the task counts as interrupted: a job then runs again or fails, but is never complete with half of its work.

/// The engine's setting `live-restore`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LiveRestore {
    /// Containers stop with the engine.
    Off,
    /// Containers continue without the engine.
    On,
}

/// A restart of the engine that one process of the daemon has watched from beginning to end. It is never a reboot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObservedRestart {
    /// The setting when the old run ended, after all reloads.
    pub before: LiveRestore,
    /// The setting when the new run began.
    pub after: LiveRestore,
}

/// What a node knows about a container that has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EndFacts {
    /// Whether the engine is known to be in another run than the one that created the container. A restart that any
    /// container of the host has survived does not show here.
    pub is_other_run: bool,
    /// The restart since the daemon last saw the container running.
    pub observed: Option<ObservedRestart>,
}

/// Why a container has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndCause {
    /// It ended on its own or by a command, so its exit code is the result of its task.
    Own,
    /// A shutdown has stopped it, or may have. `local_start` decides whether its task starts again.
    Shutdown,
}

impl ObservedRestart {
    /// Whether neither run of the engine has stopped any container.
    #[must_use]
    pub fn keeps_containers(self) -> bool {
        (self.before, self.after) == (LiveRestore::On, LiveRestore::On)
    }
}

/// Judges a container that has ended.
#[must_use]
pub fn end_cause(facts: EndFacts) -> EndCause {
    match facts.observed {
        Some(restart) if restart.keeps_containers() => EndCause::Own,
        None if !facts.is_other_run => EndCause::Own,
        Some(_) | None => EndCause::Shutdown,
    }
}

#[cfg(test)]
mod tests {
    use super::EndCause::{Own, Shutdown};
    use super::LiveRestore::{Off, On};
    use super::*;

    #[test]
    fn an_end_across_a_restart_is_a_result_only_with_evidence() {
        for (settings, in_same_run, in_other_run) in [
            (None, Own, Shutdown),
            (Some((Off, Off)), Shutdown, Shutdown),
            (Some((Off, On)), Shutdown, Shutdown),
            (Some((On, Off)), Shutdown, Shutdown),
            (Some((On, On)), Own, Own),
        ] {
            let observed = settings.map(|(before, after)| ObservedRestart { before, after });
            let causes = [false, true].map(|is_other_run| {
                end_cause(EndFacts {
                    is_other_run,
                    observed,
                })
            });
            assert_eq!(causes, [in_same_run, in_other_run], "{settings:?}");
        }
    }
}
