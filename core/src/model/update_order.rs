//! The order of an update or a rollback.
//!
//! Docker's default is stop-first, which takes a service with one task down if its new version crashes. The order is not
//! written into the specification: the next file would undo it, and a volume that is added must end it.
//!
//! A database stops first whatever its settings say, because two servers destroy its files.

use super::mount::MountKind;
use super::service::{Service, ServiceSpec};
use super::settings::UpdateOrder;
use super::update::Bounds;

impl ServiceSpec {
    /// Whether it has a route or HTTPS, and two of its tasks can damage no data. Clients of Docker's API expect Docker's
    /// order.
    pub(crate) fn suits_start_first(&self) -> bool {
        let mut mounts = self.task.containers.iter().flat_map(|one| &one.mounts);
        self.ports.iter().any(|port| port.options.can_share())
            && mounts.all(|mount| mount.read_only || mount.kind == MountKind::Tmpfs)
            && self.docker_form.is_empty()
            && !self.has_primary()
    }
}

impl Service {
    /// The order of the latest update or rollback.
    #[must_use]
    pub fn update_order(&self) -> UpdateOrder {
        match self.preferred_order() {
            UpdateOrder::StartFirst if self.spec.exclusive_database().is_some() => {
                UpdateOrder::StopFirst
            }
            order => order,
        }
    }

    /// The limits that the percentages of the latest update or rollback set for so many tasks. A database has none.
    #[must_use]
    pub fn update_bounds(&self, tasks: usize) -> Option<Bounds> {
        let bounds = self.update_config().bounds(self.spec.mode, tasks);
        bounds.filter(|_| self.spec.exclusive_database().is_none())
    }

    /// The order that the settings state, or the default.
    fn preferred_order(&self) -> UpdateOrder {
        let config = self.update_config();
        // A rollback of the stack is an update without a release.
        let goes_back = self.has_rolled_back() || self.release().is_none();
        let is_implied = self.starts_first() || (goes_back && self.has_releases());
        match config.order {
            Some(order) => order,
            None if is_implied => UpdateOrder::StartFirst,
            None if self.has_rolled_back() => self.rollback_order(),
            None => UpdateOrder::StopFirst,
        }
    }

    /// The specification with the orders that apply to its next update and rollback, to show them.
    #[must_use]
    pub fn spec_with_orders(&self) -> ServiceSpec {
        let mut spec = self.spec.clone();
        if self.starts_first() {
            spec.update.order = Some(UpdateOrder::StartFirst);
        }
        spec.rollback.order.get_or_insert(self.rollback_order());
        if self.spec.exclusive_database().is_some() {
            for config in [&mut spec.update, &mut spec.rollback] {
                config.order = config.order.map(|_| UpdateOrder::StopFirst);
                (config.min_healthy_percent, config.max_percent) = (None, None);
            }
        }
        spec
    }

    /// Whether the user's settings let a new task start while the old one runs, even if it has slot data.
    pub(crate) fn states_overlap(&self) -> bool {
        let with_data = Self {
            has_slot_data: true,
            ..self.clone()
        };
        with_data.update_order() == UpdateOrder::StartFirst
            || self.release().is_some()
            || self.update_bounds(1).is_some()
    }

    fn starts_first(&self) -> bool {
        self.prefers_start_first
            && !self.has_slot_data
            && self.spec.update.order.is_none()
            && self.spec.suits_start_first()
    }

    /// Whether this version or the previous one runs side by side with others, and this one still can.
    fn has_releases(&self) -> bool {
        let mut specs = self
            .previous_spec
            .as_deref()
            .into_iter()
            .chain([&self.spec]);
        specs.any(|spec| spec.release.percent().is_some())
            && !self.has_slot_data
            && self.spec.exclusive_data().is_none()
            && !self.spec.has_primary()
    }

    fn rollback_order(&self) -> UpdateOrder {
        let spec = &self.spec;
        let is_stated = spec.update.order == Some(UpdateOrder::StartFirst)
            && spec.exclusive_data().is_none()
            && spec.docker_form.is_empty();
        match is_stated || self.starts_first() || self.has_releases() {
            true => UpdateOrder::StartFirst,
            false => UpdateOrder::StopFirst,
        }
    }
}
