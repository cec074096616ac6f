//! Records who did what: each call that can change something, and each refusal of a viewer.
//!
//! The daemon that has verified the user writes a line to its log. On a manager, it also sends the [`Act`] to the leader,
//! which adds it to the Raft log. All managers then have it as an event. No call waits for this.
//!
//! | event | effect |
//! |---|---|
//! | the client disconnects before the answer | the outcome is `unknown` |
//! | there is no leader | the event comes later; if the daemon ends first, only its log has the act |
//! | the leader is older | only the log has the act |
//! | `forward` opens many connections, or a viewer repeats a call | one event per minute |
//! | a viewer tries to push other events out | [`MAX_REFUSALS`] events per day |

mod describe;

use std::collections::VecDeque;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use http_body_util::BodyExt;
use swarmlet_core::model::Act;
use swarmlet_core::state::State;
use swarmlet_proto::rpc::Rpc;
use swarmlet_proto::user::User;
use swarmlet_proto::v1::events_client::EventsClient;
use swarmlet_proto::{REQUEST_LIMIT_BYTES, v1};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};
use tonic::Code;

use self::describe::{FORWARD, describe};
use crate::gate::{self, framing};
use crate::view::Views;

/// The acts that wait for a leader. They fit into one request.
const QUEUE: usize = 1024;

/// Pause before the next attempt to find a leader.
const RETRY: Duration = Duration::from_secs(2);

/// A fiftieth of the events that a manager keeps.
const MAX_REFUSALS: usize = 200;

const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// A handle to the task that sends acts to the leader.
#[derive(Clone)]
pub(crate) struct Recorder {
    acts: mpsc::Sender<Act>,
    views: Views,
}

impl Recorder {
    pub(crate) fn start(views: Views) -> Self {
        let (acts, queue) = mpsc::channel(QUEUE);
        tokio::spawn(replicate(queue, views.clone()));
        Self { acts, views }
    }

    /// Records a call as soon as its first message has passed and the caller has sent the code of its answer.
    pub(crate) fn watch(
        &self,
        user: User,
        rpc: &'static Rpc,
        request: Request,
    ) -> (Request, oneshot::Sender<Code>) {
        let ((found, first), (answered, code)) =
            (oneshot::channel::<Vec<u8>>(), oneshot::channel());
        // The state after a removal would lack the name.
        let (recorder, state) = (self.clone(), self.views.now().state());
        tokio::spawn(async move {
            let outcome = match code.await {
                Ok(Code::Ok) => "accepted",
                Ok(Code::Unavailable | Code::DeadlineExceeded) | Err(_) => "unknown",
                Ok(_) => "failed",
            };
            if let Some(call) = describe(rpc, &first.await.unwrap_or_default(), &state) {
                recorder.record(&user, call, outcome, &state);
            }
        });
        let mut reading = Some((Vec::new(), found));
        let watch = |body: Body| {
            Body::new(body.map_frame(move |frame| {
                if let (Some(data), Some((mut read, found))) = (frame.data_ref(), reading.take()) {
                    read.extend_from_slice(data);
                    match framing::split(&read) {
                        Some((message, _)) => drop(found.send(message.to_vec())),
                        None => {
                            reading =
                                (read.len() <= 2 * REQUEST_LIMIT_BYTES).then_some((read, found))
                        }
                    }
                }
                frame
            }))
        };
        (request.map(watch), answered)
    }

    pub(crate) fn refuse(&self, user: &User, rpc: Option<&Rpc>, message: &[u8]) {
        let state = self.views.now().state();
        let call = rpc.and_then(|rpc| describe(rpc, message, &state));
        let unnamed = || {
            (
                rpc.map_or("unknown", |rpc| rpc.name).to_owned(),
                String::new(),
            )
        };
        self.record(user, call.unwrap_or_else(unnamed), Act::REFUSED, &state);
    }

    fn record(&self, user: &User, (call, object): (String, String), outcome: &str, state: &State) {
        tracing::info!(user = user.name, call, object, outcome, "audit");
        let node = self
            .views
            .now()
            .active()
            .and_then(|own| state.node(&own.node));
        if let Some(host) = node.map(|it| it.description.hostname.clone()) {
            // If the queue is full, the line above is the only record.
            let _ = self.acts.try_send(Act {
                user: user.name.clone(),
                host,
                call,
                object,
                outcome: outcome.to_owned(),
            });
        }
    }
}

async fn replicate(mut queue: mpsc::Receiver<Act>, views: Views) {
    let (mut repeats, mut batch) = (Repeats::default(), Vec::new());
    while queue.recv_many(&mut batch, QUEUE).await > 0 {
        let news = batch
            .drain(..)
            .filter(|act| repeats.is_news(act, Instant::now()));
        let request = v1::RecordActsRequest {
            acts: news.map(|act| (&act).into()).collect(),
        };
        while !request.acts.is_empty()
            && let Ok(routes) = gate::manager(&views.settled(MINUTE).await)
            && let Err(status) = EventsClient::new(routes).record_acts(request.clone()).await
            && status.code() == Code::Unavailable
        {
            sleep(RETRY).await;
        }
    }
}

/// The recent events for acts that come in masses.
#[derive(Default)]
struct Repeats(VecDeque<(Instant, Act)>);

impl Repeats {
    fn is_news(&mut self, act: &Act, now: Instant) -> bool {
        let is_refusal = |it: &Act| it.outcome == Act::REFUSED;
        if !is_refusal(act) && act.call != FORWARD {
            return true;
        }
        self.0
            .retain(|(at, it)| now - *at < if is_refusal(it) { DAY } else { MINUTE });
        let refusals = self
            .0
            .iter()
            .filter(|(_, it)| is_refusal(it) && it.user == act.user)
            .count();
        let is_repeated = self
            .0
            .iter()
            .any(|(at, it)| it == act && now - *at < MINUTE);
        let is_news = !is_repeated && (refusals < MAX_REFUSALS || !is_refusal(act));
        self.0.extend(is_news.then(|| (now, act.clone())));
        is_news
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_change_is_an_event_but_floods_are_not() {
        let (mut repeats, now) = (Repeats::default(), Instant::now());
        let mut events = |call: &str, outcome: &str, objects: usize, after| {
            let acts = (0..1000).map(|n| Act {
                call: call.to_owned(),
                object: (n % objects).to_string(),
                outcome: outcome.to_owned(),
                ..Act::default()
            });
            acts.filter(|act| repeats.is_news(act, now + after)).count()
        };
        assert_eq!(events("exec", "accepted", 1, Duration::ZERO), 1000);
        assert_eq!(events(FORWARD, "accepted", 2, Duration::ZERO), 2);
        assert_eq!(events("exec", Act::REFUSED, 1000, Duration::ZERO), 200);
        assert_eq!(events(FORWARD, "accepted", 2, MINUTE), 2);
        assert_eq!(events("exec", Act::REFUSED, 1, DAY), 1);
    }
}
