//! Guards and redirects.

use swarmlet_lb::table::{Credential, Redirect};

use super::{routes::plain, *};

const ANN: &str = "Authorization: basic YW5uOm9uZQ==";

fn ask_for_password(route: &mut Route) {
    route.basic_auth = Some(vec![Credential::new(b"ann:one")]);
}

#[tokio::test]
async fn a_guard_covers_each_route_and_spelling_of_its_name() {
    let (mut site, open) = (Site::start().await, web("open").await);
    for guarded in ["a.test", "*.test", ""] {
        site.table.listeners = [guarded, "a.test/api", "b.test"]
            .map(|it| plain(site.port, it, open.address))
            .into();
        site.edit_route(ask_for_password).await;
        for url in [
            "a.test/",
            "A.TEST.:80/api",
            "a.test//api",
            "a.test/x/%2e%2e/api",
            "a.test/.well-known/acme-challenge/x",
        ] {
            for wrong in [
                "A: b",
                "Authorization: Basic YW5uOm9u",
                "Authorization: Bearer YW5uOm9uZQ==",
                "Authorization: Basic",
            ] {
                let refused = fetch(site.tcp().await, url, &[wrong]).await;
                assert_has(&refused, "1.1 401");
                assert_has(&refused, "Authenticate: Basic realm");
            }
            assert_has(&fetch(site.tcp().await, url, &[ANN]).await, "open");
        }
        assert_has(&fetch(site.tcp().await, "b.test/", &[]).await, "open");
    }
    site.edit_route(|it| it.basic_auth = Some(Vec::new())).await;
    assert_has(&fetch(site.tcp().await, "a.test/", &[ANN]).await, "1.1 401");
}

#[tokio::test]
async fn a_guard_keeps_its_password_and_lets_challenges_pass() {
    let mut site = Site::start().await;
    site.table.challenges = vec![site.issue("a.test")];
    site.edit_route(ask_for_password).await;
    assert_eq!(get2(&site.http2().await).await.unwrap().status(), 401);
    let (.., received) = site
        .begin(&GET.replace("Host", &format!("{ANN}\r\nHost")))
        .await;
    assert!(!received.contains("Authorization"), "{received}");
    site.edit_route(|it| it.allow = Some(Vec::new())).await;
    let challenged = site.connect("a.test", "acme-tls/1").await.unwrap();
    assert_eq!(
        challenged.get_ref().1.alpn_protocol().unwrap(),
        b"acme-tls/1"
    );
}

#[tokio::test]
async fn only_a_trusted_proxy_can_name_an_allowed_client() {
    let (mut site, open) = (Site::start().await, web("open").await);
    site.table.listeners = vec![plain(site.port, "", open.address)];
    site.edit_route(|it| it.allow = Some(vec!["192.0.2.1".parse().unwrap()]))
        .await;
    for (way, expected) in [
        ("192.0.2.1", "1.1 403"),
        ("192.0.2.1", "open"),
        ("192.0.2.1, 192.0.2.2", "1.1 403"),
        ("192.0.2.1, x", "1.1 403"),
    ] {
        let header = format!("X-Forwarded-For: {way}");
        assert_has(
            &fetch(site.tcp().await, "a.test/", &[&header]).await,
            expected,
        );
        site.edit_route(trust_loopback).await;
    }
}

#[tokio::test]
async fn redirects_do_not_loop_behind_a_trusted_proxy() {
    let (mut site, open, port) = (Site::start().await, web("open").await, own_port());
    site.table.redirects.push(Redirect {
        listen: port.into(),
        to: site.port.into(),
    });
    site.table.listeners[0]
        .tls
        .as_mut()
        .unwrap()
        .names
        .push("www.a.test".to_owned());
    site.set_endpoints(vec![ready("a", open.address)]).await;
    let ask = async |url, headers: &[&str]| {
        fetch(
            TcpStream::connect((own_ip(), port)).await.unwrap(),
            url,
            headers,
        )
        .await
    };
    let secure = "X-Forwarded-Proto: https";
    assert_has(&ask("a.test/", &[secure]).await, "1.1 308");
    site.edit_route(|it| {
        trust_loopback(it);
        ask_for_password(it);
        it.redirect_to = Some("www.a.test".to_owned());
    })
    .await;
    assert_has(
        &ask("www.a.test/", &["X-Forwarded-Proto: http"]).await,
        "1.1 308",
    );
    assert_has(
        &ask("a.test/x?y", &[secure]).await,
        "Location: https://www.a.test/x?y\r",
    );
    assert_has(&ask("www.a.test/", &[secure]).await, "1.1 401");
    assert_has(&ask("WWW.a.test/", &[secure, ANN]).await, "open");
}

