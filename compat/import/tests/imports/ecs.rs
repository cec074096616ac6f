//! Task definitions and services of ECS.

use proptest::proptest;
use serde_json::{Value, json};
use swarmlet_core::model::{HealthTest, Part, VariablePart, variable};
use swarmlet_import::{Import, ImportError};

use crate::{check_golden, deployed, sample, texts};

fn of_samples(names: &[&str]) -> Result<Import, ImportError> {
    let files = names
        .iter()
        .map(|name| (name.to_string(), std::fs::read(sample(name)).unwrap()));
    swarmlet_import::ecs(&Vec::from_iter(files), "swarmlet-prod")
}

fn of_bytes(bytes: impl Into<Vec<u8>>) -> Result<Import, ImportError> {
    swarmlet_import::ecs(&[("task.json".to_owned(), bytes.into())], "swarmlet-prod")
}

fn of_files(files: &[Value]) -> Result<Import, ImportError> {
    let files = files
        .iter()
        .map(|json| ("file.json".to_owned(), json.to_string().into_bytes()));
    swarmlet_import::ecs(&Vec::from_iter(files), "hosts")
}

fn family(name: &str) -> Value {
    json!({"family": name, "containerDefinitions": [{"name": "app", "image": "app"}]})
}

fn of_json(json: &Value) -> Import {
    of_bytes(json.to_string()).unwrap()
}

#[test]
fn a_service_on_fargate_gets_sidecars_a_step_and_policies() {
    check_golden(
        &of_samples(&["ecs-services.json", "ecs-fargate.json"]).unwrap(),
        "ecs-fargate.yaml",
    );
}

#[test]
fn terraforms_list_starts_with_the_container_that_others_link_to() {
    check_golden(
        &of_samples(&["ecs-containers.json"]).unwrap(),
        "ecs-containers.yaml",
    );
}

