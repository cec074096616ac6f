//! Builds a manager from its parts and runs it.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use axum::middleware::from_fn_with_state;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use swarmlet_core::schema::{self, Feature};
use swarmlet_core::state::State;
use swarmlet_proto::REQUEST_LIMIT_BYTES;
use swarmlet_proto::transport::{IdentityStore, bulk_channel};
use swarmlet_proto::v1::backup_schedules_server::BackupSchedulesServer;
use swarmlet_proto::v1::blob_data_server::BlobDataServer;
use swarmlet_proto::v1::builds_server::BuildsServer;
use swarmlet_proto::v1::bulk_server::BulkServer;
use swarmlet_proto::v1::ca_server::CaServer;
use swarmlet_proto::v1::cleanup_server::CleanupServer;
use swarmlet_proto::v1::control_server::ControlServer;
use swarmlet_proto::v1::events_server::EventsServer;
use swarmlet_proto::v1::exec_server::ExecServer;
use swarmlet_proto::v1::images_server::ImagesServer;
use swarmlet_proto::v1::logs_server::LogsServer;
use swarmlet_proto::v1::notices_server::NoticesServer;
use swarmlet_proto::v1::notifications_server::NotificationsServer;
use swarmlet_proto::v1::one_offs_server::OneOffsServer;
use swarmlet_proto::v1::peer_server::PeerServer;
use swarmlet_proto::v1::releases_server::ReleasesServer;
use swarmlet_proto::v1::restores_server::RestoresServer;
use swarmlet_proto::v1::task_roles_server::TaskRolesServer;
use swarmlet_proto::v1::usage_server::UsageServer;
use swarmlet_proto::v1::volume_data_server::VolumeDataServer;

use crate::access::{self, Gate};
use crate::aws::roles::TaskRolesService;
use crate::builds::BuildService;
use crate::bulk::BulkService;
use crate::ca::CaService;
use crate::cleanup::CleanupService;
use crate::cluster_backup::RestoresService;
use crate::control::{ControlService, ResolveImage};
use crate::dialer::Dialer;
use crate::dispatcher::collector::{self, Collector};
use crate::dispatcher::feed::{self, Feed};
use crate::dispatcher::{DispatcherService, Sessions};
use crate::error::ManagerError;
use crate::events::EventsService;
use crate::exec::ExecService;
use crate::forward::{self, Forwarder};
use crate::images::{self, ImageStore};
use crate::leader;
use crate::leader::reports::Intake;
use crate::leader::usage::UsageService;
use crate::leader::volatile::VolatileState;
use crate::logs::{LogsService, MAX_MESSAGE_BYTES};
use crate::notices::NoticesService;
use crate::notifier::{self, NotificationsService};
use crate::one_off::OneOffsService;
use crate::peer::PeerService;
use crate::raft::{Raft, RaftConfig};
use crate::request::CA_LIMIT_BYTES;
use crate::returning::{Failures, Fetcher};
use crate::scheduled::{self, DestinationChecks, ScheduleService};
use crate::volumes::Volumes;
use crate::{acme, aws, consistency, evacuation, instances, revocation, roles};

/// Size limit in bytes for a report from another manager. One report covers many nodes.
const MAX_REPORT_BYTES: usize = 16 << 20;

/// Settings of a manager.
#[derive(Debug, Clone)]
pub struct ManagerConfig {
    /// The node's data directory. Raft stores its files in the subdirectory `raft`.
    pub data_dir: PathBuf,
    /// Address and port at which other nodes reach this manager.
    pub address: SocketAddr,
    /// Interval of the leader's Raft heartbeats.
    pub heartbeat: Duration,
    /// Shortest and longest election timeout: a manager that hears no leader for this long starts an election.
    pub election: (Duration, Duration),
    /// Number of log entries between two snapshots.
    pub snapshot_every: u64,
    /// Whether this node has been a voter before. Its log must then exist: starting without the log could contradict
    /// votes that the node has cast.
    pub expect_log: bool,
    /// The incarnation of the cluster that this node joined.
    pub incarnation: u64,
    /// Features that users may use once every node supports them.
    pub features: &'static [Feature],
}

impl ManagerConfig {
    /// Default timings, for a manager that starts for the first time.
    #[must_use]
    pub fn new(data_dir: PathBuf, address: SocketAddr) -> Self {
        let usual = RaftConfig::new(0, PathBuf::new());
        Self {
            data_dir,
            address,
            heartbeat: usual.heartbeat,
            election: usual.election,
            snapshot_every: usual.snapshot_every,
            expect_log: usual.expect_log,
            incarnation: usual.incarnation,
            features: schema::FEATURES,
        }
    }

