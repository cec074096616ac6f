//! Routes that follow a primary.

use super::*;

#[tokio::test]
async fn a_failover_ends_every_exchange_with_the_former_primary() {
    let (mut site, successor) = (Site::start().await, web("b").await);
    site.table.listeners[0].follows_primary = true;
    site.edit_route(|route| route.cookie = true).await;
    let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
    let mut streams = Vec::new();
    for (request, response) in [
        (
            format!("GET / HTTP/1.1\r\nHost: a.test\r\n{upgrade}"),
            format!("HTTP/1.1 101 Switching Protocols\r\n{upgrade}hello"),
        ),
        (GET.to_owned(), "HTTP/1.1 200 OK\r\n\r\nhello".to_owned()),
    ] {
        let (mut near, mut far, _) = site.begin(&request).await;
        send(&mut far, &response).await;
        through(&mut near, "hello").await.unwrap();
        streams.push((near, far));
    }
    let (mut unanswered, mut silent, _) = site.begin(GET).await;
    let (mut near, mut pooled, _) = site.begin(GET).await;
    send(&mut pooled, OK).await;
    let response = through(&mut near, "\r\n\r\nok").await.unwrap();
    let cookie = response
        .lines()
        .find_map(|line| line.strip_prefix("Set-")?.split(';').next());

    site.set_endpoints(vec![ready("b", successor.address)])
        .await;
    for (near, far) in &mut streams {
        assert_eq!(rest(near).await, Err(io::ErrorKind::ConnectionReset));
        assert_eq!(rest(far).await, Err(io::ErrorKind::ConnectionReset));
    }
    assert_has(&body(&mut unanswered).await, "502");
    assert_eq!(rest(&mut silent).await, Err(io::ErrorKind::ConnectionReset));
    assert_has(
        &fetch(near, "a.test/", &[cookie.unwrap()]).await,
        "\r\n\r\nb",
    );
    assert_eq!(rest(&mut pooled).await.unwrap_or_default(), "");
}
