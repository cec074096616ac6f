//! What a balancer counts against an endpoint, and what it blames on the client.

use std::time::Duration;

use swarmlet_lb::status::{EndpointWaits, RequestQuery, Served};
use tokio::time::{sleep, timeout};

use super::*;
use crate::support::until;

/// The rest of this body is still to come.
const UPLOAD: &str =
    "PUT / HTTP/1.1\r\nHost: a.test\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n";
const STREAM: &str = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nb\r\n";
const ERROR: &str = "HTTP/1.1 500 Error\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
const TIMEOUT: Duration = Duration::from_secs(2);

impl Site {
    async fn served(&mut self) -> Served {
        self.mesh
            .client
            .served()
            .await
            .unwrap()
            .pop()
            .unwrap_or_default()
    }

    /// The endpoint's failed and unanswered requests, once this many requests have ended.
    async fn bad_requests_among(&mut self, count: u64) -> u64 {
        until("the end of the requests", async || {
            self.served().await.requests.total() == count
        })
        .await;
        let (_, counts) = self.served().await.endpoints.remove(0);
        counts.errors + counts.waits.unanswered
    }

    async fn expect_waits(&mut self, expected: EndpointWaits) {
        until(&format!("{expected:?}"), async || {
            self.served().await.endpoints[0].1.waits == expected
        })
        .await;
    }
}

#[tokio::test]
async fn an_upload_that_breaks_off_after_the_head_of_the_response_fails_no_request() {
    let mut site = Site::start().await;
    for last_bytes in ["", "no chunk\r\n"] {
        let (mut near, mut far, _) = site.begin(UPLOAD).await;
        send(&mut far, STREAM).await;
        through(&mut near, "\r\nb\r\n").await.unwrap();
        send(&mut near, last_bytes).await;
        near.shutdown().await.ok();
        assert!(through(&mut far, "0\r\n\r\n").await.is_err());
    }
    for reason in [h2::Reason::CANCEL, h2::Reason::NO_ERROR] {
        let request = Request::put("https://a.test/").body(()).unwrap();
        let mut sender = site.http2().await;
        let (response, mut upload) = sender.send_request(request, false).unwrap();
        let (mut far, _) = site.request().await;
        send(&mut far, STREAM).await;
        let _response = response.await.unwrap();
        upload.send_reset(reason);
        assert!(through(&mut far, "0\r\n\r\n").await.is_err());
    }
    assert_eq!(site.bad_requests_among(4).await, 0);
    let query = RequestQuery {
        only_failed: true,
        ..RequestQuery::default()
    };
    assert_eq!(site.mesh.client.requests(query).await.unwrap(), []);

    let (mut near, mut far, _) = site.begin(GET).await;
    send(&mut far, STREAM).await;
    head(&mut near).await;
    drop(far);
    assert_eq!(site.bad_requests_among(5).await, 1);
}

#[tokio::test]
async fn an_endpoint_may_give_up_on_a_client_that_stalls() {
    let mut site = Site::start().await;
    let (closed, mut refused) = (site.begin(UPLOAD).await, site.begin(UPLOAD).await);
    let left = site.begin(UPLOAD).await;
    let (mut reader, mut far, _) = site.begin(GET).await;
    send(
        &mut far,
        "HTTP/1.1 200 OK\r\nContent-Length: 9999999999\r\n\r\n",
    )
    .await;
    let part = "a".repeat(1 << 16);
    while timeout(TIMEOUT, send(&mut far, &part)).await.is_ok() {}
    send(&mut refused.1, ERROR).await;
    drop((far, closed.1, left.0));
    assert!(rest(&mut reader).await.is_err());
    assert_eq!(site.bad_requests_among(4).await, 0);

    site.edit_route(|route| route.response_timeout_ms = Some(200))
        .await;
    let _stalled = site.begin(UPLOAD).await;
    assert_eq!(site.bad_requests_among(5).await, 0);
    let _late = site.begin(GET).await;
    assert_eq!(site.bad_requests_among(6).await, 1);
}

#[tokio::test]
async fn a_request_is_unanswered_once_if_its_client_gives_up_or_waits_for_long() {
    let mut site = Site::start().await;
    let (_upload, mut stream) = (site.begin(UPLOAD).await, site.begin(GET).await);
    send(&mut stream.1, STREAM).await;
    let (impatient, patient) = (site.begin(GET).await, site.begin(GET).await);
    let mut poll = site.begin(&format!("{UPLOAD}0\r\n\r\n")).await;
    assert_eq!(site.served().await.endpoints[0].1.waits.sent, 5);
    sleep(TIMEOUT).await;
    drop(impatient.0);
    let waits = |answered, unanswered, abandoned| EndpointWaits {
        sent: 5,
        answered,
        unanswered,
        abandoned,
    };
    site.expect_waits(waits(1, 3, 1)).await;
    answer(&mut poll.1, &mut poll.0).await;
    drop(patient.0);
    site.expect_waits(waits(2, 3, 2)).await;
    assert_eq!(site.bad_requests_among(3).await, 3);
    assert_eq!(site.served().await.requests.by_class, [0, 1, 0, 2, 0]);
}

#[tokio::test]
async fn each_failed_request_has_its_reason_and_its_endpoint() {
    let (mut site, refusing) = (Site::start().await, crate::support::Refusing::new());
    for (count, response) in (1..).zip([ERROR, "SSH-2.0\r\n", STREAM]) {
        let (_near, mut far, _) = site.begin(GET).await;
        send(&mut far, response).await;
        drop(far);
        site.bad_requests_among(count).await;
    }
    site.set_endpoints(vec![ready("b", refusing.address)]).await;
    get(&mut site.http1().await, "a.test").await;
    let found = site
        .mesh
        .client
        .requests(RequestQuery::default())
        .await
        .unwrap();
    assert_eq!(
        Vec::from_iter(
            found
                .iter()
                .map(|request| format!("{} {}", request.endpoint, request.reason))
        ),
        [
            "a the task responded with 500",
            "a no valid response: invalid HTTP version",
            "a the response broke off: connection closed before the message was complete",
            "b cannot connect: connection refused",
        ]
    );
}
