//! Derives events from log entries.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use super::objects::Object;
use super::{Action, Draft, Event, Kind, certificate, deployment, node, service, task};
use crate::apply::Outcome;
use crate::changed::Changed;
use crate::command::Proposal;
use crate::model::{Certificate, FileKind, NodeId, ServiceId};
use crate::state::State;

/// Compares the objects that each log entry changes with what they were before.
///
/// To know them, it needs no copy of the state for each entry: it keeps the state before the first entry, and the
/// objects that later entries have changed.
#[derive(Debug)]
pub struct Observer {
    first: Arc<State>,
    /// The objects that were changed since `first`; `None` for those that were removed.
    later: BTreeMap<Changed, Option<Object>>,
}

/// The properties of an object that all its events have.
struct Subject {
    kind: Kind,
    id: String,
    name: String,
    service: Option<ServiceId>,
    node: Option<NodeId>,
    /// Further properties with names, such as the host name of a task's node.
    details: Vec<(&'static str, String)>,
}

impl Observer {
    /// Starts with the state before the first entry.
    #[must_use]
    pub fn new(state: Arc<State>) -> Self {
        Self {
            first: state,
            later: BTreeMap::new(),
        }
    }

    /// The events of the next entry, in the order of its commands. `after` is the state right after the entry, and
    /// `outcomes` is what [`apply`](crate::apply::apply) returned.
    pub fn events(
        &mut self,
        after: &State,
        proposal: &Proposal,
        outcomes: &[Outcome],
    ) -> Vec<Event> {
        let mut causes: BTreeMap<&Changed, &str> = BTreeMap::new();
        let mut in_order = Vec::new();
        for (position, outcome) in outcomes.iter().enumerate() {
            let cause = proposal.reasons.get(&position).map_or("", String::as_str);
            for changed in outcome.iter().flatten() {
                match causes.entry(changed) {
                    Entry::Vacant(place) => {
                        place.insert(cause);
                        in_order.push(changed);
                    }
                    Entry::Occupied(mut place) if !cause.is_empty() => {
                        place.insert(cause);
                    }
                    Entry::Occupied(_) => {}
                }
            }
        }
        let mut hosts = Hosts {
            state: after,
            removed: BTreeMap::new(),
        };
        let mut events = Vec::from_iter(
            proposal
                .acts
                .iter()
                .map(|act| super::act::event(act, after)),
        );
        for changed in in_order {
            let now = Object::find(after, changed);
            let known = self.later.insert(changed.clone(), now.clone());
            let before = known.unwrap_or_else(|| Object::find(&self.first, changed));
            if let (Some(Object::Node(node)), None) = (&before, &now) {
                let name = node.description.hostname.clone();
                hosts.removed.insert(node.id.clone(), name);
            }
            let cause = causes.get(changed).copied().unwrap_or_default();
            let drafts = drafts(before.as_ref(), now.as_ref(), cause);
            if let Some(object) = now
                .as_ref()
                .or(before.as_ref())
                .filter(|_| !drafts.is_empty())
            {
                let subject = subject(object, &hosts);
                events.extend(drafts.into_iter().map(|draft| subject.event(after, draft)));
            }
        }
        events
    }
}

/// Host names of nodes.
struct Hosts<'a> {
    state: &'a State,
    /// Nodes that the entry has removed.
    removed: BTreeMap<NodeId, String>,
}

impl Hosts<'_> {
    fn name(&self, id: &NodeId) -> Option<&str> {
        let node = self.state.node(id);
        let name = node.map(|node| &node.description.hostname);
        name.or_else(|| self.removed.get(id)).map(String::as_str)
    }
}

