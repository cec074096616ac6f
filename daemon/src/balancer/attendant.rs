//! Looks after one replaced balancer until its process has ended.
//!
//! ```text
//!               any error                no process at its control socket
//! answering ──────────────▶ silent ─────────────────────────────────────▶ ended
//!     ▲                       │
//!     └────── it answers ─────┘
//! ```
//!
//! No error ends the process: its connections need no daemon, and may last for days.

use std::sync::Arc;
use std::time::Duration;

use swarmlet_lb::control::ClientError;
use swarmlet_lb::status::{Status, Summary};
use swarmlet_lb::table::Table;
use swarmlet_primitives::Backoff;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::sleep;

use super::assumed::assumed;
use super::discovery::{Found, forget, look_at, stop};
use super::link::{self, Link};
use crate::network::Generation;

/// First and longest pause before connecting again. The first one is short, because the connection usually
/// ends with the process.
const RETRY: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_secs(1));

/// Interval for reading the counters of a balancer that sends no events. Drained endpoints and the
/// balancer's end, which matter to others, arrive as events.
const LOOK: Duration = Duration::from_secs(1);

/// What the owner wants of a replaced balancer. An answer that is dropped says that there is none.
pub(super) enum Order {
    Table(Arc<Table>, oneshot::Sender<()>),
    Status(oneshot::Sender<Status>),
    Stop(Duration, oneshot::Sender<()>),
}

/// What is known about a replaced balancer.
#[derive(Debug, Clone, Default)]
pub(super) struct Report {
    pub(super) summary: Summary,
    pub(super) is_silent: bool,
}

pub(super) struct Attendant {
    process: Generation,
    /// Time for its connections, if it still listens.
    patience: Duration,
    orders: mpsc::Receiver<Order>,
    report: watch::Sender<Report>,
    /// Notified of each new report, and of the end.
    changed: Arc<Notify>,
    /// The last table that the process has, as far as known.
    had: Option<Arc<Table>>,
    /// A newer table for it.
    next: Option<Arc<Table>>,
    /// Pause before the next attempt to connect.
    pause: Duration,
}

/// Why the work ends.
enum End {
    Exited,
    Stop(Duration, oneshot::Sender<()>),
    /// The daemon ends, but the process continues.
    Daemon,
}

impl Attendant {
    /// Looks after a process that has this table or an earlier one.
    pub(super) fn new(
        process: Generation,
        patience: Duration,
        table: Option<Arc<Table>>,
        changed: Arc<Notify>,
        orders: mpsc::Receiver<Order>,
    ) -> Self {
        let mut attendant = Self {
            process,
            patience,
            orders,
            report: watch::Sender::default(),
            changed,
            had: table.clone(),
            next: None,
            pause: RETRY.first,
        };
        if let Some(table) = table {
            attendant.expect(table);
        }
        attendant
    }

    pub(super) fn report(&self) -> watch::Receiver<Report> {
        self.report.subscribe()
    }

    /// Runs until the process has ended. `link` is the connection to it, if it answers.
    pub(super) async fn run(mut self, mut link: Option<Link>) {
        let pid = self.process.pid;
        let end = loop {
            let found = match link.take() {
                Some(link) => Ok(Found::Answering(Box::new(link))),
                None => match self.look().await {
                    Ok(found) => found,
                    Err(end) => break end,
                },
            };
            let error = match found {
                Ok(Found::Nothing) => {
                    forget(&self.process.control);
                    tracing::info!(pid, "a replaced balancer has exited");
                    break End::Exited;
                }
                Ok(Found::Answering(mut link)) => match self.serve(&mut link).await {
                    Ok(end) => break end,
                    // Usually the process has ended.
                    Err(error) => {
                        tracing::debug!(pid, %error, "lost the connection to a replaced balancer");
                        continue;
                    }
                },
                Ok(Found::Silent(_, error)) => format!("{error:#}"),
                Err(error) => error.to_string(),
            };
            self.note_silence(&error);
        };
        match end {
            End::Exited => {}
            End::Stop(grace, answer) => {
                if let Err(error) = stop(&self.process.control, grace).await {
                    tracing::warn!(pid, %error, "killing a replaced balancer that is not responding");
                    // Its socket is in use, so it has not ended.
                    link::kill(pid);
                }
                // The requester may have gone.
                let _ = answer.send(());
            }
            End::Daemon => return,
        }
        // The queue must be closed before the end is reported.
        drop(self.orders);
        self.changed.notify_one();
    }

