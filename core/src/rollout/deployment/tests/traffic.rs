//! What clients see during a deployment: who has a route, and whether a task serves it.

use super::gates::{after, with_step};
use super::*;
use crate::endpoints::{self, EndpointState};
use crate::model::{UpdateOrder, UpdateStrategy};
use crate::testing::volume;

/// A service with a route on port 80, given as `HOST,HOST/PATH`.
fn routed(name: &str, image: &str, route: &str) -> ServiceSpec {
    let (hosts, path) = route.split_at(route.find('/').unwrap());
    let mut port = ingress(80, 80);
    let route = port.options.route.get_or_insert_default();
    route.hosts = hosts.split_terminator(',').map(str::to_owned).collect();
    path.trim_end_matches('/').clone_into(&mut route.path);
    ServiceSpec {
        ports: vec![port],
        ..service(name, image)
    }
}

impl Shop {
    fn routes(&self) -> String {
        let listeners = endpoints::derive(&self.world.state).listeners;
        let mut lines = Vec::from_iter(listeners.iter().map(|it| {
            let works = it
                .endpoints
                .iter()
                .any(|it| it.state == EndpointState::Ready);
            let (names, path) = (it.options.names().join(","), it.options.prefix());
            format!(
                "{names}{path}/ {}{}",
                it.service_name,
                if works { "" } else { " down" }
            )
        }));
        lines.sort();
        lines.join("; ")
    }

    /// The routes of the next half minute, without repetitions.
    fn watch(&mut self) -> Vec<String> {
        let mut seen = vec![self.routes()];
        for _ in 0..30 {
            self.tick();
            seen.push(self.routes());
        }
        seen.dedup();
        seen
    }

    /// `stack deploy --prune`
    #[track_caller]
    fn check(&mut self, specs: &[ServiceSpec], expected: &[&str]) {
        let old = self.world.state.services_of(STACK);
        let pruned = old.filter(|old| specs.iter().all(|it| it.name != old.spec.name));
        let mut changes =
            Vec::from_iter(pruned.map(|it| StackChange::RemoveService(it.id.clone())));
        changes.extend(specs.iter().map(|spec| self.put(spec.clone())));
        self.start(changes, None).unwrap();
        assert_eq!(self.watch(), expected);
    }

    fn check_rollback(&mut self, expected: &[&str]) {
        let target = target(&self.world.state, STACK, None).unwrap();
        let changes = rollback(&self.world.state, target, &mut self.random);
        self.start(changes, Some(target.number)).unwrap();
        assert_eq!(self.watch(), expected);
    }
}

fn serving(spec: ServiceSpec) -> Shop {
    let mut shop = Shop::new();
    shop.deploy(&[spec]);
    shop
}

#[test]
fn a_new_route_takes_requests_once_it_is_ready_and_then_keeps_them() {
    let web = || routed("web", "v1", "/");
    let mut shop = serving(web());
    shop.check(&[web(), routed("api", "broken", "/api")], &["/ web"]);
    shop.check(
        &[web(), routed("api", "v1", "/api")],
        &["/ web", "/ web; /api/ api"],
    );
    shop.edit("api", |it| it.mode = it.mode.scaled(0).unwrap());
    shop.run();
    assert_eq!(shop.routes(), "/ web; /api/ api down");
}

#[test]
fn a_renamed_service_serves_until_its_heir_does() {
    let mut shop = serving(routed("web", "v1", "/"));
    shop.check(&[routed("site", "broken", "/")], &["/ web"]);
    shop.edit("web", |it| it.mode = it.mode.scaled(2).unwrap());
    shop.check_rollback(&["/ web"]);
    shop.check(&[routed("site", "v1", "/")], &["/ web", "/ site"]);
    assert_eq!(shop.images(), ["site v1"]);
    shop.check_rollback(&["/ site", "/ web"]);
    assert_eq!(shop.images(), ["web v1"]);
}

#[test]
fn a_pruned_service_serves_until_the_wider_route_has_its_new_version() {
    let mut shop = Shop::new();
    shop.deploy(&[routed("web", "v1", "/"), routed("api", "v1", "/api")]);
    shop.check(&[routed("web", "broken", "/")], &["/ web; /api/ api"]);
    shop.check(&[routed("web", "v2", "/")], &["/ web; /api/ api", "/ web"]);
}

