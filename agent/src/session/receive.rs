//! The messages of the managers.

use std::net::SocketAddr;
use std::sync::Arc;

use swarmlet_core::endpoints::Table;
use swarmlet_core::model::TaskId;
use swarmlet_proto::convert::{Malformed, ReadAssignments};
use swarmlet_proto::v1;

use super::link::SessionError;
use super::{Session, rewind};
use crate::worker::Assignments;

impl Session {
    /// Passes a message on to the part of the agent that it is for.
    pub(super) async fn take(&mut self, message: v1::ManagerMessage) -> Result<(), SessionError> {
        use v1::manager_message::Kind;
        match message.kind {
            Some(Kind::Assignments(assignments)) => {
                let read = self.reader.assignments(assignments);
                self.worker.assign(readable(read)).await;
            }
            Some(Kind::Table(table)) => self.take_table(self.reader.table(table)),
            Some(Kind::Managers(list)) => self.take_managers(&list).await,
            Some(Kind::Peers(list)) => {
                let peers = self.reader.list("peers", list.peers);
                self.told.send_modify(|told| told.peers = peers);
            }
            Some(Kind::Problems(list)) => {
                let problems = self.reader.list("problems", list.problems);
                self.told.send_modify(|told| told.problems = problems);
            }
            Some(Kind::VolumeRemovals(list)) => {
                self.volumes.send_replace(super::volumes::Wanted {
                    removals: self.reader.list("removals", list.removals),
                    stamps: self.reader.list("stamps", list.stamps),
                });
            }
            Some(Kind::Spec(spec)) => {
                self.connected.send_modify(|connection| {
                    connection.spec = self.reader.node_spec(spec, connection.spec.as_ref());
                });
            }
            Some(Kind::Logs(wanted)) => self.publisher.bring(wanted),
            Some(Kind::Exec(wanted)) => self.executor.bring(wanted),
            Some(Kind::Bulk(wanted)) => self.carrier.bring(wanted),
            Some(Kind::Welcome(_)) => {
                return Err(SessionError::Message("a second welcome"));
            }
            // The message comes from a newer manager, which also works with agents that do not know it.
            None => tracing::debug!("ignored a message of an unknown kind"),
        }
        Ok(())
    }

    fn take_table(&mut self, table: Table) {
        let confirmed = self.confirmed.take();
        self.tables.send_if_modified(|held| {
            let Some(next) = rewind::next(held.as_deref(), table, confirmed) else {
                return false;
            };
            *held = Some(Arc::new(next));
            true
        });
    }

    async fn take_managers(&mut self, list: &v1::ManagerList) {
        let own = self.identities.identity().node.to_string();
        let entry = list.managers.iter().find(|manager| manager.node_id == own);
        let raft_id = Some(entry.map_or(0, |manager| manager.raft_id));
        self.connected.send_if_modified(|connection| {
            let news = connection.raft_id != raft_id;
            connection.raft_id = raft_id;
            news
        });
        let managers: Vec<SocketAddr> = list
            .managers
            .iter()
            .filter_map(|manager| manager.address.parse().ok())
            .collect();
        if managers.is_empty() || managers == self.managers {
            return;
        }
        self.managers.clone_from(&managers);
        if let Err(error) = self.store.save_managers(managers).await {
            tracing::warn!(%error, "cannot save the managers' addresses");
        }
    }
}

/// Converts assignments for the worker, with the reason for those that this version cannot run.
fn readable(read: ReadAssignments) -> Assignments {
    let reason = |(task, error): (TaskId, Malformed)| {
        let version = env!("CARGO_PKG_VERSION");
        let reason = format!(
            "this node runs swarmlet {version}, which does not support the task ({error}): upgrade \
             swarmlet on the node"
        );
        (task, reason)
    };
    Assignments {
        complete: read.complete,
        update: read.update,
        unreadable: read.unreadable.into_iter().map(reason).collect(),
        remove: read.remove,
        files: read.files,
        remove_files: read.remove_files,
    }
}
