//! The data of an image's `VOLUME` below a mount survives, also that of tasks which the last release has started.

use swarmlet_integration_tests::{Host, released_program, swarmlet_binary, wait_until};

use crate::cluster::{Cluster, LATER, script};
use crate::upgrade::{FORMAT_4, FORMAT_5, run, switch};

/// `rows` prints the lines of `/data/db/rows` on one line. The image has the line `image`, and only its user may write.
/// With these names of images, no engine asks Docker Hub.
const TOOLS: &str = r#"
store=127.0.0.1:9/store later=127.0.0.1:9/later
rows() { s exec "$1" /bin/busybox cat /data/db/rows | xargs; }
add() { s exec "$1" /bin/busybox sh -c "echo $2 >>/data/db/rows; : >/data/db/$2; echo $2 >>/data/db/deep/log"; }
has() { found=$(rows "$1"); [ "$found" = "$2" ] || { echo "$1 has '$found' instead of '$2'"; exit 1; }; }
refused() { text=$1; shift; ! "$@" >said 2>&1 && grep -q "$text" said || { echo "not refused: $*"; cat said; exit 1; }; }
follow() { sed -n 's/^    docker /docker /p; /^    swarmlet /s/swarmlet /s /gp' said >advice; cat advice; . ./advice; }
noticed() { for _ in $(seq 60); do s doctor 2>&1 | grep -q "task $1 stores the data" && return; sleep 0.5; done; exit 1; }
create() { name=$1; shift; s service create -q --name "$name" --stop-signal KILL --update-monitor 0s --restart-delay 0s "$@"; }
"#;

const IMAGE: &str = r#"
mkdir -p tree/bin tree/data/db/deep; cp /bin/busybox tree/bin
echo image >tree/data/db/rows; chown -R 70:70 tree/data/db; chmod 700 tree/data/db
import() { tar -c -C tree . | docker import -c 'CMD ["/bin/busybox", "sleep", "9999"]' -c 'USER 70' -c "VOLUME $2" - "$1"; }
import $store '/data/db /data/db/deep'; import $later /data; rm -r tree
"#;

#[track_caller]
fn on(host: &Host, commands: &str) -> String {
    script(host, &format!("{TOOLS}{commands}")).unwrap()
}

/// Kills the container of a task, and waits for its successor.
fn crash(host: &Host, task: &str) {
    let list = format!("docker ps -q --filter label=swarmlet.task.name={task}");
    let before = on(host, &list);
    on(host, &format!("docker kill {before}"));
    let has_successor = || {
        let (now, read) = (
            script(host, &list)?,
            script(host, &format!("s exec {task} /bin/busybox true")),
        );
        Ok((now != before && read.is_ok()).then_some(()))
    };
    wait_until(LATER, "the next task", has_successor).unwrap();
}

#[test]
fn a_volume_of_the_image_is_part_of_the_mount_above_it() {
    let cluster = Cluster::start(1).unwrap();
    for host in cluster.hosts.iter() {
        on(host, IMAGE);
    }
    let host = &cluster.hosts[0];
    on(
        host,
        r#"s node update --label-add home=1 host1; here=--constraint=node.labels.home==1
        create db $here --mount source=data,target=/data $store >said 2>&1; ! grep VOLUME said || exit 1
        add db one; s service update -q --force db; has db 'image one'
        s volume backup data backup; add db two"#,
    );
    crash(host, "db.1");
    on(
        host,
        r#"has db 'image one two'
        s volume restore --yes data backup; has db 'image one'
        s service update -q --constraint-rm node.labels.home==1 db
        s volume move data host2; has db 'image one'; [ "$(s exec db /bin/busybox cat /data/db/deep/log)" = one ]
        s service update -q --image $later db; has db 'image one'
        s service rollback -q db; s service scale db=2; add db.2 other; s service update -q --force db
        has db.1 'image one'; has db.2 'image other'"#,
    );
    on(
        host,
        r#"here=--constraint=node.hostname==host1; rm -rf path; mkdir path
        create path $here --mount type=bind,source=$PWD/path,target=/data $store
        add path one; s service update -q --force path; has path 'image one'; [ -f path/db/one ]
        create found $here --mount type=bind,source=$PWD/path,target=/data $store >said 2>&1; has found 'image one'
        grep 'mount-add type=volume,target=/data/db found' said; s service update -q --force found 2>said; ! grep VOLUME said || exit 1
        s service update -q --mount-add type=volume,target=/data/db found; has found image; s service rm found
        s service scale path=0; while [ -n "$(docker ps -q -f name=path)" ]; do sleep 0.2; done
        mv path/db path/real; ln -s real path/db; refused 'with a link' s service scale path=1; s service rm path
        create chosen $here --mount source=other,target=/data --mount type=volume,target=/data/db $store
        add chosen one; s service update -q --force chosen; has chosen 'image one'
        s node update --availability drain host1 2>said; grep 'task chosen.1 .* /data/db' said; rm -r path backup"#,
    );
}

