//! An application receives uploads while its files are backed up, and while single files are restored.

use swarmlet_integration_tests::{Host, volume_disk};

use crate::cluster::{Cluster, script};

const TOOLS: &str = r#"
set -x; sets=$PWD/upload-sets
inside() { s exec "$1" /bin/sh -ec "cd /www/media; $2"; }
says() { text=$1; shift; "$@" >said 2>&1 && grep -q -- "$text" said || { cat said; exit 1; }; }
refused() { text=$1; shift; ! "$@" >said 2>&1 </dev/null && grep -q -- "$text" said || { cat said; exit 1; }; }
newest() { s cluster backups ls -q | tail -n 1; }
base() { ls "$(newest)/volumes" | sed -n "s/^$1.base-//p"; }
create() { name=$1; shift; s service create -q --name "$name" --stop-signal KILL --update-monitor 0s "$@" 127.0.0.1:9/uploads; }
schedule() { rm -rf $sets; mkdir $sets; s cluster update --backup-to $sets --backup-keep 2; s cluster backups run; }
fill='mkdir images; echo logo >images/logo.png; echo old >images/old; head -c 5000000 /dev/urandom >large'
"#;

/// `POST /cgi-bin/upload?NAME` stores a file, and `GET /media/NAME` returns it.
const IMAGE: &str = r#"
mkdir -p tree/bin tree/www/cgi-bin; cp /bin/busybox tree/bin
for name in sh httpd head mkdir rm cat ln sleep; do ln -s busybox tree/bin/$name; done
printf '%s\n' '#!/bin/sh -e' 'head -c $CONTENT_LENGTH >/www/media/$QUERY_STRING' 'printf "Content-Type: text/plain\r\n\r\n"' >tree/www/cgi-bin/upload
chmod +x tree/www/cgi-bin/upload
tar -c -C tree . | docker import -c 'CMD ["/bin/httpd", "-f", "-h", "/www"]' - 127.0.0.1:9/uploads; rm -r tree
"#;

#[track_caller]
fn on(host: &Host, commands: &str) {
    if let Err(error) = script(host, &format!("{TOOLS}{commands}")) {
        panic!("{error:#}");
    }
}

fn start() -> Cluster {
    let cluster = Cluster::of(2).unwrap();
    for host in cluster.hosts.iter() {
        volume_disk::mount(host).unwrap();
        on(host, IMAGE);
    }
    cluster.make_swarm(1).unwrap();
    cluster
}

fn finish(cluster: &Cluster) {
    on(
        &cluster.hosts[0],
        "s cluster update --backup-to none; s service rm $(s service ls -q); rm -rf $sets",
    );
    cluster
        .hosts
        .iter()
        .try_for_each(volume_disk::unmount)
        .unwrap();
}

#[test]
fn no_request_fails_during_three_backups_and_the_restore_of_a_file() {
    let cluster = start();
    let host = &cluster.hosts[0];
    on(
        host,
        r#"create web -p 80:80 --mount source=media,target=/www/media --label swarmlet.backup.media=live
        inside web "$fill"; tasks=$(s service ps -q web); rm -f enough failed stored
        request() { curl -fsS --noproxy '*' -m 20 "$@"; }
        (set +x; for n in $(seq 3000); do
            request -d $n "127.0.0.1/cgi-bin/upload?u$n" && [ "$(request 127.0.0.1/media/u$n)" = $n ] && echo $n >>stored || echo $n >>failed
            [ ! -e enough ] || break; sleep 0.05
        done) &
        trap 'touch enough' EXIT
        schedule; earlier=$(newest); inside web 'rm images/old'; last=$(tail -n 1 stored); s cluster backups run
        inside web 'echo broken >images/logo.png'
        refused 'overwrites existing files' s volume restore media --path images/logo.png
        says '1 file,' s volume restore media --path images/logo.png --yes
        refused 'older backup with --set' s volume restore media --path images/old
        s volume restore media --path images/old --set $earlier
        [ "$(request 127.0.0.1/media/images/logo.png 127.0.0.1/media/images/old | xargs)" = 'logo old' ]
        inside web 'rm images/old'; says 'old backup sets are kept for now' s cluster backups run
        touch enough; wait; [ ! -e failed ]; [ "$(tail -n 1 stored)" -gt $last ]; [ "$(s service ps -q web)" = "$tasks" ]
        [ "$(stat -c %s $(newest)/volumes/media.backup)" -lt 50000 ]; says 'media (needs ' s cluster backups ls
        rm -rf exported; mkdir exported; s volume export media | tar -x -C exported; [ ! -e exported/images/old ]
        set +x; for n in $(seq $last); do [ "$(cat exported/u$n)" = $n ]; done"#,
    );
    let manual = include_str!("../../../docs/reference/file-backups.md");
    let (_, section) = manual
        .split_once("## Read a backup without swarmlet")
        .unwrap();
    let recipe = section
        .split("```")
        .nth(1)
        .unwrap()
        .trim_start_matches("sh");
    on(
        host,
        &format!(
            "s cluster backup-key >prod.key; mkdir -p SET/volumes BASE/volumes
            for name in shop_data shop_media; do cp $(newest)/volumes/media.backup SET/volumes/$name.backup; done
            cp $(newest)/../$(base media)/volumes/media.backup BASE/volumes/shop_media.backup
            {recipe}
            rm media/images/old; diff -r media exported; s volume export media $(newest)/volumes/media.backup | tar -d -C exported
            rm -r media exported SET BASE dump.sql"
        ),
    );
    on(
        host,
        r#"is_full() { s cluster backups run; [ -z "$(base media)" ]; s cluster backups run; [ -n "$(base media)" ]; }
        s cluster backup-key --rotate >prod.key; is_full
        inside web 'rm -r images; echo new >new'; s volume restore media --yes; inside web '[ ! -e new ]; cat images/logo.png'; is_full
        s volume move media host1; s volume move --yes media host2; is_full"#,
    );
    on(
        host,
        r#"rm $(newest)/../$(base media)/volumes/media.backup; says 'incomplete.*missing' s cluster backups ls
        s doctor | grep 'has lost the full backup'; refused 'only the changes since' s volume restore media --yes
        inside web 'printf "SQLite format 3\0...." >notes.db'; says '"notes.db"' s cluster backups run; [ -z "$(base media)" ]
        s doctor | grep 'has database files'; refused 'is a database' s volume restore media --path notes.db --yes"#,
    );
    finish(&cluster);
}

