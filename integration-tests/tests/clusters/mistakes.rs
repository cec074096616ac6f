//! Ordinary commands that once lost data with the exit code 0.

use std::net::Ipv4Addr;

use anyhow::Result;
use swarmlet_integration_tests::wait_until;

use crate::cluster::{Cluster, LATER, script};

const TOOLS: &str = r#"
set -x
says() { text=$1; shift; "$@" >said 2>&1 && grep -q -- "$text" said || { cat said; exit 1; }; }
refused() { text=$1; shift; ! "$@" >said 2>&1 </dev/null && grep -q -- "$text" said || { cat said; exit 1; }; }
create() { name=$1; shift; s service create -q --name "$name" --no-resolve-image --stop-signal KILL --update-monitor 0s "$@"; }
inside() { s exec "$1" /bin/busybox sh -ec "cd /data; $2"; }
soon() { for _ in $(seq 100); do "$@" && return; sleep 0.3; done; return 1; }
"#;

const IMAGE: &str = r#"mkdir -p tree/bin; cp /bin/busybox tree/bin; for name in sh cat ls sleep; do ln -s busybox tree/bin/$name; done
tar -c -C tree . | docker import -c 'CMD ["/bin/sleep", "9999"]' - 127.0.0.1:9/box; rm -r tree"#;

fn start(hosts: u8) -> Result<Cluster> {
    let cluster = Cluster::of(hosts)?;
    for host in cluster.hosts.iter() {
        script(host, IMAGE)?;
    }
    cluster.make_swarm(1)?;
    Ok(cluster)
}

fn on(cluster: &Cluster, host: usize, commands: &str) -> Result<()> {
    script(&cluster.hosts[host], &format!("{TOOLS}{commands}")).map(drop)
}

#[test]
fn a_volume_with_its_own_disk_is_restored_and_moved_onto_that_disk() -> Result<()> {
    let cluster = start(2)?;
    on(&cluster, 0, "s node update --availability pause host2")?;
    for (name, attach, is_attached) in [
        ("linked", "rmdir $data; ln -s $disk $data", "test -L $data"),
        ("mounted", "mount --bind $disk $data", "mountpoint -q $data"),
    ] {
        let prepare = format!(
            "name={name}; disk=$PWD/$name; mkdir $disk; mount -t tmpfs -o mode=750 none $disk; docker volume create $name
             data=$(docker volume inspect --format '{{{{.Mountpoint}}}}' $name); {attach}"
        );
        let restore = format!(
            "soon sh -c \"'{program}' volume ls --copies | grep -q $name\"
             create $name --mount source=$name,target=/data 127.0.0.1:9/box
             inside $name 'mkdir dir; echo old >dir/file'; s volume backup $name $name.backup
             s volume backup $name $name.dump --dump 'cat /data/dir/file' --load 'mkdir /data/dir; cat >/data/dir/file'
             for backup in $name.dump $name.backup; do
                 inside $name 'echo new >dir/file; echo new >later'; s volume restore --yes --allow-empty $name $backup
                 {is_attached}; test \"$(cat $disk/dir/file)\" = old; soon sh -c \"ls -A $disk | xargs | grep -qx dir\"
             done
             test \"$(stat -c %a $disk)\" = 750; test \"$(cat ${{data%/*/*}}/$name-before-*/_data/later | xargs)\" = 'new new'
             s node update --availability active host2; s volume move $name host2; inside $name 'echo moved >dir/file'
             refused 'swarmlet deletes nothing there' s volume rm --node host1 $name; test -e $disk/dir/file
             s volume move --yes $name host1; {is_attached}; test \"$(cat $disk/dir/file)\" = moved
             s node update --availability pause host2; s service rm $name",
            program = swarmlet_integration_tests::swarmlet_binary()?.display()
        );
        on(&cluster, 0, &format!("{prepare}\n{restore}"))?;
    }
    Ok(())
}

#[test]
fn a_restore_into_an_empty_volume_keeps_what_is_written_while_it_prepares() -> Result<()> {
    on(
        &start(1)?,
        0,
        r#"mkdir -p saved; echo old >saved/file; tar -cf saved.tar -C saved .; rm -r saved
         create idle --mount source=quiet,target=/data 127.0.0.1:9/box; inside idle 'mkdir dir'
         s volume restore quiet saved.tar >said 2>&1 </dev/null; test -z "$(grep before- said)"
         s service create -d --name late --no-resolve-image --mode replicated-job --mount source=busy,target=/data \
             127.0.0.1:9/box sh -c 'until test -e /go; do sleep 1; done; echo late >/data/late'
         job() { docker ps -q --filter name=late | grep .; }; soon job; soon sh -c 'docker volume ls | grep busy'
         s volume restore busy saved.tar >said 2>&1 </dev/null & restore=$!
         soon grep unpacking said; docker exec $(job) sh -c ': >/go'; wait $restore
         kept=$(docker volume ls -q | grep -- -before-); grep "earlier data is in volume $kept" said
         data() { docker volume inspect --format '{{.Mountpoint}}' $1; }
         test "$(ls $(data busy))" = file; test "$(cat $(data $kept)/late)" = late"#,
    )
}

