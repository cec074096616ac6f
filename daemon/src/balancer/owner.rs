//! The task behind the balancer's handle.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use swarmlet_agent::{Alarm, SinkError, SinkReport};
use swarmlet_core::selftest;
use swarmlet_lb::Event;
use swarmlet_lb::control::{ClientError, Refusal};
use swarmlet_lb::table::Table;
use swarmlet_network::table::Published;
use tokio::sync::{mpsc, oneshot, watch};

use super::discovery::stop_all;
use super::link::Link;
use super::listener_cache::ListenerCache;
use super::process::{self, Launch};
use super::retired::{Generations, RETIRE_PATIENCE, Replaced};
use super::{Condition, Request, outdated, translate};
use crate::kernel_path::{Forwarder, Progress};
use crate::network::{Generation, Relayed};
use crate::pid_file;

/// Time for the balancer's connections to end when the node leaves its cluster. The tasks
/// behind them have already stopped.
const STOP_GRACE: Duration = Duration::from_secs(3);

/// Time between two readings of the counts of a release. A bad version keeps its share for this long after it is known.
const COUNT_EVERY: Duration = Duration::from_millis(250);

/// Owns the connection, and the table and sockets that the next process needs.
pub(super) struct Owner {
    pub(super) launch: Launch,
    pub(super) http_port: u16,
    /// The newest table, which the next process gets, too.
    pub(super) table: Option<Arc<Table>>,
    pub(super) listeners: ListenerCache,
    pub(super) retired: Generations,
    /// Processes that still listen, and must not do so once the present one has a table.
    pub(super) superseded: Vec<Replaced>,
    /// All running processes, the listening one first. Their relays receive separate tables.
    pub(super) generations: watch::Sender<Vec<Generation>>,
    /// The published ports of this node's tasks; `None` before the first table.
    pub(super) published: watch::Sender<Option<Vec<Published>>>,
    pub(super) relayed: watch::Receiver<Relayed>,
    pub(super) kernel_path: Forwarder,
    pub(super) forwarded: watch::Receiver<Progress>,
    pub(super) reports: watch::Sender<SinkReport>,
    pub(super) condition: watch::Sender<Condition>,
    pub(super) pid: Arc<AtomicU32>,
    pub(super) failed_hosts: watch::Sender<Vec<String>>,
    pub(super) bypassed_hosts: watch::Sender<Vec<String>>,
    /// Raised while the listening process should have its own unit, and has none.
    pub(super) without_unit: Alarm,
    /// Raised while the listening process is outdated, and could not be replaced.
    pub(super) outdated: Alarm,
}

/// Why the work with a process ended.
#[derive(PartialEq, Eq)]
pub(super) enum Served {
    /// The process is gone and must be replaced.
    Lost,
    /// The process was asked to stop.
    Stopped,
}

impl Owner {
    pub(super) async fn run(mut self, mut queue: mpsc::Receiver<Request>) {
        loop {
            let link = tokio::select! {
                link = self.find() => link,
                asked = refuse_all(&mut queue) => {
                    // If only the daemon ends, the next one finds the processes.
                    if let Some(answer) = asked {
                        self.stop().await;
                        // The requester may have gone, but the processes have ended in any case.
                        let _ = answer.send(());
                    }
                    return;
                }
            };
            if self.serve(link, &mut queue).await == Served::Stopped {
                return;
            }
            self.condition.send_replace(Condition::Down);
            self.show_generations(None);
        }
    }

    /// Stops all processes, so that none is left running: also those that were just started, and those
    /// that do not answer.
    async fn stop(&mut self) {
        if let Err(error) = stop_all(&self.launch.layout, STOP_GRACE).await {
            tracing::warn!(%error, "not all balancers are stopped");
        }
        self.retired.stop(STOP_GRACE).await;
    }

