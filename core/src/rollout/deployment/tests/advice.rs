//! Advice to roll back that is followed late, twice, or after a restore.

use super::*;
use crate::model::{Operation, OperationAction, OperationId};
use crate::safe_rollback::{StackFailure, check, stack_failure};
use crate::testing::volume;

fn db(image: &str) -> ServiceSpec {
    let mut spec = service("db", image);
    spec.task.containers[0].mounts = vec![volume("data")];
    spec
}

impl Shop {
    /// A database whose update has paused, because 17 cannot read the files of 15.
    fn upgraded() -> Self {
        let mut shop = Self::new();
        shop.deploy(&[db("pg:15")]);
        shop.failing = "pg:17";
        shop.deploy(&[db("pg:17")]);
        shop
    }

    /// Restores the volume with data on which the image `failing` fails.
    fn restore_volume(&mut self, failing: &'static str) {
        let plan = crate::operations::plan_restore(&self.world.state, "data", None).unwrap();
        let operation = plan.operation(OperationId::from_random(1), Operation::MAX_STOP);
        self.world
            .ok(Command::BeginOperation(Box::new(operation.clone())));
        for action in [
            OperationAction::Hold,
            OperationAction::Install,
            OperationAction::Succeed,
        ] {
            (0..3).for_each(|_| self.tick());
            assert!(
                self.roll_back(None)
                    .unwrap_err()
                    .contains("is being restored")
            );
            let mut step = operation.step(action);
            step.identities.insert("data".to_owned(), "new".to_owned());
            self.world.ok(Command::StepOperation(step));
        }
        self.failing = failing;
    }

    fn advice(&self) -> String {
        let (state, db) = (&self.world.state, self.named("db"));
        let condition = crate::condition::of(&db, state.tasks(), state.nodes(), self.world.now);
        condition.advice.unwrap_or_default()
    }

    fn failure(&self) -> StackFailure {
        let state = &self.world.state;
        let history = Vec::from_iter(state.history(STACK).into_iter().cloned());
        stack_failure(&history, &Vec::from_iter(state.services().cloned()))
    }
}

#[test]
fn an_update_that_a_restore_has_repaired_is_finished_and_never_rolled_back() {
    let mut shop = Shop::upgraded();
    assert!(shop.advice().ends_with("rollback --if-failed shop`"));
    let is_refused = |shop: &mut Shop| {
        assert!(!shop.advice().contains("rollback"), "{}", shop.advice());
        assert!(check(&shop.world.state, &shop.named("db"), &db("pg:15")).is_err());
        for to in [None, Some(1)] {
            assert!(
                shop.roll_back(to)
                    .unwrap_err()
                    .starts_with("volume data was restored")
            );
        }
    };
    shop.restore_volume("pg:15");
    is_refused(&mut shop);
    (0..3).for_each(|_| shop.run());
    is_refused(&mut shop);
    assert!(
        shop.advice()
            .contains("to finish the update, run `swarmlet stack deploy`")
    );

    let task = shop.world.members().remove(0).id;
    shop.rolls_back = true;
    shop.deploy(&[db("pg:17"), service("web", "broken")]);
    assert!(shop.reason(3).contains("not rolled back: volume data"));
    shop.deploy(&[db("pg:17"), service("web", "v1")]);
    assert_eq!(shop.history()[3], "4 succeeded");
    is_refused(&mut shop);
    assert!(shop.world.state.task(&task).unwrap().is_healthy());
}

#[test]
fn a_restore_of_the_earlier_files_allows_the_rollback() {
    let mut shop = Shop::upgraded();
    shop.restore_volume("pg:17");
    (0..3).for_each(|_| shop.run());
    assert!(shop.advice().contains("rollback"), "{}", shop.advice());
    shop.roll_back(None).unwrap();
    assert_eq!(shop.history()[2], "3 succeeded (to 1)");
}

#[test]
fn a_conditional_rollback_undoes_only_a_failure() {
    let mut shop = Shop::upgraded();
    assert_eq!(shop.failure(), StackFailure::Update(Some(1)));
    shop.roll_back(Some(1)).unwrap();
    assert_eq!(shop.failure(), StackFailure::None);
    shop.deploy(&[db("pg:17")]);
    assert_eq!(shop.failure(), StackFailure::Update(Some(3)));
    shop.deploy(&[db("pg:16")]);
    assert_eq!(shop.failure(), StackFailure::None);
}

#[test]
fn a_failed_rollback_advises_no_further_one() {
    for second in ["broken", "pg:17"] {
        let mut shop = Shop::new();
        shop.deploy(&[db("pg:15")]);
        shop.deploy(&[db(second)]);
        shop.failing = "pg:15";
        shop.roll_back(None).unwrap();
        assert_eq!(shop.failure(), StackFailure::Rollback(1));
        assert!(shop.advice().ends_with("deploy a corrected version"));
        assert!(!shop.reason(3).contains("rollback"), "{}", shop.reason(3));
    }
}