#[test]
fn a_wrong_file_gets_one_error() {
    let error = |text: &str| of_bytes(text).unwrap_err().to_string();
    assert!(error("[{\n\"cpu\": ${cpu}}]").starts_with(
        "task.json: invalid JSON: expected value at line 2 column 8, in `\"cpu\": ${cpu}}]`"
    ));
    for text in [
        "[]",
        "{}",
        "[1]",
        r#"{"services": []}"#,
        r#"{"family": "web"}"#,
    ] {
        assert!(
            error(text).starts_with("task.json: containerDefinitions is missing"),
            "{text}"
        );
    }
    assert!(error(r#"{"services": [], "failures": [{"reason": "MISSING"}]}"#).contains("MISSING"));
    assert!(
        of_samples(&["ecs-services.json"])
            .unwrap_err()
            .to_string()
            .contains("describe-task-definition --task-definition arn:")
    );
}

#[test]
fn a_file_of_powershell_is_read() {
    let json = json!({"ContainerDefinitions": [{"Name": "web", "Image": "nginx"}]});
    let utf16 = format!("\u{feff}{json:#}").replace('\n', "\r\n");
    assert_eq!(
        of_bytes(Vec::from_iter(
            utf16.encode_utf16().flat_map(u16::to_le_bytes)
        )),
        Ok(of_json(&json))
    );
}

#[test]
fn a_file_that_cannot_be_deployed_says_why() {
    let import = of_json(
        &json!([{"name": "web", "memory": "${memory}", "portMappings": [{"containerPort": 80}]}]),
    );
    assert_eq!(
        import.warnings,
        ["services.web: [0].memory is not imported: \"${memory}\""]
    );
    assert!(
        import.mistakes[0].contains("services.web: the service has no image"),
        "{:?}",
        import.mistakes
    );
}

#[test]
fn containers_that_wait_for_each_other_are_named() {
    let waiting = |name, other| json!({"name": name, "image": name, "portMappings": [{"containerPort": 80 + u16::from(name == "a")}], "dependsOn": [{"containerName": other, "condition": "START"}]});
    let import = of_json(&json!([waiting("a", "b"), waiting("b", "a")]));
    assert_eq!(
        import.warnings[1],
        "services.b: dependsOn a is not imported, because a sidecar starts later than this container"
    );
}

proptest! {
    #[test]
    fn a_text_reaches_the_container_unchanged(text in texts()) {
        let key = format!("k{text}");
        let json = json!([{"name": "web", "image": "nginx", "command": ["echo", text], "dockerLabels": {&key: text}, "environment": [{"name": "A", "value": text}]}]);
        let stack = deployed(&of_json(&json));
        let container = &stack.services[0].spec.task.containers[0];
        let literal = |part| match part {
            VariablePart::Plain(Part::Text(text)) => text,
            other => panic!("{other:?}"),
        };
        let value: String = variable(&container.env[0]).unwrap().into_iter().map(literal).collect();
        assert_eq!((value, &container.args[1], &container.labels[&key]), (format!("A={text}"), &text, &text));
    }
}

#[test]
fn a_step_never_replaces_a_mount_of_its_service() {
    let mount = |volume| json!([{"sourceVolume": volume, "containerPath": "/data"}]);
    let import = of_json(&json!({
        "volumes": [{"name": "x", "host": {"sourcePath": "/srv/x"}}, {"name": "y", "host": {"sourcePath": "/srv/y"}}],
        "containerDefinitions": [
            {"name": "web", "image": "web", "privileged": true, "mountPoints": mount("x"), "dependsOn": [{"containerName": "init", "condition": "SUCCESS"}]},
            {"name": "init", "image": "init", "mountPoints": mount("y")},
        ],
    }));
    assert!(
        import.mistakes[0]
            .starts_with("container init and its service mount different volumes at /data")
    );
    let spec = &deployed(&import).services[0].spec;
    assert_eq!(
        (
            spec.task.containers[0].mounts[0].source.as_str(),
            spec.pre_start[0].privileged
        ),
        ("/srv/x", Some(false))
    );
}

#[test]
fn a_service_gets_the_revision_that_it_runs() {
    let file = |json: Value| ("file.json".to_owned(), json.to_string().into_bytes());
    let revision = |number: u32| {
        file(
            json!({"family": "f", "revision": number, "containerDefinitions": [{"name": "a", "image": format!("a:{number}")}]}),
        )
    };
    let service = file(json!({"serviceName": "web", "taskDefinition": "f:7"}));
    let stack = deployed(
        &swarmlet_import::ecs(&[revision(9), revision(7), service.clone()], "hosts").unwrap(),
    );
    assert_eq!(
        (
            stack.services[0].spec.name.as_str(),
            stack.services[0].spec.task.containers[0].image.as_str()
        ),
        ("web-372e2ca1_web", "a:7")
    );
    let import = swarmlet_import::ecs(&[revision(9), service], "hosts").unwrap();
    assert_eq!(
        import.warnings,
        ["services.a: the service runs f:7, but the imported task definition is f:9"]
    );
}

#[test]
fn a_step_does_not_inherit_the_user_of_its_service() {
    let import = of_json(&json!([
        {"name": "web", "image": "app", "user": "1000", "readonlyRootFilesystem": true, "dependsOn": [{"containerName": "init", "condition": "SUCCESS"}]},
        {"name": "init", "image": "app", "command": ["chown"], "memory": 256},
    ]));
    let step = &deployed(&import).services[0].spec.pre_start[0];
    assert_eq!(step.user.as_deref(), Some("root"));
    for part in [
        "read-only file system",
        "memory limit of its service, not 256M",
    ] {
        assert!(import.warnings.concat().contains(part), "{part}");
    }
}

#[test]
fn each_host_has_the_shared_volumes_and_the_paths_of_an_instance() {
    let file = |json: Value| ("file.json".to_owned(), json.to_string().into_bytes());
    let points = ["cache", "files", "engine"]
        .map(|name| json!({"sourceVolume": name, "containerPath": format!("/{name}")}));
    let definition = json!({"family": "f", "containerDefinitions": [{"name": "a", "image": "a", "mountPoints": points}], "volumes": [
        {"name": "cache", "dockerVolumeConfiguration": {"scope": "shared", "autoprovision": true}},
        {"name": "files", "host": {"sourcePath": "/srv/files"}},
        {"name": "engine", "host": {"sourcePath": "/var/run/docker.sock"}},
    ]});
    let service = json!({"serviceName": "web", "taskDefinition": "f", "desiredCount": 2});
    let import = swarmlet_import::ecs(&[file(definition), file(service)], "hosts").unwrap();
    let stack = deployed(&import);
    let mounts = &stack.services[0].spec.task.containers[0].mounts;
    assert_eq!(mounts[0].source, "cache-{{.Node.ID}}");
    assert_eq!(import.yaml.matches("create_host_path: true").count(), 1);
    assert!(import.yaml.contains("- /var/run/docker.sock:/engine\n"));
}

#[test]
fn a_step_runs_the_default_command_with_the_variables_of_its_service() {
    let import = of_json(&json!([
        {"name": "web", "image": "app", "user": "1000", "command": ["serve"], "dependsOn": [{"containerName": "init", "condition": "SUCCESS"}],
         "environment": [{"name": "MODE", "value": "web"}, {"name": "PORT", "value": "80"}]},
        {"name": "init", "image": "app", "environment": [{"name": "MODE", "value": "init"}]},
    ]));
    let step = &deployed(&import).services[0].spec.pre_start[0];
    assert_eq!(
        (step.image.as_deref(), step.user.as_deref()),
        (Some("app"), None)
    );
    assert!(
        import
            .warnings
            .concat()
            .contains("also gets variables of its service (PORT):")
    );
}

#[test]
fn the_health_check_of_an_image_is_off() {
    let stack = deployed(&of_json(
        &json!([{"name": "a", "image": "a"}, {"name": "b", "image": "b"}]),
    ));
    let containers = stack.services[0].spec.task.containers.iter();
    let tests = containers.map(|container| container.health.clone().unwrap().test);
    assert_eq!(
        Vec::from_iter(tests),
        [HealthTest::Disabled, HealthTest::Disabled]
    );
}

#[test]
fn logs_block_only_on_request() {
    for (given, expected) in [
        (
            json!({}),
            json!({"mode": "non-blocking", "max-buffer-size": "10m"}),
        ),
        (
            json!({"max-buffer-size": "2m"}),
            json!({"mode": "non-blocking", "max-buffer-size": "2m"}),
        ),
        (json!({"mode": "blocking"}), json!({"mode": "blocking"})),
    ] {
        let logs = json!({"logDriver": "fluentd", "options": given});
        let stack = deployed(&of_json(
            &json!([{"name": "a", "image": "a", "logConfiguration": logs}]),
        ));
        let driver = stack.services[0].spec.task.log_driver.as_ref().unwrap();
        assert_eq!(json!(driver.options), expected);
    }
}

#[test]
fn services_that_share_a_definition_get_the_same_warnings() {
    let mut definition = family("f");
    definition["ofTomorrow"] = json!(1);
    let service = |name| json!({"serviceName": name, "taskDefinition": "f"});
    assert_eq!(
        of_files(&[definition, service("a"), service("b")])
            .unwrap()
            .warnings,
        [
            "services.a: ofTomorrow is not imported: 1",
            "services.b: ofTomorrow is not imported: 1"
        ]
    );
}

#[test]
fn advice_names_restart_only_if_the_file_has_it() {
    let mut definition = family("f");
    assert!(of_json(&definition).warnings[0].ends_with("replicated-job, and remove restart"));
    definition["memory"] = json!(512);
    assert!(of_json(&definition).warnings[0].ends_with("replicated-job"));
}

#[test]
fn a_service_of_ecspresso_runs_the_only_definition() {
    let service = || json!({"desiredCount": 3, "launchType": "FARGATE"});
    let stack = deployed(&of_files(&[service(), family("shop")]).unwrap());
    let spec = &stack.services[0].spec;
    assert_eq!(
        (spec.name.as_str(), spec.mode.replicas()),
        ("shop_app", Some(3))
    );
    for files in [vec![service()], vec![service(), family("a"), family("b")]] {
        let error = of_files(&files).unwrap_err().to_string();
        assert!(error.starts_with("file.json: the service names no task definition"));
    }
}

#[test]
fn different_families_get_different_stacks() {
    for name in ["shop", "a-b", "a_b", "customer-billing-service"] {
        let import = of_json(&family(name));
        assert_eq!(
            (deployed(&import).name.as_str(), import.notes.len()),
            (name, 0)
        );
    }
    for (name, stack, earlier) in [
        (
            "customer-billing-service-production",
            "customer-billin-d695e5d3",
            "customer-billing-service",
        ),
        (
            "customer-billing-service-staging",
            "customer-billin-b614d7ab",
            "customer-billing-service",
        ),
        ("Shop", "shop-787f88fb", "shop"),
        ("shop_", "shop-21ff9bf4", "shop"),
        ("a.b", "a-b-c8a085b0", "a-b"),
    ] {
        let import = of_json(&family(name));
        assert_eq!(deployed(&import).name, stack);
        assert!(import.notes[0].contains(&format!("write \"name: {earlier}\" in the file")));
    }
    for (name, stack) in [("web", "web"), ("web-staging", "web-d70f5ac9")] {
        let service = json!({"serviceName": "web", "taskDefinition": name});
        assert_eq!(
            deployed(&of_files(&[family(name), service]).unwrap()).name,
            stack
        );
    }
}

#[test]
fn a_new_image_gets_a_new_task_volume() {
    let sources = |image: &str, dependencies: Value| {
        let points = json!([{"sourceVolume": "code", "containerPath": "/srv"}]);
        let mut import = of_json(
            &json!({"family": "f", "volumes": [{"name": "code"}], "containerDefinitions": [
                {"name": "front", "image": "nginx", "mountPoints": points, "dependsOn": dependencies},
                {"name": "app", "image": image, "mountPoints": points},
            ]}),
        );
        assert!(
            import
                .warnings
                .concat()
                .contains("they hide the files of a newer image")
        );
        import.yaml = import.yaml.replacen("name: f\n", "name: copy\n", 1);
        let stack = deployed(&import);
        let containers = stack.services[0].spec.task.containers.iter();
        Vec::from_iter(containers.map(|container| container.mounts[0].source.clone()))
    };
    for (image, name) in [
        ("code:1", "copy_code-9b4b2886"),
        ("code:2", "copy_code-e76ae67e"),
    ] {
        let per_replica = name.to_owned() + "-{{.Node.ID}}-{{.Task.Slot}}";
        assert_eq!(sources(image, json!([])), [per_replica.as_str(); 2]);
        let step = json!([{"containerName": "app", "condition": "SUCCESS"}]);
        assert_eq!(sources(image, step), [name]);
    }
}

#[test]
fn shared_storage_never_becomes_a_local_volume() {
    for kind in [
        "s3filesVolumeConfiguration",
        "fsxWindowsFileServerVolumeConfiguration",
    ] {
        let mut definition = family("f");
        definition["volumes"] = json!([{"name": "data", kind: {"rootDirectory": "/"}}]);
        definition["containerDefinitions"][0]["mountPoints"] =
            json!([{"sourceVolume": "data", "containerPath": "/d"}]);
        let import = of_json(&definition);
        assert!(import.mistakes[0].starts_with(&format!("volume data has {kind}, which is not")));
        assert!(import.yaml.contains("- /mnt/ecs-storage/data:/d\n"));
        assert!(!import.warnings.concat().contains("for each task"));
    }
}

#[test]
fn input_beyond_a_limit_is_refused() {
    let list = |count: usize| json!(vec![json!({}); count]);
    let with = |key: &str, value: Value| json!([{"name": "a", "image": "a", key: value}]);
    let command = |bytes: usize| with("command", json!(["x".repeat(bytes)]));
    let services = |count: usize| json!({"services": list(count)});
    let nested = (0..15).fold(json!(1), |inner, _| json!([inner]));
    let lent = json!([{"name": "a", "mountPoints": list(51)}, {"volumesFrom": [{"sourceContainer": "a"}]}]);
    for (files, expected) in [
        (vec![command(1 << 20)], "the file is larger than 1 MiB"),
        (vec![command(900_000); 5], "more than 4 MiB"),
        (vec![command(60_000), services(9)], "more than 512 KiB"),
        (vec![services(101)], "more than 100 services"),
        (vec![list(21)], "21 containers: use at most 20"),
        (vec![lent], "102 mounts: use at most 100"),
        (
            vec![with("mountPoints", list(21))],
            "21 mounts of one volume",
        ),
        (
            vec![with("mountPoints", list(20)), services(51)],
            "more than 1000 mounts",
        ),
        (
            vec![json!({"Volumes": list(101)})],
            "Volumes has 101 entries",
        ),
        (vec![with("environment", list(1001))], "1001 entries"),
        (vec![with("deep", nested)], "deep has 17 levels"),
        (vec![family(&"f".repeat(2049))], "family has 2049 bytes"),
    ] {
        let error = of_files(&files).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    let import = of_files(&[with("environment", list(1000)), services(100)]).unwrap();
    assert_eq!(deployed(&import).services[99].spec.name, "a_a-100");
}

#[test]
fn long_names_of_services_do_not_depend_on_the_order_of_the_files() {
    let keys = |ends: [&str; 2]| {
        let files = ends.map(|end| {
            let name = format!("acme-corporation-customer-portal-web-{end}");
            json!({"family": name, "containerDefinitions": [{"name": "app", "image": end}]})
        });
        let stack = deployed(&of_files(&files).unwrap());
        std::collections::BTreeMap::from_iter(stack.services.iter().map(|service| {
            let key = service.spec.name.replace(&stack.name, "");
            (key, service.spec.task.containers[0].image.clone())
        }))
    };
    assert_eq!(
        keys(["staging", "production"]),
        keys(["production", "staging"])
    );
}

#[test]
fn an_unfilled_template_of_ecspresso_gets_a_warning() {
    let variables = json!([{"name": "DB", "value": "{{ must_env `DB` }}"}, {"name": "FORMAT", "value": "{{json .}}"}]);
    let warnings = of_json(&json!([{"name": "a", "image": "a", "environment": variables}]))
        .warnings
        .concat();
    assert!(
        warnings.contains("DB has a template of ecspresso") && !warnings.contains("FORMAT"),
        "{warnings}"
    );
}
