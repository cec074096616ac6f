//! Where messages end, and which connections carry another one.

use super::*;

#[tokio::test]
async fn a_connection_with_a_doubtful_response_gets_no_other_request() {
    let mut site = Site::start_with(|config| config.threads = Some(1)).await;
    for response in [
        "HTTP/1.1 200 OK\r\nContent-Length: 9\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
        "HTTP/1.1 204 OK\r\nContent-Length: 9\r\n\r\n",
        &OK.repeat(2),
    ] {
        let (mut near, mut far, _) = site.begin(GET).await;
        send(&mut far, response).await;
        assert_has(&head(&mut near).await, " OK");
        assert_eq!(rest(&mut far).await.unwrap(), "", "{response}");
    }
    // A response without a request must not reach the next client.
    let (mut near, mut far, _) = site.begin(GET).await;
    answer(&mut far, &mut near).await;
    send(&mut far, &OK.replace("ok", "no")).await;
    let (mut near, mut far, _) = site.begin(GET).await;
    answer(&mut far, &mut near).await;
}

#[tokio::test]
async fn pipelined_requests_are_answered_in_order_up_to_an_ambiguous_one() {
    let mut site = Site::start().await;
    let ambiguous = "PUT / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 9\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n";
    let (mut near, mut far, _) = site
        .begin(&[&GET.replace("GET", "HEAD"), GET, GET, ambiguous, GET].concat())
        .await;
    send(&mut far, OK.trim_end_matches("ok")).await;
    assert_has(&head(&mut near).await, "Content-Length: 2");
    let (mut far, _) = site.request().await;
    answer(&mut far, &mut near).await;
    assert_has(&head(&mut far).await, "GET");
    answer(&mut far, &mut near).await;
    through(&mut far, "\n0\r\n\r\n").await.unwrap();
    send(&mut far, OK).await;
    assert!(
        rest(&mut near)
            .await
            .unwrap()
            .ends_with("Connection: close\r\nContent-Length: 2\r\n\r\nok")
    );
}

#[tokio::test]
async fn a_client_gets_the_framing_and_the_trailers_that_it_knows() {
    let mut site = Site::start().await;
    let response = "HTTP/1.1 200 OK\r\nConnection: close\r\nTrailer: a, set-cookie\r\nTransfer-Encoding: chunked\r\n\r\n\
        2\r\nok\r\n0\r\na: 1\r\nB: 2\r\nSet-Cookie: 3\r\n\r\n";
    for (start, expected) in [
        (
            "1.1\r\nConnection: close\r\nTE: trailers",
            "2\r\nok\r\n0\r\na: 1\r\n\r\n",
        ),
        ("1.1\r\nConnection: close", "2\r\nok\r\n0\r\n\r\n"),
        ("1.0\r\nConnection: keep-alive", "ok"),
    ] {
        let (mut near, mut far, _) = site.begin(&GET.replace("1.1", start)).await;
        send(&mut far, response).await;
        assert_has(&head(&mut near).await, "Date: ");
        assert_eq!(rest(&mut near).await.unwrap(), expected);
    }
}

#[tokio::test]
async fn bodies_larger_than_all_buffers_flow_in_both_directions_at_once() {
    let mut site = Site::start().await;
    let sent = Vec::from_iter(0..=250_u8).repeat(100_000);
    let length = format!("Content-Length: {}\r\n\r\n", sent.len());
    let (near, mut far, _) = site
        .begin(&format!("PUT / HTTP/1.1\r\nHost: a.test\r\n{length}"))
        .await;
    send(&mut far, &format!("HTTP/1.1 200 OK\r\n{length}")).await;
    let ((mut from, mut to), (mut reader, mut writer)) = (far.into_split(), tokio::io::split(near));
    tokio::spawn(async move { tokio::io::copy(&mut from, &mut to).await });
    head(&mut reader).await;
    let mut echoed = vec![0; sent.len()];
    let upload = async { writer.write_all(&sent).await.and(writer.flush().await) };
    soon("the echo", async {
        tokio::try_join!(upload, reader.read_exact(&mut echoed))
    })
    .await
    .unwrap();
    assert!(echoed == sent);
}

#[tokio::test]
async fn the_refusal_of_an_upload_arrives_although_a_reset_follows() {
    let mut site = Site::start().await;
    let (near, mut far, _) = site
        .begin("PUT / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 99999999\r\n\r\n")
        .await;
    let (mut reader, mut writer) = tokio::io::split(near);
    tokio::spawn(async move { writer.write_all(&vec![0; 9_999_999]).await });
    far.read_u8().await.unwrap();
    send(&mut far, &OK.replace("200", "413")).await;
    drop(far);
    assert_has(&head(&mut reader).await, "413");
}

#[tokio::test]
async fn a_client_of_http2_gets_continue_and_early_hints() {
    let mut site = Site::start().await;
    let request = Request::put("https://a.test/")
        .header("expect", "100-continue")
        .body(())
        .unwrap();
    let (mut response, _upload) = site.http2().await.send_request(request, false).unwrap();
    let (mut far, _) = site.request().await;
    send(
        &mut far,
        "HTTP/1.1 103 Early Hints\r\nLink: </a.css>\r\n\r\n",
    )
    .await;
    for expected in [(100, false), (103, true)] {
        let interim = soon(
            "an interim head",
            std::future::poll_fn(|cx| response.poll_informational(cx)),
        )
        .await
        .unwrap()
        .unwrap();
        assert_eq!(
            (
                interim.status().as_u16(),
                interim.headers().contains_key("link")
            ),
            expected
        );
    }
    send(&mut far, OK).await;
    assert_eq!(response.await.unwrap().status(), 200);
}

#[tokio::test]
async fn a_refused_upload_in_http2_is_not_reset_together_with_its_response() {
    let site = Site::start().await;
    let request = Request::put("https://unknown.test/").body(()).unwrap();
    let (response, mut upload) = site.http2().await.send_request(request, false).unwrap();
    let mut page = response.await.unwrap().into_body();
    assert!(page.data().await.unwrap().unwrap().starts_with(b"421"));
    upload.send_data("late".into(), true).unwrap();
}
