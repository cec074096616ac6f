//! Reads what the screen shows. Each source has a task or a thread, and all of them write to one queue.

use std::thread;
use std::time::Duration;

use ratatui::crossterm::event::{self, Event as Input};
use swarmlet_core::model::{Deployment, Node, Operation, Service, Task, TaskId};
use swarmlet_lb::status::Status;
use swarmlet_proto::v1;
use swarmlet_proto::v1::read_events_request::Begin;
use tokio::sync::mpsc::Sender;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::log::text_lines;
use super::model::EVENTS;
use crate::client::{Client, ClientError, call, missing, read, status_error};
use crate::event_stream::EventStream;
use crate::log_stream;
use crate::remote::Target;

/// Number of earlier lines of a log.
const TAIL: u64 = 500;

/// Something new for the screen.
#[derive(Debug)]
pub(crate) enum News {
    /// A key, or another size of the terminal.
    Input(Input),
    /// The terminal has been closed.
    Closed,
    /// The objects of the cluster.
    Lists(Box<Lists>),
    /// The objects could not be read.
    Unreachable(String),
    /// New events.
    Events(v1::ReadEventsResponse),
    /// Events cannot be read any more.
    NoEvents(String),
    /// Lines of a task's log.
    Log(TaskId, Vec<String>),
    /// The end of a task's log, with an error if there is one.
    LogEnded(TaskId, Option<String>),
}

/// The objects of the cluster at one moment.
#[derive(Debug, Clone, Default)]
pub(crate) struct Lists {
    pub(crate) nodes: Vec<Host>,
    pub(crate) services: Vec<Service>,
    pub(crate) tasks: Vec<Task>,
    pub(crate) operations: Vec<Operation>,
    /// The latest deployment of each stack.
    pub(crate) deployments: Vec<Deployment>,
    /// Empty if the leader is too old for them, like `usage`.
    pub(crate) findings: Vec<v1::Finding>,
    pub(crate) usage: v1::ReadUsageResponse,
    /// The balancer of the node whose daemon answers.
    pub(crate) balancer: Option<Status>,
    /// The identifier of that node.
    pub(crate) own: String,
}

/// A node, with what only the leader knows.
#[derive(Debug, Clone)]
pub(crate) struct Host {
    pub(crate) node: Node,
    /// As in [`v1::NodeView`].
    pub(crate) manager_status: String,
    pub(crate) used: Option<v1::HostUse>,
}

/// The running sources.
pub(crate) struct Feeds {
    target: Target,
    news: Sender<News>,
    log: Option<JoinHandle<()>>,
}

impl Feeds {
    /// Starts all sources but the log.
    pub(crate) fn start(target: &Target, interval: Duration, news: Sender<News>) -> Self {
        let keys = news.clone();
        // A thread, because the terminal can only be read by waiting. It ends with the process.
        thread::spawn(move || {
            while let Ok(input) = event::read() {
                if keys.blocking_send(News::Input(input)).is_err() {
                    return;
                }
            }
            // Without a receiver, the program is already ending.
            let _ = keys.blocking_send(News::Closed);
        });
        tokio::spawn(lists(target.clone(), interval, news.clone()));
        tokio::spawn(events(target.clone(), news.clone()));
        Self {
            target: target.clone(),
            news,
            log: None,
        }
    }

    /// Reads the log of a task instead of the previous one; `None` ends it.
    pub(crate) fn read_log(&mut self, task: Option<TaskId>) {
        if let Some(previous) = self.log.take() {
            previous.abort();
        }
        let (target, news) = (self.target.clone(), self.news.clone());
        self.log = task.map(|task| tokio::spawn(log(target, task, news)));
    }
}

