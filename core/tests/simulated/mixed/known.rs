//! The expected failures: faults that swarmlet still has.
//!
//! A watch names one of them only if it has seen that cause. The same promise, broken in another way, fails the test. So
//! does a fault of this list that is no longer found.

macro_rules! known {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub(super) enum Known {
            $($(#[$doc])* $name,)*
        }

        impl Known {
            pub(super) const ALL: &[Self] = &[$(Self::$name,)*];
        }
    };
}

known! {
    /// A dependency whose update was paused or rolled back counts as ready, because its old tasks run.
    FailedDependencyReleases,
    /// A job with a schedule gets its new version at once, whatever it depends on.
    ScheduledJobIsNotHeld,
    /// A service still waits when its deployment fails, and goes on later.
    WaitEndsAfterFailure,
    /// A service that waits replaces a task with its new version, if no earlier version has run steadily.
    ReplacementIsNotHeld,
    /// A rollback ends the wait of a service, and a pending task of the abandoned version starts.
    RollbackReleasesTask,
    /// Without `depends_on`, a service starts an image before the steps that another service has for it.
    SharedImageIsNotHeld,
    /// The time that a task waits for an operation on its volume counts against a deployment.
    HoldFailsDeployment,
    /// The mark for backups is part of a service's specification, and goes back with it.
    RollbackEndsBackups,
    /// An operation on a volume stops a job. It starts again, and counts as a success.
    HoldRepeatsJob,
    /// The same for a `pre_start` step.
    HoldRepeatsStep,
    /// An operation on a volume stops the command of `run`, and its task has no error.
    HoldStopsRun,
    /// Of two tasks in a slot, the one with the lower identifier decides whether a volume can move.
    MoveDependsOnTaskIds,
}

/// Shrunk scenarios of faults that fewer than one in a hundred random ones have. The fixed seed must find all others.
pub(super) const RARE: &[(Known, &str)] = &[
    (
        Known::ReplacementIsNotHeld,
        "cluster 3
         file web
         file worker after=web:started
         deploy app:1 worker:does=crash=0s",
    ),
    (
        Known::RollbackReleasesTask,
        "cluster 3
         file web port=80:80 replicas=3
         file worker after=web:started
         deploy app:1
         run 8s
         deploy app:2 worker:does=crash=1s
         run 45s
         deploy app:3
         run 1s
         rollback worker",
    ),
];
