//! How a change of a specification is checked, carried out and judged.

pub mod admission;
pub mod defaults;
pub mod deployment;
pub mod difference;
pub mod edit;
pub mod openings;
pub mod placeholders;
pub mod plan;
pub mod release;
pub mod safe_rollback;
pub mod secret_variables;
pub mod verdict;
