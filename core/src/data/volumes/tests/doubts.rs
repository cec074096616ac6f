//! The beginning and the end of doubts when hosts join again, and what a choice does to the backups.

use std::collections::BTreeMap;

use super::*;
use crate::model::{
    BackupNote, LastBackup, LostVolume, OperationAction, OperationId, OperationStep, Returning,
    Timestamp,
};
use crate::operations::{plan_backup, plan_move};
use crate::restore::{NextReturn, next_return};

const ORDERS: [[u8; 3]; 6] = [
    [1, 2, 3],
    [1, 3, 2],
    [2, 1, 3],
    [2, 3, 1],
    [3, 1, 2],
    [3, 2, 1],
];

/// The hosts n1 to n3, each with a copy of `data` whose identity is its number, and n4 without one.
struct Hosts {
    world: World,
    disks: BTreeMap<u8, ReportedVolume>,
    /// The number of the node of each host that has joined again.
    nodes: BTreeMap<u8, u8>,
}

impl Hosts {
    /// The volume was moved from n1 to n2, and has a backup.
    fn new(schema: u32) -> Self {
        let disk = |host: u8| (host, plain("data", &host.to_string()));
        let mut hosts = Self {
            world: World::new(4),
            disks: (1..=3).map(disk).collect(),
            nodes: BTreeMap::new(),
        };
        Arc::make_mut(hosts.world.state.cluster.as_mut().unwrap()).schema = schema;
        hosts.connect(&[1, 2, 3]);
        hosts.world.ok(hosts.choice(1));
        hosts.connect(&[1, 2, 3]);
        hosts.move_to(2, &[1, 2, 3]);
        let note = BackupNote {
            volume: "data".to_owned(),
            data: hosts.record().data(),
            backup: LastBackup::default(),
        };
        hosts.world.ok(Command::NoteBackup(Box::new(note)));
        hosts
    }

    fn node(&self, host: u8) -> u8 {
        self.nodes.get(&host).copied().unwrap_or(host)
    }

    fn record(&self) -> &Volume {
        self.world.state.volume("data").unwrap()
    }

    fn is_in_doubt(&self) -> bool {
        is_in_doubt(&self.world.state, self.record())
    }

    fn backups(&self) -> (Timestamp, bool) {
        (self.record().data(), self.record().last_backup.is_some())
    }

    fn choice(&self, host: u8) -> Command {
        Command::UseVolume(copy(self.node(host), &self.disks[&host].identity))
    }

    /// Only the hosts that are `up` learn of the move.
    fn move_to(&mut self, host: u8, up: &[u8]) {
        self.world.pass(Duration::from_secs(60));
        let (state, id) = (
            &self.world.state,
            OperationId::from_random(self.world.now.0.into()),
        );
        let plan = plan_move(
            state,
            "data",
            state.node(&node_id(self.node(host))).unwrap(),
        );
        let operation = plan
            .unwrap()
            .unwrap()
            .operation(id.clone(), Duration::from_secs(60));
        self.world.ok(Command::BeginOperation(Box::new(operation)));
        for action in [
            OperationAction::Hold,
            OperationAction::Confirm,
            OperationAction::Install,
            OperationAction::Succeed,
            OperationAction::Tidy,
        ] {
            self.world.ok(Command::StepOperation(OperationStep {
                id: id.clone(),
                action,
                error: String::new(),
                identities: [("data".to_owned(), host.to_string())].into(),
            }));
        }
        self.connect(up);
    }

    fn connect(&mut self, hosts: &[u8]) {
        for host in hosts {
            let (number, disk) = (self.node(*host), self.disks.get_mut(host).unwrap());
            has(&mut self.world, number, std::slice::from_ref(disk));
            if let Some(stamped) = stamps_due(&self.world.state, &node_id(number)).pop() {
                *disk = stamped;
            }
            has(&mut self.world, number, std::slice::from_ref(disk));
            assert_eq!(stamps_due(&self.world.state, &node_id(number)), []);
        }
    }