#[test]
fn an_owner_goes_first_if_its_heir_needs_its_data_or_its_place() {
    let edits: [fn(&mut ServiceSpec); 2] = [
        |it| it.task.containers[0].mounts = vec![volume("data")],
        |it| {
            it.task.resources.reservations.nano_cpus =
                crate::testing::node(1).description.resources.nano_cpus
        },
    ];
    for edit in edits {
        let (mut old, mut new) = (published("db", 80), published("store", 80));
        edit(&mut old);
        edit(&mut new);
        let mut shop = serving(old);
        let changes = vec![
            StackChange::RemoveService(shop.named("db").id),
            shop.put(new),
        ];
        shop.start(changes, None).unwrap();
        assert!(
            shop.watch()
                .ends_with(&["/ store down", "/ store"].map(str::to_owned))
        );
        assert_eq!(shop.history()[1], "2 succeeded");
    }
}

#[test]
fn a_proxy_takes_the_port_of_its_dependency_without_a_gap() {
    let mut shop = serving(published("web", 80));
    shop.check(
        &[service("web", "v1"), after("web", published("proxy", 80))],
        &["/ web", "/ proxy"],
    );
    assert_eq!(shop.history()[1], "2 succeeded");
}

#[test]
fn one_of_two_names_moves() {
    let mut shop = serving(routed("web", "v1", "a,b/"));
    shop.check(
        &[routed("web", "v1", "a/"), routed("api", "v1", "b/")],
        &["a,b/ web", "a/ web; b/ api"],
    );
}

#[test]
fn the_old_name_stays_while_the_step_fails() {
    let mut shop = serving(routed("web", "v1", "old/"));
    let moved = |image| {
        let mut web = with_step(routed("web", image, "new/"));
        web.ports[0].target = 81;
        [web]
    };
    shop.check(&moved("broken"), &["new/ web down; old/ web"]);
    shop.check(
        &moved("v2"),
        &["new/ web down; old/ web", "new/ web; old/ web", "new/ web"],
    );
}

#[test]
fn a_port_that_is_removed_or_made_private_closes_at_once() {
    let mut shop = serving(published("web", 80));
    shop.edit("web", |it| {
        it.ports[0].target = 81;
        it.ports[0].address = Some([127, 0, 0, 1].into());
    });
    let listeners = endpoints::derive(&shop.world.state).listeners;
    assert!(matches!(&listeners[..], [only] if only.listen.ip.is_some()));
    shop.check(&[service("web", "broken")], &[""]);
}

#[test]
fn a_new_service_with_a_route_survives_a_version_that_crashes() {
    let mut shop = serving(routed("web", "v1", "/"));
    shop.check(&[routed("web", "v2", "/")], &["/ web"]);
    shop.check(&[routed("web", "broken", "/")], &["/ web"]);
    assert!(shop.reason(3).starts_with("service update paused"));
}

#[test]
fn data_a_stated_order_a_docker_client_or_a_full_node_mean_stop_first() {
    let edits: [fn(&mut ServiceSpec); 4] = [
        |it| it.task.containers[0].mounts = vec![volume("data")],
        |it| it.update.order = Some(UpdateOrder::StopFirst),
        |it| it.docker_form = "{}".to_owned(),
        |it| {
            it.task.resources.reservations.nano_cpus =
                crate::testing::node(1).description.resources.nano_cpus
        },
    ];
    for edit in edits {
        let [mut first, mut second] = ["v1", "v2"].map(|image| routed("web", image, "/"));
        first.task.resources.reservations.nano_cpus = 1;
        edit(&mut second);
        serving(first).check(&[second], &["/ web", "/ web down", "/ web"]);
    }
    // An existing service keeps its order.
    serving(published("web", 80)).check(
        &[routed("web", "v2", "/")],
        &["/ web", "/ web down", "/ web"],
    );
}

#[test]
fn a_blue_green_service_goes_back_without_a_gap() {
    let mut web = published("web", 80);
    let mut shop = serving(web.clone());
    web.release.strategy = Some(UpdateStrategy::BlueGreen);
    web.release.bake = Some(Duration::from_secs(5));
    web.task.containers[0].image = "v2".to_owned();
    shop.check(&[web.clone()], &["/ web"]);
    shop.check_rollback(&["/ web"]);
    shop.check(&[web], &["/ web"]);
    shop.undo("web");
    assert_eq!(
        (shop.watch(), shop.images()),
        (vec!["/ web".to_owned()], vec!["web v1".to_owned()])
    );
}
