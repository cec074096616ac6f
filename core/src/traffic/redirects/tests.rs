//! Routes of several services: conflicts, edits, and port 80.

use super::*;
use crate::endpoints;
use crate::model::PortRoute;
use crate::testing::{World, ingress, spec};

/// `NAME/PATH` on port 80, or on port 443 with TLS. Both parts can be empty.
fn route(published: u16, written: &str) -> PortSpec {
    let (name, path) = written.split_at(written.find('/').unwrap_or(written.len()));
    let mut port = ingress(published, 8080);
    let mut route = PortRoute {
        hosts: Vec::from_iter((!name.is_empty()).then(|| name.to_owned())),
        path: path.to_owned(),
        ..PortRoute::default()
    };
    if published == 443 {
        port.options.tls.get_or_insert_default().names = std::mem::take(&mut route.hosts);
    }
    port.options.route = Some(route);
    port
}

fn service(name: &str, port: PortSpec) -> ServiceSpec {
    let mut spec = spec(name, 1);
    spec.ports = vec![port];
    spec.normalize();
    spec
}

#[test]
fn only_the_same_name_with_the_same_path_conflicts() {
    let mut raw = route(443, "a.example");
    raw.options.tls.as_mut().unwrap().raw = true;
    let mut own = route(443, "a.example/own");
    own.options.tls.as_mut().unwrap().secret = Some("own".to_owned());
    let mut tls_on_80 = route(443, "b.example");
    tls_on_80.published = 80;
    for (one, other, expected) in [
        (route(443, "a.example"), route(443, "a.example/a"), false),
        (route(443, "a.example/a"), route(443, "a.example/a/"), true),
        (route(443, "a.example/a"), route(443, "b.example/a"), false),
        (route(443, "a.example/a"), raw, true),
        (route(443, "a.example/a"), own, true),
        (route(80, "a.example"), route(80, "*.example"), false),
        (route(80, "a.example"), route(80, "a.example/"), true),
        (route(80, "a.example/a"), route(80, "/a"), false),
        (route(80, "/a"), route(80, "/a"), true),
        (route(80, "/a"), route(81, "/a"), false),
        (route(80, "/a"), ingress(80, 80), true),
        (route(80, "a.example"), tls_on_80, true),
    ] {
        let found = (one.excludes(&other), other.excludes(&one));
        assert_eq!(found, (expected, expected), "{one:?} and {other:?}");
    }
}

#[test]
fn a_route_for_all_paths_changes_nothing_on_a_port_with_tls() {
    let options = |port| service("web", port).ports.remove(0).options;
    assert_eq!(options(route(443, "a.example/")).route, None);
    assert_eq!(options(route(80, "/")).route, Some(PortRoute::default()));
}

#[test]
fn routes_share_port_80_with_redirects_and_other_uses_are_reported_once() {
    let mut world = World::new(1);
    world.create(1, service("shop", route(443, "shop.example")));
    let routed = service("web", route(80, "web.example"));
    assert_eq!(warning(&world.state, &routed), None);
    world.create(2, routed);
    assert!(endpoints::derive(&world.state).https.redirect.is_some());

    let plain = service("web", ingress(80, 8080));
    let found = warning(&world.state, &plain).unwrap();
    assert!(found.starts_with("service web gets all requests on port 80, so http://shop.example"));
    world.update(2, |web| web.ports.clone_from(&plain.ports));
    assert_eq!(endpoints::derive(&world.state).https.redirect, None);
    assert_eq!(warning(&world.state, &plain), None);
    let late = service("blog", route(443, "blog.example"));
    let found = warning(&world.state, &late).unwrap();
    assert!(found.contains("http://blog.example"), "{found}");
}

#[test]
fn a_stack_is_warned_only_if_no_single_service_is() {
    let shop = service("shop", route(443, "shop.example"));
    let web = service("web", ingress(80, 8080));
    assert!(of_stack(&[], &[&shop, &web]).is_some());
    assert_eq!(of_stack(&[&shop], &[&shop, &web]), None);
    assert_eq!(of_stack(&[], &[&shop]), None);
}
