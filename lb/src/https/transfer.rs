//! Moves the two bodies of a request at the same time, in the request's own task.
//!
//! A part is read only when the other side has room for it. Parts that are already there go out with one write, together
//! with their head.
//!
//! | event | effect |
//! |---|---|
//! | the endpoint responds before the upload ends | the upload continues for as long as the endpoint takes it |
//! | the endpoint stops taking the upload | its response is still read: it may be a 413 |
//! | the client leaves, or breaks off its upload | the caller drops the link, which resets it |
//! | the client leaves after its complete upload | the endpoint gets the upload, and then the reset |

use std::{
    sync::Arc,
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

use bytes::Bytes;
use hyper::{StatusCode, Version};

use super::{
    client::Client,
    exchange::Exchange,
    grpc, headers,
    peer::{Downstream, PeerError},
    pool::Link,
    refusal::Refusal,
};
use crate::{
    framing::{FramingError, Part, ResponseHead},
    port::{RequestEvent, UploadProgress, UploadState},
};

/// A shorter pause between two parts of a response is the balancer's work, and not a slow reader.
const SHORTEST_READ_PAUSE: Duration = Duration::from_millis(20);
/// Early hints have no flow control. Browsers use only the first.
const MAX_HINTS: u8 = 4;

type Step<T> = Poll<Result<T, Refusal>>;

/// The progress of one request.
pub(super) struct Transfer<'a> {
    pub(super) client: &'a mut dyn Downstream,
    owner: &'a Arc<Client>,
    /// Present until the client's body has been read completely.
    pub(super) upload: Option<UploadProgress>,
    pub(super) request: Delivery,
    /// A gRPC call whose status is still to come.
    pub(super) awaits_status: bool,
    /// The client has its `100 Continue`.
    pub(super) has_continued: bool,
    hints_left: u8,
    /// Since when the client has had no room for the response.
    blocked_since: Option<Instant>,
}

/// How far the request has come on the present link.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Delivery {
    Sending,
    Complete,
    Refused,
}

impl<'a> Transfer<'a> {
    /// Many clients of HTTP/1.1 would take early hints for the response, so only those of HTTP/2 get them.
    pub(super) fn new(
        client: &'a mut dyn Downstream,
        owner: &'a Arc<Client>,
        version: Version,
    ) -> Self {
        Self {
            client,
            owner,
            upload: None,
            request: Delivery::Sending,
            awaits_status: false,
            has_continued: false,
            hints_left: if version == Version::HTTP_2 {
                MAX_HINTS
            } else {
                0
            },
            blocked_since: None,
        }
    }

    /// Sends the request until the head of its response has arrived.
    pub(super) fn poll_head(
        &mut self,
        cx: &mut Context<'_>,
        link: &mut Link,
    ) -> Step<ResponseHead> {
        self.advance_request(cx, link)?;
        while let Poll::Ready(mut head) = link.sender.poll_response(cx)? {
            if !head.is_interim() {
                return Poll::Ready(Ok(head));
            }
            if head.status == StatusCode::EARLY_HINTS && self.hints_left > 0 {
                self.hints_left -= 1;
                headers::to_client(&mut head);
                self.client
                    .put_response(head)
                    .or(Err(Refusal::ClientLeft))?;
            }
        }
        self.poll_failure(cx, link).map(Err)
    }

    /// Continues until the last part of the response is queued for the client.
    pub(super) fn poll_body(
        &mut self,
        cx: &mut Context<'_>,
        link: &mut Link,
        exchange: &mut Exchange<'_>,
    ) -> Step<()> {
        self.advance_request(cx, link)?;
        while self
            .client
            .poll_ready(cx)
            .map_err(|_| Refusal::ClientLeft)?
            .is_ready()
        {
            self.end_pause(exchange);
            let Poll::Ready(mut part) = link.sender.poll_part(cx)? else {
                return self.poll_failure(cx, link).map(Err);
            };
            match &mut part {
                Part::Trailers(fields) => {
                    headers::remove_hop_by_hop(fields);
                    if let Some(failure) = grpc::failure(fields) {
                        exchange.note_failure(RequestEvent::CallError, &failure);
                    }
                }
                Part::Last(data) if self.awaits_status => {
                    self.put(Part::Data(std::mem::take(data)))?;
                    return Poll::Ready(Err(PeerError::from(FramingError::Incomplete).into()));
                }
                Part::Data(data) | Part::Last(data) => {
                    exchange.log(|record| record.body_bytes += data.len() as u64)
                }
            }
            exchange.end_wait();
            let is_end = part.is_end();
            self.put(part)?;
            if is_end {
                return Poll::Ready(Ok(()));
            }
        }
        self.blocked_since.get_or_insert_with(Instant::now);
        self.poll_loss(cx, link).map(Err)
    }

