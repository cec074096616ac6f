//! The store against the fake of AWS and against files. `lib/aws/tests/s3_servers` has real servers.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use swarmlet_aws_fake::{FakeAws, Fault};
use swarmlet_core::model::Timestamp;

use swarmlet_core::backup_sets::Item;
use swarmlet_core::model::ClusterId;

use super::*;
use crate::metadata::Metadata;

const MIB: usize = 1 << 20;

/// A store with the role of an instance, and the bucket `shop`.
fn start() -> (FakeAws, Store) {
    let aws = FakeAws::start(TcpListener::bind("127.0.0.1:0").unwrap());
    let id = aws.account().launch(Ipv4Addr::LOCALHOST, 'a');
    aws.account().bucket("shop");
    let source = Source::Instance(Metadata::at(&format!("{}/{id}", aws.url())));
    let client = Client::new(source, None, Some(aws.url().to_owned()));
    let mut store = Store::new(Some(client));
    store.part_mib = Some("8".to_owned());
    (aws, store)
}

fn at(text: &str) -> Location {
    text.parse().unwrap()
}

/// Its period is prime, so parts in a wrong order give other bytes.
fn content(bytes: usize) -> Vec<u8> {
    let mut content = Vec::from_iter(0..251_u8).repeat(bytes / 251 + 1);
    content.truncate(bytes);
    content
}

async fn write(store: &Store, location: &Location, content: &[u8]) -> Result<u64, StoreError> {
    let mut upload = store.put(location).await?;
    for piece in content.chunks(1_000_003) {
        upload.write(piece).await?;
    }
    upload.finish().await
}

async fn read(store: &Store, location: &Location) -> Result<Vec<u8>, StoreError> {
    let (mut download, mut content) = (store.get(location).await?, Vec::new());
    while let Some(bytes) = download.next().await? {
        content.extend_from_slice(&bytes);
    }
    Ok(content)
}

#[tokio::test]
async fn every_size_comes_back_from_another_region_with_another_clock() {
    let (aws, store) = start();
    aws.account().bucket("shop").region = "ap-south-1";
    aws.account().ahead_s = 3600;
    let location = at("s3://shop/a b+c/ü&<%41?#.backup");
    for bytes in [0, 1, 8 * MIB, 8 * MIB + 1, 16 * MIB] {
        let content = content(bytes);
        assert_eq!(
            write(&store, &location, &content).await.unwrap(),
            bytes as u64
        );
        assert!(aws.account().bucket("shop").objects[location.name()] == content);
        assert!(read(&store, &location).await.unwrap() == content, "{bytes}");
    }
    assert_eq!(aws.account().count("ap-south-1 s3:UploadPart"), 4);
}

#[tokio::test]
async fn a_failure_repeats_only_its_own_request() {
    let (aws, store) = start();
    aws.account().bucket("shop").faults = vec![
        ("UploadPart", Fault::Refuse(503, "SlowDown")),
        ("UploadPart", Fault::Refuse(400, "RequestTimeout")),
        (
            "CompleteMultipartUpload",
            Fault::Refuse(200, "InternalError"),
        ),
        ("CompleteMultipartUpload", Fault::LoseAnswer),
    ];
    let (location, content) = (at("s3://shop/a"), content(17 * MIB));
    write(&store, &location, &content).await.unwrap();
    assert_eq!(aws.account().count("UploadPart"), 3 + 2);

    let mut download = store.get(&location).await.unwrap();
    aws.account().bucket("shop").faults = vec![("GetObject", Fault::LoseAnswer)];
    let mut received = Vec::new();
    while let Some(bytes) = download.next().await.unwrap() {
        received.extend_from_slice(&bytes);
    }
    assert!(received == content);
    assert_eq!(aws.account().count("GetObject"), 3 + 1);
}

#[tokio::test]
async fn an_upload_that_fails_keeps_the_old_object_and_leaves_no_parts() {
    let (aws, store) = start();
    let (location, old) = (at("s3://shop/a"), content(9 * MIB));
    write(&store, &location, &old).await.unwrap();
    for fault in [
        Fault::Refuse(200, "InvalidPart"),
        Fault::Refuse(404, "NoSuchUpload"),
    ] {
        aws.account().bucket("shop").faults = vec![("CompleteMultipartUpload", fault)];
        write(&store, &location, &content(10 * MIB))
            .await
            .unwrap_err();
        assert_eq!(aws.account().bucket("shop").unfinished(), 0);
    }

    aws.account().bucket("shop").faults = vec![("UploadPart", Fault::Refuse(400, "BadDigest"))];
    let mut upload = store.put(&location).await.unwrap();
    upload.write(&content(17 * MIB)).await.unwrap_err();
    upload.finish().await.unwrap_err();

    let mut dropped = store.put(&location).await.unwrap();
    dropped.write(&old).await.unwrap();
    assert_eq!(aws.account().bucket("shop").unfinished(), 1);
    drop(dropped);
    let aborted = async {
        while aws.account().bucket("shop").unfinished() > 0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), aborted)
        .await
        .unwrap();
    assert!(read(&store, &location).await.unwrap() == old);
}

#[tokio::test]
async fn a_download_never_mixes_two_objects() {
    let (aws, store) = start();
    let replace = |byte: u8| {
        aws.account()
            .bucket("shop")
            .objects
            .insert("a".to_owned(), vec![byte; 9 * MIB])
    };
    replace(1);
    let mut download = store.get(&at("s3://shop/a")).await.unwrap();
    replace(2);
    let error = loop {
        match download.next().await {
            Ok(bytes) => assert_eq!(bytes.unwrap()[0], 1),
            Err(error) => break error,
        }
    };
    assert_eq!(
        error.to_string(),
        "cannot read s3://shop/a: the object was replaced during the download: try again"
    );
}

