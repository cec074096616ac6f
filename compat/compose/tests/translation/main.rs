//! Compose files, and the stacks or errors that they lead to.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

mod answers;
mod backup_marks;
mod corpus;
mod every_key;
mod extension_keys;
mod gaps;
mod jobs;
mod large_paths;
mod limits;
mod pre_start;
mod relative_paths;
mod sidecars;
mod source;
mod volume_names;
mod warnings;
