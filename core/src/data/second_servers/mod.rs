//! One database directory has one server. `core/src/model/database_server.rs` says what a server is.
//!
//! | way to a second server | what prevents it |
//! |---|---|
//! | replicas, autoscaling, a mode, a release, another service, a sidecar | the request is refused (`refusal.rs`) |
//! | a rollback or a restore | the specification gets one replica, or none next to another service (`limit.rs`) |
//! | a task that still stops, or has the directory of an earlier version | the new task gets no node (`turns.rs`) |
//! | the update of a slot | it stops first (`model/update_order.rs`) |
//! | `swarmlet run` | it must be the only writer (`rules/sole_writer.rs`) |
//!
//! Specifications that ask for several servers keep them: they are from an earlier release, or a user has passed
//! `--allow-data-loss`. They are [`problems`], and do not grow. `apply` knows none of these rules.

mod directory;
mod limit;
mod refusal;
#[cfg(test)]
mod tests;
mod turns;

use self::directory::Claim;
use crate::model::{Service, printable};
use crate::state::State;

pub use limit::limit_service_rollback;
pub(crate) use limit::{limit_all, limit_restored, scale_down};
pub(crate) use refusal::{emptied, refusal};
pub(crate) use turns::Turns;

/// A service whose database has several servers.
pub(crate) struct Problem<'a> {
    pub(crate) service: &'a str,
    pub(crate) text: String,
    pub(crate) remedy: String,
}

/// The services that run a second server.
pub(crate) fn problems(state: &State) -> Vec<Problem<'_>> {
    const FIRST: &str = "first save a dump from each server, because they may have different data";
    let claims = running_claims(state);
    let mut problems: Vec<Problem<'_>> = Vec::new();
    for claim in &claims {
        let (spec, database) = (claim.spec, claim.server.database);
        let (name, data) = (&spec.name, claim.server.mount.describe());
        let data = printable(&data);
        let is_later = |other: &&Claim<'_>| other.spec.name > *name && claim.rivals(state, other);
        let (text, step) = if claim.tasks() > 1 && claim.is_shared_by_tasks(state, &claims) {
            let step = if spec.mode.is_global() {
                format!(
                    "keep one task with `swarmlet service update --constraint-add node.hostname==NODE {name}`"
                )
            } else if spec.mode.is_job() {
                format!("run `swarmlet service update --max-concurrent 1 {name}`")
            } else if spec.autoscale.is_some() {
                format!("run `swarmlet service update --no-autoscale --replicas 1 {name}`")
            } else {
                format!("run `swarmlet service scale {name}=1`")
            };
            (
                format!("service {name} runs several servers of {database} on {data}"),
                step,
            )
        } else if claim.is_shared_by_containers(state) {
            let sidecar = claim.server.container.owner(name);
            (
                format!("service {name} and its sidecar {sidecar} both run {database} on {data}"),
                "deploy the stack without that sidecar".to_owned(),
            )
        } else if let Some(other) = claims.iter().find(is_later) {
            let text = format!(
                "services {name} and {} both run {database} on {data}",
                other.spec.name
            );
            (
                text,
                "remove the service that does not own the data with `swarmlet service rm SERVICE`"
                    .to_owned(),
            )
        } else {
            continue;
        };
        if problems.last().is_none_or(|last| last.service != name) {
            problems.push(Problem {
                service: name,
                text: format!("{text}, which destroys the database"),
                remedy: format!(
                    "{FIRST}; then {step}; then check the data, and load a dump if rows are missing"
                ),
            });
        }
    }
    problems
}

/// Whether another replica of a service would be a second server.
pub(crate) fn must_not_grow(state: &State, service: &Service) -> bool {
    let mut own = Claim::all(state, &service.spec).into_iter();
    own.any(|claim| claim.is_shared_by_tasks(state, &running_claims(state)))
}

/// The services of users that are meant to stay.
fn services(state: &State) -> impl Iterator<Item = &Service> {
    let services = state.services();
    services.filter(|service| !service.removing && service.spec.one_off.is_none())
}

/// The servers that the current specifications run.
fn running_claims(state: &State) -> Vec<Claim<'_>> {
    let claims = services(state).flat_map(|service| Claim::all(state, &service.spec));
    claims.filter(|claim| claim.tasks() > 0).collect()
}
