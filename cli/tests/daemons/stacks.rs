//! Stacks and the settings that users make by hand.

use std::fs;

use crate::cluster::{Cluster, wait_until};

#[test]
fn a_deployment_warns_of_changes_by_hand_and_not_of_changes_of_the_file() {
    let cluster = Cluster::new(1);
    cluster.init(0);
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("compose.yaml").display().to_string();
    let write = |keys: &str| {
        let service = format!("image: /bin/sleep, command: ['600'], network_mode: host, {keys}");
        fs::write(&path, format!("services: {{web: {{{service}}}}}")).unwrap();
    };
    let line = ["stack", "deploy", "-q", "-c", &path, "shop"];
    let dry_run = [&line[..], &["--dry-run"]].concat();
    let warnings = |line: &[&str]| {
        let said = cluster.run(0, line).stderr;
        assert!(!said.contains("Error"), "{said}");
        let warnings = said.lines().filter(|line| line.contains("by hand"));
        warnings.map(str::to_owned).collect::<Vec<_>>()
    };
    let shown = || cluster.ok(0, &["service", "inspect", "shop_web"]).stdout;
    let tasks = || cluster.ok(0, &["service", "ps", "-q", "shop_web"]).stdout;

    write("x-lb-policy: least-conn");
    cluster.ok(0, &line);
    assert!(shown().contains("least-conn"), "{}", shown());
    assert!(cluster.ok(0, &line).stdout.contains("unchanged"));
    let first = tasks();

    let by_hand = ["--drain-timeout=3s", "--label-add=team=a", "shop_web"];
    cluster.ok(0, &[&["service", "update", "-q"], &by_hand[..]].concat());
    write("deploy: {restart_policy: {condition: on-failure}, labels: [team=a]}");
    let expected = [
        "warning: this deployment undoes --drain-timeout=3s, which was set by hand for service shop_web: to keep it, \
         write x-drain-timeout: 3s in the file",
    ];
    assert_eq!(warnings(&dry_run), expected);
    assert_eq!(warnings(&line), expected);
    assert!(warnings(&line).is_empty());

    cluster.ok(0, &["service", "scale", "-d", "shop_web=1"]);
    assert!(warnings(&dry_run).is_empty());
    assert_eq!(tasks(), first, "none of these settings replaces a task");
    cluster.ok(0, &["service", "scale", "-d", "shop_web=2"]);
    let found = warnings(&dry_run);
    assert!(found.concat().contains("undoes --replicas=2"), "{found:?}");
}

#[test]
fn flags_of_compose_and_a_published_port_among_the_task_ports() {
    let mut cluster = Cluster::new(1);
    let (first, _) = cluster.task_ports.split_once('-').unwrap();
    let port = first.parse::<u16>().unwrap() + 2;
    // The four tasks need all other ports.
    cluster.task_ports = format!("{}-{}", port - 2, port + 2);
    cluster.init(0);
    let dir = tempfile::tempdir().unwrap();
    let [file, env] =
        ["compose.yaml", "prod.env"].map(|name| dir.path().join(name).display().to_string());
    // Processes cannot be in a network of the cluster.
    let text = "services: {web: {image: whoami, ports: ['$PORT:80'], scale: 4, networks: [bridge]}}\n\
                networks: {bridge: {external: true}}";
    fs::write(&file, text).unwrap();
    fs::write(&env, format!("PORT={port}")).unwrap();
    let said = cluster.fails(0, 1, &["stack", "config", &file]);
    assert!(said.contains("pass -c "), "{said}");
    let line = [
        "stack",
        "deploy",
        "-c",
        &file,
        "--env-file",
        &env,
        "-p",
        "shop",
    ];
    let said = cluster.ok(0, &line).stdout;
    assert!(said.contains("shop_web"), "{said}");
    wait_until("the port answers", || cluster.ask(0, port).map(drop));
    assert!(cluster.ok(0, &line).stdout.contains("unchanged"));
}

#[test]
fn messages_about_a_file_name_its_service_and_use_its_syntax() {
    let cluster = Cluster::new(1);
    cluster.init(0);
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("compose.yaml").display().to_string();
    let check = |keys: &str, volume: &str, part: &str, times: usize| {
        let service = format!("image: i, network_mode: host, volumes: [v:/v], {keys}");
        fs::write(
            &path,
            format!("services: {{web: {{{service}}}}}\nvolumes: {{v: {{{volume}}}}}"),
        )
        .unwrap();
        let said = cluster
            .run(0, &["stack", "deploy", "--dry-run", "-c", &path, "m"])
            .stderr;
        assert_eq!(said.matches(part).count(), times, "{said}");
        said
    };
    check(
        "deploy: {update_config: {order: start-first}}",
        "",
        "both write to",
        1,
    );
    check("cpus: 4000", "", "service m_web: a limit of 4000 CPUs", 1);
    let advice = "name: \"m_v-{{.Task.Slot}}\"";
    check("scale: 2", "", advice, 1);
    assert!(check("scale: 2", advice, "on one host", 0).contains("This is a plan"));
    let long = format!("healthcheck: {{test: {}}}", "x".repeat(1 << 20));
    check(&long, "", "service m_web has", 1);
    let endless = cluster
        .run(0, &["service", "create", "--env-file=/dev/zero", "i"])
        .stderr;
    assert!(endless.contains("larger than 16 MiB"), "{endless}");
}
