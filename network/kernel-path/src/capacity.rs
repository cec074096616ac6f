//! The sizes of the maps. The kernel allocates most of a map's memory when it creates the map.

use std::num::NonZero;

use crate::Plan;

/// How large new maps are. Pinned maps keep their sizes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Capacity {
    /// For the containers of one host. [`KernelPath::apply`](crate::KernelPath::apply) enlarges it on demand.
    Small,
    /// As in program/maps.h.
    Full,
}

/// The entries of each small map of the plan.
pub(crate) const SMALL_PLAN: u32 = 2048;

impl Capacity {
    pub(crate) fn of(plan: &Plan) -> Self {
        let containers: usize = plan.containers.iter().map(|it| 1 + it.open.len()).sum();
        let turns: usize = plan
            .fronts
            .iter()
            .map(|it| 1 + it.targets.len() + it.turns.len())
            .sum();
        // Maps also contain the previous plan for a while.
        let fits = containers.max(turns) <= SMALL_PLAN as usize / 2;
        match fits && plan.peers.is_empty() && plan.published.is_empty() {
            true => Self::Small,
            false => Self::Full,
        }
    }

    /// The maps that are smaller than program/maps.h says, with their entries.
    pub(crate) fn reduced(self) -> Vec<(&'static str, u32)> {
        if self == Self::Full {
            return Vec::new();
        }
        // Each processor keeps up to 128 free entries of an evicting map for itself.
        let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
        let evicting = 256 * processors.clamp(4, 64) as u32;
        let plan = [
            "containers",
            "open_ports",
            "published",
            "fronts",
            "turns",
            "labels",
            "cursors",
            "tallies",
        ];
        let recent = ["openings", "claims", "closed", "ejections", "fragments"];
        [
            &plan.map(|name| (name, SMALL_PLAN))[..],
            &recent.map(|name| (name, evicting)),
            &[("flows", 1 << 17)],
        ]
        .concat()
    }
}
