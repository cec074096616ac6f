//! Clients that stay on one endpoint.

use std::collections::BTreeSet;

use swarmlet_lb::table::{EndpointState, Policy, Split};

use super::{routes::plain, *};
use crate::support::until;

#[derive(Default)]
struct Browser {
    cookie: String,
}

impl Browser {
    /// The name of the endpoint that answers.
    async fn visit(&mut self, site: &Site) -> char {
        let header = format!("Cookie: other=1; {}", self.cookie);
        let response = fetch(site.tcp().await, "a.test/", &[&header]).await;
        assert_eq!(
            response.contains("Set-Cookie"),
            response.contains("Cache-Control: private")
        );
        if let Some((_, set)) = response.split_once("Set-Cookie: ") {
            let set = set.split(';').next().unwrap();
            assert_ne!(set, self.cookie);
            set.clone_into(&mut self.cookie);
        }
        response.chars().last().unwrap()
    }
}

async fn sticky(endpoints: &[Endpoint]) -> Site {
    let mut site = Site::start().await;
    site.table.listeners = vec![Listener {
        endpoints: endpoints.to_vec(),
        service: "web".to_owned(),
        ..plain(site.port, "", site.backend.address)
    }];
    site.edit_route(|route| route.cookie = true).await;
    site
}

#[tokio::test]
async fn a_client_keeps_its_endpoint_on_each_balancer_until_that_drains_or_refuses() {
    let (a, b) = (web("a").await, web("b").await);
    let both = [ready("a", a.address), ready("b", b.address)];
    let (first, mut second) = (sticky(&both[..1]).await, sticky(&both).await);
    let draining = Endpoint {
        state: EndpointState::Draining,
        ..both[0].clone()
    };
    for gone in [draining, ready("a", (own_ip(), own_port()).into())] {
        let mut browser = Browser::default();
        for site in [&first, &second, &second] {
            assert_eq!(browser.visit(site).await, 'a');
        }
        // Another digest would move every client during an upgrade.
        assert_has(&browser.cookie, "=ca978112ca1bbdca");
        for endpoint in [gone, both[0].clone(), both[0].clone()] {
            second.set_endpoints(vec![endpoint, both[1].clone()]).await;
            assert_eq!(browser.visit(&second).await, 'b');
        }
    }
}

#[tokio::test]
async fn an_upgrade_gets_the_cookie_next_to_those_of_the_application() {
    let mut site = Site::start().await;
    site.edit_route(|route| route.cookie = true).await;
    let upgrade = "Connection: upgrade\r\nUpgrade: websocket\r\n";
    let (mut near, mut far, _) = site
        .begin(&GET.replace("Host", &format!("{upgrade}Host")))
        .await;
    send(
        &mut far,
        &format!("HTTP/1.1 101 OK\r\n{upgrade}Set-Cookie: own=1\r\n\r\n"),
    )
    .await;
    let head = head(&mut near).await;
    assert_has(&head, "own=1");
    assert_has(&head, "; Path=/; HttpOnly; SameSite=None; Secure");
}

#[tokio::test]
async fn a_canary_draws_each_browser_once_and_counts_only_those() {
    let old = web("o").await;
    let new = Backend::start(|mut stream| async move {
        head(&mut stream).await;
        send(
            &mut stream,
            "HTTP/1.0 500 Error\r\nContent-Length: 1\r\n\r\nn",
        )
        .await;
    })
    .await;
    let mut site = sticky(&[ready("o", old.address)]).await;
    let mut browsers: Vec<Browser> = (0..41).map(|_| Browser::default()).collect();
    browsers[0].visit(&site).await;
    site.table.splits.push(Split {
        id: "web".to_owned(),
        round: 7,
        percent: 50,
        is_timed: false,
        new: vec!["n".to_owned()],
        old: vec!["o".to_owned()],
    });
    site.set_endpoints(vec![ready("o", old.address), ready("n", new.address)])
        .await;
    for browser in &mut browsers {
        assert_eq!(browser.visit(&site).await, browser.visit(&site).await);
    }
    until("the requests of 40 browsers", async || {
        let split = site.mesh.client.summary().await.unwrap().splits.remove(0);
        let are_pairs = split.new.cohorts.iter().all(|(_, it)| it.errors % 2 == 0);
        are_pairs
            && (
                split.new.errors + split.old.requests,
                split.new.cohorts.len(),
            ) == (80, 3)
    })
    .await;
    site.table.splits[0].percent = 0;
    site.apply().await;
    for browser in &mut browsers {
        assert_eq!(browser.visit(&site).await, 'o');
    }
}

#[tokio::test]
async fn source_hash_uses_the_address_from_a_trusted_proxy() {
    let (a, b) = (web("a").await, web("b").await);
    let mut site = sticky(&[ready("a", a.address), ready("b", b.address)]).await;
    site.table.listeners[0].policy = Policy::SourceHash;
    site.edit_route(|route| route.cookie = false).await;
    for expected in [1, 2] {
        let mut seen = BTreeSet::new();
        for client in 0..20 {
            let header = format!("X-Forwarded-For: 192.0.2.{client}");
            let ask = async || fetch(site.tcp().await, "a.test/", &[&header]).await.pop();
            let first = ask().await;
            assert_eq!(ask().await, first);
            seen.insert(first);
        }
        assert_eq!(seen.len(), expected);
        site.edit_route(trust_loopback).await;
    }
}
