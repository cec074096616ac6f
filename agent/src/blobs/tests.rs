use swarmlet_proto::blobs::{digest_of, encode};
use swarmlet_proto::bulk::Link;
use swarmlet_proto::v1::blob_request::Kind;

use super::*;

fn store() -> (tempfile::TempDir, Blobs) {
    let dir = tempfile::tempdir().unwrap();
    let blobs = Blobs::new(dir.path().join("blobs"));
    (dir, blobs)
}

/// Three chunks.
fn content(seed: u8) -> Vec<u8> {
    (0..1_200_000u32)
        .map(|it| (it % 251) as u8 ^ seed)
        .collect()
}

async fn ask(blobs: &Blobs, kind: Kind, link: &mut Link) -> io::Result<v1::BlobReply> {
    let request = v1::BlobRequest { kind: Some(kind) };
    blobs.answer(request, link).await
}

/// Sends `content` under a digest, without its last `cut` bytes. Returns the chunks that the node had, and its result.
async fn bring(
    blobs: &Blobs,
    digest: Digest,
    content: &[u8],
    cut: usize,
) -> (u64, io::Result<v1::BlobReply>) {
    let (mut manager, mut node) = Link::pair();
    let offer = v1::BlobOffer {
        digest: digest.to_string(),
        bytes: content.len() as u64,
    };
    let send = async move {
        let has: v1::BlobReply = manager.input.message().await.unwrap();
        let mut blob = Vec::new();
        encode(content, has.chunks, &mut blob, |_, _| {}).unwrap();
        blob.truncate(blob.len() - cut);
        let mut body = manager.output.body();
        body.send(blob.into()).await.unwrap();
        if cut == 0 {
            body.finish().await.unwrap();
        }
        has.chunks
    };
    tokio::join!(send, ask(blobs, Kind::Receive(offer), &mut node))
}

async fn read(blobs: &Blobs, digest: &Digest) -> io::Result<Vec<u8>> {
    let blob = blobs.get(digest).await.map_err(io::Error::other)?;
    let (bytes, mut content) = (blob.bytes, Vec::new());
    blob.reader()?.read_to_end(&mut content)?;
    assert_eq!(bytes, content.len() as u64);
    Ok(content)
}

#[tokio::test]
async fn an_interrupted_transfer_continues_after_its_last_chunk() {
    let ((_dir, blobs), content) = (store(), content(0));
    let digest = digest_of(&content);
    let (had, result) = bring(&blobs, digest, &content, 1).await;
    assert!(had == 0 && result.is_err());
    assert!(read(&blobs, &digest).await.is_err());
    let (had, result) = bring(&blobs, digest, &content, 0).await;
    assert!(had == 2 && result.unwrap().is_complete);
    assert!(read(&blobs, &digest).await.unwrap() == content);
}

#[tokio::test]
async fn wrong_leftovers_cost_one_attempt() {
    let ((_dir, blobs), right) = (store(), content(0));
    let digest = digest_of(&right);
    assert!(bring(&blobs, digest, &content(1), 1).await.1.is_err());
    let error = bring(&blobs, digest, &right, 0).await.1.unwrap_err();
    assert_eq!(error.to_string(), "the content does not match its digest");
    let (had, result) = bring(&blobs, digest, &right, 0).await;
    assert!(had == 0 && result.unwrap().is_complete);
}

#[tokio::test]
async fn a_damaged_blob_is_removed_by_its_first_reader() {
    let (_dir, blobs) = store();
    for is_verified_before in [false, true] {
        let digest = blobs.insert(&content(u8::from(is_verified_before)));
        if is_verified_before {
            read(&blobs, &digest).await.unwrap();
        }
        fs::copy(blobs.path(&blobs.insert(b"other")), blobs.path(&digest)).unwrap();
        assert!(read(&blobs, &digest).await.is_err());
        assert!(!blobs.path(&digest).exists());
    }
}

#[tokio::test]
async fn a_blob_without_room_leaves_nothing() {
    let (_dir, blobs) = store();
    let offer = v1::BlobOffer {
        digest: digest_of(b"").to_string(),
        bytes: u64::MAX,
    };
    let reply = ask(&blobs, Kind::Receive(offer), &mut Link::pair().0).await;
    assert!(!reply.unwrap().is_complete && !blobs.0.dir.exists());
}

#[tokio::test(start_paused = true)]
async fn a_blob_that_was_just_used_is_not_removed() {
    let (_dir, blobs) = store();
    let digest = blobs.insert(b"layer");
    read(&blobs, &digest).await.unwrap();
    for stays in [true, false] {
        let digests = vec![digest.to_string()];
        let remove = Kind::Remove(v1::BlobNames { digests });
        ask(&blobs, remove, &mut Link::pair().0).await.unwrap();
        assert_eq!(blobs.path(&digest).exists(), stays);
        tokio::time::advance(requests::RECENT).await;
    }
}