    pub(crate) fn raft(&self, raft_id: u64) -> RaftConfig {
        RaftConfig {
            heartbeat: self.heartbeat,
            election: self.election,
            snapshot_every: self.snapshot_every,
            expect_log: self.expect_log,
            incarnation: self.incarnation,
            ..RaftConfig::new(raft_id, self.data_dir.join("raft"))
        }
    }
}

/// A running manager. Clones are handles to the same manager.
#[derive(Clone)]
pub struct Manager {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) identities: IdentityStore,
    pub(crate) raft: Raft,
    volatile: Arc<VolatileState>,
    pub(crate) dialer: Dialer,
    feed: Feed,
    collector: Collector,
    sessions: Sessions,
    intake: Intake,
    logs: LogsService,
    exec: ExecService,
    bulk: BulkService,
    volumes: Volumes,
    destination_checks: DestinationChecks,
    pub(crate) return_failures: Failures,
    image_memory: Arc<Mutex<images::Memory>>,
    /// Whether an earlier request timed out while waiting for a leader.
    leaderless: Arc<AtomicBool>,
    features: &'static [Feature],
    resolve_image: Arc<OnceLock<ResolveImage>>,
    admitting: Arc<tokio::sync::Mutex<()>>,
    /// Built once, because the daemon asks for them with each call.
    services: OnceLock<Routes>,
    stop: CancellationToken,
    tasks: Mutex<JoinSet<()>>,
}

impl Inner {
    pub(crate) fn images(&self) -> ImageStore {
        ImageStore {
            memory: self.image_memory.clone(),
            node: self.identities.identity().node.clone(),
            raft: self.raft.clone(),
            dialer: self.dialer.clone(),
            bulk: self.bulk.clone(),
            features: self.features,
            stop: self.stop.clone(),
        }
    }

    fn fetcher(&self) -> Fetcher {
        Fetcher {
            raft: self.raft.clone(),
            volumes: self.volumes.clone(),
            failures: self.return_failures.clone(),
        }
    }
}

impl Manager {
    /// Starts a manager of an existing cluster, either after a restart or right after it joined. A manager that just
    /// joined is not a voter yet: the caller serves [`routes`](Self::routes) and then calls
    /// [`join_voters`](Self::join_voters).
    ///
    /// # Errors
    /// [`ManagerError::Raft`] if the log cannot be used.
    pub async fn open(
        config: ManagerConfig,
        identities: IdentityStore,
        raft_id: u64,
    ) -> Result<Self, ManagerError> {
        let raft = open_raft(&config, &identities, raft_id).await?;
        Ok(Self::start(identities, raft, config.features))
    }