#[test]
fn a_restore_of_files_keeps_the_latest_earlier_data() -> Result<()> {
    on(
        &start(1)?,
        0,
        r#"create db --mount source=data,target=/data 127.0.0.1:9/box; create idle --mount source=more,target=/data 127.0.0.1:9/box
         copies() { docker volume ls -q | grep -- -before-; }
         kept() { test "$(for name in $(copies); do cat $(docker volume inspect -f '{{.Mountpoint}}' $name)/file; done | xargs)" = "$1"; }
         restore() { inside db "echo $1 >file"; shift; s volume restore --yes "$@"; test "$(inside db 'cat file')" = saved; }
         inside db 'echo saved >file'; inside idle 'echo more >file'; s volume backup data files; s volume backup data files
         refused 'is a backup of volume data' s volume backup --yes more files; refused 'of volume data' s cluster backup files
         s volume backup data dump --dump 'cat /data/file' --load 'cat >/data/file'
         restore one --allow-empty data dump; restore two data files; soon kept 'one two'
         refused "Volume $(copies | tail -n 1), with the files" s volume restore data files
         restore three data files; soon kept 'one three'
         restore four --allow-data-loss data files; kept 'one three'
         earlier=$(copies | tail -n 1); soon s volume use $earlier host1; s volume backup $earlier undo
         s volume restore --yes data undo; test "$(inside db 'cat file')" = three; soon kept 'one three saved'
         s service scale db=0; for _ in 1 2 3; do s volume restore --yes data files; done; soon kept 'one three saved'"#,
    )
}

/// The hosts see all processes of this machine, so no other program may be larger than the tasks.
#[test]
fn a_full_host_kills_no_task_for_a_build_and_a_reserved_one_last() -> Result<()> {
    swarmlet_integration_tests::alone();
    on(
        &start(1)?,
        0,
        r#"hold() { echo "/bin/busybox dd if=/dev/zero bs=$1M count=1 | sleep 9999"; }
         create db --restart-condition none --reserve-memory 800M 127.0.0.1:9/box sh -c "$(hold 700)"
         create web --restart-condition none 127.0.0.1:9/box sh -c "$(hold 600)"
         docker run -d --name build 127.0.0.1:9/box sh -c "for _ in 1 2 3 4; do $(hold 200) & done; wait"
         soon sh -c 'docker stats --no-stream build | grep " 80[0-9.]*MiB /"'
         sed 's/^MemAvailable:.*/MemAvailable: 1000 kB/; s/^SwapFree:.*/SwapFree: 0 kB/' /proc/meminfo >meminfo; : >pressure
         test ! -e /proc/pressure/memory || mount --bind pressure /proc/pressure/memory
         mount --bind meminfo /proc/meminfo; sleep 6
         has() { s service ps --no-trunc $1 | grep "$2"; }; has db Running; has web Running; test $(docker ps -q | wc -l) = 3
         docker rm -f build; soon has web 'out of memory'; has db Running; soon has db 'out of memory'"#,
    )
}

#[test]
fn the_removal_of_a_preview_keeps_only_a_volume_whose_restore_succeeds() -> Result<()> {
    on(
        &start(1)?,
        0,
        r#"mkdir saved; head -c 3000000 /dev/urandom >saved/file; tar -cf saved.tar -C saved .
         echo 'services: {app: {image: "127.0.0.1:9/box", stop_signal: KILL, volumes: ["data:/data"]}}
volumes: {data: }' >compose.yaml
         overlap() {
             s stack deploy -p $1 --expires 1h --resolve-image never
             { head -c 2000000 saved.tar; soon grep -q 'for the restore of volume' $1.removed || exit; tail -c +2000001 saved.tar | head -c $2; } |
                 s volume restore -y $1_data - >$1.restored 2>&1 & restore=$!
             soon grep unpacking $1.restored; s stack rm --volumes $1 >$1.removed 2>&1; cat $1.removed
         }
         overlap whole 2000000; wait $restore; grep 'whole_data  is kept on host1' whole.removed
         cmp saved/file "$(docker volume inspect --format '{{.Mountpoint}}' whole_data)/file"
         overlap cut 1; if wait $restore; then exit 1; fi; grep 'cut_data  removed from host1' cut.removed
         test -z "$(docker volume ls -q | grep -x cut_data)"
         refused 'invalid volume name' s volume restore -y c saved.tar"#,
    )
}

