//! A user makes one mistake after the other with a site and its PostgreSQL, under load. Each time, either the site answers
//! with all rows, or the command fails and its advice brings both back.

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use swarmlet_integration_tests::{Namespace, wait_until};

use super::shop::{IMAGE, POSTGRES, ROOT, Shop};
use crate::cluster::LATER;
use crate::images::derive_image;

const ROWS: &str = "1000";
const DEPLOY: &str = "swarmlet stack deploy --quiet";
const RESTORE: &str = "swarmlet volume restore --yes shop_data";

/// The user that the site always has.
const ANN: &str = "ann:secret";

/// Between two requests of the load. Each starts a shell and `psql`.
const PAUSE: Duration = Duration::from_millis(100);

#[test]
fn after_each_mistake_the_site_has_its_rows_or_the_advice_brings_them_back() -> Result<()> {
    let shop = open()?;
    let mistakes: [fn(&Shop) -> Result<()>; 12] = [
        a_port_stays_closed,
        the_database_has_a_wrong_name,
        the_volume_is_one_directory_too_high,
        the_host_is_drained_before_the_move,
        the_mark_is_in_the_wrong_place,
        the_dump_has_a_broken_view_and_an_old_password,
        the_load_leaves_nothing,
        the_destination_is_gone,
        the_guard_is_misspelt,
        another_route_needs_the_guard,
        a_host_misses_the_removal_of_a_user,
        a_secret_stays_text,
    ];
    let client = shop.cluster.hosts.client();
    thread::scope(|scope| {
        let (_running, end) = channel::<()>();
        let load = scope.spawn(move || {
            let runs = |_: &u32| end.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout);
            for _ in (0..100_000).take_while(runs) {
                let answer = get(client, 0, ANN).unwrap_or_default();
                let rows = answer.strip_suffix(" 200");
                ensure!(
                    rows.is_none_or(|rows| rows == ROWS),
                    "the site had {answer}"
                );
            }
            Ok(())
        });
        for mistake in mistakes {
            mistake(&shop)?;
            check_site(&shop)?;
            if load.is_finished() {
                return load.join().unwrap();
            }
        }
        Ok(())
    })
}

/// A manager and two workers. The database begins on the third host.
fn open() -> Result<Shop> {
    let shop = Shop::new(&POSTGRES)?;
    let files = format!("{ROOT}/integration-tests/tests/clusters/recovery");
    for host in shop.cluster.hosts.iter() {
        let changes = ["VOLUME /var/lib/postgresql/data"];
        let scripts = format!("{files}/image");
        derive_image(
            host,
            (IMAGE, "127.0.0.1:9/postgres"),
            (&scripts, "/image"),
            &changes,
        )?;
    }
    shop.ok("swarmlet init --advertise-addr 10.0.0.1")?;
    let join = format!(
        "swarmlet join --token {} 10.0.0.1",
        shop.cluster.token("worker")?
    );
    shop.type_in(1, &join)?.success()?;
    shop.type_in(2, &join)?.success()?;
    shop.ok(&format!(
        "cp {files}/mistakes.yaml compose.yaml; echo sesame >password; echo {ANN} >staff
         swarmlet node update --availability pause host1; swarmlet node update --availability pause host2
         {DEPLOY}
         swarmlet node update --availability active host1; swarmlet node update --availability active host2"
    ))?;
    shop.eventually("swarmlet exec shop_db psql -h 127.0.0.1 -U app shop -c ''")?;
    sql(
        &shop,
        &format!("INSERT INTO orders SELECT generate_series(1, {ROWS})"),
    )?;
    check_site(&shop)?;
    Ok(shop)
}

/// The body and the status that a host answers.
fn get(client: &Namespace, host: usize, user: &str) -> Result<String> {
    let url = format!("http://10.99.0.{}/cgi-bin/rows", host + 1);
    let options = [
        "-s",
        "--noproxy",
        "*",
        // A mistake may leave the site without a task, and a client then waits for 30 s: the limit of a test's command.
        "--max-time",
        "10",
        "-w",
        " %{http_code}",
    ];
    let request = ["-H", "Host: shop.test", "--user", user, &url];
    client
        .run("curl", &[&options[..], &request].concat())?
        .success()
}

