//! The order of commands, what the history keeps, and what a rollback leaves alone.

use super::*;
use crate::edit::{Direction, note_changes_by_hand};
use crate::images;
use crate::model::{
    BlobCopy, Digest, ImageChange, ImageContent, ImageVariant, Platform, RegistryAuth, StackBuild,
};
use crate::testing::node_id;

impl Shop {
    /// The next requests belong to the command that began at this time.
    fn command(&mut self, began_at: u64) -> &mut Self {
        self.provenance.began_at = Some(Timestamp(began_at));
        self
    }

    /// The command that names a version of `app`.
    fn naming(&mut self, stack: &str, version: u8) -> Command {
        let (digest, node) = (Digest([version; 32]), node_id(1));
        self.world.propose([ImageChange::AddCopy(BlobCopy {
            digest,
            bytes: 1,
            node,
        })]);
        let variants = vec![ImageVariant {
            platform: Platform {
                os: "linux".to_owned(),
                arch: "amd64".to_owned(),
            },
            config: digest,
            layers: Vec::new(),
        }];
        let (stack, began_at) = (stack.to_owned(), self.provenance.began_at.unwrap());
        Command::from(ImageChange::Put {
            name: "app:latest".to_owned(),
            content: ImageContent { variants },
            built_by: Some(StackBuild {
                stack,
                began_at,
                is_preview: false,
            }),
        })
    }

    fn build(&mut self, stack: &str, version: u8) -> [ServiceSpec; 1] {
        let naming = self.naming(stack, version);
        self.world.ok(naming);
        let mut spec = service("web", "app");
        images::pin(&self.world.state, None, &mut spec);
        spec.task.containers[0].platforms.clear();
        [spec]
    }

    fn named_version(&self) -> u8 {
        let image = self.world.state.image_named("app:latest").unwrap();
        image.content.id().0[0]
    }

    fn by_hand(&mut self, name: &str, mode: ServiceMode) {
        let old = self.named(name).clone();
        let mut spec = Box::new(ServiceSpec {
            mode,
            ..old.spec.clone()
        });
        note_changes_by_hand(&old.spec, &mut spec);
        self.world.ok(Command::UpdateService {
            id: old.id,
            expected: old.version,
            spec,
        });
    }
}

#[test]
fn the_later_command_wins_in_each_order_of_builds_and_starts() {
    // Small letters are builds, and capitals are starts. Command b began later.
    for order in ["aAbB", "abAB", "abBA", "baAB", "baBA", "bBa"] {
        let mut shop = Shop::new();
        let (mut old, mut new, mut refusal) = (None, None, None);
        for step in order.chars() {
            match step {
                'a' if order == "bBa" => {
                    let naming = shop.command(1).naming(STACK, 1);
                    refusal = Some(shop.world.refusal(naming));
                }
                'a' => old = Some(shop.command(1).build(STACK, 1)),
                'b' => new = Some(shop.command(2).build(STACK, 2)),
                'A' => refusal = shop.command(1).begin(old.as_ref().unwrap()).err(),
                _ => shop.command(2).begin(new.as_ref().unwrap()).unwrap(),
            }
        }
        match refusal {
            Some(said) => assert!(
                said.starts_with("nothing was deployed, because a newer command by ci"),
                "{said}"
            ),
            None => assert!(shop.reason(1).starts_with("deployment 2 replaced it")),
        }
        assert!(shop.images()[0].ends_with("0202"), "{order}");
        assert_eq!(shop.named_version(), 2, "{order}");
    }
}

#[test]
fn a_rollback_is_a_command_unless_it_is_automatic() {
    let mut shop = Shop::new();
    for version in [1, 2] {
        let built = shop.command(version.into()).build(STACK, version);
        shop.deploy(&built);
    }
    assert!(
        shop.command(1)
            .roll_back(None)
            .unwrap_err()
            .contains("a newer command")
    );
    let slow = shop.command(3).build(STACK, 3);
    shop.command(4).roll_back(None).unwrap();
    assert!(
        shop.command(3)
            .begin(&slow)
            .unwrap_err()
            .contains("deployment 3 of")
    );
    assert_eq!(shop.named_version(), 1);

    shop.rolls_back = true;
    shop.command(5).deploy(&[service("web", "broken")]);
    assert_eq!(shop.history()[4], "5 succeeded (to 3)");
    assert!(
        shop.command(4)
            .begin(&slow)
            .unwrap_err()
            .contains("deployment 4 of")
    );
    shop.command(6).begin(&slow).unwrap();
}

