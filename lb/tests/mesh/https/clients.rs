//! Habits of real clients: late bodies, slow uploads, exact spellings.

use std::time::Duration;

use super::*;

const LATE_BODY: &str = "POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 10\r\n\r\n";

#[tokio::test]
async fn an_early_response_announces_the_end_if_the_endpoint_does() {
    let mut site = Site::start().await;
    let (mut near, mut far, _) = site.begin(LATE_BODY).await;
    send(
        &mut far,
        &OK.replace("200 OK", "401 No\r\nConnection: close"),
    )
    .await;
    assert_has(&head(&mut near).await, "Connection: close");
}

#[tokio::test]
async fn after_an_early_response_and_a_silent_close_the_next_request_is_served() {
    let mut site = Site::start().await;
    let (mut near, mut far, _) = site.begin(LATE_BODY).await;
    send(&mut far, OK).await;
    assert!(!through(&mut near, "ok").await.unwrap().contains("close"));
    far.shutdown().await.unwrap();
    // The balancer has given up the upload once it resets the endpoint.
    assert!(rest(&mut far).await.is_err());
    send(&mut near, &format!("0123456789{GET}")).await;
    let (mut far, request) = site.request().await;
    assert!(request.starts_with("GET / "), "{request}");
    answer(&mut far, &mut near).await;
}

#[tokio::test]
async fn a_slow_uploader_that_reads_only_at_the_end_gets_its_413() {
    let mut site = Site::start().await;
    let (mut near, mut far, _) = site.begin(&LATE_BODY.replace("10", "6000000")).await;
    send(
        &mut far,
        &OK.replace("200 OK", "413 No\r\nConnection: close"),
    )
    .await;
    drop(far);
    for _ in 0..30 {
        send(&mut near, &"x".repeat(200_000)).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_has(&head(&mut near).await, "413");
}

#[tokio::test]
async fn names_keep_their_spelling_and_their_meaning() {
    let mut site = Site::start().await;
    let kept = "SOAPAction: a\r\napi_key: b\r\ncontent-length: 0\r\n";
    let forged =
        "x-forwarded-for: 192.0.2.1\r\nx-real-ip: 192.0.2.1\r\nfORWARDED: for=192.0.2.1\r\n";
    let (mut near, mut far, request) = site
        .begin(&format!(
            "PUT / HTTP/1.1\r\nhost: a.test\r\n{forged}{kept}\r\n"
        ))
        .await;
    kept.split_inclusive('\n')
        .for_each(|line| assert_has(&request, line));
    assert!(!request.contains("192.0.2.1"), "{request}");
    let response = "HTTP/1.1 200 OK\r\nx-amz-meta-owner: a\r\nETag \t: b\r\nkeep-alive: 1\r\ncontent-length : 0\r\n\r\n";
    send(&mut far, response).await;
    let response = head(&mut near).await;
    assert_has(&response, "OK\r\nx-amz-meta-owner: a\r\nETag: b\r\nDate: ");
    assert_has(&response, "\r\ncontent-length: 0\r\n");
}

#[tokio::test]
async fn an_empty_upload_gets_continue() {
    let mut site = Site::start().await;
    let request = LATE_BODY.replace("10", "0\r\nExpect: 100-continue");
    let (mut near, mut far, _) = site.begin(&request).await;
    assert_eq!(head(&mut near).await, "HTTP/1.1 100 Continue\r\n\r\n");
    answer(&mut far, &mut near).await;
}

#[tokio::test]
async fn a_426_keeps_its_upgrade_unless_http2_forbids_it() {
    let mut site = Site::start().await;
    let response = OK.replace(
        "200 OK",
        "426 No\r\nUpgrade: websocket\r\nConnection: upgrade, close",
    );
    let (mut near, mut far, _) = site.begin(GET).await;
    send(&mut far, &response).await;
    assert_has(
        &head(&mut near).await,
        "Connection: Upgrade\r\nUpgrade: websocket\r\n",
    );
    let answered = get2(&site.http2().await);
    let (mut far, _) = site.request().await;
    send(&mut far, &response).await;
    assert_eq!(answered.await.unwrap().status(), 426);
}

#[tokio::test]
async fn an_empty_post_in_http2_gets_a_length() {
    let mut site = Site::start().await;
    let request = Request::post("https://a.test/").body(()).unwrap();
    let _sent = site.http2().await.send_request(request, true).unwrap();
    assert_has(&site.request().await.1, "Content-Length: 0\r\n");
}
