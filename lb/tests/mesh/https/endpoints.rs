//! Endpoints that fail or drain, and a balancer that ends.

use swarmlet_lb::{Event, status::EndpointCondition};

use super::*;
use crate::support::{Refusing, draining, event};
use crate::waiting::until_waiting;

#[tokio::test]
async fn requests_take_turns_on_kept_connections() {
    let mut site = Site::start().await;
    let (a, b) = (web("a").await, web("b").await);
    site.set_endpoints(vec![ready("a", a.address), ready("b", b.address)])
        .await;
    let mut near = site.http1().await;
    let mut answers = String::new();
    for _ in 0..7 {
        answers += &get(&mut near, "a.test").await;
    }
    assert_has(&answers, "ababab");
    assert_eq!((a.accepted(), b.accepted()), (1, 1));
}

#[tokio::test]
async fn failed_connects_are_retried_or_explained() {
    let mut site = Site::start().await;
    let (a, refusing) = (web("a").await, Refusing::new());
    let dead = ready("dead", refusing.address);
    site.set_endpoints(vec![ready("a", a.address), dead.clone()])
        .await;
    let mut near = site.http1().await;
    for _ in 0..4 {
        assert_eq!(get(&mut near, "a.test").await, "a");
    }
    assert_eq!(
        site.mesh.condition(site.port, "dead").await,
        EndpointCondition::Ejected
    );
    for (endpoints, page) in [
        (
            vec![dead],
            "502 Bad Gateway\nswarmlet: cannot connect to the service (connection refused)",
        ),
        (
            vec![],
            "503 Service Unavailable\nswarmlet: the service has no ready endpoint",
        ),
    ] {
        site.set_endpoints(endpoints).await;
        assert_has(&get(&mut site.http1().await, "a.test").await, page);
    }
    assert_eq!(site.mesh.listener(site.port).await.unserved, 2);
}

#[tokio::test]
async fn only_a_safe_request_is_repeated_after_a_stale_connection() {
    let mut site = Site::start().await;
    let (mut near, mut far, _) = site.begin(GET).await;
    answer(&mut far, &mut near).await;
    send(&mut near, GET).await;
    let first = head(&mut far).await;
    drop(far);
    let (mut far, second) = site.request().await;
    assert_eq!(first, second);
    answer(&mut far, &mut near).await;

    // That endpoint is no longer trusted to keep connections open.
    let mut site = Site::start().await;
    let (mut near, mut far, _) = site.begin(GET).await;
    for request in [GET, &GET.replace("GET", "POST")] {
        answer(&mut far, &mut near).await;
        send(&mut near, request).await;
        head(&mut far).await;
    }
    drop(far);
    assert_has(&body(&mut near).await, "502");
}

#[tokio::test]
async fn a_drain_waits_for_requests_and_not_for_connections() {
    let mut site = Site::start().await;
    let mut events = site.mesh.events().await;
    let (mut near, mut far, _) = site.begin(GET).await;
    let (mut idle_near, mut idle_far, _) = site.begin(GET).await;
    answer(&mut idle_far, &mut idle_near).await;
    let b = web("b").await;
    site.set_endpoints(vec![
        draining("a", site.backend.address),
        ready("b", b.address),
    ])
    .await;
    assert_eq!(rest(&mut idle_far).await.unwrap(), "");
    assert_eq!(get(&mut idle_near, "a.test").await, "b");
    assert_eq!(
        site.mesh.client.summary().await.unwrap().leaving[0].active,
        1
    );
    answer(&mut far, &mut near).await;
    assert_eq!(rest(&mut far).await.unwrap(), "");
    event(&mut events, |event| matches!(event, Event::Drained { .. })).await;
    assert_eq!(get(&mut near, "a.test").await, "b");
}

#[tokio::test]
async fn a_shutdown_ends_connections_after_their_responses() {
    let mut site = Site::start().await;
    let mut events = site.mesh.events().await;
    let sender = site.http2().await;
    let response = get2(&sender);
    let (mut far2, _) = site.request().await;
    let (mut near, mut far, _) = site.begin(GET).await;
    answer(&mut far, &mut near).await;
    site.mesh.client.shutdown().await.unwrap();
    event(&mut events, |event| *event == Event::ShuttingDown).await;

    send(&mut near, GET).await;
    send(&mut site.request().await.0, OK).await;
    let last = rest(&mut near).await.unwrap();
    assert_has(&last, "200 OK");
    assert_has(&last, "Connection: close");
    drop(near);
    send(&mut far2, OK).await;
    assert_eq!(soon("the response", response).await.unwrap().status(), 200);
    soon("the end", site.mesh.task).await.unwrap().unwrap();
}

#[tokio::test]
async fn the_deadline_of_a_shutdown_resets_requests() {
    let mut site = Site::start_with(|config| config.drain_timeout /= 1000).await;
    let (mut near, mut far, _) = site.begin(GET).await;
    site.mesh.stop().await;
    assert_eq!(rest(&mut near).await, Err(io::ErrorKind::ConnectionReset));
    assert_eq!(rest(&mut far).await, Err(io::ErrorKind::ConnectionReset));
}

#[tokio::test]
async fn requests_wait_for_a_successor_until_none_is_expected() {
    let mut site = Site::start().await;
    let (a, refusing) = (web("a").await, Refusing::new());
    site.table.listeners[0].expects_endpoint = true;
    for gap in [vec![], vec![ready("dead", refusing.address)]] {
        site.set_endpoints(gap).await;
        let (mut near, mut leaving) = (site.http1().await, site.http1().await);
        send(&mut near, GET).await;
        send(&mut leaving, GET).await;
        let response = get2(&site.http2().await);
        until_waiting(&mut site.mesh, site.port, 3).await;
        drop(leaving);
        until_waiting(&mut site.mesh, site.port, 2).await;
        site.set_endpoints(vec![ready("a", a.address)]).await;
        assert_eq!(body(&mut near).await, "a");
        assert_eq!(soon("the response", response).await.unwrap().status(), 200);
        assert_eq!(site.mesh.listener(site.port).await.waiting, 0);
    }
    site.set_endpoints(vec![]).await;
    let mut near = site.http1().await;
    send(&mut near, GET).await;
    until_waiting(&mut site.mesh, site.port, 1).await;
    site.table.listeners[0].expects_endpoint = false;
    site.apply().await;
    assert_has(&body(&mut near).await, "503");
}

#[tokio::test]
async fn a_raw_client_waits_for_a_successor() {
    let mut site = Site::start().await;
    site.make_raw().await;
    site.table.listeners[0].expects_endpoint = true;
    site.set_endpoints(vec![]).await;
    let mut near = site.http1().await;
    send(&mut near, GET).await;
    until_waiting(&mut site.mesh, site.port, 1).await;
    site.set_endpoints(vec![ready("a", site.backend.address)])
        .await;
    assert_eq!(site.request().await.1, GET);
    assert_eq!(site.mesh.listener(site.port).await.waiting, 0);
}
