//! The replicated state: every object of the cluster, by identifier.

mod deployments;
mod images;
mod load;
mod mark;
mod notifier;
mod operations;
mod services;
mod stacks;
mod tasks;
mod volumes;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use crate::model::{
    AcmeAccount, BackupSchedule, Certificate, Cluster, Deployment, DeploymentId, FileId, FileKind,
    Leader, Network, NetworkId, Node, NodeId, NodeVolumes, Operation, OperationId, Role, Service,
    ServiceAddress, ServiceId, Staged, StoredFile, Task, TaskId, Timestamp, Version, Volume,
};

pub(crate) use load::{Load, host_ports};
pub use mark::Mark;
use services::Services;
use tasks::Tasks;

/// The state that all managers agree on.
///
/// A clone copies only pointers, because objects are shared. A snapshot can therefore be written while the
/// original continues to change. Only [`apply`](crate::apply) changes the state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct State {
    pub(crate) version: Version,
    pub(crate) time: Timestamp,
    pub(crate) cluster: Option<Arc<Cluster>>,
    pub(crate) leader: Option<Leader>,
    pub(crate) nodes: BTreeMap<NodeId, Arc<Node>>,
    pub(crate) networks: BTreeMap<NetworkId, Arc<Network>>,
    pub(crate) files: BTreeMap<FileId, Arc<StoredFile>>,
    pub(crate) image_store: Arc<images::ImageStore>,
    /// By name.
    pub(crate) volumes: BTreeMap<String, Arc<Volume>>,
    pub(crate) node_volumes: BTreeMap<NodeId, Arc<NodeVolumes>>,
    pub(crate) notifier: Option<Arc<crate::model::Notifier>>,
    pub(crate) operations: BTreeMap<OperationId, Arc<Operation>>,
    pub(crate) acme_account: Option<Arc<AcmeAccount>>,
    /// By name.
    pub(crate) certificates: BTreeMap<String, Arc<Certificate>>,
    pub(crate) backup_schedule: Option<Arc<BackupSchedule>>,
    pub(crate) services: Services,
    pub(crate) deployments: BTreeMap<DeploymentId, Arc<Deployment>>,
    pub(crate) staged: BTreeMap<DeploymentId, Arc<Staged>>,
    pub(crate) stacks: BTreeMap<DeploymentId, Arc<crate::model::StackInstance>>,
    tasks: Tasks,
}

impl State {
    /// Builds a state from the objects of a snapshot.
    #[must_use]
    pub fn restore(
        version: Version,
        cluster: Option<Cluster>,
        nodes: Vec<Node>,
        networks: Vec<Network>,
        services: Vec<Service>,
        tasks: Vec<Task>,
    ) -> Self {
        let mut state = Self {
            version,
            cluster: cluster.map(Arc::new),
            nodes: nodes
                .into_iter()
                .map(|node| (node.id.clone(), Arc::new(node)))
                .collect(),
            networks: networks
                .into_iter()
                .map(|network| (network.id.clone(), Arc::new(network)))
                .collect(),
            ..Self::default()
        };
        for service in services {
            state.services.insert(service.id.clone(), Arc::new(service));
        }
        for task in tasks {
            state.put_task(Arc::new(task));
        }
        state
    }

    /// Sets the volumes, for a state that was built by [`restore`](Self::restore).
    #[must_use]
    pub fn with_volumes(mut self, volumes: Vec<Volume>) -> Self {
        let volumes = volumes.into_iter();
        self.volumes = volumes
            .map(|volume| (volume.name.clone(), Arc::new(volume)))
            .collect();
        self
    }

    /// Raft index of the last applied entry.
    #[must_use]
    pub fn version(&self) -> Version {
        self.version
    }

    /// The time of the last applied entry, by the [cluster's clock](crate::clock). It never goes back.
    #[must_use]
    pub fn time(&self) -> Timestamp {
        self.time
    }

    /// Sets the time of the last entry, for a state that was built by [`restore`](Self::restore).
    #[must_use]
    pub fn at(mut self, time: Timestamp) -> Self {
        self.time = time;
        self
    }

    /// Adds the secrets and configs of a snapshot.
    #[must_use]
    pub fn with_files(mut self, files: Vec<StoredFile>) -> Self {
        let files = files.into_iter();
        self.files = files
            .map(|file| (file.id.clone(), Arc::new(file)))
            .collect();
        self
    }

    /// Adds the ACME account and the certificates of a snapshot.
    #[must_use]
    pub fn with_certificates(
        mut self,
        account: Option<AcmeAccount>,
        certificates: Vec<Certificate>,
    ) -> Self {
        self.acme_account = account.map(Arc::new);
        self.certificates = certificates
            .into_iter()
            .map(|one| (one.name.clone(), Arc::new(one)))
            .collect();
        self
    }

    /// Adds the schedule of backups of a snapshot.
    #[must_use]
    pub fn with_backup_schedule(mut self, schedule: Option<BackupSchedule>) -> Self {
        self.backup_schedule = schedule.map(Arc::new);
        self
    }

