//! Deployments of stacks as a pipeline sees them: exit codes, retries, the history and rollbacks.

mod failed_requests;
mod history;
mod interruptions;
mod placeholders;
mod releases;

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

use crate::cluster::{Cluster, Output, free_port, wait_until};

const SLEEPS: &str = "image: /bin/sleep, command: ['600']";

/// A cluster, and a directory with a Compose file.
struct Shop {
    cluster: Cluster,
    directory: TempDir,
}

impl Shop {
    fn new(managers: usize) -> Self {
        let cluster = Cluster::new(managers);
        cluster.init(0);
        for node in 1..managers {
            cluster.join(node, "manager");
        }
        let directory = tempfile::tempdir().unwrap();
        Self { cluster, directory }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Writes the file: services with their keys, and further sections.
    fn write(&self, services: &[(&str, &str)], rest: &str) {
        let services = services.iter().map(|(name, keys)| {
            let quick = "deploy: {update_config: {monitor: 1s}}, ";
            let quick = if keys.contains("deploy:") { "" } else { quick };
            format!("  {name}: {{network_mode: host, {quick}{keys}}}\n")
        });
        let text = format!(
            "name: shop\nservices:\n{}{rest}",
            services.collect::<String>()
        );
        fs::write(self.path("compose.yaml"), text).unwrap();
    }

    /// Runs `swarmlet stack` in the directory, on the last node.
    #[track_caller]
    fn stack(&self, code: i32, line: &str) -> Output {
        let words: Vec<&str> = ["stack"].into_iter().chain(line.split(' ')).collect();
        let program = env!("CARGO_BIN_EXE_swarmlet").as_ref();
        let mut command = self
            .cluster
            .command_of(program, self.cluster.len() - 1, &words);
        let output = Output::of(command.current_dir(self.directory.path()));
        assert_eq!(output.code, Some(code), "{line}: {output:?}");
        output
    }

    fn history(&self) -> Vec<Value> {
        let listed = self.stack(0, "history --format json").stdout;
        listed
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    }

    fn states(&self) -> Vec<String> {
        let history = self.history().into_iter();
        history
            .map(|one| one["State"].as_str().unwrap().to_owned())
            .collect()
    }
}

/// A service that runs a shell script.
fn script(text: &str) -> String {
    format!("image: /bin/sh, command: ['-c', '{text}']")
}

#[track_caller]
fn assert_has(text: &str, expected: &[&str]) {
    for part in expected {
        assert!(text.contains(part), "no {part:?} in:\n{text}");
    }
}

#[test]
fn a_port_in_internal_networks_is_refused_at_its_line() {
    let shop = Shop::new(1);
    let file = "name: shop\nservices:\n  a: {image: whoami, ports: ['81:80'], networks: [back, default]}\n  \
                b: {image: whoami, ports: ['82:80'], networks: [back]}\nnetworks: {back: {internal: true}}";
    fs::write(shop.path("compose.yaml"), file).unwrap();
    shop.stack(0, "config");
    let expected = [
        "compose.yaml:4: services.b.ports:",
        "only internal networks (shop_back)",
    ];
    assert_has(&shop.stack(1, "deploy").stderr, &expected);
}

#[test]
fn a_broken_stack_fails_each_time_and_says_why() {
    let shop = Shop::new(1);
    shop.write(
        &[("db", SLEEPS), ("web", &script("echo no config; exit 3"))],
        "",
    );
    for _ in 0..2 {
        let said = shop.stack(1, "deploy").stderr;
        assert_has(
            &said,
            &[
                "no config",
                "Error: ",
                "shop_web",
                "exit (3)",
                "`swarmlet service ps shop_web`",
            ],
        );
        assert!(!said.contains("stack rollback"), "{said}");
    }
    assert_eq!(shop.states(), ["failed", "failed"]);
    assert_has(
        &shop.stack(1, "rollback").stderr,
        &["no earlier deployment of stack shop has succeeded"],
    );
    assert_has(&shop.stack(0, "ls").stdout, &["2 failed"]);
    assert_has(&shop.stack(0, "logs web").stdout, &["no config"]);
    assert_has(&shop.stack(0, "ps").stdout, &["shop_db.1"]);
    assert_eq!(shop.stack(0, "exec db echo here").stdout, "here\n");
    let events = shop
        .cluster
        .ok(0, &["events", "--since=1h", "--filter=type=deployment"]);
    assert_has(&events.stdout, &["deployment create", "state.new=failed"]);
}

#[test]
fn slow_a_failed_migration_runs_again_and_a_rollback_does_not_run_it() {
    let shop = Shop::new(1);
    let (runs, fixed) = (shop.path("runs"), shop.path("fixed"));
    let write = |version: u32| {
        let migrate = script(&format!(
            "echo {version} >>{}; sleep 2; test -e {}",
            runs.display(),
            fixed.display()
        ));
        let after = "depends_on: {migrate: {condition: service_completed_successfully}}";
        let web = format!("{SLEEPS}, environment: [VERSION={version}], {after}");
        shop.write(&[("migrate", &migrate), ("web", &web)], "");
        let file = fs::read_to_string(shop.path("compose.yaml")).unwrap();
        fs::write(
            shop.path("compose.yaml"),
            file.replace("image: /bin/sh", "restart: 'no', image: /bin/sh"),
        )
        .unwrap();
    };
    let version = || shop.stack(0, "exec web printenv VERSION").stdout;
    write(1);
    assert_has(
        &shop.stack(1, "deploy").stderr,
        &["job shop_migrate failed"],
    );
    fs::write(&fixed, "").unwrap();
    shop.stack(0, "deploy");
    assert_eq!(version(), "1\n");
    assert_has(
        &shop.stack(0, "deploy").stdout,
        &["shop_migrate  unchanged"],
    );

    write(2);
    fs::remove_file(&fixed).unwrap();
    assert_has(
        &shop.stack(1, "deploy").stderr,
        &["To roll back to deployment 3, run `swarmlet stack rollback --if-failed shop`"],
    );
    assert_eq!(version(), "1\n");
    shop.stack(0, "rollback --if-failed");
    for again in ["rollback --if-failed", "rollback --if-failed --dry-run"] {
        assert_has(&shop.stack(0, again).stderr, &["nothing is rolled back"]);
    }
    assert_eq!(version(), "1\n");
    assert_eq!(fs::read_to_string(&runs).unwrap(), "1\n1\n2\n");
    assert_eq!(
        shop.states(),
        [
            "failed",
            "succeeded",
            "succeeded",
            "rolled back",
            "succeeded"
        ]
    );
}

#[test]
fn slow_a_deployment_shows_the_output_of_a_long_step() {
    let shop = Shop::new(1);
    let step = "pre_start: [{command: ['-c', 'echo adding a column; sleep 9']}]";
    shop.write(
        &[("web", &format!("{}, {step}", script("exec sleep 600")))],
        "",
    );
    let said = shop.stack(0, "deploy").stderr;
    assert_eq!(said.matches("| adding a column").count(), 1, "{said}");
}

#[test]
fn removing_a_step_fails_its_deployment() {
    let shop = Shop::new(1);
    let runs = shop.path("runs");
    let step = format!(
        "pre_start: [{{command: ['-c', 'echo >> {}; exec sleep 600']}}]",
        runs.display()
    );
    shop.write(
        &[("web", &format!("{}, {step}", script("exec sleep 600")))],
        "",
    );
    shop.stack(0, "deploy --detach");
    wait_until("the step", || {
        fs::metadata(&runs)
            .map(drop)
            .map_err(|error| error.to_string())
    });
    assert_has(&shop.stack(0, "ps").stdout, &["shop_web-pre-start-1.1"]);
    shop.cluster
        .ok(0, &["service", "rm", "shop_web-pre-start-1"]);
    wait_until("the failure", || match shop.states() {
        states if states == ["failed"] => Ok(()),
        states => Err(format!("{states:?}")),
    });
    assert_has(&shop.history()[0].to_string(), &["step 1 was removed"]);
    assert_eq!(fs::read_to_string(&runs).unwrap(), "\n");
}

#[test]
fn the_log_of_a_service_is_shown_before_a_rollback_removes_it() {
    let shop = Shop::new(1);
    shop.write(&[("db", SLEEPS)], "");
    shop.stack(0, "deploy");
    shop.write(
        &[("db", SLEEPS), ("new", &script("echo no config; exit 3"))],
        "",
    );
    let failed = shop.stack(1, "deploy --rollback-on-failure");
    assert_has(&failed.stdout, &["shop_new  removed"]);
    assert_has(&failed.stderr, &["| no config"]);
    assert!(!failed.stderr.contains("service ps"), "{failed:?}");
}

#[test]
fn slow_the_cluster_rolls_back_without_the_client_and_its_leader() {
    let shop = Shop::new(3);
    let write = |keys: &str, content: &str| {
        let config = format!("configs: {{page: {{content: {content}}}}}");
        shop.write(&[("web", &format!("{keys}, configs: [page]"))], &config);
    };
    write(SLEEPS, "first");
    shop.stack(0, "deploy");
    write(&script("exit 3"), "second");
    let said = shop.stack(1, "deploy --rollback-on-failure").stderr;
    assert_has(
        &said,
        &[
            "Error: service update paused",
            "Stack shop was rolled back to deployment 1.",
        ],
    );
    shop.stack(0, "deploy --rollback-on-failure --detach");
    shop.cluster.kill_daemon(0);
    wait_until("the second rollback", || match shop.states() {
        states if states[3..] == ["rolled back", "succeeded"] => Ok(()),
        states => Err(format!("{states:?}")),
    });
    let config = shop
        .cluster
        .ok(2, &["config", "inspect", "--pretty", "shop_page"]);
    assert_has(&config.stdout, &["first"]);
    assert_has(
        &shop.stack(0, "history").stdout,
        &["rollback to 3: web updated", "4: service update paused"],
    );
}

#[test]
fn ports_can_be_swapped_and_a_conflict_changes_nothing() {
    let shop = Shop::new(1);
    let (one, other) = (free_port(), free_port());
    let write = |blue: u16, green: u16| {
        let service = |port| format!("{{image: whoami, ports: ['{port}:80'], scale: 0}}");
        let text = format!(
            "name: shop\nservices: {{blue: {}, green: {}}}",
            service(blue),
            service(green)
        );
        fs::write(shop.path("compose.yaml"), text).unwrap();
    };
    for (blue, green) in [(one, other), (other, one), (one, other)] {
        write(blue, green);
        shop.stack(1, "deploy --dry-run --no-resolve-image");
        shop.stack(0, "deploy --no-resolve-image");
        let listed = shop
            .cluster
            .ok(0, &["service", "ls", "--filter=name=shop_blue"]);
        assert_has(&listed.stdout, &[&format!(":{blue}->80")]);
    }
    let taken = free_port();
    let publish = format!("{taken}:80");
    shop.cluster.ok(
        0,
        &[
            "service",
            "create",
            "-d",
            "--name=other",
            "-p",
            &publish,
            "whoami",
        ],
    );
    write(other, taken);
    let refused = shop.stack(1, "deploy --no-resolve-image");
    assert_has(
        &refused.stderr,
        &["service shop_green: port", "by service 'other'"],
    );
    assert_eq!((refused.stdout.as_str(), shop.history().len()), ("", 3));
}

#[test]
fn a_stack_may_be_larger_than_a_request_and_all_its_services_are_watched_at_once() {
    let shop = Shop::new(1);
    let names: Vec<String> = (0..100).map(|number| format!("s{number}")).collect();
    let write = |letter: &str| {
        let keys = format!(
            "{SLEEPS}, deploy: {{replicas: 0}}, environment: [A={}]",
            letter.repeat(30_000)
        );
        let services: Vec<(&str, &str)> = names
            .iter()
            .map(|name| (name.as_str(), keys.as_str()))
            .collect();
        shop.write(&services, "");
    };
    write("a");
    assert_eq!(
        shop.stack(0, "deploy").stdout.matches("created").count(),
        100
    );
    write("b");
    assert_eq!(
        shop.stack(0, "deploy").stdout.matches("updated").count(),
        100
    );
    assert_eq!(
        shop.stack(0, "rollback").stdout.matches("updated").count(),
        100
    );
    assert_eq!(shop.states(), ["succeeded", "rolled back", "succeeded"]);
}

#[test]
fn dependants_stop_first_and_the_command_ends_when_all_have_stopped() {
    let shop = Shop::new(1);
    let order = shop.path("order");
    let stops = |name: &str, after: Duration| {
        let (seconds, order) = (after.as_secs(), order.display());
        script(&format!(
            "trap \"sleep {seconds}; echo {name} >>{order}; exit\" TERM; while :; do sleep 0.1; done"
        ))
    };
    let app = format!("{}, depends_on: [db]", stops("app", Duration::from_secs(2)));
    shop.write(&[("db", &stops("db", Duration::ZERO)), ("app", &app)], "");
    shop.stack(0, "deploy");
    shop.stack(2, "rm");
    shop.stack(0, "rm shop");
    assert_eq!(fs::read_to_string(&order).unwrap(), "app\ndb\n");
    assert_has(&shop.stack(1, "history").stderr, &["stack shop not found"]);
}
