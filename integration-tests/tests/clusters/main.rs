//! Everything that runs on hosts with real engines: network namespaces that share this machine. Needs root.
//!
//! One program contains all of these tests, because each further program makes every build longer. `run-tests` starts it
//! once for each test, and each test has new hosts: see [`cluster::Cluster`].

// Clippy does not treat helpers of tests as tests, but a panic here is a failed test too.
#![allow(clippy::unwrap_used)]

mod cluster;
mod images;

mod addresses;
mod applications;
mod aws;
mod cleanup;
mod comparison;
mod demo;
mod disks;
mod distance;
mod docker_tools;
mod engine_settings;
mod engines;
mod exposure;
mod facts;
mod faults;
mod from_source;
mod front_balancer;
mod harness;
mod https;
mod inner_volumes;
mod kernel_path;
mod laptop;
mod manual;
mod many_deployments;
mod mistakes;
mod monitoring;
mod moving_in;
mod network;
mod package;
mod paused_downloads;
mod postgres_ha;
mod power_cuts;
mod primary;
mod proxy_protocol;
mod recovery;
mod routes;
mod safe_defaults;
mod second_servers;
mod selftest;
mod six_nodes;
mod slot_data;
mod slow_link;
mod stacks;
mod swarm;
mod tour;
mod updates;
mod upgrade;
mod uploads;
mod volume_data;
mod web_page;