    /// Serves requests with one process until it is gone.
    async fn serve(&mut self, mut link: Link, queue: &mut mpsc::Receiver<Request>) -> Served {
        self.note_pid(&link);
        let first = link.first();
        let mut outdated =
            outdated::is_outdated(first) || outdated::has_other_relay(first, self.launch.relay);
        // The process may be new and have no table, so the table is sent first. One of another release may
        // not understand it, and gets a successor below.
        if !outdated
            && let Some(table) = self.table.clone()
            && let Err(error) = self.apply(&mut link, table).await
        {
            tracing::warn!(%error, "cannot update the balancer's table");
            if !error.is_refusal() {
                return Served::Lost;
            }
        }
        self.listeners.update(&link).await;
        if self.review(&mut link).await.is_err() {
            return Served::Lost;
        }
        let mut counting = tokio::time::interval(COUNT_EVERY);
        counting.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            // A daemon that has just started does not have its table yet. A successor without a
            // table would serve no clients, so the replacement waits for the table.
            if outdated && self.table.is_some() {
                outdated = false;
                if let Err(error) = self.hand_over(&mut link, RETIRE_PATIENCE).await {
                    self.outdated.raise(error);
                } else if self.review(&mut link).await.is_err() {
                    return Served::Lost;
                }
            }
            let result = tokio::select! {
                event = link.event() => match event {
                    Ok(event) => self.heed(&mut link, &event).await,
                    Err(error) => Err(error),
                },
                () = self.retired.changed() => self.refresh(&mut link).await,
                Ok(()) = self.relayed.changed() => self.refresh(&mut link).await,
                Ok(()) = self.forwarded.changed() => self.refresh(&mut link).await,
                _ = counting.tick(), if self.has_splits() => self.refresh(&mut link).await,
                request = queue.recv() => match request {
                    None => return Served::Stopped,
                    Some(Request::Stop(answer)) => {
                        self.stop().await;
                        let _ = answer.send(());
                        return Served::Stopped;
                    }
                    Some(request) => self.answer(request, &mut link).await,
                },
            };
            match result {
                Ok(()) if link.is_leaving() => {
                    tracing::warn!(
                        pid = link.pid(),
                        "the balancer is shutting down: starting a new balancer"
                    );
                    self.let_go(link).await;
                    return Served::Lost;
                }
                Ok(()) => {}
                Err(error) => {
                    tracing::warn!(%error, "lost the connection to the balancer");
                    return Served::Lost;
                }
            }
        }
    }

    fn has_splits(&self) -> bool {
        self.table.iter().any(|table| !table.splits.is_empty())
    }

    /// Notes that another process listens from now on.
    pub(super) fn note_pid(&self, link: &Link) {
        self.outdated.clear();
        match self.launch.in_unit && process::is_detached(link.pid()) {
            true => self.without_unit.raise("systemd did not start it"),
            false => self.without_unit.clear(),
        }
        self.pid.store(link.pid(), Ordering::Relaxed);
        pid_file::write(&self.launch.layout.lb_pid(), link.pid());
    }

    async fn answer(&mut self, request: Request, link: &mut Link) -> Result<(), ClientError> {
        // The requester may no longer wait for the reply.
        match request {
            Request::Generations(answer) => {
                let mut all = vec![link.status().await?];
                all.extend(self.retired.statuses().await);
                let _ = answer.send(all);
            }
            Request::Apply(table, answer) => {
                let published = Some(translate::published(&table));
                self.published.send_if_modified(|known| {
                    let changed = *known != published;
                    *known = published;
                    changed
                });
                let translated = Arc::new(translate::table(&table, self.http_port));
                let applied = self.apply(link, translated).await;
                // A table from the disk may be older than the kernel's plan, and only the balancer can tell.
                if !table.is_confirmed && applied.is_ok() {
                    self.kernel_path.set_ports(translate::kernel_ports(&table));
                }
                let told = match &applied {
                    Ok(()) => Ok(()),
                    Err(error) => Err(SinkError(error.to_string())),
                };
                let result = match applied {
                    Err(error) if !error.is_refusal() => Err(error),
                    Ok(()) | Err(_) => self.review(link).await,
                };
                let _ = answer.send(told);
                result?;
            }
            Request::Restart(patience, answer) => {
                let patience = patience.unwrap_or(RETIRE_PATIENCE);
                let restarted = self.hand_over(link, patience).await;
                let result = self.review(link).await;
                let _ = answer.send(restarted.map_err(|error| SinkError(format!("{error:#}"))));
                result?;
            }
            Request::Stop(_) => {}
        }
        Ok(())
    }

    /// Processes an event from the balancer.
    async fn heed(&mut self, link: &mut Link, event: &Event) -> Result<(), ClientError> {
        match event {
            Event::PortErrors { .. } | Event::Missed { .. } => self.listeners.update(link).await,
            Event::ShuttingDown => link.note_leaving(),
            _ => {}
        }
        match event {
            Event::Drained { .. } => self.refresh(link).await,
            _ => self.review(link).await,
        }
    }

    /// Tells the kernel path where the balancer listens and which endpoints it has ejected, and publishes the condition.
    async fn review(&mut self, link: &mut Link) -> Result<(), ClientError> {
        if !self.kernel_path.has_ports() {
            self.kernel_path.set_listening(None);
        } else if !link.is_leaving() {
            self.kernel_path.set_listening(Some(&link.status().await?));
        }
        self.refresh(link).await
    }

    /// Sends a table and stores it for the next process.
    async fn apply(&mut self, link: &mut Link, table: Arc<Table>) -> Result<(), ClientError> {
        // A port that moves to another address can be bound there only if no duplicate of its
        // old socket is left.
        self.listeners.keep_only(&table);
        let sent = link.set_table(&table).await;
        // A balancer of version 0.1.0 never goes back to a lower version.
        let is_older = matches!(sent, Err(ClientError::Refused(Refusal::OldTable { .. })));
        if (is_older && table.may_go_back) || !sent.as_ref().is_err_and(ClientError::is_refusal) {
            // Also if the process does not understand it: its successor does.
            self.table = Some(table.clone());
        }
        sent?;
        self.retired.set_table(&table).await;
        self.retire_superseded(&table).await;
        self.listeners.update(link).await;
        Ok(())
    }

    /// Tells the processes to stop listening whose place another one has taken with this table.
    pub(super) async fn retire_superseded(&mut self, table: &Arc<Table>) {
        for process in std::mem::take(&mut self.superseded) {
            let table = Some(table.clone());
            self.retired.add(process, RETIRE_PATIENCE, table).await;
        }
    }

    /// Tells the container network which processes run, besides those that were replaced.
    pub(super) fn show_generations(&mut self, current: impl IntoIterator<Item = Generation>) {
        let mut running: Vec<_> = current.into_iter().collect();
        running.extend(self.retired.answering());
        self.generations.send_if_modified(|known| {
            let changed = *known != running;
            *known = running;
            changed
        });
    }

    /// Publishes the balancer's current condition.
    async fn refresh(&mut self, link: &mut Link) -> Result<(), ClientError> {
        self.show_generations([link.generation()]);
        // Before the summary, which counts a task's connections only once the relay knows that the task drains.
        // An earlier summary with a later version would let the task stop under its connections.
        let relayed = self.relayed.borrow_and_update().version;
        let summary = link.summary().await?;
        if !summary.failed_hosts.is_empty() {
            self.failed_hosts.send_replace(summary.failed_hosts.clone());
        }
        if *self.bypassed_hosts.borrow() != summary.bypassed_hosts {
            self.bypassed_hosts
                .send_replace(summary.bypassed_hosts.clone());
        }
        let forwarded = self.forwarded.borrow_and_update().clone();
        let mut errors = summary.port_errors.clone();
        // A self-test must not take this host out of its load balancer.
        errors.retain(|error| {
            let mut listeners = self.table.iter().flat_map(|table| &table.listeners);
            !listeners.any(|listener| {
                listener.listen == error.listen && selftest::run_of(&listener.service).is_some()
            })
        });
        let mut all = vec![summary];
        all.extend(self.retired.summaries());
        self.reports.send_if_modified(|report| {
            let new = forwarded.added_to(translate::report(&all, relayed));
            let changed = *report != new;
            *report = new;
            changed
        });
        self.condition.send_if_modified(|condition| {
            let new = Condition::Up(errors);
            let changed = *condition != new;
            *condition = new;
            changed
        });
        Ok(())
    }
}

/// Answers requests with an error while no balancer runs. Returns on a request to stop.
async fn refuse_all(queue: &mut mpsc::Receiver<Request>) -> Option<oneshot::Sender<()>> {
    let down = || SinkError("the balancer is down".to_owned());
    loop {
        // The requester may no longer wait for the reply.
        match queue.recv().await? {
            Request::Apply(_, answer) => {
                let _ = answer.send(Err(down()));
            }
            Request::Generations(answer) => {
                let _ = answer.send(Vec::new());
            }
            Request::Restart(_, answer) => {
                let _ = answer.send(Err(down()));
            }
            Request::Stop(answer) => return Some(answer),
        }
    }
}

#[cfg(test)]
mod tests;
