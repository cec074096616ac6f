use super::*;
use crate::backup_schedule::{Due, Settings, command, configured, due};
use crate::backup_sets::{Content, Item, set_location};
use crate::findings;
use crate::model::GoodBackup;
use crate::testing::{World, node_id, spec, volume};

const ROOT: &str = "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n";
const NFS: &str = "2 1 0:50 / /mnt/a\\040b rw shared:1 - nfs4 nas:/b rw\n";
const BIND: &str = "2 1 8:1 /srv/b /mnt/a\\040b rw - ext4 /dev/sda1 rw\n";
const TRIGGER: &str = "3 1 0:40 / /mnt/a\\040b rw - autofs systemd-1 rw\n";
const DIRECTORY: &str = "/mnt/a b/prod";
const HOUR: Duration = Duration::from_secs(3600);

/// A cluster of two nodes, and the sets at its destination.
struct Site {
    world: World,
    sets: Vec<BackupSet>,
}

impl Site {
    fn new() -> Self {
        let mut world = World::new(2);
        let settings = Settings {
            destination: DIRECTORY.parse().ok(),
            ..Settings::default()
        };
        let schedule = configured(None, &settings, world.now).unwrap();
        world.ok(command(&world.state, Some(schedule)));
        Self {
            world,
            sets: Vec::new(),
        }
    }

    fn schedule(&self) -> &BackupSchedule {
        self.world.state.backup_schedule().unwrap()
    }

    fn edit(&mut self, edit: impl FnOnce(&mut BackupSchedule, &State, Timestamp)) {
        let mut schedule = self.schedule().clone();
        edit(&mut schedule, &self.world.state, self.world.now);
        self.world.ok(command(&self.world.state, Some(schedule)));
    }

    fn found(&self, node: u8, mounts: &str) -> Observation {
        Observation {
            node: node_id(node),
            sets: self.sets.clone(),
            mounts: Some(Mounts::parse(
                &format!("{ROOT}{mounts}"),
                Path::new(DIRECTORY),
            )),
        }
    }

    /// Returns whether the leader may write.
    fn check(&mut self, node: u8, mounts: &str) -> bool {
        let found = self.found(node, mounts);
        self.edit(|schedule, state, now| schedule.observe(state, &found, now));
        self.schedule().gone_mount(&found).is_none()
    }

    /// Writes a set, of which the cluster does not know yet.
    fn write(&mut self) -> GoodBackup {
        self.world.pass(HOUR);
        let (cluster, time) = (&self.world.state.cluster().unwrap().id, self.world.now);
        let data = self
            .world
            .state
            .volume("data")
            .map(Volume::data)
            .unwrap_or_default();
        let content = Item::Data(
            "data".into(),
            Content {
                data,
                is_dump: false,
            },
        );
        self.sets.push(BackupSet {
            without_base: [].into(),
            location: set_location(&self.schedule().destination, cluster, time),
            cluster: cluster.to_string(),
            time,
            items: [
                (Item::Marker, 1),
                (content, 0),
                (Item::Volume("data".into()), 5),
                (Item::Cluster, 4),
            ]
            .into(),
        });
        GoodBackup {
            set: time,
            at: time,
            bytes: 10,
            volumes: 1,
        }
    }

    fn back_up(&mut self) {
        let good = self.write();
        self.edit(|schedule, _, _| schedule.succeed(good));
    }

    /// The texts of the findings about a loss, and about a set that counts as good.
    fn findings(&self) -> String {
        let all = findings::all(&self.world.state, self.world.now).into_iter();
        let all = all.filter(|found| {
            found.kind == "backup-lost" || found.text.starts_with("the last complete")
        });
        Vec::from_iter(all.map(|found| found.text)).join("\n")
    }

    fn has_loss(&self) -> bool {
        self.schedule().loss(self.world.now).is_some()
    }
}

#[test]
fn a_mount_that_is_gone_is_refused_until_it_returns() {
    let automount = format!("{TRIGGER}{NFS}");
    for (before, after) in [(NFS, ""), (BIND, ""), (&*automount, TRIGGER)] {
        let mut site = Site::new();
        assert!(site.check(1, before));
        assert!(!site.check(1, after), "before the first set");
        site.back_up();
        assert!(
            !site.check(1, after),
            "sets on the leader's disk do not count"
        );
        assert!(
            site.findings().starts_with("/mnt/a b is not mounted"),
            "{}",
            site.findings()
        );
        assert!(site.check(1, before) && !site.has_loss());
    }
}

#[test]
fn a_user_can_accept_the_plain_directory_until_a_mount_returns() {
    let mut site = Site::new();
    site.check(1, NFS);
    let found = site.found(1, "");
    site.edit(|schedule, state, _| schedule.accept_mount(state, &found));
    assert!(site.check(1, "") && site.check(1, NFS) && !site.check(1, ""));
}

#[test]
fn a_mount_nearer_to_the_directory_replaces_an_earlier_one() {
    let mut site = Site::new();
    assert!(site.check(1, "2 1 8:2 / /mnt rw - ext4 /dev/sda2 rw\n") && site.check(1, NFS));
}

#[test]
fn another_leader_needs_the_mount_unless_it_has_the_sets() {
    let mut site = Site::new();
    site.check(1, NFS);
    site.back_up();
    let sets = std::mem::take(&mut site.sets);
    assert!(!site.check(2, ""));
    site.sets = sets;
    assert!(site.check(2, "") && !site.has_loss());
    assert!(site.check(1, NFS));
    site.sets.clear();
    assert!(site.check(2, "") && site.has_loss());
    assert!(!site.check(1, ""));
}

