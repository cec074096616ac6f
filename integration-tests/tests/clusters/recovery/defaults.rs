//! Volumes without `x-backup`: their backups, their test restores, and the data that stays unprotected.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use swarmlet_integration_tests::{LAST_RELEASE, released_program, wait_until};

use super::shop::{IMAGE, POSTGRES, Shop};
use crate::upgrade::switch;

const SHOP: &str = "
name: shop
services:
  db:
    image: IMAGE
    command: [/image/start-postgres]
    stop_signal: SIGINT
    ports: ['5432:5432']
    volumes: ['data:/var/lib/postgresql/data']
    environment: {POSTGRES_USER: app, POSTGRES_DB: shop, POSTGRES_PASSWORD: sesame, FIRST_SQL: CREATE TABLE orders (id int)}
  web:
    image: IMAGE
    command: [bash, -c, 'while sleep 0.1; do date >>/uploads/log; done']
    stop_signal: SIGKILL
    volumes: ['uploads:/uploads']
volumes: {data: {}, uploads: {}}
";

const RISKS: &str = "
name: risks
x-service: &service {image: IMAGE, stop_signal: SIGKILL}
services:
  cache: {<<: *service, command: [redis-server, --dir, /var/lib/redis], volumes: ['cache:/var/lib/redis']}
  counter: {<<: *service, command: [bash, -c, 'while sleep 0.05; do date +%N 1<>/state/count; done'], volumes: ['state:/state']}
  notes:
    <<: *service
    command: [bash, -c, 'echo SQLite format 3 | tr \"\\n\" \"\\0\" >/notes/db; seq 99 >>/notes/db; sleep 9999']
    volumes: ['notes:/notes']
  export:
    <<: *service
    command: [bash, -c, 'while sleep 1; do date >>/out/report; done']
    volumes: [{type: bind, source: REPORTS, target: /out, MARK}]
volumes: {cache: {MARK}, state: {MARK}, notes: {MARK}}
";

/// A test that fails is repeated first.
const TEST_RESTORE: Duration = Duration::from_secs(240);

const TASKS: &str =
    "for service in $(swarmlet service ls -q); do swarmlet service ps -q $service; done";
const DOCTOR: &str = "(swarmlet doctor || :)";

fn deploy(shop: &Shop, stack: &str) -> Result<String> {
    let stack = stack.replace("IMAGE", IMAGE);
    shop.ok(&format!(
        "cat >compose.yaml <<'END'\n{stack}\nEND\nswarmlet stack deploy --quiet"
    ))
}

/// The states of the sets, oldest first, without repetitions.
fn states(shop: &Shop) -> Result<String> {
    shop.ok("swarmlet cluster backups ls | awk 'NR > 1 { print $2 }' | uniq | xargs echo -n")
}

fn start(keep: u32) -> Result<Shop> {
    let shop = Shop::new(&POSTGRES)?;
    shop.ok(&format!(
        "swarmlet init --advertise-addr 10.0.0.1
         swarmlet cluster update --backup-to s3://example-backups/prod --backup-keep {keep}; swarmlet cluster backups run"
    ))?;
    Ok(shop)
}

