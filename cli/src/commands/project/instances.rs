//! Reads the instances of stacks. Managers before version 0.6 have none.

use swarmlet_core::model::{StackInstance, Timestamp};
use swarmlet_proto::v1;

use crate::client::{Client, ClientError, call, read};

/// The instance that a name or an identifier means.
pub(crate) struct ListedStack {
    pub(crate) instance: Option<StackInstance>,
    /// What its deletion has yet to remove.
    pub(crate) remaining: Vec<v1::StackObject>,
    /// The time of the cluster.
    pub(crate) now: Timestamp,
}

impl Client {
    /// # Errors
    /// The request has failed.
    pub(crate) async fn stack(&self, name: &str) -> Result<ListedStack, ClientError> {
        let mut answer = self.list_stacks(Some(name.to_owned())).await?;
        Ok(ListedStack {
            instance: answer.stacks.pop().map(read).transpose()?,
            remaining: answer.remaining,
            now: Timestamp(answer.now_ms),
        })
    }

    /// All instances, and the time of the cluster.
    ///
    /// # Errors
    /// The request has failed.
    pub(crate) async fn stacks(&self) -> Result<(Vec<StackInstance>, Timestamp), ClientError> {
        let answer = self.list_stacks(None).await?;
        let stacks = answer.stacks.into_iter().map(read);
        Ok((stacks.collect::<Result<_, _>>()?, Timestamp(answer.now_ms)))
    }

    async fn list_stacks(
        &self,
        name: Option<String>,
    ) -> Result<v1::ListStacksResponse, ClientError> {
        let request = v1::ListStacksRequest {
            name,
            checks_expiry: false,
        };
        match call(self.control().list_stacks(request)).await {
            Err(ClientError::Unsupported(_)) => Ok(v1::ListStacksResponse::default()),
            answer => answer,
        }
    }
}