#[test]
fn a_mount_inside_a_volume_keeps_its_files() -> Result<()> {
    on(
        &start(1)?,
        0,
        "create app --mount source=files,target=/data 127.0.0.1:9/box; inside app 'echo old >file; mkdir media'
         data=$(docker volume inspect --format '{{.Mountpoint}}' files)
         mkdir share; echo photo >share/photo; mount --bind share $data/media
         says 'cannot be restored as a whole' s volume backup files files.backup
         says 'cannot be restored as a whole' s volume backup --live files live.backup
         inside app 'echo new >file'
         refused 'is a mount point inside' s volume restore --yes files files.backup; grep new $data/file
         s volume restore --yes --path . files files.backup; grep old $data/file
         s service rm app; soon s volume rm files; refused 'is a mount point' s volume rm --node host1 files
         umount $data/media; s volume rm --node host1 files; grep photo share/photo",
    )
}

#[test]
fn a_second_stack_does_not_write_to_the_database_of_the_first() -> Result<()> {
    on(
        &start(1)?,
        0,
        r#"echo 'services: {db: {image: "127.0.0.1:9/box", stop_signal: KILL, volumes: ["data:/var/lib/postgresql/data"]}}
volumes: {data: {name: shop-data, external: "${EXTERNAL:-false}"}}' >shared.yaml
        deploy() { s stack deploy --resolve-image never --detach -c shared.yaml -p "$@"; }
        deploy one & first=$!; deploy two & second=$!; failed=0
        wait $first || failed=$((failed + 1)); wait $second || failed=$((failed + 1)); test $failed = 1
        owner=$(s stack ls --format '{{.Name}}'); deploy $owner
        refused 'two writers destroy a database' deploy staging --dry-run
        refused 'two writers destroy a database' deploy staging
        sed s/shop-data/other-data/ shared.yaml | s stack deploy --resolve-image never --detach -c - -p other
        refused 'two writers destroy a database' s service update --mount-add source=shop-data,target=/x other_db
        soon docker volume inspect shop-data; sleep 2
        EXTERNAL=true refused 'two writers destroy a database' deploy staging"#,
    )
}

#[test]
fn the_name_of_a_replaced_host_removes_drains_and_demotes_no_node() -> Result<()> {
    let cluster = start(2)?;
    let (first, replaced) = (&cluster.hosts[0], &cluster.hosts[1]);
    let lost = cluster.nodes(first)?["host2"]["ID"]
        .as_str()
        .unwrap()
        .to_owned();
    replaced.pull_the_plug()?;
    replaced.reset()?;
    replaced.reassign("host2", Ipv4Addr::new(10, 99, 0, 9))?;
    wait_until(LATER, "a node that is down", || {
        Ok((cluster.nodes(first)?["host2"]["Status"] == "Down").then_some(()))
    })?;
    let (token, address) = (cluster.token("manager")?, first.address().to_string());
    replaced
        .swarmlet(&["join", "--token", &token, &address])?
        .success()?;
    let docker = format!("docker --host unix://{}.docker", first.socket().display());
    on(
        &cluster,
        0,
        &format!(
            "for client in s '{docker}'; do
                 for command in 'rm --force' demote 'update --availability drain' 'update --role worker'; do
                     refused 'ID.*{lost}' $client node $command host2
                 done
                 $client node update --label-add a=b host2
             done
             s node rm {lost}; s node demote host2"
        ),
    )
}

#[test]
fn each_row_of_a_set_finds_its_upload() -> Result<()> {
    on(
        &start(1)?,
        0,
        r#"create uploads --mount source=files,target=/data --label swarmlet.backup.files=live 127.0.0.1:9/box
        create db --mount source=rows,target=/data --mount source=files,target=/files \
            --label 'swarmlet.backup.rows=dump:sleep 3; echo upload >/files/late; echo late' 127.0.0.1:9/box
        mkdir sets; s cluster update --backup-to $PWD/sets; s cluster backups run
        oldest=$(s cluster backups ls -q | head -n 1)
        s volume export --set $oldest files | tar -t | grep "$(s volume export --set $oldest rows)""#,
    )
}
