//! The services, with an index of their names. A service never changes its name.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;

use crate::model::{Service, ServiceId};

/// All services. It can be read like its map by identifier.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Services {
    by_id: BTreeMap<ServiceId, Arc<Service>>,
    /// A service that is being removed may share its name with its successor. Most copies of a state never change this.
    by_name: Arc<BTreeMap<String, BTreeSet<ServiceId>>>,
}

impl Services {
    pub(crate) fn insert(&mut self, id: ServiceId, service: Arc<Service>) {
        self.remove(&id);
        let ids = Arc::make_mut(&mut self.by_name).entry(service.spec.name.clone());
        ids.or_default().insert(id.clone());
        self.by_id.insert(id, service);
    }

    pub(crate) fn remove(&mut self, id: &ServiceId) {
        let Some(service) = self.by_id.remove(id) else {
            return;
        };
        let by_name = Arc::make_mut(&mut self.by_name);
        if let Some(ids) = by_name.get_mut(&service.spec.name)
            && ids.remove(id)
            && ids.is_empty()
        {
            by_name.remove(&service.spec.name);
        }
    }

    pub(crate) fn get_mut(&mut self, id: &ServiceId) -> Option<&mut Arc<Service>> {
        self.by_id.get_mut(id)
    }

    pub(crate) fn values_mut(&mut self) -> impl Iterator<Item = &mut Arc<Service>> {
        self.by_id.values_mut()
    }

    /// The services of a name, ordered by identifier.
    pub(super) fn named<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Service> + use<'a> {
        let ids = self.by_name.get(name).into_iter().flatten();
        ids.filter_map(|id| self.by_id.get(id).map(AsRef::as_ref))
    }

    /// Describes a service that the index would not find.
    pub(super) fn disagreement(&self) -> Option<String> {
        let is_indexed = |service: &Service| {
            self.named(&service.spec.name)
                .any(|found| found.id == service.id)
        };
        let lost = self.by_id.values().find(|service| !is_indexed(service))?;
        Some(format!(
            "the index of names lacks service {}",
            lost.spec.name
        ))
    }
}

impl Deref for Services {
    type Target = BTreeMap<ServiceId, Arc<Service>>;

    fn deref(&self) -> &Self::Target {
        &self.by_id
    }
}
