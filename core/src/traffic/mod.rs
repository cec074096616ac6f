//! How connections reach tasks.

pub mod certificates;
pub mod endpoints;
pub mod failed_requests;
pub mod fall_back;
pub mod guard_delivery;
pub mod guards;
pub(crate) mod handover;
pub mod networks;
pub mod primary;
pub mod private_ports;
pub mod redirects;
pub mod task_ports;
