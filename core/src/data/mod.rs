//! Volumes, backups, images and files: where they are, and how long they stay.

pub mod anonymous_data;
pub mod backup_schedule;
pub mod backup_sets;
pub mod backup_writers;
pub mod cleanup;
pub mod data_warnings;
pub mod drill;
pub mod evacuation;
pub mod files;
pub mod first_backups;
pub mod host_paths;
pub mod images;
pub(crate) mod inner_volumes;
pub mod latest_state;
pub mod losses;
pub mod operations;
pub mod restore;
pub mod second_servers;
pub mod slot_data;
pub mod stacks;
pub(crate) mod storage;
pub(crate) mod teardown;
pub mod test_restores;
pub mod untied_writers;
pub mod volumes;
pub mod wal;
