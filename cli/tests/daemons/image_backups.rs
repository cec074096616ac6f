//! Stored images in backup sets: in the fake of S3, and in a directory.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use swarmlet_aws_fake::{FakeAws, Fault};

use crate::backups::destroy;
use crate::cluster::{Cluster, wait_until};
use crate::images::{holds, push};
use crate::scheduled::{start, wait_for_good_set, words};

fn file(cluster: &Cluster, node: usize, blob: &str) -> PathBuf {
    cluster.data(node).join("agent/blobs").join(blob)
}

fn keys(aws: &FakeAws, end: &str) -> Vec<String> {
    let mut account = aws.account();
    let all = account.bucket("shop").objects.keys();
    all.filter(|key| key.ends_with(end)).cloned().collect()
}

fn remove_and_prune(cluster: &Cluster) {
    cluster.ok(0, &words("service rm web"));
    wait_until("the images are gone", || {
        cluster.ok(0, &words("image prune"));
        let listed = cluster.ok(0, &words("image ls")).stdout;
        holds(!listed.contains("shop"), listed)
    });
}

#[test]
fn slow_layers_stay_while_a_set_names_them_and_return_after_a_prune() {
    let (cluster, aws) = start(2);
    let ok = |line: &str| cluster.ok(1, &words(line)).stdout;
    let [first, layer] = push(&cluster, 0, 1);
    ok("service create -d --name=web --replicas=0 shop:1");
    ok("cluster backup s3://shop/prod");
    let manual = keys(&aws, "/cluster.backup").remove(0);
    let sealed = || {
        let key = keys(&aws, &layer).remove(0);
        aws.account().bucket("shop").objects[&key].clone()
    };
    let once = sealed();
    assert!(once.starts_with(b"age-encryption.org"));
    remove_and_prune(&cluster);

    let [second, _] = push(&cluster, 0, 2);
    ok("service create -d --name=web --replicas=0 shop:2");
    ok("cluster update --backup-to s3://shop/prod --backup-keep 1");
    wait_for_good_set(&cluster, 0);
    assert!(sealed() == once, "a layer is written once");
    let key = keys(&aws, &layer).remove(0);
    // The upload of the latest state may also try to repair the layer.
    let refusal = || ("UploadPart", Fault::Refuse(403, "AccessDenied"));
    aws.account().bucket("shop").faults = std::iter::repeat_with(refusal).take(50).collect();
    aws.account()
        .bucket("shop")
        .objects
        .insert(key, once[..9000].to_vec());
    let run = words("cluster backups run");
    assert!(cluster.fails(0, 1, &run).contains("cannot save layer"));
    assert_eq!(
        keys(&aws, "/cluster.backup").len(),
        2,
        "no state without its layers"
    );
    aws.account().bucket("shop").faults.clear();
    cluster.ok(0, &run);
    remove_and_prune(&cluster);

    let stored = || [&first, &second, &layer].map(|blob| keys(&aws, blob).len());
    let index = manual.replace("cluster.backup", "images");
    let replace = |text| {
        aws.account()
            .bucket("shop")
            .objects
            .insert(index.clone(), text)
    };
    let intact = replace(b"cut".to_vec()).unwrap();
    assert!(cluster.fails(0, 1, &run).contains("images is damaged"));
    assert_eq!(stored(), [1, 1, 1]);
    replace(intact);
    cluster.ok(0, &run);
    assert_eq!(stored(), [1, 0, 1]);

    for node in 0..2 {
        // The leader may have removed it already.
        let _ = fs::remove_file(file(&cluster, node, &layer));
    }
    let restored = ok(&format!("cluster restore --yes s3://shop/{manual}"));
    assert!(
        restored.contains("  restore image shop:1 of service web"),
        "{restored}"
    );
    assert!((0..2).any(|node| file(&cluster, node, &layer).exists()));
    assert!(ok("image ls").contains("shop"));
}

