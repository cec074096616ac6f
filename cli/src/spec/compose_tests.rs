//! Flags and Compose files describe the same specifications.

use std::io;

use clap::{CommandFactory, Parser};
use swarmlet_compose::{Source, Stack, stack};
use swarmlet_core::edit::{self, compose_key};
use swarmlet_core::model::settings::Kind;
use swarmlet_core::model::{Origins, Section, ServiceSpec, Setting};

use crate::args::{Cli, Command, ServiceCommand};

/// Flags of `service create` that do not describe the service. The name is the service's own key in a file.
const WITHOUT_KEY: [&str; 10] = [
    "name",
    "allow-data-loss",
    "no-check",
    "with-registry-auth",
    "no-resolve-image",
    "dry-run",
    "format",
    "detach",
    "quiet",
    "wait-timeout",
];

/// The stack of a file whose only service has these keys, in YAML's flow style.
fn translated(keys: &str) -> Result<Stack, String> {
    let source = Source {
        directory: "/app".into(),
        ..Source::default()
    };
    let text = format!("services: {{web: {{{keys}}}}}");
    let stack = stack(&source, &|path| match path.to_str() {
        Some("/app/compose.yaml") => Ok(text.clone().into_bytes().into()),
        _ => Err(io::ErrorKind::NotFound.into()),
    });
    stack.map_err(|errors| errors.to_string())
}

fn file(keys: &str) -> ServiceSpec {
    let mut stack = translated(&format!("image: 'web:1', {keys}")).unwrap();
    assert_eq!(stack.warnings, [], "{keys}");
    stack.services.remove(0).spec
}

/// `a.b` with a value becomes `a: {b: VALUE}`.
fn nested(key: &str, value: &str) -> String {
    match key.split_once('.') {
        Some((outer, rest)) => format!("{outer}: {{{}}}", nested(rest, value)),
        None => format!("{key}: {value}"),
    }
}

/// What the managers make of `service update` with these flags.
fn updated(before: &ServiceSpec, flags: &str) -> ServiceSpec {
    let line = format!("swarmlet service update app_web {flags}");
    let cli = Cli::try_parse_from(line.split_whitespace()).unwrap();
    let Command::Service(ServiceCommand::Update(args)) = cli.command else {
        panic!("{line}");
    };
    let mut spec = super::edit::tests::edited(before, &args).unwrap();
    edit::note_changes_by_hand(before, &mut spec);
    spec
}

/// The keys `more`, added to the keys `base`, do what the flags do.
#[track_caller]
fn same(base: &str, more: &str, flags: &str) {
    let without_origins = |spec| ServiceSpec {
        origins: Origins::default(),
        ..spec
    };
    let by_key = without_origins(file(&format!("{base}, {more}")));
    let before = file(base);
    assert_eq!(by_key, without_origins(updated(&before, flags)), "{flags}");
    assert_ne!(by_key, without_origins(before), "{flags} does nothing");
}

#[test]
fn every_flag_has_a_key_that_compose_knows() {
    let cli = Cli::command();
    let service = cli.find_subcommand("service").unwrap();
    let flags = service.find_subcommand("create").unwrap().get_arguments();
    let flags: Vec<&str> = flags.filter_map(clap::Arg::get_long).collect();
    assert!(flags.len() > 100, "{flags:?}");
    for flag in flags.iter().filter(|flag| !WITHOUT_KEY.contains(flag)) {
        let key = compose_key(flag).unwrap_or_else(|| panic!("--{flag} has no Compose key"));
        // Only a key that is read can have a value of the wrong kind.
        let keys = format!("image: web, {}", nested(&key, "[[{}]]"));
        let error = translated(&keys).err().unwrap_or_default();
        let is_read =
            error.contains(&format!("services.web.{key}")) && !error.contains("unknown key");
        assert!(is_read, "--{flag}: {key} is not read: {error}");
    }
}

