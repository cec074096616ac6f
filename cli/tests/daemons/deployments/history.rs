//! Which code runs, the plan of a rollback, overlapping commands, and `stack promote`.

use std::io::Write;
use std::process::{Command, Stdio};

use super::*;

impl Shop {
    fn write_version(&self, version: u32) {
        self.write(
            &[("web", &format!("{SLEEPS}, environment: [V={version}]"))],
            "",
        );
    }

    fn git(&self, line: &str) -> String {
        let mut git = Command::new("git");
        git.env_clear().current_dir(self.directory.path());
        git.args(["-c", "user.name=ci", "-c", "user.email=ci@example.com"]);
        let output = Output::of(git.args(line.split(' ')));
        assert_eq!(output.code, Some(0), "{output:?}");
        output.stdout.trim().to_owned()
    }

    fn command(&self, words: &[&str]) -> Command {
        self.cluster
            .command_of(env!("CARGO_BIN_EXE_swarmlet").as_ref(), 0, words)
    }
}

#[test]
fn slow_a_rollback_has_a_plan_with_warnings_and_shows_its_code() {
    let shop = Shop::new(1);
    shop.write_version(1);
    for line in ["init", "add .", "commit -m one"] {
        shop.git(line);
    }
    let (commit, file) = (shop.git("rev-parse HEAD"), shop.path("compose.yaml"));
    let elsewhere = [
        "stack",
        "deploy",
        "-c",
        file.to_str().unwrap(),
        "-m",
        "first",
    ];
    shop.cluster.ok(0, &elsewhere);
    shop.write_version(2);
    shop.stack(0, &format!("deploy -m \x1b[2J{}", "ä".repeat(900)));
    let without_git = Output::of(shop.command(&elsewhere).env("PATH", shop.path("none")));
    assert_has(&without_git.stdout, &["shop_web  unchanged"]);
    shop.cluster.ok(0, &["service", "scale", "shop_web=2"]);

    let warning = "warning: this deployment undoes --replicas=2";
    let plan = shop.stack(1, "rollback --dry-run");
    assert_has(&plan.stderr, &[warning, "roll back to deployment 1."]);
    assert_has(&plan.stdout, &["task shop_web.2"]);
    shop.stack(255, "rollback --dry-run --to 9");
    assert_eq!(shop.history().len(), 3);
    assert_has(&shop.stack(0, "rollback").stderr, &[warning]);
    shop.stack(0, "rollback --dry-run --to 1");

    let history = shop.history();
    let code = history
        .iter()
        .map(|one| (one["Commit"].as_str().unwrap(), one["Dirty"] == true));
    let expected = [
        (&*commit, false),
        (&commit, true),
        ("", false),
        (&commit, false),
    ];
    assert_eq!(code.collect::<Vec<_>>(), expected);
    assert_eq!(history[3]["Message"], "first");
    assert!(history[1]["Message"].as_str().unwrap().len() <= 500);
    let table = shop.stack(0, "history").stdout;
    assert_has(&table, &[&format!("{commit:.12}-dirty"), "\\u001b[2Jä"]);
}

#[test]
fn a_command_that_began_earlier_and_arrives_later_is_refused() {
    let shop = Shop::new(1);
    shop.write_version(1);
    let mut command = shop.command(&["stack", "deploy", "--detach", "-c", "-"]);
    let mut slow = command
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // This is more than a pipe holds, so the command has begun once it is written.
    let file = fs::read_to_string(shop.path("compose.yaml")).unwrap() + &"#".repeat(200_000);
    slow.stdin
        .as_mut()
        .unwrap()
        .write_all(file.as_bytes())
        .unwrap();
    shop.stack(0, "deploy");
    shop.write_version(2);
    shop.stack(0, "deploy --detach");
    let output = slow.wait_with_output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert_has(
        &said,
        &[
            "nothing was deployed, because a newer command",
            "deployment 2 of stack shop",
        ],
    );
    assert_eq!((output.status.code(), shop.history().len()), (Some(1), 2));
}

#[test]
fn slow_one_command_promotes_all_releases_of_a_stack() {
    let shop = Shop::new(1);
    let write = |version: u32| {
        let keys = format!(
            "{SLEEPS}, environment: [V={version}], x-update-canary: 50%, x-update-promote: manual"
        );
        shop.write(&[("web", &keys), ("api", &keys)], "");
    };
    write(1);
    shop.stack(0, "deploy");
    assert_has(
        &shop.stack(1, "promote").stderr,
        &["has no canary or blue-green update"],
    );
    write(2);
    shop.stack(0, "deploy --detach");
    for name in ["shop_web", "shop_api"] {
        wait_until("the canary gets traffic", || {
            let shown = shop
                .cluster
                .ok(0, &["service", "inspect", "--pretty", name])
                .stdout;
            shown
                .contains("waiting for `swarmlet")
                .then_some(())
                .ok_or(shown)
        });
    }
    assert_has(&shop.stack(0, "ps").stdout, &["sleep (new)", "sleep (old)"]);
    let said = shop.stack(0, "promote --wait-timeout 60s");
    assert_has(&said.stdout, &["shop_web  promoted", "shop_api  promoted"]);
    assert_has(&said.stderr, &["Deployment 2 of stack shop succeeded."]);
    assert_has(
        &shop.stack(0, "promote shop").stderr,
        &["Nothing to promote"],
    );
}
