mod in_backups;

use std::time::Duration;

use super::cleanup::{GRACE, KEPT_TAGS};
use super::*;
use crate::command::Command;
use crate::model::{
    Availability, BlobCopy, Digest, ImageChange, ImageContent, ImageVariant, NodeId, NodeState,
    NoticeKind, Platform, ServiceSpec, UpdateState,
};
use crate::testing::{World, node_id, service_id, spec};

/// The layer that all versions share.
const BASE: Digest = Digest([0; 32]);

impl From<ImageChange> for Command {
    fn from(change: ImageChange) -> Self {
        Self::ChangeImages(Box::new(change))
    }
}

fn variant(arch: &str, version: u8) -> ImageVariant {
    let (os, arch) = ("linux".to_owned(), arch.to_owned());
    ImageVariant {
        platform: Platform { os, arch },
        config: Digest([version; 32]),
        layers: vec![BASE],
    }
}

fn content(version: u8) -> ImageContent {
    let variants = vec![variant("amd64", version)];
    ImageContent { variants }
}

fn copy(digest: Digest, node: NodeId) -> ImageChange {
    let bytes = 10;
    ImageChange::AddCopy(BlobCopy {
        digest,
        bytes,
        node,
    })
}

fn file(digest: Digest) -> NodeFile {
    NodeFile {
        digest,
        bytes: 10,
        is_partial: false,
    }
}

fn spread(world: &mut World, digest: Digest) {
    let holders = world.state.blob(&digest).map(|it| it.holders.clone());
    for node in targets(&world.state, &holders.unwrap_or_default(), &[]) {
        world.ok(copy(digest, node));
    }
}

fn push(world: &mut World, name: &str, version: u8) {
    world.pass(Duration::from_secs(1));
    let (name, content) = (name.to_owned(), content(version));
    content.blobs().for_each(|digest| spread(world, digest));
    world.ok(ImageChange::Put {
        name,
        content,
        built_by: None,
    });
}

/// Does the leader's work until none is left.
fn keep(world: &mut World) {
    for _ in 0..10 {
        for digest in lacking(&world.state) {
            spread(world, digest);
        }
        let changes = tidy(&world.state, world.now);
        if changes.is_empty() {
            return;
        }
        world.propose(changes);
    }
    panic!("the leader does not come to rest");
}

fn holders(world: &World) -> String {
    let holders = world.state.blob(&BASE).unwrap().holders.iter();
    let nodes = holders.map(|id| &*world.state.node(id).unwrap().description.hostname);
    nodes.collect::<Vec<_>>().join(" ")
}

fn pinned(world: &World, image: &str) -> ServiceSpec {
    let mut spec = spec("web", 0);
    image.clone_into(&mut spec.task.containers[0].image);
    pin(&world.state, None, &mut spec);
    spec
}

/// Completes the update, because only then a later one can be rolled back to it.
fn deploy(world: &mut World, image: &str) {
    let (id, new) = (service_id(1), pinned(world, image));
    if world.state.service(&id).is_none() {
        return world.create(1, new);
    }
    world.update(1, |spec| *spec = new);
    let expected = world.state.service(&id).unwrap().version;
    world.ok(Command::SetUpdateStatus {
        id,
        expected,
        state: UpdateState::Completed,
        message: String::new(),
    });
}

#[test]
fn digests_read_back_and_odd_ones_are_refused() {
    let text = format!("sha256:{}", "0123456789abcdef".repeat(4));
    assert_eq!(text.parse::<Digest>().unwrap().to_string(), text);
    let odd = [
        &text[7..],
        &text[..70],
        &text.replace('f', "F"),
        &text.replace("ef", "ä"),
    ];
    assert!(odd.iter().all(|text| text.parse::<Digest>().is_err()));
}

