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
//! 4. [`round`]: the one list of the deciders, which turn a state into commands. A [`decision`] adds the reason.
//!
//! The deciders and their support are in six folders:
//!
//! | folder | modules |
//! |---|---|
//! | `tasks` | [`orchestrator`] creates, restarts and replaces tasks, [`scheduler`] places them, and [`drain`] says when they may stop. [`one_off`] has steps and `run`, and [`triggers`] schedules. [`autoscale`] and [`rebalance`] follow the load. |
//! | `rollout` | [`edit`] changes a specification, and [`admission`] checks it. [`release`] judges a canary or a blue-green update, [`verdict`] a service, and [`deployment`] a stack. |
//! | `nodes` | [`liveness`] says which nodes are ready, [`diagnosis`] what is wrong with them, [`seats`] which are managers, and [`disk_space`] which of them can lead. [`notices`], [`rejoin`] and [`recovery`] handle hosts that go or return, and [`engine_restart`] the containers that a shutdown stops. [`reboot`] takes one host down after the other. [`eviction`] kills a container on a host without memory. |
//! | `data` | [`volumes`] says where data is, and [`operations`] backs it up, restores and moves it, also for [`backup_schedule`] and [`evacuation`]. [`restore`] returns a cluster to a backup. [`losses`] says what a request would lose, and [`stacks`] deletes previews. [`images`], [`files`], [`backup_sets`] and [`cleanup`] decide what stays. |
//! | `traffic` | [`endpoints`] derives the routing table, [`networks`] creates the default network, and [`certificates`] says when to order and to renew. [`failed_requests`] judges the answers of tasks, and [`primary`] follows the primary of a database. |
//! | `observe` | [`events`], [`findings`], [`notifications`] and [`condition`] tell people what happens. [`logs`] and [`exec`] choose the tasks for a user's command. [`usage`] keeps the history of CPU, memory and traffic. [`viewer`] hides free text. [`selftest`] hides and removes the objects of a self-test. |
//!
//! A [`plan`](plan::plan) plays rounds on a copy of the state, to show what a change does to tasks. It assumes that waits end
//! and releases succeed, and leaves schedules, operations on volumes and clean-ups out.
//!
//! [`schema`] holds features back while versions are mixed, and [`invariants`] checks what must hold after every step.

pub mod apply;
pub mod changed;
pub mod command;
mod data;
pub mod decision;
#[doc(hidden)]
pub mod fixtures;
pub mod invariants;
pub mod model;
pub mod moment;
mod nodes;
mod observe;
pub mod random;
mod rollout;
pub mod round;
mod rules;
pub mod schema;
pub mod state;
mod tasks;
#[cfg(test)]
mod testing;
mod traffic;

pub use data::{
    anonymous_data, backup_schedule, backup_sets, backup_writers, cleanup, data_warnings, drill,
    evacuation, files, first_backups, host_paths, images, latest_state, losses, operations,
    restore, second_servers, slot_data, stacks, test_restores, untied_writers, volumes, wal,
};
pub use nodes::{
    clock, diagnosis, disk_space, divergence, engine_restart, eviction, expulsion, hosts, leader,
    liveness, local_start, node_removal, notices, reboot, recovery, rejoin, seats,
};
pub use observe::{
    condition, events, exec, findings, logs, metrics, notifications, selftest, usage, viewer,
};
pub use rollout::{
    admission, defaults, deployment, difference, edit, openings, placeholders, plan, release,
    safe_rollback, secret_variables, verdict,
};
pub use round::next_deadline;
use tasks::removal_order;
pub use tasks::{
    assignment, autoscale, aws_roles, check, drain, one_off, orchestrator, rebalance, removal,
    reprieve, rerun, restart_policy, scheduler, stop_signal, triggers,
};
use traffic::handover;
pub use traffic::{
    certificates, endpoints, failed_requests, fall_back, guard_delivery, guards, networks, primary,
    private_ports, redirects, task_ports,
};

/// Keeps the data of an image's `VOLUME` that lies below a mount.
pub mod inner_volumes {
    // Version 0.4.0 offers `admit` here.
    pub use crate::data::anonymous_data::admit;
    pub use crate::data::inner_volumes::*;
}
