//! Nodes of different versions in one cluster.

use std::time::Duration;

use tonic::Code;

use swarmlet_core::model::{Cluster, ClusterSpec, LbPolicy, NodeProblem};
use swarmlet_core::schema::{Asked, Feature};
use swarmlet_proto::v1;

use crate::agent::Agent;
use crate::harness::{Node, service, until};

/// As if the policy were new, and programs of the schema before did not know it.
const FEATURES: &[Feature] = &[Feature {
    name: "--lb-policy source-hash",
    schema: Cluster::SCHEMA,
    is_used: |asked| match asked {
        Asked::Service(spec) => spec.lb.policy() == LbPolicy::SourceHash,
        _ => false,
    },
}];

#[tokio::test(flavor = "multi_thread")]
async fn a_feature_waits_for_all_nodes_and_an_old_one_that_returns_gets_no_tasks() {
    let spec = ClusterSpec {
        node_unknown_after: Duration::from_secs(1),
        node_replace_delay: Duration::from_millis(100),
        ..ClusterSpec::default()
    };
    let manager = Node::first_of(spec, FEATURES).await;
    let new = Agent::worker("w1", &manager, &[&manager]).await;
    let old = Agent::worker("w2", &manager, &[&manager]).await;
    old.is_ready(&manager).await;
    old.kill();
    old.seen.lock().unwrap().schemas_behind = 1;
    let old = old.turn_to(&[&manager]);
    new.is_ready(&manager).await;
    let mut hashed = service("ng", 4, 8080);
    hashed.lb.policy = Some(LbPolicy::SourceHash);
    let create = async || {
        let request = v1::CreateServiceRequest {
            allow_data_loss: false,
            spec: Some((&hashed).into()),
            images: None,
        };
        manager.control().create_service(request).await
    };
    let refused = until("the old version is known", async || match create().await {
        Err(refused) => Some(refused),
        Ok(answer) => {
            let id = answer.into_inner().id;
            let request = v1::RemoveServiceRequest {
                id,
                allow_unguarded: false,
            };
            manager.control().remove_service(request).await.unwrap();
            None
        }
    })
    .await;
    assert_eq!(refused.code(), Code::FailedPrecondition);
    assert_eq!(
        refused.message(),
        "--lb-policy source-hash needs a newer version of swarmlet on every node: upgrade node w2"
    );

    // A node that is down does not count.
    old.kill();
    until("the old node is down", async || create().await.ok()).await;
    manager.runs(4).await;

    let old = old.turn_to(&[&manager]);
    old.is_ready(&manager).await;
    // These agents try no ports, so the killed one counted as cut off. That problem may be listed for a moment longer.
    until("every node is told of the old version", async || {
        let problems = new.seen.lock().unwrap().problems.clone();
        problems
            .into_iter()
            .map(|problem| NodeProblem::try_from(problem).unwrap().to_string())
            .find(|told| told.contains("does not support --lb-policy source-hash"))
    })
    .await;
    manager.scale("ng", 8).await;
    manager.runs(8).await;
    assert_eq!(old.seen.lock().unwrap().tasks.len(), 0);

    old.kill();
    old.seen.lock().unwrap().schemas_behind = 0;
    let upgraded = old.turn_to(&[&manager]);
    until("nothing is wrong any more", async || {
        let seen = new.seen.lock().unwrap();
        seen.problems.is_empty().then_some(())
    })
    .await;
    manager.scale("ng", 12).await;
    manager.runs(12).await;
    assert!(!upgraded.seen.lock().unwrap().tasks.is_empty());
}