fn check_site(shop: &Shop) -> Result<()> {
    let client = shop.cluster.hosts.client();
    for host in 0..3 {
        ensure!(
            get(client, host, "bob:old")?.ends_with(" 401"),
            "the site is open"
        );
        wait_until(LATER, "the site", || {
            let answer = get(client, host, ANN)?;
            ensure!(answer == format!("{ROWS} 200"), "{answer}");
            Ok(Some(()))
        })?;
    }
    Ok(())
}

fn sql(shop: &Shop, statements: &str) -> Result<String> {
    shop.ok(&format!(
        "swarmlet exec shop_db psql -v ON_ERROR_STOP=1 -U app shop -c \"{statements}\""
    ))
}

/// Runs the first command in an error that contains these words.
fn follow(shop: &Shop, error: &str, words: &str) -> Result<String> {
    let mut commands = error.split('`').skip(1).step_by(2);
    shop.ok(commands
        .find(|command| command.contains(words))
        .context("no such advice")?)
}

/// Deploys a wrong version of the file, and returns the error.
fn deploy_wrong(shop: &Shop, edit: &str, expected: &str) -> Result<String> {
    shop.refused(
        &format!("sed '{edit}' compose.yaml >wrong.yaml; {DEPLOY} -c wrong.yaml"),
        expected,
    )
}

fn says(shop: &Shop, line: &str, expected: &str) -> Result<()> {
    let said = shop.ok(&format!("({line}) 2>&1"))?;
    ensure!(said.contains(expected), "expected {expected:?} in {said}");
    Ok(())
}

fn a_port_stays_closed(shop: &Shop) -> Result<()> {
    let error = deploy_wrong(shop, "s/-p 80 /-p 81 /", "nothing listens on 80")?;
    follow(shop, &error, "rollback").map(drop)
}

fn the_database_has_a_wrong_name(shop: &Shop) -> Result<()> {
    let edit = "s/DATABASE: shop/DATABASE: sohp/";
    deploy_wrong(shop, edit, "5xx or invalid responses")?;
    says(
        shop,
        "swarmlet doctor --format json || :",
        "\"Outage\":true",
    )?;
    says(shop, "swarmlet service ls", "most requests get 5xx")?;
    let error = deploy_wrong(shop, edit, "5xx or invalid responses")?;
    follow(shop, &error, "rollback")?;
    shop.ok("! (swarmlet doctor || :) | grep outage").map(drop)
}

fn the_volume_is_one_directory_too_high(shop: &Shop) -> Result<()> {
    shop.ok(&format!(
        "sed -i 's/REVISION: .*/REVISION: second/' compose.yaml; {DEPLOY}"
    ))
    .map(drop)
}

fn the_host_is_drained_before_the_move(shop: &Shop) -> Result<()> {
    shop.ok("swarmlet node update --availability drain host3; swarmlet volume move --yes shop_data host1")
        .map(drop)
}

fn the_mark_is_in_the_wrong_place(shop: &Shop) -> Result<()> {
    let under_service = "sed 's/^  db:/&\\n    x-backup: postgres/' compose.yaml >wrong.yaml";
    says(
        shop,
        &format!("{under_service}; ! {DEPLOY} -c wrong.yaml"),
        "has no effect",
    )?;
    shop.ok(
        "mkdir disk; mount -t tmpfs tmpfs disk; swarmlet cluster update --backup-to $PWD/disk/sets",
    )?;
    says(
        shop,
        "swarmlet volume inspect shop_data",
        r#""BackupMethod": "postgres""#,
    )?;
    shop.ok(&format!("sed -i 's|/var/lib/postgresql}}|/var/lib/postgresql, x-backup: postgres}}|' compose.yaml; {DEPLOY}"))?;
    shop.ok("swarmlet cluster backups run; swarmlet cluster backups run; swarmlet volume verify shop_data")?;
    says(
        shop,
        "swarmlet volume backup shop_data files.backup",
        "--dump postgres",
    )?;
    shop.ok(&format!("{RESTORE} files.backup")).map(drop)
}