    /// Builds the parts and starts the background tasks.
    pub(crate) fn start(
        identities: IdentityStore,
        raft: Raft,
        features: &'static [Feature],
    ) -> Self {
        swarmlet_primitives::drill::set(identities.identity().drill());
        let volatile = Arc::new(VolatileState::default());
        let dialer = Dialer::new(identities.clone());
        let sessions = Sessions::default();
        let stop = CancellationToken::new();
        let own = identities.identity().node.clone();
        let bulk = BulkService::new(own, raft.clone(), dialer.clone(), sessions.clone());
        let key = crate::cluster_backup::key;
        let (destination_checks, check_requests) = DestinationChecks::new();
        let inner = Inner {
            destination_checks,
            return_failures: Failures::default(),
            image_memory: Arc::default(),
            volumes: Volumes::new(
                raft.clone(),
                dialer.clone(),
                bulk.clone(),
                key,
                stop.clone(),
            ),
            bulk,
            logs: LogsService::new(
                identities.identity().node.clone(),
                raft.clone(),
                dialer.clone(),
                sessions.clone(),
                stop.clone(),
            ),
            exec: ExecService::new(
                identities.identity().node.clone(),
                raft.clone(),
                dialer.clone(),
                sessions.clone(),
                stop.clone(),
            ),
            dialer,
            feed: Feed::new(),
            collector: Collector::default(),
            sessions,
            intake: Intake::new(raft.clone(), volatile.clone(), features),
            volatile: volatile.clone(),
            leaderless: Arc::default(),
            features,
            resolve_image: Arc::default(),
            admitting: Arc::default(),
            services: OnceLock::new(),
            stop,
            tasks: Mutex::default(),
            identities,
            raft: raft.clone(),
        };
        let stop = || inner.stop.clone();
        let mut tasks = JoinSet::new();
        tasks.spawn(consistency::run(raft.clone(), volatile.clone(), stop()));
        tasks.spawn(acme::run(raft.clone(), volatile.clone(), stop()));
        tasks.spawn(notifier::run(raft.clone(), stop()));
        tasks.spawn(instances::run(raft.clone(), stop()));
        tasks.spawn(aws::group::run(raft.clone(), volatile.clone(), stop()));
        tasks.spawn(leader::run(raft.clone(), volatile, features, stop()));
        tasks.spawn(feed::run(inner.feed.clone(), raft.clone(), stop()));
        tasks.spawn(collector::run(
            inner.collector.clone(),
            raft.clone(),
            inner.intake.clone(),
            inner.dialer.clone(),
            stop(),
        ));
        tasks.spawn(inner.fetcher().run(stop()));
        tasks.spawn(inner.images().keep());
        tasks.spawn(inner.images().bring_back());
        tasks.spawn(inner.volumes.clone().run_errands());
        tasks.spawn(inner.volumes.clone().run_archivers());
        tasks.spawn(scheduled::latest_state::run(
            inner.raft.clone(),
            inner.images(),
            stop(),
        ));
        tasks.spawn(scheduled::run(
            inner.raft.clone(),
            inner.volumes.clone(),
            inner.images(),
            check_requests,
            stop(),
        ));
        tasks.spawn(evacuation::run(
            inner.raft.clone(),
            inner.volumes.clone(),
            stop(),
        ));
        tasks.spawn(roles::run(raft.clone(), stop()));
        tasks.spawn(revocation::run(inner.identities.clone(), raft, stop()));
        *inner.tasks.lock().unwrap_or_else(PoisonError::into_inner) = tasks;
        Self {
            inner: Arc::new(inner),
        }
    }

    /// The services of the cluster port. Every call is first checked against the rules of [`access`](crate). Calls
    /// that only the leader can answer are forwarded to it.
    #[must_use]
    pub fn routes(&self) -> Routes {
        let inner = &self.inner;
        let gate = Gate {
            cluster: inner.identities.identity().cluster.clone(),
            raft: inner.raft.clone(),
            dialer: inner.dialer.clone(),
        };
        // The layer that is added last runs first.
        let router = self.local_routes().into_axum_router();
        router.layer(from_fn_with_state(gate, access::guard)).into()
    }

    /// The same services without a check of the caller, for this process. The daemon passes on only those calls of the
    /// local socket that [`swarmlet_proto::rpc`] allows there.
    #[must_use]
    pub fn local_routes(&self) -> Routes {
        self.inner.services.get_or_init(|| self.services()).clone()
    }

    fn services(&self) -> Routes {
        let inner = &self.inner;
        let dispatcher = DispatcherService {
            raft: inner.raft.clone(),
            dialer: inner.dialer.clone(),
            feed: inner.feed.clone(),
            collector: inner.collector.clone(),
            intake: inner.intake.clone(),
            sessions: inner.sessions.clone(),
            stop: inner.stop.clone(),
        };
        let routes = Routes::new(inner.raft.service())
            .add_service(self.peer_server())
            .add_service(BackupSchedulesServer::new(ScheduleService(
                inner.raft.clone(),
                inner.destination_checks.clone(),
            )))
            .add_service(RestoresServer::new(self.restores()))
            .add_service(TaskRolesServer::new(TaskRolesService(inner.raft.clone())))
            .add_service(CleanupServer::new(CleanupService(inner.raft.clone())))
            .add_service(NoticesServer::new(NoticesService(inner.raft.clone())))
            .add_service(ReleasesServer::new(self.control()))
            .add_service(self.notifications_server())
            .add_service(self.logs_server())
            .add_service(self.one_offs_server())
            .add_service(ExecServer::new(inner.exec.clone()))
            .add_service(BuildsServer::new(BuildService {
                raft: inner.raft.clone(),
                bulk: inner.bulk.clone(),
                identities: inner.identities.clone(),
                stop: inner.stop.clone(),
            }))
            .add_service(BulkServer::new(inner.bulk.clone()))
            .add_service(VolumeDataServer::new(inner.volumes.clone()))
            .add_service(ImagesServer::new(inner.images()))
            .add_service(BlobDataServer::new(inner.images()))
            .add_service(self.events_server())
            .add_service(UsageServer::new(UsageService {
                raft: inner.raft.clone(),
                volatile: inner.volatile.clone(),
            }))
            .add_service(
                CaServer::new(CaService::new(inner.raft.clone()))
                    .max_decoding_message_size(CA_LIMIT_BYTES),
            )
            .add_service(self.control_server());
        routes
            .into_axum_router()
            .route(DispatcherService::PATH, dispatcher.into_route())
            .layer(from_fn_with_state(self.forwarder(), forward::forward))
            .into()
    }

