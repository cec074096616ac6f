//! Logins that belong to a connection: NTLM and Negotiate.

use std::time::Duration;

use super::*;
use crate::support::draining;

const CHALLENGE: &str =
    "HTTP/1.1 401 No\r\nWWW-Authenticate: Basic realm=a, nTLM\r\nContent-Length: 2\r\n\r\nok";
const LOGIN: &str = "GET / HTTP/1.1\r\nHost: a.test\r\nAuthorization: NTLM abc\r\n\r\n";

/// Sends a request that must arrive on `far`.
async fn step(near: &mut Stream, far: &mut TcpStream, request: &str, response: &str) {
    send(near, request).await;
    head(far).await;
    send(far, response).await;
    assert_eq!(body(near).await, "ok");
}

#[tokio::test]
async fn no_stranger_gets_a_connection_that_has_carried_a_login() {
    let mut site = Site::start().await;
    for (request, response) in [
        (LOGIN.to_owned(), OK),
        (LOGIN.replace("NTLM ", "negotiate\t"), OK),
        (
            LOGIN.replace("NTLM", "Basic a\r\nauthorization:  Kerberos"),
            OK,
        ),
        (GET.to_owned(), CHALLENGE),
    ] {
        let (mut near, mut far, _) = site.begin(&request).await;
        send(&mut far, response).await;
        body(&mut near).await;
        let _stranger = site.begin(GET).await;
        step(&mut near, &mut far, GET, OK).await;
        drop(near);
        assert_eq!(rest(&mut far).await.unwrap(), "");
    }
}

#[tokio::test]
async fn a_login_outlasts_the_pool_and_the_rotation_but_not_a_drain() {
    let mut site =
        Site::start_with(|config| config.timeouts.kept = Duration::from_millis(20)).await;
    let (other, address) = (web("other").await, site.backend.address);
    let sender = site.http2().await;
    let challenged = get2(&sender);
    let (mut far, _) = site.request().await;
    send(&mut far, CHALLENGE).await;
    challenged.await.unwrap().into_body().data().await;
    site.set_endpoints(vec![ready("a", address), ready("b", other.address)])
        .await;
    for _ in 0..3 {
        tokio::time::sleep(Duration::from_millis(60)).await;
        let response = get2(&sender);
        head(&mut far).await;
        send(&mut far, OK).await;
        response.await.unwrap().into_body().data().await;
    }
    site.set_endpoints(vec![draining("a", address), ready("b", other.address)])
        .await;
    assert_eq!(rest(&mut far).await.unwrap(), "");
    let mut moved = get2(&sender).await.unwrap().into_body();
    assert_eq!(moved.data().await.unwrap().unwrap(), "other");
}

#[tokio::test]
async fn a_proxy_keeps_a_connection_only_between_the_steps_of_a_login() {
    let mut site = Site::start().await;
    for (host, last) in [
        ("X-Forwarded-For: 192.0.2.1\r\nHost", OK),
        ("Host", CHALLENGE),
    ] {
        let login = LOGIN.replace("Host", host);
        let (mut proxy, mut far, _) = site.begin(&login).await;
        send(&mut far, &CHALLENGE.replace("nTLM", "nTLM token")).await;
        body(&mut proxy).await;
        send(&mut proxy, &GET.replace("Host", host)).await;
        let (mut other, _) = site.request().await;
        send(&mut other, CHALLENGE).await;
        body(&mut proxy).await;
        // The application may refuse a user whose login has succeeded.
        step(&mut proxy, &mut far, &login, last).await;
        assert_eq!(rest(&mut far).await.unwrap(), "");
        site.edit_route(trust_loopback).await;
    }
}
