//! The commands that call AWS themselves.

pub(super) mod join;
mod recover;
pub(crate) mod via;