#[test]
fn a_name_is_pinned_to_its_version_and_other_images_stay() {
    let mut world = World::new(1);
    push(&mut world, "shop:latest", 1);
    let (first, id) = (pinned(&world, "shop"), content(1).id());
    let container = &first.task.containers[0];
    assert_eq!(container.image, format!("shop:latest@{id}"));
    assert_eq!(container.stored_image, Some(content(1)));
    assert_eq!(container.platforms, content(1).platforms());
    push(&mut world, "shop:latest", 1);
    assert_eq!(pinned(&world, "docker.io/library/shop:latest"), first);
    push(&mut world, "shop:latest", 2);
    assert_ne!(pinned(&world, "shop"), first);
    assert_eq!(pinned(&world, &container.image), first);
    assert_eq!(pinned(&world, &format!("shop@{id}")), first);
    for other in ["shop:2", "/bin/shop", &format!("other@{id}")] {
        let container = &pinned(&world, other).task.containers[0];
        assert_eq!((&*container.image, &container.stored_image), (other, &None));
    }
    // A client of Docker's API returns the reference without the blobs, and a restore may have lost the record.
    let mut returned = first.clone();
    returned.task.containers[0].stored_image = None;
    pin(&World::new(1).state, Some(&first), &mut returned);
    assert_eq!(returned, first);
}

#[test]
fn an_image_needs_its_blobs_and_distinct_platforms() {
    let (name, mut image) = ("shop:1".to_owned(), content(1));
    let put = ImageChange::Put {
        name,
        content: content(1),
        built_by: None,
    };
    let refusal = World::new(1).refusal(put.into());
    assert!(
        refusal.contains("does not have blob 000000000000"),
        "{refusal}"
    );
    image.variants.insert(0, variant("aarch64", 2));
    check_content("shop:1", &mut image).unwrap();
    assert_eq!(image.variants, [variant("amd64", 1), variant("arm64", 2)]);
    image.variants.push(variant("x86_64", 3));
    let error = check_content("shop:1", &mut image).unwrap_err().to_string();
    assert!(error.ends_with("platform linux/amd64 twice"), "{error}");
    assert!(check_content("shop:1", &mut ImageContent::default()).is_err());
    assert!(plain_name(&format!("shop@{BASE}")).is_err() && plain_name("Shop").is_err());
}

#[test]
fn copies_follow_losses_and_drains_but_not_restarts() {
    let mut world = World::new(5);
    push(&mut world, "shop:1", 1);
    assert_eq!(holders(&world), "n1 n2 n3");
    world.node_is(2, NodeState::Unknown);
    assert_eq!(lacking(&world.state), []);
    world.node_is(2, NodeState::Down);
    assert!(problems(&world.state)[0].starts_with("image shop:1 has 2 of 3 copies"));
    keep(&mut world);
    assert_eq!(holders(&world), "n1 n3 n4");
    world.availability(3, Availability::Drain);
    keep(&mut world);
    assert_eq!(holders(&world), "n1 n4 n5");
    // Without a better node, a drained one keeps its copy.
    world.availability(4, Availability::Drain);
    keep(&mut world);
    assert_eq!(holders(&world), "n1 n4 n5");
    assert!(problems(&world.state).is_empty());
    world.node_is(2, NodeState::Ready);
    keep(&mut world);
    assert_eq!(holders(&world), "n1 n2 n5");
    assert_eq!(leftovers(&world.state, &node_id(4), &[file(BASE)]), [BASE]);
    assert_eq!(leftovers(&world.state, &node_id(5), &[file(BASE)]), []);
}

#[test]
fn copies_go_to_other_zones_and_past_full_nodes() {
    let mut world = World::new(5);
    for (number, zone) in [(1, "a"), (2, "a"), (3, "b"), (4, "b"), (5, "c")] {
        world.label(number, "zone", zone);
    }
    assert_eq!(targets(&world.state, &[], &[]), [1, 3, 5].map(node_id));
    let others = targets(&world.state, &[node_id(2)], &[node_id(3)]);
    assert_eq!(others, [4, 5].map(node_id));
}

#[test]
fn a_terminating_host_waits_until_another_has_its_blobs() {
    let mut world = World::new(2);
    world.node_is(1, NodeState::Down);
    push(&mut world, "shop:1", 1);
    world.notice(2, Some(NoticeKind::Termination));
    let waits = |world: &World| is_awaited(&world.state, world.state.node(&node_id(2)).unwrap());
    keep(&mut world);
    assert!(waits(&world));
    world.node_is(1, NodeState::Ready);
    assert!(waits(&world));
    keep(&mut world);
    assert!(!waits(&world));
}