#[tokio::test]
async fn redirects_stay_below_a_stripped_prefix() {
    let mut site = Site::start().await;
    site.edit_route(|it| (it.path, it.strip_path) = ("/app".to_owned(), true))
        .await;
    let page = fetch(
        site.http1().await,
        "a.test/app?x",
        &["Accept: text/html,*/*"],
    )
    .await;
    assert_has(&page, "Location: /app/?x\r");
    let (mut near, mut far, _) = site.begin(&GET.replace("/ ", "/app ")).await;
    send(
        &mut far,
        "HTTP/1.1 302 Found\r\nLocation: /login\r\nContent-Length: 0\r\n\r\n",
    )
    .await;
    assert_has(&head(&mut near).await, "Location: /app/login\r");
}

#[tokio::test]
async fn only_guarded_responses_are_kept_from_shared_caches() {
    let own = "Cache-Control: Public, max-age=60, private=\"a, b\"\r\nCache-Control: s-maxage=9, immutable\r\n\
               CDN-Cache-Control: max-age=9\r\nSurrogate-Control: max-age=9\r\n";
    let by_network: fn(&mut Route) = |it| it.allow = Some(vec!["127.0.0.0/8".parse().unwrap()]);
    let private = "Cache-Control: private, max-age=60, immutable\r\n";
    for (guard, sent, expected) in [
        (by_network, own, private),
        (ask_for_password, "", "Cache-Control: private\r\n"),
        (|_| {}, own, own),
    ] {
        let mut site = Site::start().await;
        site.edit_route(guard).await;
        let request = GET.replace("Host", &format!("{ANN}\r\nHost"));
        let (mut near, mut far, _) = site.begin(&request).await;
        send(&mut far, &format!("HTTP/1.1 204 No Content\r\n{sent}\r\n")).await;
        let received = head(&mut near).await.to_lowercase();
        let lines = received.split_inclusive('\n');
        let found = String::from_iter(lines.filter(|line| line.contains("-control")));
        assert_eq!(found, expected.to_lowercase());
    }
}

#[tokio::test]
async fn only_the_token_of_an_open_order_passes_redirects_and_guards() {
    let (mut site, port) = (Site::start().await, own_port());
    site.table.redirects = vec![Redirect {
        listen: port.into(),
        to: site.port.into(),
    }];
    site.table
        .http_challenges
        .insert("a.test".to_owned(), "token.key".to_owned());
    site.edit_route(ask_for_password).await;
    let plain = async |url: &str| {
        fetch(
            TcpStream::connect((own_ip(), port)).await.unwrap(),
            url,
            &[],
        )
        .await
    };
    let url = "A.test:80/.well-known/acme-challenge/token";
    assert!(plain(url).await.ends_with("\r\n\r\ntoken.key"));
    assert!(
        fetch(site.http1().await, url, &[])
            .await
            .ends_with("\r\n\r\ntoken.key")
    );
    assert_has(&plain(&url.replace("A.", "b.")).await, "1.1 404");
    for other in ["", "toke", "token.key", "token/", "token/../../../admin"]
        .map(|token| url.replace("token", token))
    {
        assert_has(&plain(&other).await, "1.1 308");
        assert_has(&fetch(site.http1().await, &other, &[]).await, "1.1 401");
    }
    site.table.http_challenges.clear();
    site.apply().await;
    assert_has(&plain(url).await, "1.1 308");
}
