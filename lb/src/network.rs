//! Networks in CIDR notation: `10.0.0.0/8`, `fd00::/8`, or a single address.

pub use swarmlet_primitives::{Cidr as Network, InvalidCidr as InvalidNetwork};