#[test]
fn listings_correct_the_holders() {
    let mut world = World::new(2);
    let empty = world.state.clone();
    push(&mut world, "shop:1", 1);
    // The listing may be older than the push.
    assert_eq!(corrections(&empty, &world.state, &node_id(1), &[]), []);
    world.node_is(2, NodeState::Down);
    world.propose(corrections(&world.state, &world.state, &node_id(1), &[]));
    assert!(problems(&world.state)[0].contains("only on nodes that are down (n2)"));
    world.propose(corrections(&world.state, &world.state, &node_id(2), &[]));
    let lost = "image shop:1 has lost blob 000000000000: push the image again with `swarmlet image push IMAGE`";
    assert_eq!(problems(&world.state), [lost]);
    let (stray, mut partial) = (Digest([9; 32]), file(Digest([1; 32])));
    partial.is_partial = true;
    let files = [file(BASE), partial, file(stray)];
    let found = corrections(&world.state, &world.state, &node_id(1), &files);
    assert_eq!(found, [copy(BASE, node_id(1))]);
    assert_eq!(leftovers(&world.state, &node_id(1), &files), [stray]);
}

#[test]
fn only_the_node_of_a_task_may_fetch_its_blobs() {
    let mut world = World::new(2);
    push(&mut world, "shop:1", 1);
    push(&mut world, "other:1", 2);
    deploy(&mut world, "shop:1");
    world.scale(1, 1);
    world.settle();
    let node = world.members()[0].node.clone().unwrap();
    for id in [1, 2].map(node_id) {
        assert_eq!(may_fetch(&world.state, &id, &BASE), id == node);
        assert!(!may_fetch(&world.state, &id, &Digest([2; 32])));
    }
}

#[test]
fn the_store_stops_growing_and_keeps_what_a_rollback_needs() {
    for tags in [1, 200] {
        let mut world = World::new(3);
        push(&mut world, "shop:never-ran", 255);
        for version in 1..=200 {
            let name = format!("shop:{}", version % tags);
            push(&mut world, &name, version);
            deploy(&mut world, &name);
            keep(&mut world);
        }
        world.pass(GRACE);
        keep(&mut world);
        let service = world.state.service(&service_id(1)).unwrap();
        let previous = service.previous_spec.as_ref().unwrap().task.blobs();
        assert_eq!(copies_of(&world.state, previous.into_iter()), 3);
        assert!(world.state.image_named("shop:never-ran").is_some());
        let images = world.state.images().count();
        assert!(images <= KEPT_TAGS + 2, "{images}");
        assert_eq!(world.state.blobs().count(), images + 1);
    }
}

#[test]
fn a_lease_keeps_a_blob_until_it_ends_or_an_image_has_the_blob() {
    let mut world = World::new(1);
    let (stray, until) = (Digest([9; 32]), world.now.after(LEASE));
    let digests = vec![BASE, stray];
    world.ok(ImageChange::Lease { digests, until });
    push(&mut world, "shop:1", 1);
    // The leader decided this before the lease and the image.
    world.ok(ImageChange::ForgetBlobs(vec![BASE, stray]));
    assert_eq!(world.state.blobs().count(), 3);
    world.propose(remove(&world.state, "shop:1").unwrap().changes);
    keep(&mut world);
    assert!(world.state.blobs().map(|it| it.digest).eq([stray]));
    world.pass(LEASE);
    keep(&mut world);
    assert!(!is_in_use(&world.state));
}

#[test]
fn users_remove_only_what_no_service_and_no_rollback_needs() {
    let mut world = World::new(1);
    for version in 1..=3 {
        push(&mut world, &format!("shop:{version}"), version);
    }
    deploy(&mut world, "shop:1");
    deploy(&mut world, "shop:2");
    let error = |name| remove(&world.state, name).unwrap_err().to_string();
    assert!(error("020202").starts_with("image shop:2 is used by web"));
    assert!(error("shop").starts_with("the cluster stores no image shop"));
    let previous = remove(&world.state, "shop:1").unwrap();
    assert_eq!((previous.kept.len(), previous.bytes), (1, 0));
    let pruned = prune(&world.state);
    assert_eq!(pruned.removed, [format!("shop:3@{}", content(3).id())]);
    assert_eq!(pruned.bytes, 10);
    world.propose(previous.changes.into_iter().chain(pruned.changes));
    world.pass(GRACE);
    keep(&mut world);
    assert!(world.state.image_named("shop:1").is_none());
    assert_eq!(
        (world.state.images().count(), world.state.blobs().count()),
        (2, 3)
    );
}
