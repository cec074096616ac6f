//! The disk of the primary fills up.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use swarmlet_integration_tests::{measured::noted, wait_until};

use super::{
    clients::{Clients, now},
    database::{Database, Member, RECOVERY_LIMIT},
};

#[test]
fn a_primary_with_a_full_disk_hands_over_to_a_standby_with_space() {
    let database = Database::start(4).unwrap();
    let clients = Clients::start(&database).unwrap();
    let (old, standby) = (database.primary().unwrap(), synchronous(&database).unwrap());

    leave_free(&standby, 200).unwrap();
    leave_free(&old, 30).unwrap();
    thread::sleep(Duration::from_secs(10));
    assert_eq!(database.primary().unwrap().name, old.name);

    leave_free(&old, 0).unwrap();
    let since = now();
    free(&standby).unwrap();
    assert_eq!(
        database.wait_for_successor(&old).unwrap().name,
        standby.name
    );
    let pause = clients.longest_pause(since).unwrap();
    noted("a full disk: longest pause", &format!("{pause:.1?}"));

    free(&old).unwrap();
    database.wait_until_healthy().unwrap();
    clients.check_rows().unwrap();
    assert_eq!(database.primary().unwrap().name, standby.name);
}

#[test]
fn a_stop_that_hangs_on_a_full_disk_is_aborted() {
    let database = Database::start(4).unwrap();
    let clients = Clients::start(&database).unwrap();
    let old = database.primary().unwrap();
    let pause_a_session = r#"psql app -c 'SELECT pg_sleep(600)' >/dev/null 2>&1 &
        sleeper="SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
        for _ in $(seq 100); do kill -STOP "$(psql app -Atc "$sleeper")" && exit; sleep 0.2; done; false"#;
    old.exec(&["sh", "-c", pause_a_session]).unwrap();

    leave_free(&old, 20).unwrap();
    let began = Instant::now();
    database.wait_for_successor(&old).unwrap();
    // Patroni alone takes 80 s.
    assert!(began.elapsed() < Duration::from_secs(60));
    assert!(old.logs().unwrap().contains("does not stop: aborting it"));

    free(&old).unwrap();
    database.wait_until_healthy().unwrap();
    clients.check_rows().unwrap();
}

fn synchronous(database: &Database) -> Result<Member<'_>> {
    wait_until(RECOVERY_LIMIT, "a synchronous standby", || {
        let name = database
            .query("SELECT application_name FROM pg_stat_replication WHERE sync_state = 'sync'")?;
        let mut members = database.members()?.into_iter();
        let found = members.find(|member| member.name == name);
        found.context("it is no member").map(Some)
    })
}

fn leave_free(member: &Member, mebibytes: u32) -> Result<()> {
    let script = format!(
        r#"cd "$SWARMLET_DATA_DIR"; file=$(mktemp ballast.XXXX)
        fallocate --length $(($(df --output=avail --block-size=1 . | tail -1) - ({mebibytes} << 20))) "$file" || [ {mebibytes} = 0 ]"#
    );
    member
        .host
        .run("sh", &["-ec", &script])?
        .success()
        .map(drop)
}

fn free(member: &Member) -> Result<()> {
    let script = r#"rm "$SWARMLET_DATA_DIR"/ballast.*"#;
    member.host.run("sh", &["-ec", script])?.success().map(drop)
}
