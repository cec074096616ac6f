//! Daemons, balancers and commands of the built binary, on loopback addresses: the process runtime,
//! real TLS.

// Helpers of tests are no tests by clippy's rules; a panic here is a failed test all the same.
#![allow(clippy::unwrap_used)]

mod backup_key;
mod backups;
mod balancer;
mod checks;
mod cluster;
mod damaged;
mod deployments;
mod edge;
mod events;
mod exec;
mod forced;
mod forward;
mod habits;
mod handover;
mod https;
mod image_backups;
mod images;
mod interfaces;
mod logs;
mod long_lists;
mod loopback;
mod mistakes;
mod modes;
mod name_service;
mod notify;
mod output;
mod placement;
mod primary_check;
mod reach;
mod remote;
mod rewound;
mod roles;
mod safe_defaults;
mod scheduled;
mod secrets;
mod stacks;
mod top;
mod updates;
mod viewer;
mod watching;

use swarmlet_test_support::time_limit;