#[test]
fn slow_a_backup_waits_for_a_sweep_that_has_missed_its_index() {
    let (cluster, aws) = start(1);
    let [config, _] = push(&cluster, 0, 1);
    cluster.ok(
        0,
        &words("service create -d --name=web --replicas=0 shop:1"),
    );
    let back_up = || cluster.ok(0, &words("cluster backup --with-images s3://shop"));
    back_up();
    let key = keys(&aws, &config).remove(0);
    let sign = key.replace(&config, "sweep-1");
    aws.account()
        .bucket("shop")
        .objects
        .retain(|key, _| key.contains("/layers/"));
    aws.account()
        .bucket("shop")
        .objects
        .insert(sign.clone(), vec![1]);
    std::thread::scope(|scope| {
        scope.spawn(back_up);
        wait_until("the index", || holds(keys(&aws, "/images").len() == 1, ""));
        // A backup that does not wait has ended by then.
        std::thread::sleep(Duration::from_secs(2));
        aws.account()
            .bucket("shop")
            .objects
            .retain(|it, _| ![&key, &sign].contains(&it));
    });
    assert_eq!(keys(&aws, &config), [key]);
}

#[test]
fn slow_images_return_to_new_hosts_without_a_client_and_lost_ones_block_nothing() {
    let (cluster, dir) = (Cluster::new(3), tempfile::tempdir().unwrap());
    let (ok, root) = (
        |node, line: &str| cluster.ok(node, &words(line)).stdout,
        dir.path().display(),
    );
    cluster.init(0);
    let [[old, layer], [config, _], [lost, _]] = [1, 2, 3].map(|it| push(&cluster, 0, it));
    ok(0, "service create -d --name=web --replicas=0 shop:1");
    ok(0, "service update -d --image=shop:2 web");
    ok(0, "service create -d --name=other --replicas=0 shop:3");
    for blob in [old, lost] {
        fs::remove_file(file(&cluster, 0, &blob)).unwrap();
    }
    ok(0, &format!("cluster update --backup-to {root}/sets"));
    wait_for_good_set(&cluster, 0);
    fs::write(dir.path().join("key"), ok(0, "cluster backup-key")).unwrap();
    destroy(&cluster, 0);

    let own = fs::read_dir(dir.path().join("sets"))
        .unwrap()
        .next()
        .unwrap();
    let saved = own.unwrap().path().join("layers").join(&layer);
    let intact = fs::read(&saved).unwrap();
    fs::write(&saved, &intact[..intact.len() / 2]).unwrap();
    let line = format!("cluster restore --yes --key-file {root}/key {root}/sets");
    let said = cluster.run(1, &words(&line));
    assert!(
        said.stdout
            .contains("  restore image shop:2 of service web"),
        "{said:?}"
    );
    assert!(
        said.stdout
            .contains("  not restore image shop:3 of service other"),
        "{said:?}"
    );
    assert!(
        said.code == Some(1) && said.stderr.contains("truncated"),
        "{said:?}"
    );
    let token = ok(1, "join-token -q worker");
    ok(2, &format!("join --token {token} {}", cluster.address(1)));
    ok(1, "service rm other");

    cluster.kill_daemon(1);
    fs::write(&saved, intact).unwrap();
    let _daemon = cluster.start_daemon(1);
    wait_until("both nodes have the image", || {
        let found =
            [1, 2].map(|node| [&config, &layer].map(|it| file(&cluster, node, it).exists()));
        holds(found == [[true; 2]; 2], found)
    });
    wait_until("doctor names no image", || {
        let said = cluster.run(1, &["doctor"]).stdout;
        holds(!said.contains("shop:"), said)
    });
    ok(1, "cluster backups run");
    let said = ok(1, &format!("cluster backup --with-images {root}/file"));
    assert!(said.contains("Backed up 1 image "), "{said}");
}

#[test]
fn slow_one_object_is_written_and_restored_without_the_permission_to_list() {
    let (cluster, aws) = start(1);
    let ok = |line: &str| cluster.ok(0, &words(line));
    let [_, layer] = push(&cluster, 0, 1);
    ok("service create -d --name=web --replicas=0 shop:1");
    aws.account().denied.insert("s3:ListBucket");
    ok("cluster backup s3://shop/one.backup");
    assert_eq!(keys(&aws, &layer).len(), 1);
    ok("service update -d --label-add later=1 web");
    ok("cluster restore --yes s3://shop/one.backup");
}
