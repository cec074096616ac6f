//! A warning asks for an action, a note explains, and a harmless key gets neither.

use std::io;

use swarmlet_compose::{Deployed, Found, Source, Stack, stack_in};

const DOCKERFILE: &str =
    "FROM a AS tools\nCOPY . /src\nFROM b\nWORKDIR /var/www\nCOPY site html/\n";

/// Translates a file whose line 3 has a service with these keys.
fn translated(deployed: &Deployed, keys: &str) -> Result<Stack, String> {
    let text =
        format!("version: '3'\nservices:\n  a: {{{keys}}}\n  b: {{image: i}}\nvolumes: {{v: }}");
    let source = Source {
        directory: "/s".into(),
        ..Source::default()
    };
    let stack = stack_in(deployed, &source, &|path| match path.to_str().unwrap() {
        "/s/compose.yaml" => Ok(text.clone().into_bytes().into()),
        "/s/.env" => Ok(b"EMPTY=\nROOT=/usr".to_vec().into()),
        "/s/app.env" => Ok(b"KEY=${UNSET}".to_vec().into()),
        "/s/bare.env" => Ok(b"KEY".to_vec().into()),
        "/s/Dockerfile" => Ok(DOCKERFILE.as_bytes().to_vec().into()),
        "/s/src" => Ok(Found::from(vec!["a.conf".to_owned()])),
        "/s/src/a.conf" | "/s/a.db" => Ok(vec![1].into()),
        _ => Err(io::ErrorKind::NotFound.into()),
    });
    stack.map_err(|errors| errors.to_string())
}

/// Expects one message for each part.
#[track_caller]
fn check(keys: &str, warnings: &[&str], notes: &[&str]) {
    let stack = translated(&Deployed::default(), keys).unwrap();
    for (found, parts) in [(stack.warnings, warnings), (stack.notes, notes)] {
        assert_eq!(found.len(), parts.len(), "{found:?}");
        for (found, part) in found.iter().zip(parts) {
            assert!(found.to_string().contains(part), "{found}");
        }
    }
}

#[test]
fn harmless_keys_get_no_warning() {
    check(
        "image: i, expose: [80], container_name: c, pull_policy: always, links: [b]",
        &[],
        &[],
    );
    check(
        "image: i, volumes: ['/etc/passwd:/p:ro', 'v:/v:cached', /data]",
        &[],
        &[],
    );
    check(
        "image: i, volumes: [v:/a:z, v:/b:z, v:/c:z, v:/d:z, v:/e:z]",
        &[],
        &["[2] and 2 more: SELinux"],
    );
}

#[test]
fn a_path_gets_one_line() {
    let keys = |mount| format!("image: i, volumes: ['{mount}']");
    check(&keys("./src:/src"), &[": ./src is uploaded"], &[]);
    check(
        &keys("./no.conf:/a.conf"),
        &[": ./no.conf does not exist"],
        &[],
    );
    check(&keys("./a.db:/a.db"), &[], &["Add :rw"]);
    check(&keys("./src/a.conf:/a.conf"), &[], &["Add :rw"]);
}

#[test]
fn empty_variables_are_named_once_and_with_their_effects() {
    check(
        "image: i, command: [$B, $A, $B]",
        &["variables A, B are not set"],
        &[],
    );
    check(
        "image: i, command: [$2y$05$abc]",
        &["without $abc, because no such variable is set: write $$"],
        &[],
    );
    for (mount, part) in [
        ("'${EMPTY:-}:/data'", "its own volume s_a.data.SLOT"),
        (
            "{type: volume, source: '${EMPTY:-}', target: /d}",
            "the source is empty",
        ),
    ] {
        check(&format!("image: i, volumes: [{mount}]"), &[part], &[]);
    }
    check(
        "image: $ROOT/bin/a, volumes: ['${EMPTY:-}/etc:/e']",
        &[],
        &[],
    );
}

#[test]
fn an_image_without_its_registry_is_refused_only_where_it_cannot_run() {
    check("image: $EMPTY/shop", &["/shop is a path"], &[]);
    let mut engines = Deployed {
        runs_only_images: true,
        ..Deployed::default()
    };
    let error = translated(&engines, "image: $REG/shop").unwrap_err();
    assert!(
        error.starts_with("compose.yaml:3: services.a.image: /shop is"),
        "{error}"
    );
    assert!(error.contains("variable REG is not set"), "{error}");
    let stopped = translated(&engines, "image: $REG/shop, scale: 0").unwrap();
    engines
        .services
        .extend(stopped.services.into_iter().map(|it| it.spec));
    translated(&engines, "image: $REG/shop").unwrap();
}