#[test]
fn data_that_cannot_be_in_its_mount_stays_on_its_node() {
    let cluster = Cluster::start(1).unwrap();
    let host = &cluster.hosts[0];
    on(host, IMAGE);
    // Not every kernel has an NFS client. The device has the form of an export, and tmpfs ignores it.
    on(
        host,
        r#"create db --constraint node.hostname==host1 \
            --mount source=data,target=/data,volume-opt=type=tmpfs,volume-opt=device=:/export $store
        add db one; s service update -q --force db; has db 'image one'"#,
    );
    crash(host, "db.1");
    on(
        host,
        r#"has db 'image one'
        refused 'task db.1 stores the data' s service update --constraint-rm node.hostname==host1 db
        follow; has db 'image one'
        s service update -q --constraint-rm node.hostname==host1 db; add db two; has db 'image one two'"#,
    );
}

#[test]
fn the_data_of_tasks_of_the_last_release_is_carried_over() {
    let (old, new) = (
        released_program(FORMAT_4).unwrap(),
        swarmlet_binary().unwrap(),
    );
    let cluster = Cluster::without_swarm().unwrap();
    let (first, second) = (&cluster.hosts[0], &cluster.hosts[1]);
    run(
        first,
        &new,
        &format!("init --advertise-addr {}", first.address()),
    )
    .unwrap();
    let token = cluster.token("worker").unwrap();
    run(
        second,
        &old,
        &format!("join --token {token} {}:2377", first.address()),
    )
    .unwrap();
    cluster.join(&cluster.hosts[2], "worker").unwrap();
    on(first, IMAGE);
    on(second, IMAGE);
    on(
        first,
        r#"s node update --label-add home=1 host2
        for name in updated crashed saved moved scaled first slipped; do
            create $name --constraint node.labels.home==1 --mount source=$name,target=/data $store; add $name one
        done
        create pair --replicas 2 --constraint node.labels.home==1 --mount source=pair,target=/data $store
        create direct --constraint node.labels.home==1 --mount source=direct,target=/data $store
        s service update -q --mount-add source=own,target=/data/db --mount-add source=deep,target=/data/db/deep --image $later direct
        s service update -q --mount-rm /data/db --mount-rm /data/db/deep direct
        add direct later
        add pair.1 one; add pair.2 two; s node update --label-add home=1 host1
        advice='upgrade swarmlet on host2'
        refused "$advice" s service update --force updated; refused "$advice" s service scale scaled=0
        refused "$advice" s volume backup saved backup; refused "$advice" s volume move moved host1
        s doctor | grep 'task updated.1 stores the data'; has updated 'image one'"#,
    );
    // The last release loses this line. It must neither return nor be deleted.
    on(second, "docker kill $(docker ps -q -f name=scaled)");
    wait_until(LATER, "an empty successor", || {
        let added = script(first, &format!("{TOOLS}has scaled image; add scaled two"));
        Ok(added.ok())
    })
    .unwrap();
    let before = cluster.started().unwrap();
    switch(&cluster, second, &new).unwrap();
    wait_until(LATER, "the end of the finding", || {
        Ok((!first.swarmlet(&["doctor"])?.stdout.contains("VOLUME")).then_some(()))
    })
    .unwrap();
    assert_eq!(cluster.started().unwrap(), before);
    on(second, "docker kill $(docker ps -q -f name=crashed)");
    on(
        first,
        r#"s service update -q --force updated; has updated 'image one'; add updated two
        [ "$(s exec updated /bin/busybox cat /data/db/deep/log | xargs)" = 'one two' ]
        s service rollback -q updated; has updated 'image one two'
        mkdir -p lacking/db; tar -c -C lacking . >lacking.tar; rm -r lacking
        refused 'no file in directory db' s volume restore --yes saved lacking.tar; has saved 'image one'
        s volume backup saved backup; add saved two; s volume restore --yes saved backup; has saved 'image one'
        s volume move moved host1; has moved 'image one'
        s service rm scaled; s service update -q --force pair; has pair.1 'image one'; has pair.2 'image two'
        create renamed --mount source=scaled,target=/data $store; has renamed 'image two'
        refused 'order stop-first' s service update --force --update-order start-first first; has first 'image one'
        s service update -q --force --update-order stop-first first; has first 'image one'
        s service update -q --force direct; has direct 'image later'
        s service update -q --mount-rm /data slipped; s service rollback -q slipped; has slipped 'image one'
        refused 'no file in directory db' s volume restore --yes saved lacking.tar
        s volume restore --yes --allow-empty saved lacking.tar; has saved image
        has crashed 'image one'; rm backup lacking.tar"#,
    );
    let outdated = "cd $(docker info -f '{{.DockerRootDir}}')/volumes; cat ????????????*/_data/rows | sort | xargs";
    assert_eq!(on(second, outdated), "image image one\n");
}

