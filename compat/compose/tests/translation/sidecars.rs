//! `network_mode: service:X`.

use swarmlet_compose::{Errors, Source, Stack, stack};
use swarmlet_core::model::Sidecar;

fn load(services: &[&str]) -> Result<Stack, Errors> {
    let text = format!("services:\n  {}\n", services.join("\n  "));
    let source = Source {
        directory: "/shop".into(),
        ..Source::default()
    };
    stack(&source, &|path| match path.to_str() {
        Some("/shop/compose.yaml") => Ok(text.clone().into_bytes().into()),
        _ => Err(std::io::ErrorKind::NotFound.into()),
    })
}

fn sidecars(stack: &Stack) -> Vec<&Sidecar> {
    let services = stack.services.iter();
    services.flat_map(|one| one.spec.task.sidecars()).collect()
}

const APP: &str = "app: {image: app}";

#[test]
fn a_sidecar_joins_the_task_with_its_resources_constraints_and_dependencies() {
    let stack = load(&[
        "client: {image: client, depends_on: [proxy]}",
        "proxy: {image: nginx, network_mode: 'service:app', mem_reservation: 8m, depends_on: [app, db], \
         deploy: {replicas: 5, placement: {constraints: [node.role == worker]}}}",
        "app: {image: app, mem_reservation: 16m, ports: ['80:80'], scale: 2}",
        "db: {image: db}",
    ]);
    let stack = stack.unwrap();
    let services = stack.services.iter().map(|one| {
        let others = one.spec.depends_on.iter().map(|it| it.service.as_str());
        format!("{} {}", one.spec.name, others.collect::<String>())
    });
    let expected = ["shop_db ", "shop_app shop_db", "shop_client shop_app"];
    assert_eq!(services.collect::<Vec<_>>(), expected);
    let app = &stack.services[1].spec;
    assert_eq!(
        Vec::from_iter(app.container_names()),
        ["shop_app", "shop_proxy"]
    );
    assert_eq!(app.task.reservations().memory_bytes, 24 << 20);
    assert_eq!(app.task.placement.constraints.len(), 1);
    assert_eq!(app.mode.replicas(), Some(2));
    assert!(sidecars(&stack)[0].after.is_empty());
    let [warning] = &stack.warnings[..] else {
        panic!("{:?}", stack.warnings);
    };
    assert!(
        warning.to_string().contains("a sidecar takes this setting"),
        "{warning}"
    );
}

#[test]
fn only_dependencies_order_the_sidecars() {
    let first = "a: {image: a, network_mode: 'service:b', depends_on: {b: {condition: service_completed_successfully}}}";
    let second = "b: {image: b, network_mode: 'service:app'}";
    let third = "c: {image: c, network_mode: 'service:app', restart: 'no'}";
    let stack = load(&[first, second, third, APP]).unwrap();
    let found = sidecars(&stack).into_iter();
    let found: Vec<_> = found.map(|it| (&*it.name, it.may_complete)).collect();
    assert_eq!(
        found,
        [("shop_b", true), ("shop_a", false), ("shop_c", true)]
    );
    let reordered = load(&[APP, third, second, first]).unwrap();
    assert_eq!(stack.services[0].spec, reordered.services[0].spec);
}

#[test]
fn a_sidecar_keeps_its_build() {
    let stack = load(&[APP, "proxy: {build: ., network_mode: 'service:app'}"]).unwrap();
    let builds: Vec<bool> = stack.parts().map(|one| one.build.is_some()).collect();
    assert_eq!(builds, [false, true]);
}

#[test]
fn each_mistake_has_one_error_at_its_key() {
    let check = |services: &[&str], expected: &str| {
        let errors = load(services).unwrap_err().to_string();
        assert!(errors.contains(expected), "{errors}");
        assert_eq!(errors.lines().count(), 1, "{errors}");
    };
    let proxy =
        |more: &str| format!("proxy: {{image: nginx, network_mode: 'service:app', {more}}}");
    for (key, value) in [
        ("ports", "['80:80']"),
        ("hostname", "x"),
        ("dns", "10.0.0.1"),
    ] {
        let expected =
            format!("services.proxy.{key}: the service is a sidecar in the tasks of app");
        check(&[APP, &proxy(&format!("{key}: {value}"))], &expected);
    }
    let plain = proxy("init: true");
    check(&[&plain], "network_mode: service app is not defined");
    check(&[&plain, "app: {image: app, profiles: [x]}"], "not active");
    check(
        &["app: {image: app, network_mode: 'service:app'}"],
        "in a cycle",
    );
    check(
        &[&plain, "app: {image: app, depends_on: [proxy]}"],
        "shop_proxy needs the network of this service",
    );
    check(
        &[
            APP,
            &proxy("depends_on: [db]"),
            "db: {image: db, depends_on: [app]}",
        ],
        "services wait for each other: app → db → app",
    );
    let completed = "{condition: service_completed_successfully}";
    let waiting = format!("db: {{image: db, depends_on: {{proxy: {completed}}}}}");
    check(&[APP, &plain, &waiting], "does not complete separately");
    check(
        &[APP, &proxy(&format!("depends_on: {{app: {completed}}}"))],
        "sidecar shop_proxy: it waits for the completion of shop_app",
    );
}

#[test]
fn a_container_name_stands_for_its_service() {
    let vpn = "vpn: {image: vpn, container_name: tunnel, volumes: ['/etc/vpn:/keys']}";
    let app = "app: {image: app, network_mode: 'container:tunnel', volumes_from: ['container:tunnel:ro']}";
    let stack = load(&[app, vpn]).unwrap();
    let spec = &stack.services[0].spec;
    assert_eq!(
        Vec::from_iter(spec.container_names()),
        ["shop_vpn", "shop_app"]
    );
    let mount = &spec.task.containers[1].mounts[0];
    assert_eq!((mount.source.as_str(), mount.read_only), ("/etc/vpn", true));

    let errors = load(&[app, vpn, "other: {image: vpn, container_name: tunnel}"]).unwrap_err();
    assert!(
        errors
            .to_string()
            .contains("tunnel is not the container_name of exactly one service")
    );
}
