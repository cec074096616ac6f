//! What one client's request leaves on a connection to an endpoint must not harm another client.

use super::*;

#[tokio::test]
async fn a_connection_that_may_have_stray_bytes_is_closed() {
    let mut site = Site::start_with(|config| config.threads = Some(1)).await;
    let upload = "POST / HTTP/1.1\r\nHost: a.test\r\nContent-Length: 2\r\n\r\nab";
    for (request, status, unread) in [
        (&*GET.replace("GET", "HEAD"), "200", ""),
        (GET, "304", ""),
        (upload, "401", "ab"),
        (&upload.replace("POST", "GET"), "200", "ab"),
    ] {
        let (mut near, mut far, _) = site.begin(request).await;
        let has_body = !unread.is_empty();
        let response = if has_body {
            OK
        } else {
            OK.trim_end_matches("ok")
        };
        send(&mut far, &response.replace("200", status)).await;
        assert_has(&head(&mut near).await, status);
        assert_eq!(rest(&mut far).await.unwrap(), unread, "{request}");
    }
}

#[tokio::test]
async fn a_get_that_finds_the_rest_of_an_earlier_response_is_repeated() {
    let mut site = Site::start().await;
    let (mut near, mut far, _) = site.begin(GET).await;
    answer(&mut far, &mut near).await;
    send(&mut near, GET).await;
    head(&mut far).await;
    send(&mut far, &format!("</html>{OK}")).await;
    let (mut far, _) = site.request().await;
    answer(&mut far, &mut near).await;
}

#[tokio::test]
async fn an_idle_connection_makes_room_for_a_request_that_waits() {
    // With two threads, the idle connection and the waiting request belong to different ones.
    for threads in [1, 2] {
        let mut site = Site::start_with(|config| config.threads = Some(threads)).await;
        let (mut first_near, mut first, _) = site.begin(GET).await;
        let (mut second_near, mut second, _) = site.begin(GET).await;
        answer(&mut first, &mut first_near).await;
        assert_eq!(rest(&mut first).await.unwrap(), "");
        answer(&mut second, &mut second_near).await;
        send(&mut second_near, GET).await;
        head(&mut second).await;
        answer(&mut second, &mut second_near).await;
    }
}

#[tokio::test]
async fn no_keepalive_gives_each_request_its_own_connection() {
    let mut site = Site::start().await;
    site.edit_route(|route| route.no_keepalive = true).await;
    let mut near = site.http1().await;
    for _ in 0..2 {
        send(&mut near, GET).await;
        let (mut far, request) = site.request().await;
        assert_has(&request, "Connection: close\r\n");
        answer(&mut far, &mut near).await;
        assert_eq!(rest(&mut far).await.unwrap(), "");
    }
    let upgrade = "Host: a.test\r\nConnection: upgrade\r\nUpgrade: websocket";
    let (_, _, request) = site.begin(&GET.replace("Host: a.test", upgrade)).await;
    assert!(!request.contains("close"), "{request}");
}
