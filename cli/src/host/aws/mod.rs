//! The commands that call AWS themselves.

pub(super) mod join;
pub(crate) mod via;
