//! The example is deployed over its predecessor with PostgreSQL 15, and then upgraded as the guide says.

use super::{
    clients::{Clients, now},
    database::{CRATE, Database, build_images_on},
    guide,
};

/// The last release whose example has PostgreSQL 15.
const RELEASE: &str = "8686c72b";

const DEPLOY: &str = "COMPOSE_PROFILES=writers swarmlet stack deploy --resolve-image never";

#[test]
fn a_deployment_over_version_15_fails_and_the_guide_upgrades_it() {
    let database = Database::without_stack(3).unwrap();
    let type_in = |lines: &str| database.type_in(lines).unwrap();
    type_in(&format!(
        "mkdir old; git -c safe.directory='*' -C '{CRATE}/..' archive {RELEASE}:docs/examples/postgres-ha | tar -x -C old
        cp postgres-ha/compose.yaml new.yaml
        sed 's/build: image/image: postgres-15/' old/compose.yaml >postgres-ha/compose.yaml"
    ));
    let context = database.project().join("old/image");
    build_images_on(&database.cluster, 12, &context, "postgres-15").unwrap();
    type_in("swarmlet stack deploy --resolve-image never");
    let clients = Clients::start(&database).unwrap();
    let (primary, since) = (database.primary().unwrap().task, now());

    let whole = format!("cp new.yaml postgres-ha/compose.yaml; ! {DEPLOY} 2>&1");
    let only_db = "! swarmlet service update --no-resolve-image --image postgres-ha db 2>&1";
    for (commands, versions) in [
        (whole.as_str(), "for etcd 3.4, but the image has etcd 3.5"),
        (
            only_db,
            "for PostgreSQL 15, but the image has PostgreSQL 17",
        ),
    ] {
        let output = type_in(commands);
        let words = Vec::from_iter(output.split_whitespace()).join(" ");
        assert!(words.contains(versions), "{output}");
        assert!(words.contains("#upgrade-postgresql"), "{output}");
        type_in("swarmlet stack rollback --if-failed shop");
        database.wait_for_standbys().unwrap();
        assert_eq!(database.primary().unwrap().task, primary);
    }
    let images = type_in("swarmlet service ls --format '{{.Image}}' --filter name=shop_etcd");
    assert!(images.starts_with("postgres-15"), "{images}");
    type_in(
        "swarmlet exec etcd etcdctl --endpoints etcd1:2379,etcd2:2379,etcd3:2379 endpoint health",
    );
    clients.longest_pause(since).unwrap();

    type_in("swarmlet service rm writer");
    type_in(&guide("Upgrade PostgreSQL").replace("swarmlet service scale web=0\n", ""));
    assert!(
        database
            .query("SHOW server_version")
            .unwrap()
            .starts_with("17.")
    );
    clients.check_rows().unwrap();
}