#[test]
fn shared_storage_is_backed_up_and_refills_staging_while_another_volume_is_broken() {
    let cluster = start();
    let host = &cluster.hosts[0];
    // Not every kernel has an NFS client. A device that begins with two slashes counts as a share.
    on(
        host,
        r#"rm -rf share; mkdir share; (cd share; eval "$fill"; ln images/logo.png same.png)
        create web --constraint node.hostname==host1 --label swarmlet.backup.media=live \
            --mount source=media,target=/www/media,volume-opt=type=none,volume-opt=o=bind,volume-opt=device=/$PWD/share
        create db --mount source=rows,target=/www/media --label 'swarmlet.backup.rows=dump:cat /www/media/rows'
        create staging --mount source=copy,target=/www/media --label swarmlet.backup.copy=false
        inside db 'echo row >rows'; schedule; s cluster backups run; s cluster backups run; says ' base .* media$' s cluster backups ls
        [ "$(s volume export rows)" = row ]; refused 'dump of a database' s volume restore rows --path rows
        refused 'use --live' s volume backup media file; s volume backup --live media file
        rm -r share/images share/same.png; echo new >share/new
        s volume restore media file --path same.png; [ "$(cat share/same.png)" = logo ]; [ ! -e share/images ]
        says 'files that the backup lacks stay' s volume restore media --yes; cat share/new share/images/old"#,
    );
    on(
        host,
        r#"refused 'add --from VOLUME' s volume restore copy; before=$(find $sets -path "*/volumes/*")
        s volume restore copy --from media --yes; inside staging 'cat images/old'; [ "$(find $sets -path "*/volumes/*")" = "$before" ]
        refused 'on this computer' s volume restore copy /mnt/backups/20261226T031500Z
        inside db 'rm rows'; refused 'the cluster and 1 of 2 volumes (media)' s cluster backups run; grep 'volume rows' said
        [ "$(s volume export rows)" = row ]
        s service scale web=0; refused 'has 0 replicas' s volume backup --live media file; rm -r share file"#,
    );
    finish(&cluster);
}

#[test]
fn a_lost_host_returns_with_the_uploads_since_the_backup() {
    let cluster = start();
    let (first, second) = (&cluster.hosts[0], &cluster.hosts[1]);
    on(
        first,
        r#"s node update --availability pause host1
        create web --replicas 2 --mount source=shop_uploads,target=/www/media --label swarmlet.backup.shop_uploads=live
        s node update --availability active host1
        s doctor | grep 'all 2 replicas of service web depend on host2'
        inside web "$fill"; schedule
        inside web 'mkdir new; echo late >new/photo; echo edited >images/old'"#,
    );
    cluster.hosts.disconnect(second).unwrap();
    on(
        first,
        r#"for _ in $(seq 60); do s node ls | grep -q Down && break; sleep 1; done
        for _ in $(seq 10); do s volume restore --yes shop_uploads && break; sleep 3; done
        inside web 'test ! -e new; echo newest >images/logo.png'
        refused 'not ready' s volume restore shop_uploads --add-missing-from host2"#,
    );
    cluster.hosts.connect(second).unwrap();
    cluster.all_ready().unwrap();
    on(
        first,
        r#"for _ in $(seq 30); do s service ps web | grep -q 'host2.*Shutdown  *Running' || break; sleep 1; done
        s doctor | grep 'host2 has returned with a copy of volume shop_uploads'
        refused 'no unused copy' s volume restore shop_uploads --add-missing-from host1
        says 'Added 1 file ' s volume restore shop_uploads --add-missing-from host2
        says 'Added 0 files' s volume restore shop_uploads --add-missing-from host2
        test "$(inside web 'cat new/photo images/old images/logo.png' | xargs)" = 'late old newest'
        s volume rm --node host2 shop_uploads
        for _ in $(seq 30); do s doctor | grep -q 'has returned' || exit 0; sleep 1; done; exit 1"#,
    );
    finish(&cluster);
}
