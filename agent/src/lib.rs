//! The agent: runs the tasks of a node and reports their status.
//!
//! The agent keeps a session with one of the managers, which sends the node's tasks and the table of endpoints. The
//! agent runs the tasks with a container runtime and passes the table to a balancer. It makes no decisions about the
//! cluster and knows neither Raft nor scheduling. It knows the balancer only as a receiver of tables.
//!
//! Start reading at [`Agent`], which connects the parts. Then read `worker` (the loop that starts and stops tasks),
//! [`runtime`] (container runtimes), `session` (the protocol with the managers), [`routing`] (tables for the
//! balancer), `publisher` (logs for the managers) and `executor` (commands of users in containers).

mod agent;
mod alarm;
pub mod blobs;
mod bound;
mod bulk;
mod calls;
mod cause;
mod check;
mod cleaner;
mod connection;
mod connector;
mod copier;
mod credentials;
mod description;
mod diagnosis;
mod evictor;
mod executor;
pub mod files;
mod forwarder;
mod gather;
mod host_use;
mod kept_logs;
mod membership;
pub mod network;
pub mod oom;
mod packet_filter;
mod ports;
mod publisher;
mod random;
pub mod routing;
pub mod runtime;
mod session;
mod store;
mod task_use;
pub mod whoami;
mod worker;

pub use agent::{Agent, AgentConfig, AgentError};
pub use alarm::{Alarm, Alarms, Duty};
pub use connection::Connection;
pub use description::{GenericResources, NodeFacts, describe};
pub use diagnosis::Watched;
pub use packet_filter::{drops_other_clients, try_task_port};
pub use routing::{RoutedEndpoint, RoutedListener, RoutedTable, SinkError, SinkReport, TableSink};
pub use store::published_ports;
pub use swarmlet_core::endpoints::KernelKey;
pub use worker::StartTaskError;
