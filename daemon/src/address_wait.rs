//! Holds back a node that has no address. [`restart`](crate::advertise::restart) has the rules.

use std::time::Duration;

use anyhow::{Context, Result};
use tokio::time::{Instant, sleep};

use crate::advertise::restart::{missing, present_address};
use crate::daemon::{Daemon, INACTIVE};
use crate::record::NodeRecord;
use crate::view::Phase;

const POLL: Duration = Duration::from_millis(500);

impl Daemon {
    /// Returns the record on disk with the node's present address, once there is one.
    pub(crate) async fn await_address(&self) -> Result<NodeRecord> {
        let begun = Instant::now();
        loop {
            let node = self.node.lock().await;
            let last = self.layout.load()?.context(INACTIVE)?;
            let (before, listen) = (last.advertise, self.settings.stored.listen);
            if let Some(advertise) = present_address(&last, listen, begun.elapsed()) {
                if advertise != before {
                    tracing::warn!(%before, now = %advertise, "the address of this machine changed: notifying the other nodes");
                }
                self.views.show(Phase::Starting);
                return Ok(NodeRecord { advertise, ..last });
            }
            if self.views.now().waits_for().is_none() {
                let reason = missing(&last);
                tracing::warn!("{reason}");
                self.views.show(Phase::Waiting(reason));
            }
            drop(node);
            sleep(POLL).await;
        }
    }

    /// Changes the record of a node that waits for its address, so that it starts. Does nothing to other nodes.
    pub(crate) async fn end_wait(
        &self,
        change: impl FnOnce(&mut NodeRecord) -> Result<()>,
    ) -> Result<()> {
        if self.views.now().waits_for().is_none() {
            return Ok(());
        }
        let _node = self.node.lock().await;
        // The address may have come meanwhile.
        if self.views.now().waits_for().is_some() && !self.end.is_cancelled() {
            let mut record = self.layout.load()?.context(INACTIVE)?;
            change(&mut record)?;
            self.layout.save(&record)?;
            self.views.show(Phase::Starting);
        }
        Ok(())
    }
}