async fn lists(target: Target, interval: Duration, news: Sender<News>) {
    let mut client = None;
    loop {
        let found = async {
            let connected = match client.take() {
                Some(client) => client,
                None => target.connect().await?,
            };
            let mut lists = read_lists(&connected).await?;
            (lists.balancer, lists.own) = (
                read_balancer(&connected).await,
                connected.info().await?.node_id,
            );
            client = Some(connected);
            Ok::<_, anyhow::Error>(lists)
        };
        let found = match found.await {
            Ok(lists) => News::Lists(Box::new(lists)),
            Err(error) => News::Unreachable(format!("{error:#}")),
        };
        if news.send(found).await.is_err() {
            return;
        }
        sleep(interval).await;
    }
}

/// Everything but the balancer. The calls run at the same time, because each takes a round trip through SSH.
pub(crate) async fn read_lists(client: &Client) -> Result<Lists, ClientError> {
    let (mut control, mut notifications, mut usage) =
        (client.control(), client.notifications(), client.usage());
    let (nodes, services, operations, tasks, deployments, findings, usage) = tokio::try_join!(
        call(control.list_nodes(v1::ListNodesRequest::default())),
        client.services(),
        client.operations(),
        client.tasks("", ""),
        if_supported(client.deployments(None)),
        if_supported(call(notifications.list_findings(v1::NotifierRequest {}))),
        if_supported(call(usage.read_usage(v1::ReadUsageRequest {}))),
    )?;
    let host = |view: v1::NodeView| {
        Ok::<_, ClientError>(Host {
            node: read(view.node.ok_or_else(|| missing("node"))?)?,
            manager_status: view.manager_status,
            used: view.host,
        })
    };
    Ok(Lists {
        deployments: deployments.into_iter().map(|(one, _)| one).collect(),
        nodes: nodes
            .nodes
            .into_iter()
            .map(host)
            .collect::<Result<_, _>>()?,
        services,
        tasks,
        operations,
        findings: findings.findings,
        usage,
        ..Lists::default()
    })
}

async fn if_supported<T: Default>(
    answer: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    match answer.await {
        Err(ClientError::Unsupported(_)) => Ok(T::default()),
        answer => answer,
    }
}

/// A balancer that starts has no status yet. The rest of the screen does not need it.
async fn read_balancer(client: &Client) -> Option<Status> {
    let answer = call(
        client
            .local_balancer()
            .balancer_status(v1::BalancerStatusRequest {}),
    )
    .await;
    serde_json::from_str(answer.ok()?.generations.first()?).ok()
}

async fn events(target: Target, news: Sender<News>) {
    let last = u32::try_from(EVENTS).unwrap_or(u32::MAX);
    let mut stream = match EventStream::open(target, Some(Begin::Last(last)), true).await {
        Ok(stream) => stream,
        Err(error) => {
            // Without a receiver, the program is already ending.
            let _ = news.send(News::NoEvents(format!("{error:#}"))).await;
            return;
        }
    };
    loop {
        let next = match stream.next().await {
            Ok(Some(message)) => News::Events(message),
            Ok(None) => return,
            Err(error) => News::NoEvents(error.to_string()),
        };
        let is_last = matches!(next, News::NoEvents(_));
        if news.send(next).await.is_err() || is_last {
            return;
        }
    }
}

async fn log(target: Target, task: TaskId, news: Sender<News>) {
    let lines = async {
        let client = target.connect().await?;
        let request = v1::ReadLogsRequest {
            target: task.to_string(),
            kind: v1::LogTarget::Task.into(),
            query: Some(v1::LogQuery {
                follow: true,
                tail: Some(TAIL),
                ..v1::LogQuery::default()
            }),
            ..v1::ReadLogsRequest::default()
        };
        let mut stream = log_stream::open(&client, request).await?;
        while let Some(message) = stream.message().await.map_err(|e| status_error(&e))? {
            let lines = text_lines(message);
            if !lines.is_empty() && news.send(News::Log(task.clone(), lines)).await.is_err() {
                break;
            }
        }
        Ok::<_, anyhow::Error>(())
    };
    let error = lines.await.err().map(|error| format!("{error:#}"));
    // Without a receiver, the program is already ending.
    let _ = news.send(News::LogEnded(task, error)).await;
}