#[test]
fn every_plain_setting_is_the_same_as_a_flag_and_as_a_key() {
    // Triggers need a job, and the settings of a primary check need each other. They have their own tests.
    for setting in Setting::all()
        .filter(|setting| !matches!(setting.section, Section::Triggers | Section::Primary))
    {
        let (flag, key) = (setting.flag(), setting.compose_key());
        let value = match (flag.as_str(), setting.row.kind) {
            ("stop-signal", _) => "SIGINT",
            ("update-max-percent" | "rollback-max-percent", _) => "200",
            ("aws-role", _) => "arn:aws:iam::123456789012:role/web",
            ("workdir", _) => "/srv",
            ("update-fail-on-5xx" | "lb-outlier-detection", _) => "false",
            (_, Kind::Switch) => "true",
            (_, Kind::Count | Kind::Signed) => "100",
            (_, Kind::Bytes) => "64m",
            (_, Kind::Duration) => "1m1.5s",
            (_, Kind::Ratio) => "0.25",
            (_, Kind::Text) => "host",
            (_, Kind::Word(words)) => words.texts[1],
        };
        // With a section `deploy`, a file has the same default for restarts as the command line.
        let (base, more) = match key.strip_prefix("deploy.") {
            Some(rest) => (
                String::new(),
                format!("deploy: {{replicas: 2, {}}}", nested(rest, value)),
            ),
            None => ("deploy: {replicas: 2},".to_owned(), nested(&key, value)),
        };
        let common = "ports: ['80:80'], x-check-tcp: true";
        let by_key = file(&format!("{common}, {base} {more}"));
        let before = file(&format!("{common}, deploy: {{replicas: 2}}"));
        let mut by_flag = updated(&before, &format!("--{flag}={value}"));
        assert!(setting.get(&by_key).is_some(), "{key}");
        // A deployment of the old file warns, and one of the new file does not.
        let warnings = edit::undone(&by_flag, &before);
        let [warning] = &warnings[..] else {
            panic!("--{flag}: {warnings:?}");
        };
        assert!(warning.to_string().contains(&format!("write {key}: ")));
        assert_eq!(edit::undone(&by_flag, &by_key), [], "{key}");
        by_flag.origins = by_key.origins.clone();
        assert_eq!(by_key, by_flag, "{key}");
    }
}

#[test]
fn triggers_are_the_same_as_flags_and_as_keys() {
    let job = "deploy: {mode: replicated-job, restart_policy: {condition: none}}";
    same(job, "x-manual-trigger: true", "--manual-trigger");
    let job = format!("{job}, x-schedule: '0 3 * * *'");
    for (flag, value) in [
        ("schedule-timezone", "Asia/Tokyo"),
        ("schedule-concurrency", "queue"),
        ("schedule-missed-fires", "skip"),
        ("schedule-timeout", "1h"),
        ("manual-trigger", "false"),
    ] {
        same(
            &job,
            &format!("x-{flag}: {value}"),
            &format!("--{flag}={value}"),
        );
    }
}

#[test]
fn other_keys_with_x_do_what_their_flags_do() {
    let port = "ports: ['80:8080']";
    for (key, flags) in [
        ("x-check-http: 8080/up", "--check-http=8080/up"),
        ("x-check-tcp: 8080", "--check-tcp=8080"),
        ("x-check-tcp: true", "--check-tcp"),
        ("x-autoscale: 2..5", "--autoscale=2..5"),
        (
            "x-autoscale: 2..5, x-autoscale-cpu: 80",
            "--autoscale=2..5 --autoscale-cpu=80",
        ),
        (
            "x-placement-strategy: binpack",
            "--placement-strategy=binpack",
        ),
    ] {
        same(port, key, flags);
    }
    let job = "deploy: {mode: replicated-job, replicas: 9}";
    same(job, "x-max-concurrent: 2", "--max-concurrent=2");
    same(
        "user: web",
        "ports: [{published: 80, target: 8080, x-proxy-protocol: v2, x-accept-proxy: [10.0.0.0/8, 'fd00::/8']}]",
        "--publish-add=80:8080,proxy-protocol=v2,accept-proxy=fd00::/8,accept-proxy=10.0.0.0/8",
    );
    same(
        "user: web",
        "ports: [{published: 80, target: 8080, x-forward: kernel}]",
        "--publish-add=80:8080,forward=kernel",
    );
    same(
        "user: web",
        "ports: [{published: 80, target: 81, x-host: [b.test, A.test], x-path: /a/, x-strip-path: true}, \
         {published: 80, target: 81, x-path: /b, x-trust-proxy: 10.0.0.0/8}]",
        "--publish-add=80:81,host=a.test,b.test,path=/a,strip-path --publish-add=80:81,path=/b,trust-proxy=10.0.0.0/8",
    );
}

