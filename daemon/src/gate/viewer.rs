//! Limits the calls of a viewer, and filters their answers.
//!
//! ```text
//! sshd ─▶ dial-stdio --role view ─▶ admit ─▶ manager ─▶ filter ─▶ viewer
//!         names the role first      by the table of RPCs    by the list of fields
//! ```
//!
//! # Invariants
//!
//! - Only a call whose row has the role `Viewer` reaches a service.
//! - No byte of an answer leaves without passing [`swarmlet_proto::viewer`]. A message that it cannot read is left out.
//! - No answer depends on a hidden value that a viewer has guessed.

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::http::HeaderMap;
use axum::response::Response;
use futures_util::StreamExt;
use http_body_util::BodyExt;
use prost::Message;
use swarmlet_core::model::NAMESPACE_LABEL;
use swarmlet_core::state::State;
use swarmlet_core::viewer::{Names, older_manager};
use swarmlet_proto::error_kind;
use swarmlet_proto::rpc::{Answerer, Rpc, Socket};
use swarmlet_proto::user::User;
use swarmlet_proto::v1;
use tonic::{Code, Status};

use super::audit::Recorder;
use super::framing::{framed, split};
use crate::gate;
use crate::view::{Phase, Views};

/// A viewer's requests have only names.
const MAX_REQUEST_BYTES: usize = 64 << 10;

/// The client of a stream may send nothing before it has an answer.
const REQUEST_WAIT: Duration = Duration::from_secs(3);

/// Returns the request if a viewer may make it, and records a refusal otherwise.
pub(crate) async fn admit(
    user: &User,
    rpc: Option<&'static Rpc>,
    request: Request,
    phase: &Phase,
    recorder: &Recorder,
) -> Result<(&'static Rpc, Request), Status> {
    let (head, body) = request.into_parts();
    let message = tokio::time::timeout(REQUEST_WAIT, first_message(body))
        .await
        .ok()
        .flatten();
    let refuse = |text| {
        recorder.refuse(user, rpc, message.as_deref().unwrap_or_default());
        Err(Status::permission_denied(text))
    };
    let allowed = rpc
        .zip(message.as_ref())
        .filter(|(rpc, message)| rpc.socket == Socket::Viewer && !guesses_label(rpc, message));
    let Some((rpc, message)) = allowed else {
        return refuse(format!(
            "the key of {} has read-only access: ask an administrator to run this command",
            user.name
        ));
    };
    if let Some(node) = older_manager(&phase.state()) {
        return refuse(format!(
            "manager {} runs a version of swarmlet that does not support read-only users (viewers): ask an \
             administrator to upgrade it",
            node.description.hostname
        ));
    }
    if rpc.answerer != Answerer::Daemon {
        gate::manager(phase)?;
    }
    Ok((rpc, Request::from_parts(head, framed(message).into())))
}

/// Reduces the messages and the error of an answer.
pub(crate) fn filter(rpc: &'static Rpc, mut response: Response, views: Views) -> Response {
    filter_status(response.headers_mut(), &views.now().state());
    let mut pending = Vec::new();
    response.map(|body| {
        Body::new(body.map_frame(move |mut frame| {
            let state = views.now().state();
            if let Some(trailers) = frame.trailers_mut() {
                filter_status(trailers, &state);
            }
            frame.map_data(|data| {
                pending.extend_from_slice(&data);
                let mut shown = Vec::new();
                while let Some((message, rest)) = split(&pending) {
                    shown.extend(
                        swarmlet_proto::viewer::filter(rpc, message, &state).map(|it| framed(&it)),
                    );
                    pending = rest.to_vec();
                }
                Bytes::from(shown.concat())
            })
        }))
    })
}

fn filter_status(headers: &mut HeaderMap, state: &State) {
    // "Not found" repeats only the name that the viewer has sent.
    if let Some(status) = Status::from_header_map(headers)
        .filter(|it| !matches!(it.code(), Code::Ok | Code::NotFound))
    {
        headers.remove(Status::GRPC_MESSAGE);
        headers.remove(error_kind::KEY);
        let mut shown = Status::new(status.code(), Names::of(state).prose(status.message()));
        if let Some(kind) = error_kind::of(&status).filter(|kind| !error_kind::has_values(kind)) {
            shown = error_kind::attach(shown, &kind);
        }
        // If this fails, the error has no text.
        let _ = shown.add_header(headers);
    }
    headers.remove(Status::GRPC_STATUS_DETAILS);
}

/// The logs of the services with a label would confirm its value.
fn guesses_label(rpc: &Rpc, message: &[u8]) -> bool {
    rpc.name == "Logs/ReadLogs"
        && v1::ReadLogsRequest::decode(message).is_ok_and(|it| {
            it.kind() == v1::LogTarget::Label
                && it.target.split('=').next() != Some(NAMESPACE_LABEL)
        })
}

async fn first_message(body: Body) -> Option<Vec<u8>> {
    let (mut parts, mut read) = (body.into_data_stream(), Vec::new());
    while read.len() < MAX_REQUEST_BYTES {
        read.extend(parts.next().await?.ok()?);
        if let Some((message, _)) = split(&read) {
            return Some(message.to_vec());
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use swarmlet_core::model::ErrorKind;

    use super::*;

    #[test]
    fn a_viewer_gets_only_kinds_without_text() {
        let report = "hunter2".to_owned();
        for (kind, expected) in [
            (ErrorKind::UnknownCall, Some(ErrorKind::UnknownCall)),
            (ErrorKind::SecondaryObjectsFailed { report }, None),
        ] {
            let mut answer =
                error_kind::attach(Status::internal("hunter2"), &kind).into_http::<()>();
            filter_status(answer.headers_mut(), &State::default());
            let shown = Status::from_header_map(answer.headers()).unwrap();
            assert_eq!(
                (shown.message(), error_kind::of(&shown)),
                ("[hidden]", expected)
            );
        }
    }
}
