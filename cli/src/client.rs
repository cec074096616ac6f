//! The client for this node's daemon: connects to the local socket, sets a deadline for each
//! request, and turns each failure into one message for the user.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use swarmlet_core::model::{
    ClusterSpec, Deployment, ErrorKind, FileKind, Network, Node, NodeId, Operation, Service,
    StoredFile, Task, Volume,
};
use swarmlet_proto::ANSWER_LIMIT_BYTES;
use swarmlet_proto::convert::SharedSpecs;
use swarmlet_proto::error_kind;
use swarmlet_proto::rpc::{FULL_DISKS_KEY, STALE_KEY};
use swarmlet_proto::v1;
use swarmlet_proto::v1::backup_schedules_client::BackupSchedulesClient;
use swarmlet_proto::v1::control_client::ControlClient;
use swarmlet_proto::v1::events_client::EventsClient;
use swarmlet_proto::v1::exec_client::ExecClient;
use swarmlet_proto::v1::images_client::ImagesClient;
use swarmlet_proto::v1::local_backups_client::LocalBackupsClient;
use swarmlet_proto::v1::local_balancer_client::LocalBalancerClient;
use swarmlet_proto::v1::local_client::LocalClient;
use swarmlet_proto::v1::logs_client::LogsClient;
use swarmlet_proto::v1::notifications_client::NotificationsClient;
use swarmlet_proto::v1::releases_client::ReleasesClient;
use swarmlet_proto::v1::usage_client::UsageClient;
use swarmlet_proto::v1::volume_data_client::VolumeDataClient;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use crate::waiting::{self, Wait};

/// Deadline for requests to the cluster. A leader is elected within 2 s, and managers give up
/// a write without a quorum after 2 s, so a longer wait would not help.
const REQUEST_DEADLINE: Duration = Duration::from_secs(15);

/// How long a stream may be silent before the daemon is asked whether it still responds.
const PROBE_AFTER: Duration = Duration::from_secs(5);

/// Deadline for that question on another machine. `ssh` ends a lost connection within 40 s, and the stream then
/// continues through another host.
const REMOTE_PROBE_DEADLINE: Duration = Duration::from_secs(45);

/// How long a request is repeated: elections take 2 s, a restart of the daemon 10 s.
const REPEAT_FOR: Duration = Duration::from_secs(30);
const REPEAT_PAUSE: Duration = Duration::from_millis(250);

/// Whether any reply was stale. Global, because a command is one process and receives replies
/// in many places.
static STALE_SEEN: AtomicBool = AtomicBool::new(false);

/// The warning about full disks in the last reply, if it had one.
static FULL_DISKS: Mutex<Option<String>> = Mutex::new(None);

const NO_DAEMON_ADVICE: &str = if cfg!(target_os = "linux") {
    "Is the daemon running? (see `swarmlet doctor`)"
} else {
    "The daemon needs a Linux host: run `swarmlet up HOST...` or `swarmlet context use HOST...`"
};

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientError {
    /// No process listens on the socket.
    #[error(
        "Cannot connect to the swarmlet daemon at unix://{}. {NO_DAEMON_ADVICE}",
        .0.display()
    )]
    NoDaemon(PathBuf),
    /// The user has no permission to use the socket.
    #[error(
        "permission denied while trying to connect to the swarmlet daemon at unix://{}: run the \
         command as root or as a member of the socket's group",
        .0.display()
    )]
    Denied(PathBuf),
    /// The socket cannot be used for another reason.
    #[error("cannot connect to the swarmlet daemon at unix://{}: {error}", .path.display())]
    Socket { path: PathBuf, error: io::Error },
    /// The daemon is running but does not answer.
    #[error("the daemon did not respond within {} seconds; the outcome is unknown", .0.as_secs())]
    Deadline(Duration),
    /// The daemon neither continues a stream nor answers a request.
    #[error(
        "the daemon has not responded for {} seconds: run `swarmlet doctor` on its host",
        .0.as_secs()
    )]
    Hangs(Duration),
    /// The connection broke during the request.
    #[error("the connection to the daemon was lost ({0}); the outcome is unknown")]
    Broken(String),
    /// The cluster refused the request.
    #[error("{0}")]
    Refused(String),
    /// The node cannot listen for other nodes.
    #[error("{0}")]
    ClusterPortUnavailable(String),
    /// The managers have no leader, or the manager is stopping.
    #[error("{0}")]
    Unavailable(String),
    /// The daemon or the leader is older than this command.
    #[error(
        "the cluster does not support this request ({0}): the daemons and this command may have different versions"
    )]
    Unsupported(String),
    /// The reply is invalid.
    #[error(
        "cannot read the daemon's response ({0}): the daemon and this command may have different \
         versions"
    )]
    Malformed(String),
}