    /// Continues with a state, as `cluster restore` and `init --force-new-cluster` do.
    fn restart(&mut self, state: State) {
        self.world.pass(Duration::from_secs(60));
        self.world.state = state;
        Arc::make_mut(self.world.state.cluster.as_mut().unwrap()).incarnation = self.world.now.0;
        self.world.pass(Duration::from_secs(60));
    }

    fn force_new_cluster(&mut self) {
        self.restart(self.world.state.clone());
    }

    /// The restore has the volume in its backup set.
    fn return_from_set(&mut self) -> LostVolume {
        let lost = LostVolume {
            name: "data".to_owned(),
            node: node_id(2),
        };
        Arc::make_mut(self.world.state.cluster.as_mut().unwrap()).returning = Some(Returning {
            set: "s3://bkt/p".to_owned(),
            volumes: vec![lost.clone()],
        });
        lost
    }

    fn remove(&mut self, host: u8) {
        let number = self.node(host);
        // Tests do not tell managers from workers.
        Arc::make_mut(self.world.state.nodes.get_mut(&node_id(number)).unwrap()).manager = None;
        self.world.node_is(number, NodeState::Down);
        self.world.ok(Command::RemoveNode {
            id: node_id(number),
        });
    }

    /// The host becomes a new node, which has not reported yet.
    fn rejoin(&mut self, host: u8) {
        self.remove(host);
        let number = self.node(host) + 10;
        let mut node = Box::new(node(number));
        node.description.hostname = format!("n{host}");
        self.world.ok(Command::AddNode { node });
        self.nodes.insert(host, number);
    }

    /// A restored cluster in which the task runs on n2. After the backup, the volume went to n3, which has not reported.
    fn running_on_older_data() -> Self {
        let mut hosts = Self::new(4);
        let backup = hosts.world.state.clone();
        let old_stamp = hosts.disks[&2].clone();
        hosts.move_to(3, &[3]);
        hosts.disks.insert(2, old_stamp);
        hosts.restart(backup);
        hosts.world.node_is(3, NodeState::Down);
        hosts.connect(&[1, 2]);
        assert_eq!(place(&mut hosts.world), Ok(node_id(2)));
        hosts.world.run_all();
        hosts.world.node_is(3, NodeState::Ready);
        hosts.connect(&[3]);
        assert!(hosts.is_in_doubt());
        hosts
    }
}

/// Checks each order of the reports, with each set of hosts that join again.
fn check_all(before: fn(&mut Hosts), after: fn(&mut Hosts, &str)) {
    for order in ORDERS {
        for rejoining in 0..8 {
            let mut hosts = Hosts::new(4);
            before(&mut hosts);
            for host in (1..=3).filter(|host| rejoining & (1 << (host - 1)) != 0) {
                hosts.rejoin(host);
            }
            hosts.connect(&order);
            after(
                &mut hosts,
                &format!("order {order:?}, rejoining {rejoining:03b}"),
            );
        }
    }
}

fn is_used_on_n2(hosts: &mut Hosts, case: &str) {
    assert_eq!(
        place(&mut hosts.world),
        Ok(node_id(hosts.node(2))),
        "{case}"
    );
    assert_eq!(hosts.backups(), Hosts::new(4).backups(), "{case}");
}

#[test]
fn the_source_of_an_earlier_move_causes_no_doubt() {
    check_all(Hosts::force_new_cluster, is_used_on_n2);
}

#[test]
fn a_stamp_that_has_missed_a_move_before_the_backup_causes_no_doubt() {
    let before = |hosts: &mut Hosts| {
        hosts.move_to(3, &[1, 2, 3]);
        hosts.move_to(2, &[2]);
        hosts.force_new_cluster();
    };
    check_all(before, is_used_on_n2);
}

