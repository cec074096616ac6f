//! Docker Swarm, through a fake of its API.

use base64::prelude::*;
use proptest::proptest;
use serde_json::{Value, json};
use swarmlet_import::{Import, ImportError, MountedSecret};

use crate::{check_golden, deployed, sample, texts};

/// The answers of an engine, by their paths.
fn engine() -> Value {
    serde_json::from_slice(&std::fs::read(sample("swarm.json")).unwrap()).unwrap()
}

fn import(engine: &Value, names: &[&str]) -> Result<Import, ImportError> {
    let names = Vec::from_iter(names.iter().map(ToString::to_string));
    swarmlet_import::swarm(&names, &|path| {
        engine
            .get(path)
            .cloned()
            .ok_or_else(|| ImportError::Engine(path.to_owned()))
    })
}

#[test]
fn a_stack_has_no_defaults_and_no_identifiers() {
    let import = import(&engine(), &["shop"]).unwrap();
    check_golden(&import, "swarm-stack.yaml");
    let [secret] = &import.secrets[..] else {
        panic!("{:?}", import.secrets)
    };
    let mount = MountedSecret {
        host: "host2".to_owned(),
        container: "c0ffee".to_owned(),
        path: "/run/secrets/password".to_owned(),
    };
    assert_eq!(
        (
            secret.name.as_str(),
            secret.labels.len(),
            &secret.mounts[..]
        ),
        ("shop_password", 0, &[mount][..])
    );
}

#[test]
fn every_field_of_a_service_is_translated_or_named() {
    let mut engine = engine();
    let mut spec: Value = serde_json::from_str(include_str!(
        "../../../docker-api/src/spec/every-field.json"
    ))
    .unwrap();
    spec["TaskTemplate"]["ContainerSpec"]["OfTomorrow"] = json!({"Size": 1});
    spec["EndpointSpec"]["Ports"]
        .as_array_mut()
        .unwrap()
        .push(json!({"Protocol": "sctp", "TargetPort": 9}));
    engine["/services"]
        .as_array_mut()
        .unwrap()
        .push(json!({"ID": "all", "Spec": spec}));
    check_golden(&import(&engine, &[]).unwrap(), "swarm-every-field.yaml");
}

#[test]
fn a_wrong_name_gets_the_right_ones() {
    for (names, expected) in [
        (
            &["shpo"][..],
            "Docker Swarm has no stack or service shpo: specify one of shop",
        ),
        (
            &[],
            "all services of Docker Swarm belong to stacks: specify one of shop",
        ),
        (
            &["shop", "shop_db"],
            "shop is a stack: import each stack into a separate file",
        ),
    ] {
        assert_eq!(import(&engine(), names).unwrap_err().to_string(), expected);
    }
    assert_eq!(
        deployed(&import(&engine(), &["shop_db"]).unwrap()).services[0]
            .spec
            .name,
        "shop_db"
    );
}

#[test]
fn a_service_that_has_moved_already_gets_a_warning() {
    let mut engine = engine();
    for service in engine["/services"].as_array_mut().unwrap() {
        service["Spec"]["Mode"] = json!({"Replicated": {"Replicas": 0}});
    }
    let warnings = import(&engine, &["shop_db"]).unwrap().warnings.concat();
    assert!(warnings.contains("this file stops its tasks"), "{warnings}");
}

#[test]
fn the_volume_of_each_replica_is_named_with_its_host() {
    let text = engine()
        .to_string()
        .replace("shop_data", "kv{{.Task.Slot}}");
    let mut engine: Value = serde_json::from_str(&text).unwrap();
    let tasks = engine["/tasks"].as_array_mut().unwrap();
    tasks.iter_mut().for_each(|task| task["Slot"] = 2.into());
    let notes = import(&engine, &["shop_db"]).unwrap().notes.concat();
    assert!(
        notes.ends_with("\n  swarmlet volume use kv2 host2"),
        "{notes}"
    );
}

#[test]
fn a_failed_rollback_pauses() {
    let mut engine = engine();
    engine["/services"][1]["Spec"]["RollbackConfig"] = json!({"FailureAction": "rollback"});
    let import = import(&engine, &["shop_db"]).unwrap();
    assert!(import.yaml.contains("failure_action: pause\n"));
    assert_eq!(import.mistakes, [""; 0]);
}

/// `web` on host1 and `db` on host2 write to one volume with this driver. Each has one of the lists of constraints.
fn with_shared_volume(driver: &Value, constraints: [&[&str]; 2]) -> Import {
    let mut engine = engine();
    for (index, constraints) in constraints.into_iter().enumerate() {
        let task = &mut engine["/services"][index]["Spec"]["TaskTemplate"];
        task["Placement"] = json!({"Constraints": constraints});
        task["ContainerSpec"]["Mounts"] = json!([{"Type": "volume", "Source": "shop_data", "Target": "/d", "VolumeOptions": {"DriverConfig": driver}}]);
    }
    engine["/tasks"][0]["ServiceID"] = json!("web");
    engine["/tasks"][0]["DesiredState"] = json!("running");
    import(&engine, &["shop"]).unwrap()
}

#[test]
fn services_that_share_a_local_volume_get_one_host() {
    for (of_db, host) in [
        (&[][..], "host1"),
        (&["node.id == n2"], "host2"),
        (&["node.role == worker"], "host2"),
    ] {
        let import = with_shared_volume(&Value::Null, [&[], of_db]);
        assert_eq!(import.mistakes, [""; 0]);
        assert_eq!(
            import
                .yaml
                .matches(&format!("node.hostname == {host}"))
                .count(),
            2
        );
        let warnings = import.warnings.concat();
        assert!(warnings.contains("run on host1, host2, so the copies differ"));
        assert!(!warnings.contains("--constraint-add"));
        assert!(
            import
                .notes
                .concat()
                .ends_with(&format!("volume use shop_data {host}"))
        );
    }
}

#[test]
fn only_shared_storage_allows_constraints_for_different_hosts() {
    let apart = [&["node.hostname==host1"][..], &["node.hostname == host2"]];
    let mistakes = with_shared_volume(&Value::Null, apart).mistakes;
    assert!(mistakes[0].contains("their constraints name the hosts host1, host2"));
    let nfs = json!({"Options": {"type": "nfs", "o": "addr=nas", "device": ":/d"}});
    assert_eq!(with_shared_volume(&nfs, apart).mistakes, [""; 0]);
}

proptest! {
    #[test]
    fn a_config_keeps_its_bytes(text in texts()) {
        let (mut engine, content) = (engine(), text + "\n");
        engine["/configs/site"]["Spec"]["Data"] = BASE64_STANDARD.encode(&content).into();
        assert_eq!(deployed(&import(&engine, &["shop"]).unwrap()).configs[0].content.0, content.as_bytes());
    }
}