    /// Sends the rest of the request after a complete response.
    pub(super) fn poll_rest(&mut self, cx: &mut Context<'_>, link: &mut Link) -> Step<()> {
        self.advance_request(cx, link)?;
        if self.request != Delivery::Sending || link.sender.poll_gone(cx).is_ready() {
            return Poll::Ready(Ok(()));
        }
        if self.upload.is_some() {
            return self.poll_failure(cx, link).map(Err);
        }
        // The client has done its part, and may leave.
        let _ = self.client.poll_flush(cx);
        link.poll_lost(cx).map(Ok)
    }

    /// Queues a part for the client.
    pub(super) fn put(&mut self, part: Part) -> Result<(), Refusal> {
        self.client
            .put(part, self.owner)
            .or(Err(Refusal::ClientLeft))
    }

    /// Sends as much of the request as is possible without waiting.
    fn advance_request(&mut self, cx: &mut Context<'_>, link: &mut Link) -> Result<(), Refusal> {
        if link.is_lost() {
            return Err(PeerError::Lost.into());
        }
        if self.request == Delivery::Sending {
            match self.poll_request(cx, link) {
                Poll::Pending => {}
                Poll::Ready(Ok(())) => self.request = Delivery::Complete,
                Poll::Ready(Err(Refusal::Response(_))) => self.request = Delivery::Refused,
                Poll::Ready(Err(refusal)) => {
                    self.upload
                        .iter()
                        .for_each(|progress| progress.set(UploadState::Broken));
                    return Err(refusal);
                }
            }
        }
        Ok(())
    }

    fn poll_request(&mut self, cx: &mut Context<'_>, link: &mut Link) -> Step<()> {
        while let Some(progress) = &self.upload {
            ready!(link.sender.poll_ready(cx))?;
            let part = match self.client.poll_part(cx) {
                // A client could forge headers in trailers.
                Poll::Ready(Ok(Part::Trailers(_))) => Part::Last(Bytes::new()),
                Poll::Ready(Ok(part)) => part,
                Poll::Ready(Err(PeerError::Framing(_))) => return Poll::Ready(Err(Refusal::Body)),
                Poll::Ready(Err(_)) => return Poll::Ready(Err(Refusal::ClientLeft)),
                Poll::Pending => {
                    progress.set(UploadState::AwaitsClient);
                    ready!(link.sender.poll_flush(cx))?;
                    return Poll::Pending;
                }
            };
            progress.set(UploadState::Passed(Instant::now()));
            let is_end = part.is_end();
            link.sender
                .put(part, self.owner)
                .map_err(|error| match error {
                    PeerError::Framing(_) => Refusal::Body,
                    other => other.into(),
                })?;
            self.upload.take_if(|_| is_end);
        }
        link.sender.poll_flush(cx).map_err(Refusal::Response)
    }

    /// Like [`Transfer::poll_loss`], and sends what is queued for the client meanwhile.
    fn poll_failure(&mut self, cx: &mut Context<'_>, link: &mut Link) -> Poll<Refusal> {
        if let Poll::Ready(Err(_)) = self.client.poll_flush(cx) {
            return Poll::Ready(Refusal::ClientLeft);
        }
        self.poll_loss(cx, link)
    }

    /// Waits until the client has left, or the link is lost.
    fn poll_loss(&mut self, cx: &mut Context<'_>, link: &mut Link) -> Poll<Refusal> {
        if self.client.poll_gone(cx).is_ready() {
            return Poll::Ready(Refusal::ClientLeft);
        }
        link.poll_lost(cx).map(|()| PeerError::Lost.into())
    }

    /// Accounts for the time in which the client has held up the response.
    pub(super) fn end_pause(&mut self, exchange: &mut Exchange<'_>) {
        let pause = self.blocked_since.take().map(|since| since.elapsed());
        if let Some(pause) = pause.filter(|pause| *pause >= SHORTEST_READ_PAUSE) {
            exchange.note_unread(pause);
        }
    }
}
