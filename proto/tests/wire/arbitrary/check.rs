//! Random checks that agents run.

use proptest::option;
use proptest::prelude::*;
use swarmlet_core::model::{Check, Probe};

use super::{group, text};

pub(super) fn check() -> impl Strategy<Value = Check> {
    let port = || option::of(any::<u16>());
    let probe = prop_oneof![
        (port(), text()).prop_map(|(port, path)| Probe::Http { port, path }),
        port().prop_map(|port| Probe::Tcp { port }),
    ];
    (probe, group()).prop_map(|(probe, timing)| Check { probe, timing })
}