fn subject(object: &Object, hosts: &Hosts<'_>) -> Subject {
    let subject = |kind, id: &dyn ToString, name: &str| Subject {
        kind,
        id: id.to_string(),
        name: name.to_owned(),
        service: None,
        node: None,
        details: Vec::new(),
    };
    match object {
        Object::Cluster(cluster) => subject(
            Kind::Cluster,
            &cluster.id,
            cluster.spec.aws.as_ref().map_or("", |aws| &aws.name),
        ),
        Object::Leader(leader) => {
            let name = hosts.name(&leader.node).unwrap_or_default();
            subject(Kind::Node, &leader.node, name)
        }
        Object::Node(node) => subject(Kind::Node, &node.id, &node.description.hostname),
        Object::Network(network) => subject(Kind::Network, &network.id, &network.spec.name),
        Object::File(file) => {
            let kind = match file.kind {
                FileKind::Secret => Kind::Secret,
                FileKind::Config => Kind::Config,
            };
            subject(kind, &file.id, &file.spec.name)
        }
        Object::Volume(volume) => Subject {
            node: Some(volume.node.clone()),
            details: vec![("node", volume.hostname.clone())],
            ..subject(Kind::Volume, &volume.name, &volume.name)
        },
        Object::Certificate(record) => subject(Kind::Certificate, &record.name, &record.name),
        Object::Service(service) => subject(Kind::Service, &service.id, &service.spec.name),
        Object::Deployment(one) => subject(Kind::Deployment, &one.id, &one.stack),
        Object::Task(task) => {
            let hostname = task.node.as_ref().and_then(|id| hosts.name(id));
            let mut details = vec![("service", task.service_name.clone())];
            details.extend(hostname.map(|name| ("node", name.to_owned())));
            Subject {
                service: Some(task.service.clone()),
                node: task.node.clone(),
                details,
                ..subject(Kind::Task, &task.id, &task.name())
            }
        }
    }
}

impl Subject {
    fn event(&self, after: &State, draft: Draft) -> Event {
        let details = self.details.iter().cloned().chain(draft.details);
        let details = details.map(|(name, value)| (name.into(), value)).collect();
        Event {
            index: after.version(),
            at: after.time(),
            kind: self.kind,
            action: draft.action,
            id: self.id.clone(),
            name: self.name.clone(),
            service: self.service.clone(),
            node: self.node.clone(),
            details,
            reason: draft.reason,
        }
    }
}

/// What happened to an object between two states. `cause` is the reason of the decider that changed it.
fn drafts(before: Option<&Object>, after: Option<&Object>, cause: &str) -> Vec<Draft> {
    match (before, after) {
        (before, Some(Object::Leader(after))) => {
            let before = match before {
                Some(Object::Leader(before)) => Some(before),
                _ => None,
            };
            vec![node::elected(before, after)]
        }
        (Some(Object::Cluster(before)), Some(Object::Cluster(after))) => {
            node::scaled(before, after)
        }
        (None, Some(Object::Node(node))) => vec![node::joined(node)],
        (Some(Object::Node(before)), Some(Object::Node(after))) => {
            node::changed(before, after, cause)
        }
        (None, Some(Object::Service(service))) => vec![service::created(service)],
        (Some(Object::Service(before)), Some(Object::Service(after))) => {
            service::changed(before, after).into_iter().collect()
        }
        (None, Some(Object::Deployment(one))) => deployment::started(one).into_iter().collect(),
        (Some(Object::Deployment(before)), Some(Object::Deployment(after))) => {
            deployment::changed(before, after).into_iter().collect()
        }
        (None, Some(Object::Task(task))) => vec![task::created(task, cause)],
        (Some(Object::Task(before)), Some(Object::Task(after))) => {
            task::changed(before, after, cause).into_iter().collect()
        }
        (None, Some(Object::Certificate(after))) => {
            certificate::changed(&Certificate::default(), after)
        }
        (Some(Object::Certificate(before)), Some(Object::Certificate(after))) => {
            certificate::changed(before, after)
        }
        (Some(Object::Certificate(before)), None) => {
            certificate::changed(before, &Certificate::default())
        }
        (None, Some(Object::Network(network))) => {
            vec![Draft::new(Action::Create).with("subnet", &network.subnet)]
        }
        (Some(Object::Network(before)), Some(Object::Network(after)))
            if before.spec != after.spec =>
        {
            vec![Draft::new(Action::Update).with("forward", &after.spec.forward)]
        }
        (None, Some(Object::File(_) | Object::Volume(_))) => vec![Draft::new(Action::Create)],
        // A version that is replaced stays for the services that use it.
        (Some(Object::File(before)), Some(Object::File(after))) if !after.replaced => {
            let is_changed = before.spec != after.spec;
            let update = is_changed.then(|| Draft::new(Action::Update));
            update.into_iter().collect()
        }
        (Some(Object::File(file)), None) if !file.replaced => vec![Draft::new(Action::Remove)],
        (Some(Object::Node(_) | Object::Network(_) | Object::Volume(_)), None) => {
            vec![Draft::new(Action::Remove).because(cause)]
        }
        // The end of a task and the removal of a service were told when they happened. Their records stay for a while.
        _ => Vec::new(),
    }
}
