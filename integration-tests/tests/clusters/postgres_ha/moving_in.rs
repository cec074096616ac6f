//! A single PostgreSQL moves into the example, and then gets other settings, as the guide says.

use std::fs;

use super::{database::Database, guide};

const OLD_STACK: &str = r#"
name: shop
services:
  web: {image: whoami}
  db:
    image: postgres-ha
    # The locale of the official image, which the tutorial uses.
    command: sh -c 'initdb --locale en_US.utf8 && exec postgres'
    stop_signal: SIGINT
    volumes: ["data:/data"]
    healthcheck: {test: pg_isready, interval: 1s}
volumes:
  data:
"#;

const FILL: &str = r#"
swarmlet stack deploy --resolve-image never -c old.yaml
swarmlet exec db psql -c "CREATE ROLE shop LOGIN PASSWORD 'old'" -c 'CREATE DATABASE shop OWNER shop'
swarmlet exec db psql -U shop -c "CREATE TABLE orders AS SELECT 'one book'"
"#;

const CHANGE_SETTINGS: &str = r#"
swarmlet exec db patronictl edit-config --force --pg max_connections=200 --pg wal_level=logical
swarmlet exec db patronictl edit-config --force --set slots.reader.type=physical
swarmlet exec db psql -c "ALTER ROLE postgres PASSWORD 'new'; ALTER ROLE replicator PASSWORD 'new'"
echo new >postgres-ha/admin-password.txt
swarmlet stack deploy --resolve-image never
"#;

const IGNORED_SETTING: &str = r"
sed 's/^    max_slot_wal_keep_size.*/    max_worker_processes: 16/' $PATRONICTL_CONFIG_FILE >/tmp/patroni.yaml
! PATRONICTL_CONFIG_FILE=/tmp/patroni.yaml timeout 20 python3 /opt/member/database.py 2>&1
";

#[test]
fn a_database_moves_in_and_gets_other_settings() {
    let database = Database::without_stack(3).unwrap();
    let type_in = |lines: &str| database.type_in(lines).unwrap();
    fs::write(database.project().join("old.yaml"), OLD_STACK).unwrap();
    type_in(FILL);
    type_in(&guide("Dump the old database"));
    type_in(&guide("Load the dump"));
    let orders = type_in("swarmlet exec db psql postgres://shop:old@db/shop -Atc 'TABLE orders'");
    assert_eq!(orders, "one book");

    type_in(CHANGE_SETTINGS);
    let limit =
        type_in("swarmlet exec db psql postgres://postgres:new@db -Atc 'SHOW max_connections'");
    assert_eq!(limit, "200");
    assert_eq!(
        type_in("swarmlet exec db psql -Atc 'SHOW wal_level'"),
        "logical"
    );
    let slots = type_in("swarmlet exec db psql -Atc 'SELECT slot_name FROM pg_replication_slots'");
    assert!(slots.lines().any(|name| name == "reader"), "{slots}");

    let refusal = database
        .primary()
        .unwrap()
        .exec(&["sh", "-c", IGNORED_SETTING])
        .unwrap();
    assert!(
        refusal.ends_with("--pg max_worker_processes=16`"),
        "{refusal}"
    );
}
