//! Streams the log of a service to the page. Each line is a JSON array of time, task and text.

use std::collections::BTreeMap;

use axum::body::Body;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures_util::TryStreamExt;
use swarmlet_core::model::Timestamp;
use swarmlet_proto::v1::{self, read_logs_response::Kind};

use crate::client::Client;
use crate::log_stream;
use crate::output::plain;

/// Earlier lines of each task.
const TAIL: u64 = 300;

pub(super) async fn stream(client: &Client, service: &str) -> Response {
    let request = v1::ReadLogsRequest {
        target: service.to_owned(),
        kind: v1::LogTarget::ServiceOrTask.into(),
        query: Some(v1::LogQuery {
            follow: true,
            tail: Some(TAIL),
            ..v1::LogQuery::default()
        }),
        with_removed: true,
        ..v1::ReadLogsRequest::default()
    };
    let messages = match log_stream::open(client, request).await {
        Ok(messages) => messages,
        Err(error) => return (StatusCode::BAD_GATEWAY, error.to_string()).into_response(),
    };
    let mut names = BTreeMap::new();
    let lines = messages.map_ok(move |message| match message.kind {
        Some(Kind::Source(source)) => {
            // The old and the new task of a canary have the same slot.
            let name = format!("{}.{:.6}", source.task_name, source.task_id);
            names.insert(source.task_id, name);
            String::new()
        }
        Some(Kind::Lines(found)) => String::from_iter(found.lines.iter().map(|it| {
            let name = names.get(&it.task_id).map_or("", String::as_str);
            line(
                Timestamp(it.at_ns / 1_000_000),
                name,
                &String::from_utf8_lossy(&it.data),
            )
        })),
        Some(Kind::Warning(text)) => line(
            swarmlet_proto::clock::now(),
            "swarmlet",
            &format!("incomplete log: {text}"),
        ),
        Some(Kind::Header(_)) | None => String::new(),
    });
    (
        [(header::CONTENT_TYPE, "application/x-ndjson")],
        Body::from_stream(lines),
    )
        .into_response()
}

fn line(at: Timestamp, task: &str, text: &str) -> String {
    format!(
        "{}\n",
        serde_json::json!([at.to_string(), task, plain(text)])
    )
}
