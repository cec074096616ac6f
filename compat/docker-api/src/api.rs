//! The connections to the node and to its engine, and the reads that several endpoints need.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use hyper::StatusCode;
use swarmlet_core::model::{Network, Node, Service, Task};
use swarmlet_proto::convert::{Malformed, SharedSpecs};
use swarmlet_proto::transport::Quota;
use swarmlet_proto::v1::control_client::ControlClient;
use swarmlet_proto::{ANSWER_LIMIT_BYTES, v1};
use tokio::time::{Instant, sleep};
use tonic::service::Routes;

use crate::engine::Engine;
use crate::error::{ApiError, Result};

/// Log streams of one client. Twice as many leave some of the manager's 64 for swarmlet's own command line.
const LOG_READERS: usize = 24;

/// How long a call waits for a node that starts, and how often it checks.
const SETTLE: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(50);

/// Everything that requests share.
pub struct Api {
    pub(crate) routes: Routes,
    pub(crate) engine: Engine,
    pub(crate) listen: SocketAddr,
    pub(crate) log_readers: Quota<Option<Client>>,
    pub(crate) membership: Box<dyn Fn() -> Membership + Send + Sync>,
}

/// Who has sent a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Client {
    Process(Option<i32>),
    Address(IpAddr),
}

/// What the node is at this moment.
#[derive(Debug, Clone, Default)]
pub struct Membership {
    /// In Docker's words: `inactive`, `pending`, `active` or `error`.
    pub state: &'static str,
    /// Empty outside a swarm.
    pub node_id: String,
    /// The advertised IP address; empty outside a swarm.
    pub address: String,
    /// The manager of its session.
    pub manager: Option<SocketAddr>,
    /// Why it answers no calls about the swarm; `None` for a manager, and while it starts.
    pub refusal: Option<String>,
}

impl Api {
    /// `routes` are the services of the daemon's own socket. They are called within the process: on a shared connection,
    /// a client that does not read its logs would hold up the others. `listen` is the daemon's address for other nodes.
    pub fn new(
        routes: Routes,
        engine: String,
        listen: SocketAddr,
        membership: impl Fn() -> Membership + Send + Sync + 'static,
    ) -> Self {
        Self {
            routes,
            engine: Engine::new(engine),
            listen,
            log_readers: Quota::new(LOG_READERS, 2 * LOG_READERS),
            membership: Box::new(membership),
        }
    }

    /// Waits until the node's role is known, because it decides who answers for networks and events.
    pub(crate) async fn settle(&self) {
        let begun = Instant::now();
        while (self.membership)().state == "pending" && begun.elapsed() < SETTLE {
            sleep(POLL).await;
        }
    }

    pub(crate) fn control(&self) -> Result<ControlClient<Routes>> {
        match (self.membership)().refusal {
            Some(reason) => Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, reason)),
            None => Ok(ControlClient::new(self.routes.clone())
                .max_decoding_message_size(ANSWER_LIMIT_BYTES)),
        }
    }

    /// All services, or the one with this name or id.
    pub(crate) async fn services(&self, name: Option<&str>) -> Result<Vec<Service>> {
        let request = v1::ListServicesRequest {
            name: name.map(str::to_owned),
        };
        read(
            self.control()?
                .list_services(request)
                .await?
                .into_inner()
                .services,
        )
    }

    pub(crate) async fn service(&self, name: &str) -> Result<Service> {
        self.services(Some(name))
            .await?
            .pop()
            .ok_or_else(|| ApiError::not_found("service", name))
    }

    /// The tasks of a service; of all services if `service` is empty.
    pub(crate) async fn tasks(&self, service: &str) -> Result<Vec<Task>> {
        let request = v1::ListTasksRequest {
            service_id: service.to_owned(),
            node_id: String::new(),
        };
        let answer = self.control()?.list_tasks(request).await?.into_inner();
        let specs = SharedSpecs::read(answer.specs);
        answer
            .tasks
            .into_iter()
            .map(|task| Ok(specs.task(task)?))
            .collect()
    }

    /// Each node comes with its status as a manager.
    pub(crate) async fn nodes(&self, name: Option<&str>) -> Result<Vec<(Node, String)>> {
        let request = v1::ListNodesRequest {
            name: name.map(str::to_owned),
        };
        let views = self
            .control()?
            .list_nodes(request)
            .await?
            .into_inner()
            .nodes;
        views
            .into_iter()
            .map(|view| {
                Ok((
                    view.node.unwrap_or_default().try_into()?,
                    view.manager_status,
                ))
            })
            .collect()
    }

    pub(crate) async fn node(&self, name: &str) -> Result<(Node, String)> {
        self.nodes(Some(name))
            .await?
            .pop()
            .ok_or_else(|| ApiError::not_found("node", name))
    }

    pub(crate) async fn networks(&self) -> Result<Vec<Network>> {
        read(
            self.control()?
                .list_networks(v1::ListNetworksRequest { name: None })
                .await?
                .into_inner()
                .networks,
        )
    }

    pub(crate) async fn cluster(&self) -> Result<v1::InspectClusterResponse> {
        Ok(self
            .control()?
            .inspect_cluster(v1::InspectClusterRequest {})
            .await?
            .into_inner())
    }
}

pub(crate) fn read<W, M: TryFrom<W, Error = Malformed>>(messages: Vec<W>) -> Result<Vec<M>> {
    messages
        .into_iter()
        .map(|message| Ok(message.try_into()?))
        .collect()
}