#[test]
fn only_the_build_of_another_stack_gets_a_warning() {
    let mut shop = Shop::new();
    let [running] = shop.command(1).build(STACK, 1);
    for (stack, version, warns) in [
        ("staging", 1, false),
        ("staging", 2, true),
        (STACK, 2, false),
    ] {
        let [wanted] = shop.build(stack, version);
        let said = images::foreign_builds(&shop.world.state, &running, &wanted).concat();
        assert_eq!(said.contains("which stack staging has built"), warns);
        assert_eq!(said.is_empty(), !warns, "{said}");
    }
}

#[test]
fn repeated_deployments_push_no_change_out() {
    let mut shop = Shop::new();
    // Only the retry of the first version succeeds.
    shop.begin(&[service("web", "v1")]).unwrap();
    shop.deploy(&[service("web", "v1")]);
    for number in 0..40 {
        let mut spec = service("web", "v2");
        spec.task.containers[0].registry_auth = Some(RegistryAuth((number / 2).to_string()));
        shop.deploy(&[spec]);
    }
    assert_eq!(
        shop.history()[..4],
        ["1 failed", "2 succeeded", "3 succeeded", "33 succeeded"]
    );
    shop.by_hand("web", spec("web", 3).mode);
    shop.roll_back(None).unwrap();
    assert_eq!(shop.images(), ["web v1"]);
}

#[test]
fn a_cluster_with_an_older_manager_keeps_the_history_as_that_does() {
    let mut shop = Shop::new();
    std::sync::Arc::make_mut(shop.world.state.cluster.as_mut().unwrap()).schema = 2;
    for began_at in (0..12).rev() {
        let built = shop.command(began_at).build(STACK, 1);
        shop.begin(&built).unwrap();
    }
    let state = &shop.world.state;
    assert_eq!(shop.history().len(), Deployment::KEPT);
    assert!(
        state
            .deployments()
            .all(|one| one.provenance == Provenance::default())
    );
    assert!(state.images().all(|one| one.built_by.is_none()));
}

#[test]
fn a_rollback_shows_the_code_that_it_returns_to() {
    let mut shop = Shop::new();
    shop.rolls_back = true;
    let code = |image: &str| Provenance {
        commit: image.to_owned(),
        is_dirty: image == "v1",
        message: format!("about {image}"),
        began_at: None,
    };
    for image in ["v1", "broken"] {
        shop.provenance = code(image);
        shop.deploy(&[service("web", image)]);
    }
    assert_eq!(shop.world.state.history(STACK)[2].provenance, code("v1"));
}

#[test]
fn a_rollback_neither_ends_nor_repeats_a_pause() {
    let mode = |count| ServiceMode::ReplicatedJob {
        max_concurrent: 1,
        total_completions: count,
    };
    let job = |image| {
        let mut job = ServiceSpec {
            mode: mode(1),
            ..service("mail", image)
        };
        job.triggers.manual = Some(true);
        job.normalize();
        job
    };
    let mut shop = Shop::new();
    shop.deploy(&[job("v1"), service("web", "v1")]);
    shop.rolls_back = true;
    shop.begin(&[job("v2"), service("web", "broken")]).unwrap();
    shop.by_hand("mail", mode(0));
    shop.run();
    assert_eq!(shop.images(), ["mail v1", "web v1"]);
    let paused = &shop.named("mail").spec;
    assert!(paused.is_suspended());
    assert_eq!(
        warnings(Direction::Forward, &[paused], &[&job("v2")]).len(),
        1
    );

    shop.deploy(&[job("v2"), service("web", "v2")]);
    shop.roll_back(Some(3)).unwrap();
    assert!(!shop.named("mail").spec.is_suspended());
}
