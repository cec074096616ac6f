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