#[test]
fn the_newest_stamp_ends_the_doubt_about_a_volume_that_has_moved_back() {
    let before = |hosts: &mut Hosts| {
        let backup = hosts.world.state.clone();
        hosts.move_to(3, &[1, 2, 3]);
        hosts.move_to(2, &[2]);
        hosts.restart(backup);
    };
    check_all(before, is_used_on_n2);
}

#[test]
fn a_later_stamp_is_a_doubt_and_its_copy_keeps_the_backups() {
    let before = |hosts: &mut Hosts| {
        let backup = hosts.world.state.clone();
        hosts.move_to(3, &[3]);
        hosts.restart(backup);
    };
    check_all(before, |hosts, case| {
        let reason = place(&mut hosts.world).unwrap_err();
        assert!(
            reason.contains("run `swarmlet volume use data n3`"),
            "{case}: {reason}"
        );
        hosts.world.ok(hosts.choice(3));
        assert_eq!(
            place(&mut hosts.world),
            Ok(node_id(hosts.node(3))),
            "{case}"
        );
        assert_eq!(hosts.backups(), Hosts::new(4).backups(), "{case}");
    });
}

#[test]
fn a_later_stamp_on_a_third_copy_counts_after_the_recorded_host_has_joined_again() {
    let mut hosts = Hosts::new(4);
    let backup = hosts.world.state.clone();
    hosts.move_to(3, &[1]);
    hosts.restart(backup);
    hosts.rejoin(2);
    hosts.connect(&[2, 1]);
    assert_eq!(newer_host(&hosts.world.state, hosts.record()), Some("n3"));
}

#[test]
fn an_unknown_copy_without_a_stamp_is_a_doubt() {
    let before = |hosts: &mut Hosts| {
        hosts.disks.insert(3, plain("data", "unknown"));
        hosts.force_new_cluster();
    };
    check_all(before, |hosts, case| assert!(hosts.is_in_doubt(), "{case}"));
}

#[test]
fn a_copy_that_returns_is_a_doubt_unless_a_user_has_replaced_it() {
    let check = |has_moved: bool, is_automatic: bool, late: u8| {
        let mut hosts = Hosts::new(4);
        let backup = hosts.world.state.clone();
        if has_moved {
            hosts.move_to(3, &[3]);
        }
        hosts.restart(backup);
        if is_automatic {
            hosts.return_from_set();
        }
        hosts.rejoin(2);
        hosts.rejoin(3);
        hosts.connect(&[1]);
        hosts.world.ok(hosts.choice(1));
        hosts.connect(&[1, late, 1]);
        hosts.is_in_doubt()
    };
    assert!(!check(false, false, 2), "the user has given this copy up");
    assert!(check(false, true, 2), "no user has decided");
    assert!(check(true, false, 3), "the user has not known this copy");
}

#[test]
fn a_doubt_outlives_the_node_that_has_caused_it() {
    let mut hosts = Hosts::running_on_older_data();
    hosts.remove(3);
    for host in [1, 2] {
        hosts.rejoin(host);
        hosts.connect(&[host]);
        assert!(hosts.is_in_doubt(), "after n{host} has joined again");
    }
}

#[test]
fn the_upgrade_ends_a_doubt_only_if_the_stamps_agree() {
    for (has_moved, rejoining) in [(false, &[1][..]), (false, &[1, 2]), (true, &[1])] {
        let mut hosts = Hosts::new(3);
        let (backup, backups) = (hosts.world.state.clone(), hosts.backups());
        if has_moved {
            hosts.move_to(3, &[3]);
        }
        hosts.restart(backup);
        rejoining.iter().for_each(|host| hosts.rejoin(*host));
        hosts.connect(&[1, 2, 3]);
        assert!(hosts.is_in_doubt(), "the rule of schema 3 has changed");
        hosts.world.ok(Command::RaiseSchema { schema: 4 });
        assert_eq!(hosts.is_in_doubt(), has_moved);
        assert_eq!(hosts.backups(), backups);
        assert_eq!(
            place(&mut hosts.world).ok(),
            (!has_moved).then(|| node_id(hosts.node(2)))
        );
    }
}

