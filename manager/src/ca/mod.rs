//! The certificate authority: decides which nodes join, and signs their certificates.
//!
//! [`authority`] signs certificates, [`secret`] checks join tokens and [`iam`] EC2 instances, [`limit`] slows down
//! guessing, and [`service`] combines them.

mod authority;
mod iam;
mod limit;
mod outside;
pub(crate) mod secret;
mod service;
#[cfg(test)]
pub(crate) mod tests;

pub use authority::CaError;
pub(crate) use authority::{Subject, named_root, new_root, sign};
pub(crate) use service::CaService;
