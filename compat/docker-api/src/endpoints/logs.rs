//! The logs of services and tasks, in Docker's frames.

use std::collections::HashMap;
use std::convert::Infallible;

use axum::body::Body;
use axum::response::IntoResponse;
use futures_util::{StreamExt, stream};
use hyper::StatusCode;
use hyper::header::CONTENT_TYPE;
use swarmlet_core::model::{TaskSpec, Timestamp};
use swarmlet_proto::v1::logs_client::LogsClient;
use swarmlet_proto::v1::read_logs_response::Kind;
use swarmlet_proto::{ANSWER_LIMIT_BYTES, v1};

use super::tasks;
use crate::api::Api;
use crate::call::Call;
use crate::error::{ApiError, Result};

const STDOUT: u8 = 1;
const STDERR: u8 = 2;
/// A frame of this stream ends the client with an error.
const FAILURE: u8 = 3;

pub(super) async fn of_service(api: &Api, call: Call, id: &str) -> Result {
    let service = api.service(id).await?;
    send(api, call, service.id.to_string(), &service.spec.task).await
}

pub(super) async fn of_task(api: &Api, call: Call, id: &str) -> Result {
    let task = tasks::find(api, id).await?;
    send(api, call, task.id.to_string(), &task.spec).await
}

async fn send(api: &Api, call: Call, target: String, spec: &TaskSpec) -> Result {
    let permit = api
        .log_readers
        .admit(call.request.extensions().get().copied());
    let permit = permit.ok_or_else(|| {
        ApiError::new(
            StatusCode::TOO_MANY_REQUESTS,
            "too many log streams: end one, or use another manager",
        )
    })?;
    let mut frames = Frames {
        streams: [("stdout", STDOUT), ("stderr", STDERR)]
            .into_iter()
            .filter(|(name, _)| call.flag(name))
            .map(|(_, stream)| stream)
            .collect(),
        is_raw: spec
            .container()
            .is_some_and(|container| container.engine.settings.tty()),
        timestamps: call.flag("timestamps"),
        details: call.flag("details").then(HashMap::new),
        missing: None,
    };
    if frames.streams.is_empty() {
        return Err(ApiError::invalid(
            "Bad parameters: you must choose at least one stream",
        ));
    }
    let tail = match call.text("tail") {
        "" | "all" => -1,
        text => text
            .parse::<i64>()
            .map_err(|_| ApiError::invalid(r#"tail value must be a positive integer or "all""#))?,
    };
    let query = v1::LogQuery {
        follow: call.flag("follow"),
        since_ns: call.moment("since")?.unwrap_or_default().as_nanos() as u64,
        until_ns: 0,
        tail: tail.try_into().ok(),
        details: call.flag("details"),
    };
    let kind = if frames.is_raw || call.is_before(42) {
        "raw"
    } else {
        "multiplexed"
    };
    let request = v1::ReadLogsRequest {
        with_removed: false,
        requests: None,
        target,
        kind: v1::LogTarget::ServiceOrTask.into(),
        query: Some(query),
        service_names: Vec::new(),
    };
    let mut client =
        LogsClient::new(api.routes.clone()).max_decoding_message_size(ANSWER_LIMIT_BYTES);
    let messages = client
        .read_logs(request)
        .await?
        .into_inner()
        .map(Some)
        .chain(stream::iter([None]));
    let body = messages.map(move |message| {
        let _held = &permit;
        Ok::<_, Infallible>(match message {
            Some(Ok(message)) => frames.take(message.kind),
            Some(Err(status)) => frames.take(Some(Kind::Warning(status.message().to_owned()))),
            None => frames.end(),
        })
    });
    Ok((
        [(
            CONTENT_TYPE,
            format!("application/vnd.docker.{kind}-stream"),
        )],
        Body::from_stream(body),
    )
        .into_response())
}

struct Frames {
    streams: Vec<u8>,
    /// The output of a terminal has no frames.
    is_raw: bool,
    timestamps: bool,
    /// The attributes of each task, if the client wants them.
    details: Option<HashMap<String, String>>,
    /// Why lines are missing. The client is told last, so that it shows all others.
    missing: Option<String>,
}

impl Frames {
    fn take(&mut self, message: Option<Kind>) -> Vec<u8> {
        match (message, &mut self.details) {
            (Some(Kind::Lines(batch)), _) => {
                return batch
                    .lines
                    .iter()
                    .flat_map(|line| self.line(line))
                    .collect();
            }
            (Some(Kind::Source(source)), Some(details)) => {
                // Docker's command line looks the task up.
                let main = Some(&source.main_task_id).filter(|id| !id.is_empty());
                let ids = [
                    ("node", &source.node_id),
                    ("service", &source.service_id),
                    ("task", main.unwrap_or(&source.task_id)),
                ];
                details.insert(
                    source.task_id.clone(),
                    ids.map(|(kind, id)| format!("com.docker.swarm.{kind}.id={id}"))
                        .join(","),
                );
            }
            (Some(Kind::Warning(reason)), _) => self.missing = Some(reason),
            _ => {}
        }
        Vec::new()
    }

    fn end(&self) -> Vec<u8> {
        let text = self
            .missing
            .as_ref()
            .map(|reason| format!("Error grabbing logs: incomplete log stream: {reason}\n"));
        text.map(|text| self.frame(FAILURE, text.into()))
            .unwrap_or_default()
    }

    fn line(&self, line: &v1::LogLine) -> Vec<u8> {
        let stream = if line.stream() == v1::LogStream::Stderr {
            STDERR
        } else {
            STDOUT
        };
        if !self.streams.contains(&stream) {
            return Vec::new();
        }
        let mut prefix = String::new();
        if self.timestamps {
            prefix = format!(
                "{:.19}.{:09}Z ",
                Timestamp(line.at_ns / 1_000_000).to_string(),
                line.at_ns % 1_000_000_000
            );
        }
        if let Some(ids) = self
            .details
            .as_ref()
            .and_then(|details| details.get(&line.task_id))
        {
            let mut pairs: Vec<_> = ids
                .split(',')
                .chain(line.details.split_terminator(','))
                .collect();
            pairs.sort_unstable();
            prefix = format!("{prefix}{} ", pairs.join(","));
        }
        self.frame(stream, [prefix.as_bytes(), &line.data].concat())
    }

    fn frame(&self, stream: u8, data: Vec<u8>) -> Vec<u8> {
        match self.is_raw {
            true => data,
            false => [
                &[stream, 0, 0, 0],
                &(data.len() as u32).to_be_bytes(),
                &data[..],
            ]
            .concat(),
        }
    }
}