    /// The settings and the progress of scheduled backups; `None` without a destination.
    #[must_use]
    pub fn backup_schedule(&self) -> Option<&BackupSchedule> {
        self.backup_schedule.as_deref()
    }

    /// Sets the leader, for a state that was built by [`restore`](Self::restore).
    #[must_use]
    pub fn led_by(mut self, leader: Option<Leader>) -> Self {
        self.leader = leader;
        self
    }

    /// The state of a backup, with the newer key that has opened it. The schema does not matter: this state is only for a
    /// new host, which is the only manager.
    #[must_use]
    pub fn with_backup_key(mut self, key: crate::model::BackupKey) -> Self {
        if let Some(cluster) = &mut self.cluster {
            Arc::make_mut(cluster).backup_key = Some(key);
        }
        self
    }

    /// The last manager that recorded that it leads.
    #[must_use]
    pub fn leader(&self) -> Option<&Leader> {
        self.leader.as_ref()
    }

    /// The cluster; `None` before the first command.
    #[must_use]
    pub fn cluster(&self) -> Option<&Cluster> {
        self.cluster.as_deref()
    }

    /// Whether all log entries so far have format 1, so that the rules of that release apply.
    #[must_use]
    pub fn is_format_1(&self) -> bool {
        self.cluster()
            .is_some_and(|cluster| cluster.schema == Cluster::FORMAT_1)
    }

    /// Finds a node.
    #[must_use]
    pub fn node(&self, id: &NodeId) -> Option<&Node> {
        self.nodes.get(id).map(AsRef::as_ref)
    }

    /// The node of an EC2 instance.
    #[must_use]
    pub fn node_on(&self, instance: &str) -> Option<&Node> {
        self.nodes()
            .find(|node| node.lifecycle.instance.as_deref() == Some(instance))
    }

    /// Finds a network of containers.
    #[must_use]
    pub fn network(&self, id: &NetworkId) -> Option<&Network> {
        self.networks.get(id).map(AsRef::as_ref)
    }

    /// Finds a version of a secret or a config.
    #[must_use]
    pub fn file(&self, id: &FileId) -> Option<&StoredFile> {
        self.files.get(id).map(AsRef::as_ref)
    }

    /// Finds a volume by name. Only volumes whose data is on a node are known.
    #[must_use]
    pub fn volume(&self, name: &str) -> Option<&Volume> {
        self.volumes.get(name).map(AsRef::as_ref)
    }

    /// Finds a service.
    #[must_use]
    pub fn service(&self, id: &ServiceId) -> Option<&Service> {
        self.services.get(id).map(AsRef::as_ref)
    }

    /// Finds a task.
    #[must_use]
    pub fn task(&self, id: &TaskId) -> Option<&Task> {
        self.tasks.get(id)
    }

    /// Finds a task, to be kept longer than the state.
    pub(crate) fn shared_task(&self, id: &TaskId) -> Option<&Arc<Task>> {
        self.tasks.shared(id)
    }

