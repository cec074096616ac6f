//! How connections reach tasks.

pub mod certificates;
pub mod endpoints;
pub mod networks;
pub mod private_ports;
pub mod redirects;