/// The lists of several files are joined before they are read.
#[test]
fn a_later_entry_gives_a_port_its_route() {
    let port = |keys: &str| format!("{{published: 80, target: 81, {keys}}}");
    let trusting = "x-tls: a.test, x-trust-proxy: 10.0.0.0/8";
    for (earlier, later, count) in [
        ("mode: ingress", "x-host: a.test", 1),
        ("x-tls: a.test", trusting, 1),
        ("x-path: /a", "x-path: /a/, x-strip-path: true", 1),
        ("x-tls: a.test", "x-tls: a.test, x-path: /a", 2),
        ("x-host: a.test", "x-host: b.test", 2),
    ] {
        let both = file(&format!("ports: [{}, {}]", port(earlier), port(later))).ports;
        let alone = file(&format!("ports: [{}]", port(later))).ports;
        assert_eq!((both.len(), both.last()), (count, alone.last()), "{later}");
    }
}

/// Deploys the keys `first`, runs `service update` with each of `updates`, and deploys the keys `second`.
fn warnings(first: &str, updates: &[&str], second: &str) -> Vec<String> {
    let updates = updates.iter();
    let running = updates.fold(file(first), |spec, flags| updated(&spec, flags));
    let undone = edit::undone(&running, &file(second));
    undone.iter().map(ToString::to_string).collect()
}

#[test]
fn a_deployment_warns_before_it_undoes_a_change_by_hand() {
    let keys = "environment: [A=1, B=2], deploy: {replicas: 2}";
    let flags = [
        "--drain-timeout=30s --replicas=5",
        "--env-add=A=hunter2 --env-rm=B",
    ];
    assert_eq!(
        warnings(keys, &flags, keys),
        [
            "this deployment undoes --drain-timeout=30s, which was set by hand for service app_web: to keep it, write \
             x-drain-timeout: 30s in the file",
            "this deployment undoes --env A, which was set by hand for service app_web: to keep it, write it under \
             environment in the file",
            "this deployment undoes the removal of --env B from service app_web, which was made by hand: to keep it, \
             change environment in the file",
            "this deployment undoes --replicas=5, which was set by hand for service app_web: to keep it, write \
             deploy.replicas: 5 in the file",
        ]
    );
    let timeout = "x-drain-timeout: 20s";
    let twice = ["--drain-timeout=30s", "--drain-timeout=40s"];
    assert_eq!(warnings(timeout, &twice, timeout).len(), 1);
    assert_eq!(warnings("", &["--image=web:2"], "").len(), 1);
}

#[test]
fn changes_of_the_file_cause_no_warning() {
    let none: [&str; 0] = [];
    let all = "user: a, environment: [A=1], x-drain-timeout: 20s, x-autoscale: 2..4, x-check-tcp: true, \
               ports: [{target: 80, x-proxy-protocol: v1}]";
    assert_eq!(warnings(all, &[], ""), none);
    assert_eq!(warnings(all, &[], "user: b, x-drain-timeout: 5s"), none);
    // The file now has the value that was set by hand, or a third one.
    assert_eq!(warnings("user: a", &["--user=b"], "user: b"), none);
    assert_eq!(warnings("user: a", &["--user=b"], "user: c"), none);
    // The change was taken back by hand, or asks for the default.
    assert_eq!(warnings("user: a", &["--user=b", "--user=a"], ""), none);
    assert_eq!(warnings("", &["--drain-timeout=10s --force"], ""), none);
    // One variable was set by hand, and the file loses another one.
    let found = warnings(
        "environment: [A=1]",
        &["--env-add=B=2"],
        "environment: [B=2]",
    );
    assert_eq!(found, none);
}

