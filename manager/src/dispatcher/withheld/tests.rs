use swarmlet_core::command::Command;
use swarmlet_core::model::{Cluster, ContainerStatus};

use super::*;
use crate::crowd::{after, crowd, node_id, task_id};

#[test]
fn what_was_left_out_is_sent_again_once_the_schema_has_risen() {
    let crowd = crowd(2);
    let old = State::restore(
        crowd.version(),
        crowd.cluster().map(|cluster| Cluster {
            schema: 1,
            ..cluster.clone()
        }),
        crowd.nodes().cloned().collect(),
        Vec::new(),
        crowd.services().cloned().collect(),
        crowd.tasks().cloned().collect(),
    );
    let plain = old.task(&task_id(1)).unwrap().status.clone();
    let probed = TaskStatus {
        container: Some(ContainerStatus::default().with_closed(&[80])),
        ..plain.clone()
    };
    let both = BTreeMap::from([1, 2].map(|number| (task_id(number), probed.clone())));
    let mut withheld = Withheld::default();
    withheld.note(&old, &both);
    withheld.note(&old, &BTreeMap::from([(task_id(2), plain)]));
    assert_eq!(withheld.due(&old), BTreeMap::new());

    let new = after(&old, Command::RaiseSchema { schema: 2 });
    for _ in 0..2 {
        let expected = BTreeMap::from([(task_id(1), probed.clone())]);
        assert_eq!(withheld.due(&new), expected);
    }
    let report = Command::ReportTask {
        id: task_id(1),
        by: Some(node_id(1)),
        status: Box::new(probed),
    };
    assert_eq!(withheld.due(&after(&new, report)), BTreeMap::new());
    withheld.note(&new, &both);
    assert_eq!(withheld.due(&new), BTreeMap::new());
}
