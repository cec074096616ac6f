//! `/events`: the events of the cluster and of the engine, in one stream.

use std::future::{pending, ready};
use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::response::IntoResponse;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use hyper::header::CONTENT_TYPE;
use serde_json::json;
use swarmlet_core::model::Timestamp;
use swarmlet_proto::v1::events_client::EventsClient;
use swarmlet_proto::v1::read_events_request::Begin;
use swarmlet_proto::{ANSWER_LIMIT_BYTES, clock, v1};
use tokio::time::{sleep, timeout};
use tokio_util::codec::{FramedRead, LinesCodec};
use tokio_util::io::StreamReader;

use crate::api::Api;
use crate::call::Call;
use crate::error::{JSON, Result};
use crate::filters::Filters;

/// Docker has no events of tasks.
const KINDS: [&str; 5] = ["service", "node", "network", "secret", "config"];

/// The engine sends its headers at once, unless it hangs.
const ENGINE_DEADLINE: Duration = Duration::from_secs(5);

/// An event has the labels of its container.
const MAX_LINE_BYTES: usize = 4 << 20;

type Lines = BoxStream<'static, io::Result<String>>;

pub(super) async fn stream(api: &Api, call: Call) -> Result {
    if api.control().is_err() {
        return api.engine.pass(call.request).await;
    }
    let moment = |call: &Call, name| {
        call.moment(name)
            .map(|time| time.map(|time| Timestamp(0).after(time)))
    };
    let (since, until, filters) = (
        moment(&call, "since")?,
        moment(&call, "until")?,
        call.filters()?,
    );
    let is_local = filters.equals("scope", "local")
        && filters.any("type", |kind| kind == "network" || !KINDS.contains(&kind));
    let mut sources = vec![of_cluster(api, filters, since, until).await?];
    if is_local {
        match timeout(ENGINE_DEADLINE, api.engine.pass(call.request)).await {
            Ok(Ok(response)) if response.status().is_success() => {
                sources.push(lines(response.into_body()))
            }
            Ok(Ok(refusal)) => return Ok(refusal),
            // The client gets the cluster's events for a while, and the engine's after it has connected again.
            _ => sources.push(stream::pending().take_until(sleep(ENGINE_DEADLINE)).boxed()),
        }
    }
    // If a source ends early, so does the answer. The client then connects again, and misses no later events.
    let sources = sources.into_iter().map(|source| {
        source
            .map(Some)
            .chain(stream::iter(until.is_none().then_some(None)))
    });
    let body = stream::select_all(sources).scan((), |(), line| ready(line));
    Ok(([(CONTENT_TYPE, JSON)], Body::from_stream(body)).into_response())
}

async fn of_cluster(
    api: &Api,
    filters: Filters,
    since: Option<Timestamp>,
    until: Option<Timestamp>,
) -> Result<Lines> {
    let follow = until.is_none_or(|until| until > clock::now());
    let begin = match (since, until) {
        (Some(since), _) => Some(Begin::SinceMs(since.0)),
        (None, Some(_)) => None,
        (None, None) => Some(Begin::Last(0)),
    };
    let mut client =
        EventsClient::new(api.routes.clone()).max_decoding_message_size(ANSWER_LIMIT_BYTES);
    let pages = client
        .read_events(v1::ReadEventsRequest { begin, follow })
        .await?
        .into_inner();
    let lines = pages.map_err(io::Error::other).map_ok(move |page| {
        let events = page
            .events
            .into_iter()
            .filter(|event| until.is_none_or(|until| event.at_ms <= until.0));
        events.filter_map(|event| line(event, &filters)).collect()
    });
    let end = async move {
        match until.filter(|_| follow) {
            Some(until) => sleep(clock::until(until)).await,
            None => pending().await,
        }
    };
    Ok(lines.take_until(end).boxed())
}

fn line(mut event: v1::Event, filters: &Filters) -> Option<String> {
    event.details.insert("name".to_owned(), event.name.clone());
    let mut kinds = KINDS
        .iter()
        .chain(&["container", "image", "volume", "plugin", "daemon"]);
    let is_wanted = KINDS.contains(&event.kind.as_str())
        && filters.equals("type", &event.kind)
        && filters.equals("event", &event.action)
        && filters.equals("scope", "swarm")
        && filters.labels("label", &event.details)
        && kinds.all(|kind| {
            filters.any(kind, |wanted| {
                event.kind == *kind
                    && (event.id.starts_with(wanted) || event.name.starts_with(wanted))
            })
        });
    let json = json!({
        "Type": event.kind,
        "Action": event.action,
        "Actor": {"ID": event.id, "Attributes": event.details},
        "scope": "swarm",
        "time": event.at_ms / 1000,
        "timeNano": event.at_ms.saturating_mul(1_000_000),
    });
    is_wanted.then(|| format!("{json}\n"))
}

/// Whole lines, so that no event of the cluster lands in the middle of one.
fn lines(body: Body) -> Lines {
    let reader = StreamReader::new(body.into_data_stream().map_err(io::Error::other));
    FramedRead::new(reader, LinesCodec::new_with_max_length(MAX_LINE_BYTES))
        .map_err(io::Error::other)
        .map_ok(|line| line + "\n")
        .boxed()
}