#[test]
fn the_choice_of_the_copy_in_use_stops_no_task_and_keeps_the_backups() {
    let mut hosts = Hosts::running_on_older_data();
    let (backups, task) = (hosts.backups(), hosts.world.members()[0].id.clone());
    hosts.world.refusal(hosts.choice(3));
    hosts.world.ok(hosts.choice(2));
    hosts.world.settle();
    assert_eq!(hosts.backups(), backups);
    let [kept] = &hosts.world.members()[..] else {
        panic!("{:?}", hosts.world.lines())
    };
    assert_eq!((&kept.id, &*kept.volume_identities["data"]), (&task, "2"));
    // The user has seen the stamp on n3, which that node has not replaced yet.
    for host in [1, 3] {
        hosts.rejoin(host);
        hosts.connect(&[host]);
        assert!(!hosts.is_in_doubt(), "after n{host} has joined again");
    }
}

#[test]
fn only_the_same_data_keeps_its_backups() {
    let (data, _) = Hosts::new(4).backups();
    let check = |before: fn(&mut Hosts), host: u8| {
        let mut hosts = Hosts::new(4);
        before(&mut hosts);
        hosts.world.pass(Duration::from_secs(60));
        hosts.world.ok(hosts.choice(host));
        hosts.record().data() == data
    };
    assert!(check(|hosts| give_up(&mut hosts.world), 2));
    assert!(!check(|hosts| give_up(&mut hosts.world), 1));
    assert!(!check(|_| {}, 1));
    let recreate_in_doubt = |hosts: &mut Hosts| {
        hosts.force_new_cluster();
        hosts
            .disks
            .extend([(2, plain("data", "empty")), (3, plain("data", "unknown"))]);
        hosts.connect(&[1, 2, 3]);
        assert!(hosts.is_in_doubt());
    };
    assert!(!check(recreate_in_doubt, 2));
}

#[test]
fn an_older_node_gets_no_stamp_that_it_cannot_store() {
    let mut hosts = Hosts::new(3);
    hosts.world.ok(Command::RaiseSchema { schema: 4 });
    Arc::make_mut(hosts.world.state.nodes.get_mut(&node_id(3)).unwrap())
        .description
        .schema = 3;
    let due = |number| stamps_due(&hosts.world.state, &node_id(number)).len();
    assert_eq!([due(2), due(3)], [1, 0]);
}

#[test]
fn the_source_of_an_earlier_move_does_not_pass_for_a_lost_volume() {
    let mut hosts = Hosts::new(4);
    hosts.force_new_cluster();
    let lost = hosts.return_from_set();
    hosts.world.node_is(2, NodeState::Down);
    hosts.rejoin(1);
    hosts.connect(&[1, 3]);
    assert_eq!(
        next_return(&hosts.world.state).next(),
        Some(NextReturn::Restore(&lost))
    );
}

#[test]
fn a_move_and_a_backup_name_the_doubt_and_commands_that_work() {
    let hosts = Hosts::running_on_older_data();
    let state = &hosts.world.state;
    let expected = "volume data may be outdated on n2, because tasks have used it on n3 since the cluster's backup: \
                    run `swarmlet service scale db=0`; then run `swarmlet volume use data n3`; \
                    then scale the services up again; \
                    if that copy is lost, restore its backup from 1970-01-01T00:00:00.000Z with `swarmlet volume \
                    restore data FILE`; to keep the copy on n2, run `swarmlet volume use data n2`";
    let moved = plan_move(state, "data", state.node(&node_id(4)).unwrap());
    assert_eq!(moved.unwrap_err().to_string(), expected);
    assert_eq!(
        plan_backup(state, "data").unwrap_err().to_string(),
        expected
    );
}