    /// Sets how this manager asks registries about images while it leads. Only the first call has an effect.
    pub fn resolve_images_with(&self, resolve: ResolveImage) {
        self.inner.resolve_image.get_or_init(|| resolve);
    }

    /// The identity that this manager uses. Store a renewed certificate there.
    #[must_use]
    pub fn identities(&self) -> &IdentityStore {
        &self.inner.identities
    }

    /// Backs up, restores and moves volumes.
    #[must_use]
    pub fn volumes(&self) -> &Volumes {
        &self.inner.volumes
    }

    /// The replicated log, for status output and metrics.
    #[must_use]
    pub fn raft(&self) -> &Raft {
        &self.inner.raft
    }

    /// The state as applied on this manager.
    #[must_use]
    pub fn state(&self) -> Arc<State> {
        self.inner.raft.state()
    }

    /// Resolves when this manager has failed and cannot continue. Never resolves after [`shutdown`](Self::shutdown).
    pub async fn failed(&self) -> ManagerError {
        self.inner.raft.failed().await.into()
    }

    /// Stops this manager: ends all sessions and stops Raft. No data is lost, and the manager stays a voter.
    pub async fn shutdown(&self) {
        self.inner.stop.cancel();
        let mut tasks = {
            let mut tasks = self
                .inner
                .tasks
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            std::mem::take(&mut *tasks)
        };
        while let Some(ended) = tasks.join_next().await {
            if let Err(error) = ended {
                tracing::error!(%error, "a background task of the manager failed");
            }
        }
        self.inner.raft.shutdown().await;
    }

    /// The service for other managers, with its size limit.
    pub(crate) fn peer_server(&self) -> PeerServer<PeerService> {
        let service = PeerService {
            raft: self.inner.raft.clone(),
            intake: self.inner.intake.clone(),
            reader: Arc::default(),
        };
        PeerServer::new(service).max_decoding_message_size(MAX_REPORT_BYTES)
    }

    /// The leader's side of a restore.
    pub(crate) fn restores(&self) -> RestoresService {
        RestoresService {
            raft: self.inner.raft.clone(),
            features: self.inner.features,
        }
    }

    fn control_server(&self) -> ControlServer<ControlService> {
        ControlServer::new(self.control()).max_decoding_message_size(REQUEST_LIMIT_BYTES)
    }

    fn control(&self) -> ControlService {
        ControlService {
            raft: self.inner.raft.clone(),
            volatile: self.inner.volatile.clone(),
            features: self.inner.features,
            resolve_image: self.inner.resolve_image.clone(),
            admitting: self.inner.admitting.clone(),
        }
    }

    fn notifications_server(&self) -> NotificationsServer<NotificationsService> {
        NotificationsServer::new(NotificationsService {
            raft: self.inner.raft.clone(),
            features: self.inner.features,
        })
    }

    fn one_offs_server(&self) -> OneOffsServer<OneOffsService> {
        OneOffsServer::new(OneOffsService {
            raft: self.inner.raft.clone(),
            features: self.inner.features,
        })
    }

    fn logs_server(&self) -> LogsServer<LogsService> {
        LogsServer::new(self.inner.logs.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    fn events_server(&self) -> EventsServer<EventsService> {
        EventsServer::new(EventsService {
            raft: self.inner.raft.clone(),
            dialer: self.inner.dialer.clone(),
            stop: self.inner.stop.clone(),
        })
    }

    fn forwarder(&self) -> Forwarder {
        Forwarder {
            raft: self.inner.raft.clone(),
            dialer: self.inner.dialer.clone(),
            leaderless: self.inner.leaderless.clone(),
        }
    }
}

/// Opens Raft with its own connections. On shared connections, a large answer would delay the Raft heartbeats.
pub(crate) async fn open_raft(
    config: &ManagerConfig,
    identities: &IdentityStore,
    raft_id: u64,
) -> Result<Raft, ManagerError> {
    // Raft itself replaces connections that are silent.
    let identities = identities.clone();
    let dial = move |address| bulk_channel(address, &identities);
    let opened = Raft::open(config.raft(raft_id), dial);
    Ok(opened.await?)
}
