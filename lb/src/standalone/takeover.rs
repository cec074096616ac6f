//! Takes over from a running balancer.

use std::{path::Path, time::Duration};

use super::Error;
use crate::{
    balancer::Handle,
    control::{Client, ClientError, Keeper, move_aside},
};

/// The running balancer. Its control socket was moved aside, and it has handed
/// out duplicates of its listening sockets, but it still listens.
pub(super) struct Predecessor {
    client: Client,
    pid: u32,
    sockets: Keeper,
}

/// A balancer whose sockets the successor also listens on.
pub(super) struct Retiring {
    client: Client,
    pid: u32,
}

impl Predecessor {
    /// Returns `None` if no balancer runs.
    pub(super) async fn find(control: &Path) -> Result<Option<Self>, Error> {
        let client = match Client::connect(control).await {
            Err(ClientError::Connect { .. }) => {
                tracing::info!("no running balancer to take over from");
                return Ok(None);
            }
            connected => connected.map_err(Error::TakeOver)?,
        };
        Self::prepare(client, control)
            .await
            .map(Some)
            .map_err(Error::TakeOver)
    }

    /// Whether a balancer runs and has listeners. Unlike [`Self::find`], this changes nothing.
    pub(super) async fn has_listeners(control: &Path) -> bool {
        let Ok(mut client) = Client::connect(control).await else {
            return false;
        };
        client
            .status()
            .await
            .is_ok_and(|status| !status.listeners.is_empty())
    }

    async fn prepare(mut client: Client, control: &Path) -> Result<Self, ClientError> {
        let pid = client.status().await?.pid;
        let mut sockets = Keeper::new();
        sockets.update(&mut client).await?;
        move_aside(control)?;
        Ok(Self {
            client,
            pid,
            sockets,
        })
    }

    /// Offers the listening sockets to the next table of `successor`.
    pub(super) async fn hand_over(self, successor: &Handle) -> Retiring {
        tracing::info!(
            pid = self.pid,
            sockets = self.sockets.len(),
            "taking over from the running balancer"
        );
        // The successor's task ends only with this process.
        let _ = successor.inherit(self.sockets.into_sockets()).await;
        Retiring {
            client: self.client,
            pid: self.pid,
        }
    }
}

impl Retiring {
    /// Asks the old balancer to exit when its connections have ended, or after
    /// `patience`.
    pub(super) async fn retire(mut self, patience: Duration) {
        if let Err(error) = self.client.retire(patience).await {
            tracing::warn!(
                pid = self.pid,
                %error,
                "cannot stop the previous balancer: stop it manually if it still runs"
            );
        }
    }
}
