//! An image's `VOLUME` and a writable file pass to the next task of their slot, and a database gets a named volume.

use std::fs;

use swarmlet_integration_tests::{Host, LAST_RELEASE, released_program, swarmlet_binary};

use crate::cluster::{Cluster, script};
use crate::upgrade::{run, switch};

/// `cache` has its rows in `/data`, and `db` in the directory of MariaDB. With these names, no engine asks Docker Hub.
const TOOLS: &str = r#"
cache=127.0.0.1:9/cache db=127.0.0.1:9/db
inside() { s exec "$1" /bin/busybox sh -c "$2"; }
add() { inside "$1" "echo $2 >>\$ROWS"; }
soon() { for _ in $(seq 120); do "$@" >said 2>&1 && return; sleep 0.5; done; echo "never: $*"; cat said; exit 1; }
is() { found=$(inside "$1" "/bin/busybox cat ${3:-\$ROWS}" | xargs); echo "$found"; [ "$found" = "$2" ]; }
has() { soon is "$@"; }
node() { s service ps "$1" | awk '/Running +Running/ {print $4}'; }
is_on() { [ "$(node "$1")" = "$2" ]; }
lists() { s volume ls --copies | grep "$1"; }
lacks() { ! lists "$1"; }
refused() { text=$1; shift; ! "$@" >said 2>&1 && grep -q "$text" said || { echo "not refused: $*"; cat said; exit 1; }; }
create() { name=$1; shift; s service create -q --name "$name" --stop-signal KILL --update-monitor 0s --restart-delay 0s "$@"; }
write() { cat >compose.yaml <<END
services:
  app: {image: $cache:1, stop_signal: KILL, environment: [V=$1], volumes: ["./app.db:/app.db", "./app.conf:/app.conf"]}
  db: {image: $db:1, stop_signal: KILL, environment: [V=$1], deploy: {update_config: {monitor: 10s}}}
END
}
"#;

const IMAGES: &str = r#"
import() {
    mkdir -p tree/bin tree$2; cp /bin/busybox tree/bin; echo image$3 >tree$2/rows
    tar -c -C tree . | docker import -c "CMD [\"/bin/busybox\", \"sh\", \"-c\", \"$4 exec /bin/busybox httpd -f\"]" -c "ENV ROWS=$2/rows" -c "VOLUME $2" - $1:$3
    rm -r tree
}
import $cache /data 1; import $cache /data 2; import $db /var/lib/mysql 1 ': >/var/lib/mysql/lock;'
"#;

#[track_caller]
fn on(host: &Host, commands: &str) -> String {
    script(host, &format!("{TOOLS}{commands}")).unwrap()
}

fn with_images(cluster: Cluster) -> Cluster {
    for host in cluster.hosts.iter() {
        on(host, IMAGES);
    }
    cluster
}

#[test]
fn changed_data_follows_its_slot_and_ties_no_task() {
    let cluster = with_images(Cluster::start(1).unwrap());
    on(
        &cluster.hosts[0],
        r#"create web --publish published=80,target=80,path=/ $cache:1 2>&1 | tee said; ! grep VOLUME said || exit 1
        s service update -q --image $cache:2 web; has web image2
        home=$(node web); add web one; s service update -q --image $cache:1 web; has web 'image2 one'
        s service rollback -q web; has web 'image2 one'; soon lacks web.1
        s service scale web=0; soon lists "web.1.data *$home *left by a task"; s service scale web=1; has web 'image2 one'
        s service update -q --force --update-order start-first web; has web image2; soon lists web.1.data
        add web two; sleep 6; old=$(s service ps -q -f desired-state=running web)
        s node update --availability drain $home 2>&1 | grep 'mount volume web.1.data'; has web image2
        sleep 6; refused 'in volume web.1.data' s cp $old:/data/rows saved; add web three; away=$(node web)
        s node update --availability active $home; sleep 6
        s service update -q --update-order stop-first --constraint-add node.hostname==$home web; has web image2
        add web four; s service update -q --mount-add source=data,target=/data web; has web 'image2 four'
        s volume rm --node $away web.1.data; soon lacks "web.1.data *$away""#,
    );
    on(
        &cluster.hosts[0],
        r#"create pair --replicas 3 --replicas-max-per-node 1 $cache:1; s service scale pair=2; add pair.1 one; add pair.2 two
        sleep 6; s service update -q --force pair; has pair.1 'image1 one'; has pair.2 'image1 two'
        s service rm pair; soon lists pair.2.data; soon lists pair.1.data; create pair $cache:1; has pair image1
        add pair new; s service update -q --force pair; has pair 'image1 new'; soon lists pair.1.data..earlier
        s service update -q --mount-add source=pair.1.data..earlier,target=/data pair; has pair 'image1 one'"#,
    );
}