/// A connection to the daemon.
#[derive(Debug, Clone)]
pub(crate) struct Client {
    channel: Channel,
    probe_deadline: Duration,
}

impl Client {
    /// Connects to a running daemon.
    ///
    /// # Errors
    /// [`ClientError`] if the daemon cannot be reached.
    pub(crate) async fn connect(socket: &Path) -> Result<Self, ClientError> {
        // The channel connects on first use and wraps errors in several layers. Connecting
        // here first returns the original error of the system.
        let path = socket.to_owned();
        match tokio::net::UnixStream::connect(socket).await {
            Ok(_) => Ok(Self {
                channel: swarmlet_proto::transport::unix_channel(socket),
                probe_deadline: REQUEST_DEADLINE,
            }),
            Err(error) => Err(match error.kind() {
                io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => {
                    ClientError::NoDaemon(path)
                }
                io::ErrorKind::PermissionDenied => ClientError::Denied(path),
                _ => ClientError::Socket { path, error },
            }),
        }
    }

    /// Uses a channel to the daemon of another machine.
    pub(crate) fn over(channel: Channel) -> Self {
        Self {
            channel,
            probe_deadline: REMOTE_PROBE_DEADLINE,
        }
    }

    /// Waits for the next message of a stream, which may be quiet for any time.
    ///
    /// # Errors
    /// [`ClientError::Hangs`] if the daemon answers no other request either.
    pub(crate) async fn unless_hanging<T>(
        &self,
        message: impl Future<Output = T>,
    ) -> Result<T, ClientError> {
        tokio::select! {
            biased;
            message = message => Ok(message),
            () = self.hangs() => Err(ClientError::Hangs(self.probe_deadline)),
        }
    }

