//! A small AWS client, and the logic that uses it. The official SDK would add 40 crates and 11 MB for a dozen calls.
//!
//! Start reading at [`Client`], which signs and sends calls. Each other module adds the calls for one purpose:
//!
//! - [`Metadata`]: what an instance knows about itself, including its notices
//! - [`ClusterRecord`] and [`Proof`]: how hosts find and trust each other
//! - [`Departure`]: how a host leaves its load balancers and its Auto Scaling group
//! - [`RoleCredentials`], [`Client::secret`] and [`Client::host_group`]: roles and secrets of tasks, the number of hosts
//! - [`store`]: backups in S3 or in files
//! - [`ecr`]: passwords for images
//! - [`deploy`]: updates from CI
//!
//! This crate does not know Raft, containers or the command line.

mod capacity;
mod client;
mod credentials;
mod departure;
pub mod deploy;
pub mod ecr;
mod error;
mod instances;
mod metadata;
mod notices;
mod proof;
mod record;
mod recovery;
mod roles;
mod s3;
mod secrets;
mod signature;
pub mod store;
#[cfg(test)]
mod tests;
mod xml;

pub use client::{Client, Proof};
pub use departure::{Departure, HOOK};
pub use error::AwsError;
pub use instances::Group;
pub use metadata::Metadata;
pub use proof::{Caller, Purpose};
pub use record::{ClusterName, ClusterRecord, RecordedManager};
pub use roles::RoleCredentials;