    /// Looks for the process after a pause. Carries out orders meanwhile, as far as this is possible.
    async fn look(&mut self) -> Result<std::io::Result<Found>, End> {
        let (pause, control) = (self.pause, self.process.control.clone());
        self.pause = RETRY.after(pause);
        let looking = async {
            sleep(pause).await;
            look_at(&control).await
        };
        tokio::pin!(looking);
        loop {
            tokio::select! {
                found = &mut looking => return Ok(found),
                order = self.orders.recv() => match order {
                    None => return Err(End::Daemon),
                    Some(Order::Stop(grace, answer)) => return Err(End::Stop(grace, answer)),
                    Some(Order::Status(_)) => {}
                    Some(Order::Table(table, _)) => self.expect(table),
                },
            }
        }
    }

    /// Works with a process that answers.
    async fn serve(&mut self, link: &mut Link) -> Result<End, ClientError> {
        if !link.is_leaving() {
            link.retire(self.patience).await?;
        }
        let mut taken: Option<oneshot::Sender<()>> = None;
        loop {
            self.deliver(link).await?;
            let summary = link.summary().await?;
            self.note_summary(summary);
            if let Some(taken) = taken.take() {
                // If this took too long, no task waits for the result.
                let _ = taken.send(());
            }
            tokio::select! {
                event = link.event() => {
                    event?;
                }
                () = sleep(LOOK) => {}
                order = self.orders.recv() => match order {
                    None => return Ok(End::Daemon),
                    Some(Order::Stop(grace, answer)) => return Ok(End::Stop(grace, answer)),
                    Some(Order::Status(status)) => {
                        // The requester may no longer wait for the reply.
                        let _ = status.send(link.status().await?);
                    }
                    Some(Order::Table(table, answer)) => {
                        self.expect(table);
                        taken = Some(answer);
                    }
                },
            }
        }
    }

    /// Remembers a table for the process.
    fn expect(&mut self, table: Arc<Table>) {
        self.report.send_modify(|report| {
            let reported = &report.summary.leaving;
            report.summary.leaving = assumed(reported, self.had.as_deref(), &table);
        });
        self.next = Some(table);
    }

    /// Sends the newest table, if the process does not have it.
    async fn deliver(&mut self, link: &mut Link) -> Result<(), ClientError> {
        let Some(table) = self.next.clone() else {
            return Ok(());
        };
        let sent = link.set_table(&table).await;
        match &sent {
            Ok(()) => self.had = Some(table),
            // It gets the table when it answers again.
            Err(ClientError::Io(_) | ClientError::Closed | ClientError::TimedOut) => return sent,
            // For instance a process of an earlier release. It accepts no clients any more.
            Err(error) => tracing::warn!(
                pid = self.process.pid,
                %error,
                "a replaced balancer cannot use a table, and keeps its last one"
            ),
        }
        self.next = None;
        match sent {
            Err(error) if error.is_refusal() => Ok(()),
            sent => sent,
        }
    }

    fn note_summary(&mut self, summary: Summary) {
        self.pause = RETRY.first;
        let before = self.report.send_replace(Report {
            summary,
            is_silent: false,
        });
        if before.is_silent {
            tracing::info!(pid = self.process.pid, "a replaced balancer responds again");
        }
        self.changed.notify_one();
    }

    fn note_silence(&mut self, error: &str) {
        let is_news = self
            .report
            .send_if_modified(|report| !std::mem::replace(&mut report.is_silent, true));
        if is_news {
            tracing::warn!(
                pid = self.process.pid,
                error,
                "a replaced balancer is not responding: its connections continue. If this lasts, drain the node and \
                 kill the process"
            );
            self.changed.notify_one();
        }
    }
}
