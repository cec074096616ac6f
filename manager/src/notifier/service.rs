//! The service `Notifications`, answered by the leader.

use std::sync::Arc;

use swarmlet_core::command::Command;
use swarmlet_core::model::{Content, Notifier, NotifierPing};
use swarmlet_core::schema::{self, Asked, Feature};
use swarmlet_core::state::State;
use swarmlet_core::{findings, notifications};
use swarmlet_http_client::HttpClient;
use swarmlet_proto::v1;
use swarmlet_proto::v1::notifications_server::Notifications;
use tonic::{Request, Response, Status};

use super::{MAX_CONFLICTS, edit, name, webhook};
use crate::forward::readable;
use crate::propose::{self, Refused};
use crate::raft::Raft;
use crate::status;

pub(crate) struct NotificationsService {
    pub(crate) raft: Raft,
    pub(crate) features: &'static [Feature],
}

impl NotificationsService {
    /// Changes the record, or creates it.
    async fn configure(
        &self,
        change: impl Fn(&mut Notifier),
    ) -> Result<Response<v1::NotifierStatus>, Status> {
        let mut conflicts = 0;
        loop {
            let state = self.state().await?;
            let before = state.notifier().cloned().unwrap_or_default();
            let mut notifier = before.clone();
            change(&mut notifier);
            if notifier == before {
                return Ok(shown(&state));
            }
            let is_new =
                state.notifier().is_none() || (before.ping.is_none() && notifier.ping.is_some());
            let command = Command::PutNotifier(Box::new(notifier));
            if is_new {
                schema::check(&state, self.features, Asked::Command(&command))
                    .map_err(|error| status::of_feature(&error))?;
            }
            match propose::one(&self.raft, command).await {
                Ok(_) => return Ok(shown(&self.raft.state())),
                Err(Refused::OutOfSequence(_)) if conflicts < MAX_CONFLICTS => conflicts += 1,
                Err(refused) => return Err(refused.into()),
            }
        }
    }

    async fn state(&self) -> Result<Arc<State>, Status> {
        let state = self.raft.linearizable().await;
        state.map_err(|error| status::of_read(&error))
    }
}

#[tonic::async_trait]
impl Notifications for NotificationsService {
    async fn set_notify_url(
        &self,
        request: Request<v1::SetNotifyUrlRequest>,
    ) -> Result<Response<v1::NotifierStatus>, Status> {
        let url = match request.into_inner().url {
            Some(url) => {
                webhook::parse("--notify", &url.data).map_err(Status::invalid_argument)?;
                String::from_utf8_lossy(&url.data).into_owned()
            }
            None => String::new(),
        };
        self.configure(|it| notifications::set_url(it, &url, self.raft.now()))
            .await
    }

    async fn set_ping_url(
        &self,
        request: Request<v1::SetNotifyUrlRequest>,
    ) -> Result<Response<v1::NotifierStatus>, Status> {
        let ping = request.into_inner().url.map(|url| NotifierPing {
            url: Content(url.data),
            error: String::new(),
        });
        if let Some(ping) = &ping {
            webhook::parse("--notify-ping", &ping.url.0).map_err(Status::invalid_argument)?;
            // Without a quorum, there is no ping.
            self.state().await?;
            let result = webhook::ping(&HttpClient::default(), &ping.url).await;
            result.map_err(|error| {
                Status::failed_precondition(format!(
                    "the ping was not delivered: {error}; check the --notify-ping URL, and that the managers can \
                     reach it"
                ))
            })?;
        }
        self.configure(|it| it.ping.clone_from(&ping)).await
    }

    async fn list_findings(
        &self,
        request: Request<v1::NotifierRequest>,
    ) -> Result<Response<v1::ListFindingsResponse>, Status> {
        let state = readable(&self.raft, &request).await?;
        let mut found = findings::all(&state, self.raft.now());
        found.extend(self.raft.full_disks().as_ref().map(findings::of_full_disks));
        let findings = found.iter().map(Into::into).collect();
        Ok(Response::new(v1::ListFindingsResponse { findings }))
    }

    async fn test_notifier(
        &self,
        _: Request<v1::NotifierRequest>,
    ) -> Result<Response<v1::NotifierStatus>, Status> {
        let state = self.state().await?;
        let Some(url) = state.notifier().filter(|it| it.is_on()).map(|it| &it.url) else {
            return Err(Status::failed_precondition(
                "notifications are off: set a URL with `swarmlet cluster update --notify URL`",
            ));
        };
        let result = webhook::post(url, webhook::test_body(&name(&state))).await;
        edit(&self.raft, |notifier, _| {
            if notifier.url == *url {
                notifications::tested(notifier, result.clone());
            }
        })
        .await?;
        result.map_err(|error| {
            Status::failed_precondition(format!(
                "the test message was not delivered: {error}; check the --notify URL, and that the managers can \
                 reach it"
            ))
        })?;
        Ok(shown(&self.raft.state()))
    }

    async fn inspect_notifier(
        &self,
        request: Request<v1::NotifierRequest>,
    ) -> Result<Response<v1::NotifierStatus>, Status> {
        let state = readable(&self.raft, &request).await?;
        Ok(shown(&state))
    }
}

fn shown(state: &State) -> Response<v1::NotifierStatus> {
    let status = state.notifier().map(|notifier| v1::NotifierStatus {
        is_on: notifier.is_on(),
        error: notifier.error.clone(),
        waiting: notifier.waiting(),
        lost: notifier.lost,
    });
    Response::new(status.unwrap_or_default())
}