#[test]
fn another_leader_needs_no_partition_of_the_first() {
    let mut site = Site::new();
    site.check(1, NFS);
    site.back_up();
    site.sets.clear();
    let mut schedule = site.schedule().clone();
    let mounts = &mut schedule.observed.as_mut().unwrap().mounts;
    mounts.insert(node_id(1).to_string(), "/var".to_owned());
    assert_eq!(schedule.gone_mount(&site.found(2, "")), None);
    assert_eq!(schedule.gone_mount(&site.found(1, "")), Some("/var"));
}

#[test]
fn a_loss_outlasts_the_next_set_by_a_week() {
    let mut site = Site::new();
    site.back_up();
    site.sets.clear();
    assert!(site.check(1, ""));
    let text = site.findings();
    assert!(
        text.contains("has lost backup set") && !text.contains("the last complete"),
        "{text}"
    );
    site.back_up();
    site.world.pass(LOSS_SHOWN_FOR.saturating_sub(HOUR));
    site.check(1, "");
    assert!(site.findings().contains("has lost backup set"));
    site.world.pass(HOUR);
    assert!(!site.has_loss());
}

#[test]
fn a_set_that_the_leader_could_not_record_hides_no_loss() {
    let mut site = Site::new();
    site.back_up();
    site.sets.clear();
    site.check(1, "");
    site.write();
    site.check(2, "");
    assert!(site.has_loss());
}

#[test]
fn sets_that_expire_are_no_loss() {
    let mut site = Site::new();
    site.back_up();
    site.back_up();
    site.sets.remove(0);
    assert!(site.check(1, "") && !site.has_loss());
    // A restored cluster does not know the later sets.
    site.write();
    site.sets.remove(0);
    assert!(site.check(1, "") && !site.has_loss());
}

#[test]
fn each_missing_object_is_a_loss_which_ends_when_the_set_returns() {
    for item in [Item::Marker, Item::Volume("data".into()), Item::Cluster] {
        let mut site = Site::new();
        site.back_up();
        let whole = site.sets[0].clone();
        site.sets[0].items.remove(&item);
        site.check(1, "");
        site.back_up();
        assert!(
            site.findings().contains("has lost a part of backup set"),
            "{item:?}"
        );
        site.sets[0] = whole;
        assert!(site.check(1, "") && !site.has_loss());
    }
}

#[test]
fn an_accepted_loss_does_not_return_and_makes_a_set_due() {
    let mut site = Site::new();
    site.back_up();
    site.sets.clear();
    site.check(1, "");
    assert_eq!(due(&site.world.state, site.world.now), None);
    site.edit(|schedule, _, now| schedule.accept_loss(now));
    assert!(site.check(1, "") && !site.has_loss());
    assert_eq!(due(&site.world.state, site.world.now), Some(Due::Begin));
}

#[test]
fn another_destination_has_no_mount_and_no_loss() {
    let mut site = Site::new();
    site.check(1, NFS);
    site.back_up();
    site.check(1, "");
    let settings = Settings {
        destination: "/srv".parse().ok(),
        ..Settings::default()
    };
    let changed = configured(Some(site.schedule()), &settings, site.world.now);
    assert_eq!(changed.unwrap().observed, None);
}

#[test]
fn nothing_is_recorded_while_a_manager_would_drop_it() {
    let mut site = Site::new();
    site.back_up();
    site.sets.clear();
    let mut cluster = site.world.state.cluster().unwrap().clone();
    cluster.schema = CHECKED_BACKUPS - 1;
    let state = State::restore(
        site.world.state.version(),
        Some(cluster),
        Vec::new(),
        Vec::new(),
        Vec::new(),
        Vec::new(),
    );
    let mut schedule = site.schedule().clone();
    schedule.observe(&state, &site.found(1, NFS), site.world.now);
    schedule.accept_mount(&state, &site.found(1, NFS));
    assert_eq!(schedule.observed, None);
}

#[test]
fn the_last_backup_of_a_volume_is_one_that_exists() {
    let (mut site, mut db) = (Site::new(), spec("db", 1));
    db.task.containers[0].mounts = vec![volume("data")];
    site.world.create(1, db);
    site.world.settle();
    site.world.run_all();
    site.back_up();
    site.back_up();
    let sets = site.sets.clone();
    let mut data = site.world.state.volume("data").unwrap().clone();
    let history = History::new(&sets, &sets[0].cluster, "data", Some(&data));
    data.last_backup = Some(history.all().next().unwrap().note("data").unwrap().backup);
    site.world.state = site.world.state.clone().with_volumes(vec![data.clone()]);
    for left in [2, 1, 0, 2] {
        site.sets = sets[..left].to_vec();
        site.check(1, "");
        let shown = last_backup(&site.world.state, &data).map(|backup| backup.at);
        assert_eq!(shown, site.sets.last().map(|set| set.time));
    }
}

#[test]
fn a_missing_directory_is_refused_only_where_a_mount_is_expected() {
    for (missing, existing, expected) in [
        ("/mnt/nothing", "/mnt", true),
        ("/media/unmounted/prod", "/media/unmounted", true),
        ("/mtn/share", "/", true),
        ("/mnt/share/prod", "/mnt/share", false),
        ("/var/backups/swarmlet/prod", "/var/backups", false),
        ("/backups", "/", false),
    ] {
        let mounts = Mounts::parse(
            "9 1 0:5 / /mnt/share rw - nfs4 files:/ rw",
            existing.as_ref(),
        );
        assert_eq!(
            mounts.expects_mount(missing.as_ref(), existing.as_ref()),
            expected,
            "{missing}"
        );
    }
}