#[test]
fn a_volume_over_the_result_of_a_build_gets_a_warning() {
    let modules = "volumes: ['./src:/app:ro', /app/node_modules]";
    check(
        &format!("build: ., {modules}"),
        &["this mount and the mount of ./src"],
        &["is uploaded"],
    );
    check(&format!("image: i, {modules}"), &[], &["is uploaded"]);
    check(
        "build: ., volumes: [v:/var/www/html]",
        &["hides later builds"],
        &[],
    );
    check(
        "build: {target: tools}, volumes: [v:/src]",
        &["hides later builds"],
        &[],
    );
    check(
        "build: ., volumes: [v:/src, v:/var/www/html/uploads, v:/static:nocopy]",
        &[],
        &[],
    );
}

#[test]
fn errors_have_advice_that_fits_the_key() {
    let fixed = |keys| format!("networks: {{default: {{ipv4_address: 10.5.0.2}}}}, {keys}");
    for (keys, part) in [
        (fixed("dns: [10.5.0.2]"), "publish 53:53/udp"),
        (fixed("extra_hosts: ['x:10.5.0.2']"), "aliases of a"),
        (
            fixed("environment: [A=10.5.0.2]"),
            "in a list of trusted proxies",
        ),
        (
            "volumes: ['v-{{.Task.Slot}}:/v']".to_owned(),
            "KEY: {name: \"v-{{.Task.Slot}}\"}",
        ),
        (
            format!("environment: [A={}]", "x".repeat(1 << 20)),
            ":3: services.a.environment: the service has 1025 KiB",
        ),
    ] {
        let error = translated(&Deployed::default(), &format!("image: i, {keys}"))
            .map(drop)
            .unwrap_err();
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn two_writers_are_reported_at_their_key() {
    for key in ["update_config", "rollback_config"] {
        let keys = format!("image: i, volumes: [v:/v], deploy: {{{key}: {{order: start-first}}}}");
        check(
            &keys,
            &[&format!(
                "compose.yaml:3: services.a.deploy.{key}.order: during"
            )],
            &[],
        );
    }
}

#[test]
fn a_key_that_is_meant_for_swarmlet_and_has_no_effect_is_an_error() {
    const IN_PORT: &str = "long form of a port";
    for (port, service, expected) in [
        ("x-alow: 10.0.0.1", "", "did you mean x-allow?"),
        ("x-Allow: &office 10.0.0.1", "", "did you mean x-allow?"),
        ("allow: 10.0.0.1", "", "did you mean x-allow?"),
        ("x-ip-whitelist: 10.0.0.1", "", "did you mean x-allow?"),
        ("x-basic_auth: staff", "", "did you mean x-basic-auth?"),
        ("x-tsl: a.test", "", "did you mean x-tls?"),
        ("x-https: a.test", "", "did you mean x-tls?"),
        ("x-keepalive: false", "", "did you mean x-no-keepalive?"),
        ("x-hosts: a.test", "", "did you mean x-host?"),
        ("x-networks: ['::1']", "", "unknown key of a port"),
        (
            "x-tls: {names: a.test, x-allow: '::1'}",
            "",
            "move it next to x-tls",
        ),
        ("", "x-allow: 10.0.0.1", IN_PORT),
        ("", "x-allwo: 10.0.0.1", IN_PORT),
        ("", "x-allow: &unused 10.0.0.1", IN_PORT),
        ("", "x-autoscaling: 1..3", "did you mean x-autoscale?"),
        ("", "deploy: {x-tsl: a.test}", IN_PORT),
        ("", "healthcheck: {test: a, x-allow: 10.0.0.1}", IN_PORT),
        (
            "",
            "x-bakup: true",
            "write x-backup in the long form of a mount",
        ),
        (
            "",
            "volumes: [{type: volume, source: v, target: /v, x-bakup: true}]",
            "did you mean x-backup?",
        ),
        (
            "",
            "x-instance-metdata: true",
            "did you mean x-instance-metadata?",
        ),
        (
            "x-aws-protocol: http, x-mine: &mine 80, name: *mine",
            "",
            "",
        ),
        (
            "",
            "x-auth-provider: sso, x-dns: a, x-ports: [a], x-tls: &tls a.test, x-backups: &b {a: b}, hostname: *tls, labels: *b",
            "",
        ),
    ] {
        let keys = format!("image: i, ports: [{{published: 80, target: 80, {port}}}], {service}");
        let error = translated(&Deployed::default(), &keys)
            .err()
            .unwrap_or_default();
        assert!(
            error.contains(expected) && error.is_empty() == expected.is_empty(),
            "{keys}: {error}"
        );
    }
}

#[test]
fn an_unset_variable_opens_no_port_and_empties_no_value_of_a_running_service() {
    let running = "image: i, environment: {KEY: s3cret, URL: 'db://ann:s3cret@db', OPTION: ''}, command: run --key s3cret, entrypoint: [e, s3cret]";
    let services = translated(&Deployed::default(), running).unwrap().services;
    let deployed = Deployed {
        services: services.into_iter().map(|service| service.spec).collect(),
        ..Deployed::default()
    };
    const LOST: &str = "variable UNSET is not set, but the running service has another value";
    const OPEN: &str = "variable UNSET is not set, so the port would be open";
    for (keys, expected) in [
        ("environment: {KEY: '${UNSET}'}", LOST),
        ("environment: ['URL=db://ann:${UNSET}@db']", LOST),
        ("command: 'run --key ${UNSET}'", LOST),
        ("env_file: app.env", LOST),
        ("command: [run, --key, '${UNSET}']", LOST),
        ("command: 'sh -c \"run --key=${UNSET} -v\"'", LOST),
        ("entrypoint: [e, '${UNSET}']", LOST),
        ("environment: ['URL=db://bob:${UNSET}@other']", LOST),
        (
            "env_file: bare.env",
            "variable KEY is not set, but the running service",
        ),
        ("env_file: bare.env, environment: {KEY: new}", ""),
        (
            "command: 'run --key s3cret ${UNSET}', environment: {KEY: 's3cret${UNSET}'}",
            "",
        ),
        (
            "environment: [KEY]",
            "variable KEY is not set, but the running service",
        ),
        ("environment: [OPTION, NEW]", ""),
        ("ports: ['${UNSET}:5432:5432']", OPEN),
        ("ports: [{target: 1, host_ip: '${UNSET}'}]", OPEN),
        (
            "environment: {KEY: '${UNSET:-}', OPTION: '${UNSET}', NEW: '${UNSET}'}",
            "",
        ),
        ("ports: ['${UNSET}:5432', '${UNSET:-}:80:80']", ""),
    ] {
        let error = translated(&deployed, &format!("image: i, {keys}"))
            .err()
            .unwrap_or_default();
        assert!(
            error.contains(expected) && error.is_empty() == expected.is_empty(),
            "{keys}: {error}"
        );
        assert!(!error.contains("s3cret"), "{error}");
    }
}

#[test]
fn a_failed_rollback_pauses() {
    let keys = |action: &str| {
        format!("image: i, deploy: {{rollback_config: {{failure_action: {action}}}}}")
    };
    check(
        &keys("rollback"),
        &["failure_action: a failed rollback pauses"],
        &[],
    );
    let services = |action| {
        translated(&Deployed::default(), &keys(action))
            .unwrap()
            .services
    };
    assert_eq!(services("rollback"), services("pause"));
}

#[test]
fn a_published_range_may_have_one_target() {
    for port in ["'7000-7002:80'", "{published: 7000-7002, target: 80}"] {
        let keys = format!("image: i, ports: [{port}]");
        check(&keys, &[], &["all ports of the range are published"]);
        let stack = translated(&Deployed::default(), &keys).unwrap();
        let ports = stack.services[0].spec.ports.iter();
        assert_eq!(
            Vec::from_iter(ports.map(|port| (port.published, port.target))),
            [(7000, 80), (7001, 80), (7002, 80)]
        );
    }
    let error = translated(&Deployed::default(), "image: i, ports: ['7000-8000:80']").unwrap_err();
    assert!(error.contains("the range 7000-8000 has too many ports"));
}

#[test]
fn the_name_of_an_interface_is_ignored() {
    check(
        "image: i, networks: {default: {interface_name: lan0}}",
        &["the engine names the interfaces"],
        &[],
    );
}
