//! Plain settings: those with a single value that users may leave out.
//!
//! `settings/table.rs` has one row for each of them. The command line, Compose and Docker's API loop over
//! [`Setting::all`](crate::model::Setting::all), and `make generate` writes the messages and their conversions.
//! A new setting is therefore a row and the code that uses it.
//!
//! A specification stores what was given, so that clients get back what they have written. Defaults are filled in when
//! a setting is read. [`apply`](crate::apply) compares specifications by their values in effect, so a default changes
//! only together with the schema of the state, like the rules in `core/src/rules`.
//!
//! The field `spec.update.parallelism` contains what the user gave, and the method `spec.update.parallelism()` returns
//! the value in effect. Stating a default that is already in effect restarts no task. The exception is the restart
//! condition of a job. It is stored, because its default depends on the mode, which a task does not know.

mod macros;
mod ratio;
mod row;
mod table;
mod value;

use value::Plain;

pub use ratio::{FailureRatio, InvalidRatio};
pub use row::{Docker, Group, Row, Topic};
pub use table::{
    CheckTiming, ContainerSettings, ENUMERATIONS, EndpointMode, EngineSettings, FailureAction,
    GROUPS, HealthTiming, LbConfig, LbPolicy, Promotion, ReleaseConfig, RestartCondition,
    RestartPolicy, Strategy, UnhealthyAction, UpdateConfig, UpdateOrder, UpdateStrategy,
};
pub use table::{Concurrency, MissedFires, PrimaryCheck, Triggers};
pub(super) use table::{DRAIN_TIMEOUT, STOP_GRACE_PERIOD};
pub use value::{Kind, Value, Word, Words};