#[tokio::test]
async fn errors_say_what_to_do() {
    let (aws, store) = start();
    let location = at("s3://shop/a");
    assert!(matches!(
        read(&store, &location).await,
        Err(StoreError::Missing(_))
    ));
    // The caller must not take a missing bucket for an empty one.
    let Err(StoreError::Failed(text)) = store.sets(&at("s3://other")).await else {
        panic!("a missing bucket is a failure");
    };
    assert_eq!(
        text,
        "cannot list s3://other: bucket other does not exist: check the name, or create the bucket"
    );

    store.check(&location).await.unwrap();
    assert_eq!(aws.account().bucket("shop").unfinished(), 0);
    aws.account()
        .denied
        .extend(["s3:PutObject", "s3:ListBucket"]);
    let stranger = Store::at(aws.url(), "AKIA", "wrong");
    for (result, expected) in [
        (
            store.check(&location).await,
            "allow s3:PutObject on arn:aws:s3:::shop/* in",
        ),
        (
            store.list(&location).await.map(drop),
            "allow s3:ListBucket on arn:aws:s3:::shop in",
        ),
        (stranger.delete(&location).await, "check AWS_ACCESS_KEY_ID"),
        (Store::new(None).delete(&location).await, "no credentials"),
    ] {
        let text = result.unwrap_err().to_string();
        assert!(
            text.contains("s3://shop/a") && text.contains(expected),
            "{text}"
        );
    }
}

#[tokio::test]
async fn sets_are_found_and_removed_in_a_bucket_and_in_a_directory() {
    let (aws, store) = start();
    aws.account().bucket("shop").page_keys = 2;
    let directory = tempfile::tempdir().unwrap();
    let cluster = ClusterId::from_random(1);
    for prefix in [
        at("s3://shop/a b+ü"),
        at(directory.path().to_str().unwrap()),
    ] {
        let set =
            |seconds: u64| backup_sets::set_location(&prefix, &cluster, Timestamp(seconds * 1000));
        let items = [Item::Marker, Item::Volume("data".to_owned()), Item::Cluster];
        for (seconds, count) in [(1, 3), (2, 3), (3, 2)] {
            for item in &items[..count] {
                write(&store, &set(seconds).join(&item.name()), b"x")
                    .await
                    .unwrap();
            }
        }
        write(&store, &set(1).join("notes"), b"mine").await.unwrap();
        let mut killed = store.put(&set(3).join("cluster.backup")).await.unwrap();
        killed.write(&content(9 * MIB)).await.unwrap();
        std::mem::forget(killed);

        let sets = store.sets(&prefix).await.unwrap();
        let newest = backup_sets::newest(&prefix, &sets, &Item::Cluster, None);
        assert_eq!(newest.unwrap().location, set(2));
        assert_eq!(sets.len(), 3);
        for set in &sets {
            store.delete_set(set).await.unwrap();
        }
        let name = format!("{cluster}/19700101T000001Z/notes");
        assert_eq!(
            store.list(&prefix).await.unwrap(),
            [Entry { name, bytes: 4 }]
        );
    }
    assert_eq!(aws.account().bucket("shop").unfinished(), 0);
}

#[tokio::test]
async fn the_wal_may_have_more_than_a_thousand_pages() {
    let (aws, store) = start();
    aws.account().bucket("shop").page_keys = 1;
    for number in 0..1010 {
        aws.account()
            .bucket("shop")
            .objects
            .insert(format!("wal/{number}"), Vec::new());
    }
    let mut names = BTreeSet::new();
    let visit = |entry: Entry| _ = names.insert(entry.name);
    store.visit(&at("s3://shop/wal"), visit).await.unwrap();
    assert_eq!(names.len(), 1010);
}

#[tokio::test]
async fn a_file_is_replaced_only_by_a_complete_one() {
    let (store, directory) = (Store::new(None), tempfile::tempdir().unwrap());
    let root = at(directory.path().to_str().unwrap());
    let file = root.join("new/db.backup");
    let mut writer = store.put(&file).await.unwrap().blocking();
    let writing = tokio::task::spawn_blocking(move || writer.write_all(b"old").map(|()| writer));
    writing
        .await
        .unwrap()
        .unwrap()
        .into_inner()
        .finish()
        .await
        .unwrap();

    let mut upload = store.put(&file).await.unwrap();
    upload.write(b"half").await.unwrap();
    drop(upload);
    assert_eq!(store.list(&root).await.unwrap().len(), 1);
    let (mut reader, mut text) = (store.get(&file).await.unwrap().blocking(), String::new());
    let reading =
        tokio::task::spawn_blocking(move || reader.read_to_string(&mut text).map(|_| text));
    assert_eq!(reading.await.unwrap().unwrap(), "old");
    let error = store.check(&root).await.unwrap_err().to_string();
    assert!(
        error.ends_with("it is not a regular file: specify a file"),
        "{error}"
    );
}

#[tokio::test]
async fn a_check_finds_each_missing_permission_on_the_kms_key_of_the_bucket() {
    let (aws, store) = start();
    for permission in ["kms:GenerateDataKey", "kms:Decrypt"] {
        aws.account().denied = [permission].into();
        let error = store.check(&at("s3://shop/a")).await.unwrap_err();
        let advice = "allow kms:GenerateDataKey and kms:Decrypt on the KMS key of bucket shop";
        assert!(error.to_string().contains(advice), "{error}");
        assert_eq!(aws.account().bucket("shop").unfinished(), 0);
    }
}