    /// Resolves once the daemon has left a request without any answer.
    async fn hangs(&self) {
        loop {
            tokio::time::sleep(PROBE_AFTER).await;
            let _wait = Wait::at_most(self.probe_deadline, "a response from the daemon");
            // One long timer would expire while this process is suspended, as by Ctrl-Z.
            let deadline = async {
                for _ in 0..self.probe_deadline.as_secs() {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            };
            // Viewers may also make this request. If the connection is broken, the stream reports that itself.
            let mut local = self.local();
            tokio::select! {
                _ = local.info(v1::InfoRequest {}) => {}
                () = deadline => return,
            }
        }
    }

    /// Client for requests about stored images.
    pub(crate) fn images(&self) -> ImagesClient<Channel> {
        ImagesClient::new(self.channel()).max_decoding_message_size(ANSWER_LIMIT_BYTES)
    }

    /// The connection, for [`swarmlet_proto::blobs`].
    pub(crate) fn channel(&self) -> Channel {
        self.channel.clone()
    }

    /// Client for requests about this machine.
    pub(crate) fn local(&self) -> LocalClient<Channel> {
        LocalClient::new(self.channel.clone())
    }

    /// Client for backups of the cluster's state.
    pub(crate) fn backups(&self) -> LocalBackupsClient<Channel> {
        LocalBackupsClient::new(self.channel.clone()).max_decoding_message_size(ANSWER_LIMIT_BYTES)
    }

    /// Client for requests about this machine's balancer.
    pub(crate) fn local_balancer(&self) -> LocalBalancerClient<Channel> {
        LocalBalancerClient::new(self.channel.clone())
    }

    /// Client for requests to the cluster.
    pub(crate) fn control(&self) -> ControlClient<Channel> {
        ControlClient::new(self.channel.clone()).max_decoding_message_size(ANSWER_LIMIT_BYTES)
    }

    /// Client for scheduled backups.
    pub(crate) fn backup_schedules(&self) -> BackupSchedulesClient<Channel> {
        BackupSchedulesClient::new(self.channel.clone())
            .max_decoding_message_size(ANSWER_LIMIT_BYTES)
    }

    /// Client for the events of the cluster.
    pub(crate) fn events(&self) -> EventsClient<Channel> {
        EventsClient::new(self.channel.clone()).max_decoding_message_size(ANSWER_LIMIT_BYTES)
    }

    /// Client for what tasks and hosts use.
    pub(crate) fn usage(&self) -> UsageClient<Channel> {
        UsageClient::new(self.channel.clone()).max_decoding_message_size(ANSWER_LIMIT_BYTES)
    }

    /// Client for notifications.
    pub(crate) fn notifications(&self) -> NotificationsClient<Channel> {
        NotificationsClient::new(self.channel.clone())
    }

    /// The API of canary and blue-green updates.
    pub(crate) fn releases(&self) -> ReleasesClient<Channel> {
        ReleasesClient::new(self.channel.clone())
    }

    /// Client for commands in containers.
    pub(crate) fn exec(&self) -> ExecClient<Channel> {
        ExecClient::new(self.channel.clone())
    }

    /// Client for backups, restores and moves of volumes.
    pub(crate) fn volume_data(&self) -> VolumeDataClient<Channel> {
        VolumeDataClient::new(self.channel.clone())
    }

    /// Client for the logs of containers.
    pub(crate) fn logs(&self) -> LogsClient<Channel> {
        LogsClient::new(self.channel.clone())
    }

    /// All nodes, each with its `manager_status`.
    pub(crate) async fn nodes(&self) -> Result<Vec<(Node, String)>, ClientError> {
        self.list_nodes(None).await
    }

    /// The node that a user names, with its `manager_status`.
    pub(crate) async fn node(&self, name: &str) -> Result<(Node, String), ClientError> {
        let own = match name {
            "self" => self.own_id().await?,
            _ => None,
        };
        let name = own.map_or_else(|| name.to_owned(), |id| id.to_string());
        let found = self.list_nodes(Some(name)).await?;
        found.into_iter().next().ok_or_else(|| missing("the node"))
    }

    async fn list_nodes(&self, name: Option<String>) -> Result<Vec<(Node, String)>, ClientError> {
        let answer = call(self.control().list_nodes(v1::ListNodesRequest { name })).await?;
        answer
            .nodes
            .into_iter()
            .map(|view| {
                let node = view.node.ok_or_else(|| missing("node"))?;
                Ok((read(node)?, view.manager_status))
            })
            .collect()
    }

    /// All nodes, by identifier.
    pub(crate) async fn nodes_by_id(&self) -> Result<BTreeMap<NodeId, Node>, ClientError> {
        let nodes = self.nodes().await?;
        Ok(nodes
            .into_iter()
            .map(|(node, _)| (node.id.clone(), node))
            .collect())
    }

    /// All networks, or the one that a user names.
    pub(crate) async fn networks(&self, name: Option<String>) -> Result<Vec<Network>, ClientError> {
        let answer = call(
            self.control()
                .list_networks(v1::ListNetworksRequest { name }),
        )
        .await?;
        answer.networks.into_iter().map(read).collect()
    }

    /// All secrets or configs without their contents, or the one that a user names.
    pub(crate) async fn files(
        &self,
        kind: FileKind,
        name: Option<String>,
    ) -> Result<Vec<StoredFile>, ClientError> {
        let kind = v1::FileKind::from(kind).into();
        let answer = call(
            self.control()
                .list_files(v1::ListFilesRequest { kind, name }),
        )
        .await?;
        answer.files.into_iter().map(read).collect()
    }

    /// Removes a secret or a config.
    pub(crate) async fn remove_file(&self, kind: FileKind, id: &str) -> Result<(), ClientError> {
        let request = v1::RemoveFileRequest {
            kind: v1::FileKind::from(kind).into(),
            id: id.to_owned(),
            once_unused: false,
        };
        call(self.control().remove_file(request)).await.map(drop)
    }

    /// All volumes, or the one that a user names.
    pub(crate) async fn volumes(&self, name: Option<String>) -> Result<Vec<Volume>, ClientError> {
        let answer = call(self.control().list_volumes(v1::ListVolumesRequest { name })).await?;
        answer.volumes.into_iter().map(read).collect()
    }

    /// All services.
    pub(crate) async fn services(&self) -> Result<Vec<Service>, ClientError> {
        self.list_services(None).await
    }

    /// The cluster's identity, and its settings.
    pub(crate) async fn cluster(
        &self,
    ) -> Result<(v1::InspectClusterResponse, ClusterSpec), ClientError> {
        let mut found = call(self.control().inspect_cluster(v1::InspectClusterRequest {})).await?;
        let spec = read(found.spec.take().ok_or_else(|| missing("settings"))?)?;
        Ok((found, spec))
    }

    /// The service that a user names.
    pub(crate) async fn service(&self, name: &str) -> Result<Service, ClientError> {
        let found = self.list_services(Some(name.to_owned())).await?;
        found
            .into_iter()
            .next()
            .ok_or_else(|| missing("the service"))
    }

    async fn list_services(&self, name: Option<String>) -> Result<Vec<Service>, ClientError> {
        let request = v1::ListServicesRequest { name };
        let answer = call(self.control().list_services(request)).await?;
        answer.services.into_iter().map(read).collect()
    }

    /// The deployments of a stack, or the latest one of each stack. Each comes with the fields that it changed, by
    /// service.
    pub(crate) async fn deployments(
        &self,
        stack: Option<&str>,
    ) -> Result<Vec<(Deployment, BTreeMap<String, String>)>, ClientError> {
        let stack = stack.map(str::to_owned);
        let answer = call(
            self.control()
                .list_deployments(v1::ListDeploymentsRequest { stack }),
        )
        .await?;
        let views = answer.deployments.into_iter().map(|view| {
            let deployment = view.deployment.ok_or_else(|| missing("deployment"))?;
            Ok((read(deployment)?, view.fields))
        });
        views.collect()
    }

    /// The backups, restores and moves that are in progress.
    pub(crate) async fn operations(&self) -> Result<Vec<Operation>, ClientError> {
        let request = v1::ListVolumesRequest { name: None };
        match call(self.control().list_volumes(request)).await {
            Ok(answer) => answer
                .operations
                .into_iter()
                .chain(answer.loads)
                .map(read)
                .collect(),
            // Earlier versions do not list volumes, or only while there is a leader.
            Err(ClientError::Unsupported(_) | ClientError::Unavailable(_)) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    /// The tasks of a service and of a node; an empty text selects all.
    pub(crate) async fn tasks(&self, service: &str, node: &str) -> Result<Vec<Task>, ClientError> {
        let request = v1::ListTasksRequest {
            service_id: service.to_owned(),
            node_id: node.to_owned(),
        };
        let answer = call(self.control().list_tasks(request)).await?;
        let specs = SharedSpecs::read(answer.specs);
        let tasks = answer.tasks.into_iter().map(|task| specs.task(task));
        tasks
            .map(|task| task.map_err(|error| ClientError::Malformed(error.to_string())))
            .collect()
    }

    /// The daemon's status.
    pub(crate) async fn info(&self) -> Result<v1::InfoResponse, ClientError> {
        call(self.local().info(v1::InfoRequest {})).await
    }

    /// This node's identifier, if it belongs to a cluster.
    pub(crate) async fn own_id(&self) -> Result<Option<NodeId>, ClientError> {
        Ok(NodeId::parse(&self.info().await?.node_id).ok())
    }
}

/// Waits for a reply, with the default deadline.
///
/// # Errors
/// [`ClientError`] if the request is refused, the connection breaks, or no reply arrives in
/// time.
pub(crate) async fn call<T>(
    request: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, ClientError> {
    call_within(REQUEST_DEADLINE, request).await
}

/// Like [`call`], with a separate deadline for slow requests (`join`, `leave`).
///
/// # Errors
/// As [`call`].
pub(crate) async fn call_within<T>(
    deadline: Duration,
    request: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, ClientError> {
    let _wait =
        (!waiting::is_explained()).then(|| Wait::at_most(deadline, "a response from the daemon"));
    match tokio::time::timeout(deadline, request).await {
        Ok(Ok(response)) => {
            note_warnings(response.metadata());
            Ok(response.into_inner())
        }
        Ok(Err(status)) => {
            note_warnings(status.metadata());
            Err(status_error(&status))
        }
        Err(_) => Err(ClientError::Deadline(deadline)),
    }
}

/// Makes a request that may be repeated, until its outcome is known.
///
/// # Errors
/// The request is refused, or the cluster stays unreachable.
pub(crate) async fn repeat<T>(
    request: impl AsyncFn() -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let end = tokio::time::Instant::now() + REPEAT_FOR;
    let wait = Wait::at_most(REPEAT_FOR, "a response from the cluster");
    loop {
        match request().await {
            Err(
                error @ (ClientError::Unavailable(_)
                | ClientError::Broken(_)
                | ClientError::Deadline(_)),
            ) if tokio::time::Instant::now() < end => {
                wait.is_for(format!("the cluster: {error}"));
                tokio::time::sleep(REPEAT_PAUSE).await;
            }
            result => return result,
        }
    }
}

fn note_warnings(metadata: &MetadataMap) {
    STALE_SEEN.fetch_or(metadata.contains_key(STALE_KEY), Ordering::Relaxed);
    let warning = metadata.get(FULL_DISKS_KEY);
    let warning = warning.map(|text| String::from_utf8_lossy(text.as_bytes()).into_owned());
    *FULL_DISKS.lock().unwrap_or_else(PoisonError::into_inner) = warning;
}

/// Warns that the cluster cannot store changes, unless the command's error says the same.
pub(crate) fn warn_of_full_disks(error: Option<&str>) {
    let warning = FULL_DISKS
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .take();
    if let Some(warning) = warning.filter(|text| error.is_none_or(|error| !error.contains(text))) {
        eprintln!("WARNING: {warning}");
    }
}

/// Whether a manager has answered this command without a leader.
pub(crate) fn has_seen_stale() -> bool {
    STALE_SEEN.load(Ordering::Relaxed)
}

/// Whether a reply since the last call was stale, for a command that discards such replies.
pub(crate) fn take_stale() -> bool {
    STALE_SEEN.swap(false, Ordering::Relaxed)
}

/// Warns that the output or the error of a command may be out of date.
pub(crate) fn warn_of_stale() {
    if has_seen_stale() {
        eprintln!(
            "WARNING: the swarm does not have a leader; the output shows the last state known to \
             this manager and may be stale"
        );
    }
}

/// Converts a gRPC status into a message. The only place that does this.
pub(crate) fn status_error(status: &Status) -> ClientError {
    // A status from the daemon has no source; a status created by the transport has one.
    if let Some(source) = std::error::Error::source(status) {
        let mut source = source;
        while let Some(deeper) = source.source() {
            source = deeper;
        }
        return ClientError::Broken(source.to_string());
    }
    let text = match status.message() {
        "" => status.code().description().to_owned(),
        text => text.to_owned(),
    };
    match (status.code(), error_kind::of(status)) {
        (Code::Unimplemented, _) | (_, Some(ErrorKind::UnknownCall)) => {
            ClientError::Unsupported(text)
        }
        (Code::Unavailable, _) => ClientError::Unavailable(text),
        (_, Some(ErrorKind::ClusterPortUnavailable)) => ClientError::ClusterPortUnavailable(text),
        (_, Some(ErrorKind::UnknownValue)) => ClientError::Refused(format!(
            "this change needs a newer version of swarmlet on every node ({text}): upgrade the older nodes; to \
             see their versions, run `swarmlet node ls`"
        )),
        _ => ClientError::Refused(text),
    }
}

/// Converts a message into a model object.
pub(crate) fn read<M, T>(message: M) -> Result<T, ClientError>
where
    T: TryFrom<M, Error: std::fmt::Display>,
{
    T::try_from(message).map_err(|error| ClientError::Malformed(error.to_string()))
}

/// The error for a reply that lacks a required part.
pub(crate) fn missing(what: &str) -> ClientError {
    ClientError::Malformed(format!("{what} is missing"))
}

#[cfg(test)]
mod tests;