#[test]
fn data_above_an_empty_mount_is_saved_or_discarded_on_request() {
    let cluster = Cluster::start(1).unwrap();
    let host = &cluster.hosts[0];
    on(host, IMAGE);
    on(
        host,
        r#"for name in db cache; do
            create $name --constraint node.hostname==host1 --mount source=$name,target=/data/unused $later
        done
        s service update -q --force db; add db one; add cache one; noticed db.1; noticed cache.1
        refused 'is empty' s volume backup db backup; refused 'is empty' s service rollback db
        refused 'is empty' s service scale db=0; refused 'is empty' s service restart --dry-run db
        refused 'is empty' s service update --mount-rm /data/unused --mount-add source=db,target=/data db
        cat said; follow; has db 'image one'; add db two
        ( set +e; . ./advice ) || true; s service update -q --force db; has db 'image one two'
        s service update -q --force --allow-data-loss cache; has cache 'image one'"#,
    );
}

/// Writes a stack. Its arguments are the volumes of `db` and of its sidecar, and the content of a config.
const EMPTY_NAMES: &str = r#"
write() { cat >names.yaml <<END
services:
  db: {image: $later, stop_signal: KILL, volumes: ["$1:/data/db"], configs: [site], deploy: {update_config: {monitor: 0s}}}
  side: {image: $later, stop_signal: KILL, volumes: ["$2:/data/db"], network_mode: "service:db"}
configs: {site: {content: $3}}
volumes: {own: {name: ""}, other: {name: "", external: true}, named: {}, db-saved1: {}, side-saved1: {}}
END
}
deploy() { s stack deploy -c names.yaml "$@" shop; }
"#;

#[test]
fn a_volume_that_had_an_empty_name_keeps_its_task_until_it_is_saved() {
    let (old, new) = (
        released_program(FORMAT_5).unwrap(),
        swarmlet_binary().unwrap(),
    );
    let cluster = Cluster::without_swarm().unwrap();
    let host = &cluster.hosts[0];
    run(
        host,
        &old,
        &format!("init --advertise-addr {}", host.address()),
    )
    .unwrap();
    on(host, IMAGE);
    let directory = on(host, &format!("{EMPTY_NAMES}write own other one; pwd"));
    run(
        host,
        &old,
        &format!("stack deploy -c {}/names.yaml shop", directory.trim()),
    )
    .unwrap();
    switch(&cluster, host, &new).unwrap();
    let steps = r#"noticed shop_db.1; add shop_db one; add shop_side two
        deploy 2>said; cat said; grep -q 'name of volume own is empty' said; has shop_db 'image one'
        lost='may lose it'; refused "$lost" s service update --force shop_db
        write own other two; refused "$lost" deploy --dry-run; refused "$lost" deploy
        write named named one; refused "$lost" deploy
        write db-saved1 side-saved1 two; refused "$lost" deploy; cat said; follow; deploy
        add shop_db three; s service update -q --force shop_db
        has shop_db 'image one three'; has shop_side 'image two'; rm names.yaml"#;
    on(host, &format!("{EMPTY_NAMES}{steps}"));
}