#[test]
fn volumes_without_a_mark_are_backed_up_tested_and_restored() -> Result<()> {
    let shop = start(1)?;
    shop.join(1)?;
    deploy(&shop, SHOP)?;
    let tasks = shop.ok(TASKS)?;
    for name in ["shop_data", "shop_uploads"] {
        shop.eventually(&format!(
            "swarmlet cluster backups ls | grep 'first .*{name}'"
        ))?;
    }
    shop.eventually("swarmlet cluster inspect | grep '\"PassedSet\": \"'")?;
    ensure!(states(&shop)? == "complete first");
    shop.ok("swarmlet volume inspect shop_data | grep '\"BackupMethod\": \"postgres\"'")?;

    shop.sql("INSERT INTO orders SELECT -generate_series(1, 100)")?;
    shop.ok("swarmlet exec shop_web touch /uploads/photo; swarmlet cluster backups run | grep '2 volumes'")?;
    ensure!(shop.ok(TASKS)? == tasks, "a task has stopped");
    shop.sql("DROP TABLE orders")?;
    shop.ok("swarmlet exec shop_web rm /uploads/photo
         swarmlet volume restore --yes shop_data; swarmlet volume restore --yes shop_uploads
         swarmlet exec shop_web ls /uploads/photo")?;
    ensure!(shop.first_rows()? == 100);

    // The index can no longer be built, and a new image makes a test due.
    let function = "CREATE OR REPLACE FUNCTION share(int) RETURNS int IMMUTABLE LANGUAGE sql AS";
    shop.sql(&format!(
        "{function} 'SELECT 1 / $1'; CREATE INDEX shares ON orders (share(id)); {function} 'SELECT $1 / 0'"
    ))?;
    for number in 0..2 {
        shop.type_in(number, &format!("docker tag {IMAGE} {IMAGE}:2"))?
            .success()?;
    }
    shop.ok(&format!(
        "swarmlet service update --quiet --image {IMAGE}:2 shop_db; swarmlet cluster backups run"
    ))?;
    let wait_for_problem = |is_expected: bool| {
        wait_until(TEST_RESTORE, "the result of the test restore", || {
            let doctor = shop.host(0).swarmlet(&["doctor"])?;
            let has_problem = doctor
                .stdout
                .contains("test restore of volume shop_data has failed");
            ensure!(!has_problem || doctor.code == Some(1));
            Ok((has_problem == is_expected).then_some(()))
        })
    };
    wait_for_problem(true)?;
    shop.ok("swarmlet cluster backups run; swarmlet cluster backups run")?;
    shop.refused("swarmlet volume verify shop_data", "--skip-failed")?;
    shop.ok(
        "swarmlet volume verify shop_data --set $(swarmlet cluster backups ls | awk '/shop_data/ && !seen++ { print $1 }')",
    )?;
    shop.sql("DROP INDEX shares")?;
    shop.ok("swarmlet cluster backups run")?;
    wait_for_problem(false)?;
    shop.ok("swarmlet cluster update --backup-verify=false; swarmlet cluster backups run")?;
    shop.ok("test $(swarmlet cluster backups ls | grep -c shop_data) = 1")
        .map(drop)
}

#[test]
fn unprotected_data_is_a_problem_until_it_has_a_mark() -> Result<()> {
    let shop = start(1)?;
    // A path below /tmp would tie no task.
    let directory = format!("/var/tmp/{}-reports", shop.cluster.hosts.run_name());
    fs::create_dir(&directory)?;
    let result = mark_unprotected_data(&shop, &RISKS.replace("REPORTS", &directory));
    fs::remove_dir_all(&directory)?;
    result
}

fn mark_unprotected_data(shop: &Shop, stack: &str) -> Result<()> {
    deploy(shop, &stack.replace("MARK", ""))?;
    shop.eventually(&format!(
        "{DOCTOR} | grep 'reports on host1 have no backup'"
    ))?;
    let tasks = shop.ok(TASKS)?;
    for _ in 0..2 {
        let said = shop.refused("swarmlet cluster backups run", "add `x-backup: true`")?;
        for reason in [
            "data of Redis",
            "rewritten during",
            "database files",
            "not in a volume",
        ] {
            ensure!(said.contains(reason), "{reason}: {said}");
        }
    }
    shop.ok("test $(swarmlet cluster backups ls | grep -c unprotected) = 1
         swarmlet volume ls | grep 'risks_cache .* unprotected'; swarmlet cluster inspect | grep '\"Failures\": 0'")?;
    ensure!(shop.type_in(0, "swarmlet doctor")?.code == Some(1));
    deploy(shop, &stack.replace("MARK", "x-backup: false"))?;
    shop.ok(&format!(
        "swarmlet cluster backups run; ! {DOCTOR} | grep x-backup"
    ))?;
    ensure!(states(shop)?.ends_with("complete") && shop.ok(TASKS)? == tasks);
    Ok(())
}

#[test]
fn a_stack_of_the_last_release_gets_backups_with_an_unchanged_deployment() -> Result<()> {
    let mut shop = Shop::new(&POSTGRES)?;
    let new = std::mem::replace(&mut shop.program, released_program(LAST_RELEASE.0)?);
    shop.ok("swarmlet init --advertise-addr 10.0.0.1")?;
    deploy(&shop, SHOP)?;
    shop.ok("swarmlet cluster update --backup-to $PWD/sets; swarmlet cluster backups run")?;
    let tasks = shop.ok(TASKS)?;
    shop.program = new;
    switch(&shop.cluster, shop.host(0), &shop.program)?;
    // The setting is stored as soon as the upgrade is complete.
    shop.eventually("swarmlet cluster update --backup-verify=false; swarmlet cluster inspect | grep SkipsTestRestores")?;
    shop.ok("swarmlet cluster update --backup-verify=auto")?;
    shop.ok(&format!(
        "swarmlet cluster backups run | grep '0 volumes'; {DOCTOR} | grep 'but not backed up'"
    ))?;
    deploy(&shop, SHOP)?;
    shop.eventually("swarmlet cluster backups ls | grep 'first .*shop_data, shop_uploads'")?;
    shop.eventually("swarmlet cluster inspect | grep '\"PassedSet\": \"'")?;
    shop.eventually("test $(swarmlet service ls -q | wc -l) = 2")?;
    ensure!(shop.ok(TASKS)? == tasks);
    Ok(())
}

#[test]
fn a_manager_without_access_to_the_destination_is_a_problem() -> Result<()> {
    let mut shop = start(1)?;
    shop.join(1)?;
    shop.variables = "AWS_EC2_METADATA_DISABLED=true".to_owned();
    shop.join(2)?;
    let hosts = format!(
        "{DOCTOR} | grep 'cannot write to the backup destination' | grep -o 'host[0-9]' | xargs"
    );
    shop.eventually(&format!("test \"$({hosts})\" = host3"))?;

    let directory = shop.ok("mkdir sets; echo -n $PWD/sets")?;
    shop.host(1)
        .run("mount", &["-t", "tmpfs", "none", &directory])?
        .success()?;
    shop.ok("swarmlet cluster update --backup-to $PWD/sets; swarmlet cluster backups run")?;
    shop.eventually(&format!("test \"$({hosts})\" = host2"))?;
    shop.type_in(1, "test -z \"$(ls sets)\"")?.success()?;
    shop.host(1).run("umount", &[&directory])?.success()?;
    shop.eventually(&format!("! {DOCTOR} | grep 'backup destination'"))
}
