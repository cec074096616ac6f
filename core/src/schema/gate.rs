//! What waits for an upgrade: the listed features, and the rows of settings and route options that name a schema.

use super::{Asked, Feature};
use crate::model::{RouteOption, Setting};
use crate::state::State;

/// Something that nodes of an older schema do not understand.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Gate {
    Feature(Feature),
    Setting(Setting),
    Route(RouteOption),
}

impl Gate {
    /// The gates of these features, and of every setting that was added after the first schema.
    pub(super) fn all(features: &[Feature]) -> impl Iterator<Item = Self> {
        let settings = Setting::all().filter(|setting| setting.row.schema > 1);
        let features = features.iter().copied().map(Self::Feature);
        let routes = RouteOption::ALL.iter().copied().map(Self::Route);
        settings.map(Self::Setting).chain(features).chain(routes)
    }

    pub(super) fn name(self) -> String {
        match self {
            Self::Feature(feature) => feature.name.to_owned(),
            Self::Setting(setting) => format!("the setting `--{}`", setting.flag()),
            Self::Route(row) => format!("the option `{}` of a port", row.key),
        }
    }

    pub(super) fn schema(self) -> u32 {
        match self {
            Self::Feature(feature) => feature.schema,
            Self::Setting(setting) => setting.row.schema,
            Self::Route(row) => row.schema,
        }
    }

    pub(super) fn is_used(self, asked: Asked<'_>) -> bool {
        match (self, asked) {
            (Self::Feature(feature), _) => (feature.is_used)(asked),
            (Self::Setting(setting), Asked::Service(spec)) => setting.is_given(spec),
            (Self::Route(row), Asked::Service(spec)) => {
                spec.ports.iter().any(|port| port.options.has(row))
            }
            (Self::Setting(_) | Self::Route(_), _) => false,
        }
    }

    /// Whether a specification of the state uses it.
    pub(super) fn is_in_use(self, state: &State) -> bool {
        let services = state.services().filter(|service| !service.removing);
        let services = services.map(|service| Asked::Service(&service.spec));
        let nodes = state.nodes().map(|node| Asked::Node(&node.spec));
        let networks = state.networks().map(|one| Asked::Network(&one.spec));
        let mut all = services.chain(nodes).chain(networks);
        all.any(|asked| self.is_used(asked))
    }
}
