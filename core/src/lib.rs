//! The model of a swarmlet cluster and every decision about it.
//!
//! Core decides, the shell acts: each function takes the state, the time and a seed as arguments and returns
//! commands. This crate reads no clock and has no random source, lock, socket or thread. It knows neither protobuf
//! nor Raft. Every bug in a decision can therefore be reproduced by a unit test of a few lines.
//!
//! Start reading here:
//!
//! 1. [`model`]: the objects of a cluster.
//! 2. [`command`]: every change that can happen to them.
//! 3. [`apply`]: how a command changes the [`state`], by the frozen rules of `rules`.
//!
//! Then come the deciders:
//!
//! - [`orchestrator`] creates, restarts and removes tasks. Its `updater` decides in which order an update replaces
//!   them.
//! - [`scheduler`] chooses a node for each task. Its `dependencies` holds back new specifications until other services
//!   are ready.
//! - [`one_off`] runs the `pre_start` steps of services, and derives the job of `swarmlet run`.
//! - [`volumes`] decides where the data of a volume is.
//! - [`verdict`] decides whether a service runs as specified, and [`deployment`] the same for a whole stack.
//! - [`release`] decides whether a canary or a blue-green update goes on, or is taken back.
//! - [`drain`] decides when a task may stop.
//! - [`operations`] decides the phases of backups, restores and moves of volumes.
//! - [`rebalance`] decides which tasks move.
//! - [`liveness`] decides which nodes are ready, unknown or down.
//! - [`seats`] decides which nodes are managers, and [`notices`] what happens to hosts that go away.
//! - [`evacuation`] decides where the volumes of a terminating host move.
//! - [`autoscale`] decides how many tasks a service needs.
//! - [`triggers`] decides when a job with a schedule runs.
//! - [`networks`] creates the network of services that name none.
//! - [`files`] removes old versions of secrets and configs.
//! - [`certificates`] decides when to order and to renew the certificates of published names.
//! - [`notifications`] decides which failures the leader posts to the user's URL, and when.
//! - [`backup_schedule`] decides when to make a backup, and [`backup_sets`] which ones stay.
//! - [`rejoin`] removes the old entries of machines that joined again.
//! - [`endpoints`] derives the routing table for published ports.
//!
//! The rest supports them:
//!
//! - [`edit`] changes a service specification as a user asks for it.
//! - [`plan`](plan::plan) runs all deciders on a copy of the state, to show the effect of a change in advance.
//! - [`defaults`] gives a service the defaults of this release with its next change.
//! - [`cleanup`] decides which images and directories a node removes.
//! - [`private_ports`] keeps ports on a loopback address from other clients.
//! - [`difference`] lists the fields in which two specifications differ.
//! - [`data_warnings`] warns about specifications that lose or damage data.
//! - [`condition`] says in one word how a service is doing.
//! - [`restart_policy`] decides whether an ended task gets a successor, and [`rerun`] whether a service that
//!   was given up runs again.
//! - [`decision`] connects a decider's command with the reason for it.
//! - [`recovery`] defines the state of a cluster that lost most of its managers.
//! - [`images`] decides where the blobs of stored images are kept, and for how long.
//! - [`restore`] returns a cluster to a backup.
//! - [`events`] tells people what happened, and why; [`leader`] records who leads.
//! - [`logs`] decides which logs to read, and in which order; [`exec`] in which task a user's command runs.
//! - [`next_deadline`] says when the deciders must run again although nothing has happened.
//! - [`invariants`] checks what must hold after every step.

// Test fixtures are shared with other crates, and therefore use this crate's external name.
#[cfg(test)]
extern crate self as swarmlet_core;

pub mod apply;
pub mod changed;
pub mod command;
mod data;
mod deadline;
pub mod decision;
pub mod invariants;
pub mod model;
pub mod moment;
mod nodes;
mod observe;
pub mod random;
mod rollout;
mod rules;
pub mod schema;
pub mod state;
mod tasks;
#[cfg(test)]
mod testing;
mod traffic;

pub use data::{
    backup_schedule, backup_sets, cleanup, data_warnings, evacuation, files, images, operations,
    restore, volumes,
};
pub use deadline::next_deadline;
pub use nodes::{clock, diagnosis, divergence, leader, liveness, notices, recovery, rejoin, seats};
pub use observe::{condition, events, exec, logs, notifications};
pub use rollout::{admission, defaults, deployment, difference, edit, plan, release, verdict};
use tasks::removal;
pub use tasks::{
    autoscale, check, drain, one_off, orchestrator, rebalance, rerun, restart_policy, scheduler,
    triggers,
};
pub use traffic::{certificates, endpoints, networks, private_ports, redirects};
