//! Removals while the only manager stores nothing else.

use super::*;
use crate::disk_space::FullDisks;
use crate::model::ManagerInfo;
use crate::viewer::Names;

fn beside_production() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.deploy("shop", ExpiryChange::Renew, |_| {});
    cluster.deploy("pr", PREVIEW, |_| {});
    // This update would stop the task of production before it starts the next one.
    let update = |spec: &mut ServiceSpec| spec.task.containers[0].env.push("A=1".to_owned());
    cluster.start("shop", ExpiryChange::Renew, update).unwrap();
    cluster.run(1);
    cluster.is_disk_full = true;
    cluster
}

#[test]
fn a_preview_is_deleted_and_expires_and_no_other_task_stops() {
    let ends: [fn(&mut Cluster); 2] = [|it| it.delete("pr"), |it| it.wait(HOUR)];
    for end in ends {
        let mut cluster = beside_production();
        end(&mut cluster);
        let state = &cluster.world.state;
        assert!(state.tasks().all(|task| task.service_name == "shop_db"));
        let mut tasks = state.tasks();
        assert!(tasks.any(|task| task.desired == TaskState::Running && task.draining.is_none()));
        assert_eq!(
            Vec::from_iter(cluster.disks.keys()),
            [&(2, "shop_data".to_owned())]
        );
        assert!(find(state, "pr").is_none_or(|stack| remaining(state, stack).is_empty()));
    }
}

#[test]
fn the_error_names_the_commands_even_for_a_viewer() {
    let mut world = World::new(1);
    let manager = Some(ManagerInfo {
        raft_id: 1,
        address: ([10, 0, 0, 1], 2377).into(),
    });
    let id = node_id(1);
    world.ok(Command::SetManager { id, manager });
    let text = FullDisks::of(&world.state, &[1]).to_string();
    assert!(
        text.ends_with("`swarmlet stack rm --volumes STACK`"),
        "{text}"
    );
    assert_eq!(Names::of(&world.state).prose(&text), text);
}