fn the_dump_has_a_broken_view_and_an_old_password(shop: &Shop) -> Result<()> {
    sql(
        shop,
        "CREATE FUNCTION total() RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM orders';
         CREATE MATERIALIZED VIEW good AS SELECT total(); CREATE USER report PASSWORD 'old';
         CREATE TABLE d AS SELECT 1 AS a; CREATE MATERIALIZED VIEW broken AS SELECT 1 / a FROM d; UPDATE d SET a = 0",
    )?;
    shop.ok("swarmlet volume backup shop_data dump.backup --dump postgres")?;
    sql(
        shop,
        "ALTER USER app PASSWORD 'changed'; ALTER USER report PASSWORD 'new'",
    )?;
    shop.ok(&format!("echo changed >password; {DEPLOY}"))?;
    sql(shop, "DROP TABLE orders CASCADE")?;
    let error = shop.refused(&format!("{RESTORE} dump.backup"), "public.broken")?;
    follow(shop, &error, "--skip-failed")?;
    shop.ok("swarmlet exec -e PGPASSWORD=new shop_db psql -h db -U report shop -c ''")?;
    sql(shop, "SELECT * FROM good; DROP MATERIALIZED VIEW broken").map(drop)
}

fn the_load_leaves_nothing(shop: &Shop) -> Result<()> {
    sql(
        shop,
        "CREATE TABLE ballast AS SELECT generate_series(1, 20000)",
    )?;
    shop.ok("swarmlet volume backup shop_data lost.backup --dump 'pg_dumpall -U app' --load 'cat >/dev/null'")?;
    shop.refused(
        "swarmlet volume verify shop_data lost.backup",
        "almost no data",
    )?;
    shop.refused(&format!("{RESTORE} lost.backup"), "almost no data")
        .map(drop)
}

fn the_destination_is_gone(shop: &Shop) -> Result<()> {
    shop.ok("umount disk")?;
    let error = shop.refused("swarmlet cluster backups run", "is not mounted")?;
    shop.ok("test -z \"$(ls disk)\"; mount -t tmpfs tmpfs disk")?;
    follow(shop, &error, "backups run")?;
    says(shop, "swarmlet doctor || :", "has lost backup set")?;
    shop.ok(&format!(
        "{RESTORE}; swarmlet cluster update --backup-to none; umount disk"
    ))
    .map(drop)
}

fn the_guard_is_misspelt(shop: &Shop) -> Result<()> {
    deploy_wrong(
        shop,
        "s/x-basic-auth/x-basic_auth/",
        "did you mean x-basic-auth?",
    )
    .map(drop)
}

fn another_route_needs_the_guard(shop: &Shop) -> Result<()> {
    shop.ok(&format!(
        "swarmlet service create --quiet --name admin --stop-signal KILL --publish 80:80,host=shop.test,path=/admin \
         {IMAGE} busybox httpd -f"
    ))?;
    shop.refused("swarmlet stack rm shop", "--allow-unguarded")?;
    shop.ok("swarmlet service rm admin").map(drop)
}

fn a_host_misses_the_removal_of_a_user(shop: &Shop) -> Result<()> {
    shop.ok(&format!(
        "echo bob:old >>staff; {DEPLOY}; swarmlet cluster backup cluster.backup"
    ))?;
    shop.cluster.kill_daemon(shop.host(2))?;
    shop.refused(&format!("echo {ANN} >staff; {DEPLOY}"), "host3")?;
    shop.cluster.start_daemon(shop.host(2))?;
    shop.ok(DEPLOY)?;
    says(
        shop,
        "swarmlet cluster restore cluster.backup </dev/null || :",
        "users again: bob",
    )
}

fn a_secret_stays_text(shop: &Shop) -> Result<()> {
    let edit = r#"sed 's/sleep 9999/echo {{secret "password"}}; &/' compose.yaml >wrong.yaml"#;
    says(
        shop,
        &format!("{edit}; {DEPLOY} --dry-run -c wrong.yaml || :"),
        "/run/secrets/password",
    )
}