#[test]
fn services_that_version_0_1_deployed_have_no_origins() {
    let keys =
        "user: a, x-docker-socket: false, ports: [{published: 443, target: 80, x-tls: a.example}]";
    assert_eq!(file(keys).origins, Origins::default());
    // That version read no x-lb-policy, so the policy was set by hand. The user may have come from the file.
    let mut running = updated(&file(keys), "--lb-policy=least-conn --user=b");
    running.origins = Origins::default();
    let undone = edit::undone(&running, &file(keys));
    let [undone] = &undone[..] else {
        panic!("{undone:?}");
    };
    assert!(
        undone
            .to_string()
            .ends_with("write x-lb-policy: least-conn in the file")
    );
}

#[test]
fn autoscaling_ends_with_its_key_but_stays_if_it_was_set_by_hand() {
    let deployed = |running: &ServiceSpec, keys| {
        let mut spec = file(keys);
        assert_eq!(edit::undone(running, &spec), []);
        edit::keep_autoscaling(running, &mut spec);
        (spec.autoscale.is_some(), spec.mode.replicas())
    };
    let mut running = file("x-autoscale: 2..9");
    running.mode = running.mode.scaled(7).unwrap();
    assert_eq!(deployed(&running, "x-autoscale: 2..8"), (true, Some(7)));
    assert_eq!(deployed(&running, ""), (false, Some(1)));
    let by_hand = updated(&file(""), "--autoscale=2..9");
    assert_eq!(deployed(&by_hand, ""), (true, Some(2)));
}

#[test]
fn a_primary_check_is_the_same_as_flags_and_as_keys() {
    let (base, http) = (
        "deploy: {replicas: 3}",
        "x-primary: {http: /primary, port: 8008}",
    );
    same(base, http, "--primary-http /primary --primary-port 8008");
    same(
        base,
        "x-primary: {command: is-master}",
        "--primary-command is-master",
    );
    let check = |flags| updated(&file(http), flags).primary.to_string();
    assert_eq!(check("--primary-port 81"), "http 81/primary");
    assert_eq!(check("--primary-command is-master"), "is-master");
    assert!(!updated(&file(http), "--primary-http=").has_primary());
}

#[test]
fn a_mistake_in_a_primary_check_is_an_error() {
    for (keys, expected) in [
        ("x-primary: true", "expected {http: PATH, port: PORT}"),
        ("x-primary: {}", "expected {http: PATH, port: PORT}"),
        (
            "x-primary: {command: ''}",
            "expected {http: PATH, port: PORT}",
        ),
        ("x-primary: {command: ' '}", "expected a shell command"),
        (
            "x-primary: {htp: /primary, port: 8008}",
            "did you mean http?",
        ),
        ("x-primary: {http: primary, port: 8008}", "expected a path"),
        ("x-primary: {http: /primary}", "without a port"),
        ("x-primary: {http: /, port: 70000}", "invalid port 70000"),
        (
            "x-primary: {http: /, port: 1, command: a}",
            "remove one of them",
        ),
        ("x-primery: {command: a}", "write x-primary"),
        ("x-primary-http: /primary", "write x-primary"),
        ("deploy: {x-primary: {command: a}}", "write x-primary"),
        (
            "x-primary: {command: a}, deploy: {endpoint_mode: dnsrr}",
            "dnsrr",
        ),
        (
            "x-primary: {command: a}, ports: [{target: 1, published: 1, mode: host}]",
            "mode=host",
        ),
        ("x-primary: {command: a}, x-update-canary: 25%", "a canary"),
        ("x-primary: {command: a}, x-autoscale: 1..3", "autoscaling"),
        (
            "x-primary: {command: a}, deploy: {rollback_config: {order: start-first}}",
            "start-first",
        ),
        ("x-primary: {command: a}, deploy: {mode: global}", "global"),
    ] {
        let error = translated(&format!("image: db, {keys}"))
            .err()
            .unwrap_or_default();
        assert!(error.contains(expected), "{keys}: {error}");
    }
}