    /// All nodes, ordered by identifier.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().map(AsRef::as_ref)
    }

    /// All networks of containers, ordered by identifier.
    pub fn networks(&self) -> impl Iterator<Item = &Network> {
        self.networks.values().map(AsRef::as_ref)
    }

    /// Finds a network by name.
    #[must_use]
    pub fn network_named(&self, name: &str) -> Option<&Network> {
        self.networks().find(|network| network.spec.name == name)
    }

    /// All versions of secrets and configs, ordered by identifier.
    pub fn files(&self) -> impl Iterator<Item = &StoredFile> {
        self.files.values().map(AsRef::as_ref)
    }

    /// Finds the current version of a secret or a config by name.
    #[must_use]
    pub fn file_named(&self, kind: FileKind, name: &str) -> Option<&StoredFile> {
        self.files()
            .find(|file| !file.replaced && file.kind == kind && file.spec.name == name)
    }

    /// All volumes whose data is on a node, ordered by name.
    pub fn volumes(&self) -> impl Iterator<Item = &Volume> {
        self.volumes.values().map(AsRef::as_ref)
    }

    /// The account for ordering certificates; `None` until one is needed or a user chooses an authority.
    #[must_use]
    pub fn acme_account(&self) -> Option<&AcmeAccount> {
        self.acme_account.as_deref()
    }

    /// Finds the record of a server name whose certificate comes by ACME.
    #[must_use]
    pub fn certificate(&self, name: &str) -> Option<&Certificate> {
        self.certificates.get(name).map(AsRef::as_ref)
    }

    /// All these records, ordered by name.
    pub fn certificates(&self) -> impl Iterator<Item = &Certificate> {
        self.certificates.values().map(AsRef::as_ref)
    }

    /// All services, ordered by identifier.
    pub fn services(&self) -> impl Iterator<Item = &Service> {
        self.services.values().map(AsRef::as_ref)
    }

    /// All tasks, ordered by identifier.
    pub fn tasks(&self) -> impl Iterator<Item = &Task> {
        self.tasks.iter()
    }

    /// Whether any other node has the role of a manager.
    #[must_use]
    pub fn has_other_manager(&self, node: &NodeId) -> bool {
        self.nodes()
            .any(|other| other.id != *node && other.spec.role == Role::Manager)
    }

    /// Finds a service by name. A service that is being removed is not found: its name is already free.
    #[must_use]
    pub fn service_named(&self, name: &str) -> Option<&Service> {
        self.services.named(name).find(|service| !service.removing)
    }

    /// The tasks of a service, ordered by slot and identifier.
    pub fn tasks_of(&self, service: &ServiceId) -> impl Iterator<Item = &Task> {
        self.tasks.of_service(service)
    }

    /// The tasks of one slot of a service, ordered by identifier.
    pub fn tasks_in(&self, service: &ServiceId, slot: u32) -> impl Iterator<Item = &Task> {
        self.tasks.in_slot(service, slot)
    }

    /// The tasks bound to a node, ordered by identifier.
    pub fn tasks_on(&self, node: &NodeId) -> impl Iterator<Item = &Task> {
        self.tasks.on_node(node)
    }

    /// A mark that changes whenever the result of [`tasks_of`](Self::tasks_of) changes.
    #[must_use]
    pub fn mark_of(&self, service: &ServiceId) -> Mark {
        self.tasks.mark_of(service)
    }

    /// A mark that changes whenever the result of [`tasks_on`](Self::tasks_on) changes.
    #[must_use]
    pub fn mark_on(&self, node: &NodeId) -> Mark {
        self.tasks.mark_on(node)
    }

    /// The tasks without a node, including those that have ended, ordered by identifier.
    pub fn unplaced_tasks(&self) -> impl Iterator<Item = &Task> {
        self.tasks.unplaced()
    }

    /// The resources and ports that a node's tasks use.
    pub(crate) fn load(&self, node: &NodeId) -> Cow<'_, Load> {
        match self.tasks.load(node) {
            Some(load) => Cow::Borrowed(load),
            None => Cow::Owned(Load::default()),
        }
    }

    /// Describes an index or a sum that does not match its objects. Any such difference is a bug.
    pub(crate) fn disagreement(&self) -> Option<String> {
        self.tasks
            .disagreement()
            .or_else(|| self.services.disagreement())
    }

    /// A service, to be changed in place.
    pub(crate) fn service_mut(&mut self, id: &ServiceId) -> Option<&mut Service> {
        self.services.get_mut(id).map(Arc::make_mut)
    }

    /// A free address of a network; `None` if all are in use. The search starts after the last one that was given out.
    pub(crate) fn free_address(&self, network: &Network) -> Option<Ipv4Addr> {
        let range = network.assignable();
        let next = network.last.to_bits().saturating_add(1).max(range.start);
        let candidates = (next..range.end).chain(range.start..next.min(range.end));
        let is_used = |address: Ipv4Addr| {
            let has_it = |service: &Service| {
                let mut own = service.addresses.iter();
                own.any(|own| own.network == network.id && own.address == address)
            };
            self.tasks.has_address(&network.id, address) || self.services().any(has_it)
        };
        candidates
            .map(Ipv4Addr::from_bits)
            .find(|&address| !is_used(address))
    }

    /// The number of free addresses of a network.
    pub(crate) fn free_addresses(&self, network: &Network) -> usize {
        let own = self.services().flat_map(|service| &service.addresses);
        let of_services = own.filter(|own| own.network == network.id).count();
        let used = self.tasks.addresses_in(&network.id) + of_services;
        network.assignable().len().saturating_sub(used)
    }

    /// Replaces the addresses of a service.
    pub(crate) fn set_addresses(&mut self, id: &ServiceId, addresses: Vec<ServiceAddress>) {
        let Some(service) = self.services.get_mut(id) else {
            return;
        };
        let before = std::mem::replace(&mut Arc::make_mut(service).addresses, addresses.clone());
        for new in addresses.iter().filter(|new| !before.contains(new)) {
            self.note_given(&new.network, new.address);
        }
    }

    fn note_given(&mut self, id: &NetworkId, address: Ipv4Addr) {
        if let Some(network) = self.networks.get_mut(id) {
            Arc::make_mut(network).last = address;
        }
    }

    /// Adds or replaces a task that has just got its addresses.
    pub(crate) fn put_placed_task(&mut self, task: Arc<Task>) {
        for network in &task.networks {
            self.note_given(&network.id, network.address);
        }
        self.tasks.put(task);
    }

    /// Changes a task if it exists, and returns the result of `edit`.
    pub(crate) fn edit_task<T>(
        &mut self,
        id: &TaskId,
        edit: impl FnOnce(&mut Task) -> T,
    ) -> Option<T> {
        let mut task = self.task(id)?.clone();
        let result = edit(&mut task);
        self.tasks.put(Arc::new(task));
        Some(result)
    }

    /// Adds or replaces a task.
    pub(crate) fn put_task(&mut self, task: Arc<Task>) {
        self.tasks.put(task);
    }

    /// Removes a task.
    pub(crate) fn remove_task(&mut self, id: &TaskId) {
        self.tasks.remove(id);
    }
}

#[cfg(test)]
mod tests;