#[test]
fn a_database_without_a_mount_gets_a_named_volume() {
    let cluster = with_images(Cluster::start(1).unwrap());
    on(
        &cluster.hosts[0],
        r#"volume=shop_db.1.var.lib.mysql; echo first >app.db; echo first >app.conf; write 1; s stack deploy -q shop
        add shop_db one; soon lists "$volume .*current"; first=$(s service ps -q shop_db)
        s stack deploy shop; [ "$(s service ps -q shop_db)" = "$first" ]
        s volume backup $volume backup; add shop_db two; has shop_db 'image1 one two'
        s volume restore --yes $volume backup; has shop_db 'image1 one'
        inside shop_app 'echo changed >>/app.db'; sleep 6; echo second >app.db; echo second >app.conf
        write 2; s stack deploy shop >said 2>&1; grep 'has changed /app.db' said
        has shop_app 'first changed' /app.db; has shop_app second /app.conf
        s stack rollback shop; has shop_db 'image1 one'
        refused allow-data-loss s service update --mount-add source=other,target=/var/lib/mysql shop_db
        s service update -q --allow-data-loss --mount-add source=other,target=/var/lib/mysql shop_db; has shop_db image1
        s service update -q --mount-rm /var/lib/mysql shop_db; has shop_db 'image1 one'"#,
    );
    on(
        &cluster.hosts[0],
        r#"s stack rm shop; s stack deploy -q shop; has shop_db 'image1 one'; has shop_app 'first changed' /app.db
        sed -i 's|:/app.db|&:rw|' compose.yaml; s stack deploy -q shop; has shop_app 'first changed' /app.db
        create young --constraint node.hostname!=host3 $db:1; add young one; soon lists 'young.1.* current'
        s service update -q -d --constraint-rm node.hostname!=host3 young
        s volume move young.1.var.lib.mysql host3; has young 'image1 one'; is_on young host3"#,
    );
}

#[test]
fn the_data_of_the_last_releases_tasks_passes_on() {
    let (old, new) = (
        released_program(LAST_RELEASE.0).unwrap(),
        swarmlet_binary().unwrap(),
    );
    let cluster = with_images(Cluster::of(1).unwrap());
    let host = &cluster.hosts[0];
    run(
        host,
        &old,
        &format!("init --advertise-addr {}", host.address()),
    )
    .unwrap();
    let directory = on(
        host,
        "echo first >app.db; echo first >app.conf; write 1; pwd",
    );
    run(
        host,
        &old,
        &format!("stack deploy -c {}/compose.yaml shop", directory.trim()),
    )
    .unwrap();
    on(
        host,
        "add shop_app one; add shop_db one; inside shop_app 'echo changed >>/app.db'",
    );
    // A path below /tmp would tie no task.
    let path = format!("/var/tmp/{}-old", cluster.hosts.run_name());
    fs::create_dir(&path).unwrap();
    let create = format!(
        "service create --name writer --mount type=bind,source={path},target=/data 127.0.0.1:9/cache:1"
    );
    run(host, &old, &create).unwrap();
    on(host, "add writer one");
    let before = cluster.started().unwrap();
    switch(&cluster, host, &new).unwrap();
    on(
        host,
        r"soon lists 'shop_db.1.var.lib.mysql .*current'; s stack deploy shop
        is_tied() { s service inspect --format json writer | grep HostPaths; }; soon is_tied",
    );
    fs::remove_dir_all(&path).unwrap();
    assert_eq!(cluster.started().unwrap(), before);
    on(
        host,
        r#"docker kill $(docker ps -q -f name=shop_db); has shop_db 'image1 one'
        echo second >app.conf; write 2; s stack deploy shop; has shop_db 'image1 one'; has shop_app 'image1 one'
        has shop_app 'first changed' /app.db; has shop_app second /app.conf"#,
    );
}

#[test]
fn the_advice_of_a_drain_brings_the_data_to_another_node() {
    let cluster = with_images(Cluster::start(1).unwrap());
    on(
        &cluster.hosts[0],
        r#"create web --constraint node.role==worker $cache:1; add web one; home=$(node web); sleep 6
        s node update --availability drain $home; has web image1; add web junk; away=$(node web); soon lists web.1.data
        s service update -q -d --mount-add source=web.1.data,target=/data web
        refused "volume use web.1.data $home" s volume move web.1.data $away
        s volume use web.1.data $home; s volume move web.1.data $away; has web 'image1 one'"#,
    );
}
