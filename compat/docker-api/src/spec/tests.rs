use std::time::Duration;

use swarmlet_core::model::{Autoscale, Check, NetworkId, NetworkSpec, Probe, Timestamp, Version};

use super::*;

pub(crate) fn every_field() -> Value {
    serde_json::from_str(include_str!("every-field.json")).unwrap()
}

/// Creates a service, or updates `current`. Also returns the warnings.
pub(crate) fn write(
    current: Option<&ServiceSpec>,
    json: &Value,
    minor: u32,
) -> Result<(ServiceSpec, String)> {
    let mut warnings = Vec::new();
    let write = Write {
        json: json.clone(),
        version: Some(ApiVersion(1, minor)),
        networks: &networks(),
        warnings: &mut warnings,
    };
    let spec = match current {
        Some(current) => write.update(current, None)?,
        None => write.create("unnamed")?,
    };
    Ok((spec, warnings.join("\n")))
}

pub(crate) fn read(spec: &ServiceSpec) -> Value {
    show(spec, &networks()).unwrap()
}

/// As if swarmlet's own command line had written it.
pub(crate) fn native(spec: &ServiceSpec) -> ServiceSpec {
    ServiceSpec {
        docker_form: String::new(),
        ..spec.clone()
    }
}

/// The JSON pointers of all values, with those of objects and lists.
pub(crate) fn pointers(json: &Value) -> Vec<String> {
    let children: Vec<_> = match json {
        Value::Object(fields) => fields
            .iter()
            .map(|(key, value)| (key.clone(), value))
            .collect(),
        _ => json
            .items()
            .enumerate()
            .map(|(index, value)| (index.to_string(), value))
            .collect(),
    };
    let below = children.into_iter().flat_map(|(key, value)| {
        pointers(value)
            .into_iter()
            .map(move |rest| format!("/{key}{rest}"))
    });
    below.chain([String::new()]).collect()
}

fn networks() -> [Network; 1] {
    [Network {
        id: NetworkId::parse("0000000000000000000000001").unwrap(),
        version: Version(1),
        created_at: Timestamp(0),
        spec: NetworkSpec {
            name: "front".to_owned(),
            ..NetworkSpec::default()
        },
        subnet: "10.208.0.0/20".parse().unwrap(),
        last: [10, 208, 0, 1].into(),
    }]
}

fn create(json: &Value) -> ServiceSpec {
    write(None, json, 51).unwrap().0
}

fn update(current: &ServiceSpec, json: &Value) -> ServiceSpec {
    write(Some(current), json, 51).unwrap().0
}

fn plain() -> Value {
    json!({"name": "all", "TaskTemplate": {"containerspec": {"Image": "nginx", "Env": null}}, "Mode": {"replicated": {}}})
}

#[test]
fn every_field_comes_back_as_it_was_written() {
    let (spec, warnings) = write(None, &every_field(), 51).unwrap();
    spec.validate().unwrap();
    assert_eq!((read(&spec), warnings), (every_field(), String::new()));
    assert_eq!(native(&update(&spec, &every_field())), native(&spec));
}

/// These fields exclude others of `every_field`.
#[test]
fn the_numbers_of_a_job_and_a_seccomp_profile_come_back() {
    let mode = json!({"ReplicatedJob": {"MaxConcurrent": 2, "TotalCompletions": 5}});
    // {"defaultAction":"SCMP_ACT_ALLOW"}
    let profile = "eyJkZWZhdWx0QWN0aW9uIjoiU0NNUF9BQ1RfQUxMT1cifQ==";
    let seccomp = json!({"Mode": "custom", "Profile": profile});
    let mut json = plain();
    json["Mode"] = mode.clone();
    json["TaskTemplate"]["containerspec"]["Privileges"] = json!({"Seccomp": seccomp});
    let created = create(&json);
    for spec in [native(&created), created] {
        let shown = read(&spec);
        let privileges = &shown["TaskTemplate"]["ContainerSpec"]["Privileges"];
        assert_eq!((&shown["Mode"], &privileges["Seccomp"]), (&mode, &seccomp));
        assert_eq!(native(&update(&spec, &shown)), native(&spec));
    }
}

#[test]
fn unsupported_settings_of_a_container_are_named() {
    let bind =
        |options| json!([{"Type": "bind", "Source": "/a", "Target": "/a", "BindOptions": options}]);
    let image = json!([{"Target": "/a", "ImageOptions": {"Subpath": "a"}}]);
    let credentials = json!({"CredentialSpec": {"File": "a"}});
    for (key, value, name, is_refused) in [
        ("Privileges", credentials, "CredentialSpec", true),
        ("Mounts", image, "ImageOptions", true),
        (
            "Mounts",
            bind(json!({"ReadOnlyForceRecursive": true})),
            "ReadOnlyForceRecursive",
            true,
        ),
        (
            "Mounts",
            bind(json!({"ReadOnlyNonRecursive": true})),
            "ReadOnlyNonRecursive",
            false,
        ),
    ] {
        let mut json = plain();
        json["TaskTemplate"]["containerspec"][key] = value;
        let written = write(None, &json, 51);
        assert_eq!(written.is_err(), is_refused, "{name}");
        let told = written.map_or_else(|error| error.to_string(), |(_, warnings)| warnings);
        assert!(told.contains(name), "{told}");
    }
}

#[test]
fn every_field_is_shown_without_the_stored_json_and_can_be_set_by_an_update() {
    let spec = native(&create(&every_field()));
    assert_eq!(native(&create(&read(&spec))), spec);
    assert_eq!(native(&update(&create(&plain()), &every_field())), spec);
    assert_eq!(native(&update(&spec, &plain())), native(&create(&plain())));
}

#[test]
fn no_field_is_only_echoed() {
    let (all, spec) = (every_field(), create(&every_field()));
    let is_echoed = |pointer: &String| {
        let mut json = all.clone();
        json.pointer_mut(pointer).unwrap().take();
        write(None, &json, 51)
            .is_ok_and(|(without, _)| native(&without) == native(&spec) && read(&without) != all)
    };
    let echoed: Vec<_> = pointers(&all).into_iter().filter(is_echoed).collect();
    // In Docker, this is only a comment as well.
    assert_eq!(echoed, ["/EndpointSpec/Ports/0/Name"]);
}

#[test]
fn a_native_change_leaves_the_spelling_of_other_fields() {
    let (mut spec, mut json) = (create(&every_field()), every_field());
    spec.task.containers[0].image = "nginx:2".to_owned();
    json["TaskTemplate"]["ContainerSpec"]["Image"] = json!("nginx:2");
    assert_eq!(read(&spec), json);
}

#[test]
fn fields_that_docker_does_not_have_survive() {
    let mut spec = native(&create(&every_field()));
    spec.ports[0].address = Some([127, 0, 0, 1].into());
    spec.lb.prefer_local = Some(true);
    spec.update.max_percent = Some(200);
    spec.task.containers[0].engine.settings.privileged = Some(true);
    let mut json = read(&spec);
    json["TaskTemplate"]["ContainerSpec"]["User"] = json!("3");
    json["EndpointSpec"]["Ports"][0]["PublishedPort"] = json!(81);
    json["EndpointSpec"]["Ports"]
        .as_array_mut()
        .unwrap()
        .reverse();
    let updated = native(&update(&spec, &json));
    spec.task.containers[0].settings.user = Some("3".to_owned());
    spec.ports[0].published = 81;
    spec.ports.reverse();
    assert_eq!(updated, spec);
}

#[test]
fn defaults_appear_only_on_request_and_change_nothing() {
    for mode in ["Replicated", "Global", "ReplicatedJob", "GlobalJob"] {
        let mut json = plain();
        json["Mode"] = json!({mode: {}});
        let spec = create(&json);
        let mut json = read(&spec);
        assert_eq!(
            json["TaskTemplate"]
                .get("RestartPolicy")
                .or(json.get("UpdateConfig")),
            None
        );
        insert_defaults(&mut json, &spec).unwrap();
        assert!(json["TaskTemplate"]["RestartPolicy"].is_object());
        assert_eq!(update(&spec, &json).in_effect(), spec.in_effect(), "{mode}");
    }
}

#[test]
fn a_port_keeps_the_kernel_path() {
    use swarmlet_core::model::Forward;

    let mut spec = native(&create(&every_field()));
    spec.ports[0].options.forward = Forward::Kernel;
    let mut json = read(&spec);
    json["TaskTemplate"]["ContainerSpec"]["User"] = json!("3");
    assert_eq!(update(&spec, &json).ports, spec.ports);
    json["EndpointSpec"]["Ports"][0]["PublishedPort"] = json!(81);
    let port = update(&spec, &json).ports.remove(0);
    assert_eq!(
        (port.published, port.options.forward),
        (81, Forward::Kernel)
    );
}

#[test]
fn an_old_client_keeps_what_it_does_not_know() {
    let (spec, mut json) = (create(&every_field()), every_field());
    json["TaskTemplate"]["ContainerSpec"]
        .as_object_mut()
        .unwrap()
        .remove("Ulimits");
    assert_eq!(
        read(&write(Some(&spec), &json, 40).unwrap().0),
        every_field()
    );
    assert_eq!(read(&write(Some(&spec), &json, 41).unwrap().0), json);
}

#[test]
fn a_setting_without_effect_is_dropped_with_a_warning_or_refused() {
    let mut json = every_field();
    json["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["Consistency"] = json!("cached");
    json["TaskTemplate"]["Resources"]["SwapBytes"] = json!(0);
    json["Colour"] = json!("red");
    let (mut spec, warnings) = write(None, &json, 51).unwrap();
    assert_eq!(read(&spec), every_field());
    assert!(
        ["Consistency", "SwapBytes", "Colour"]
            .iter()
            .all(|name| warnings.contains(name)),
        "{warnings}"
    );

    spec.autoscale = Some(Autoscale {
        min: 1,
        max: 3,
        cpu_percent: None,
    });
    json["Mode"]["Replicated"]["Replicas"] = json!(0);
    assert_eq!(write(Some(&spec), &json, 51).unwrap_err().status, 400);
}

#[test]
fn the_go_clients_spelling_of_an_image_is_no_change() {
    let with = |image| json!({"TaskTemplate": {"ContainerSpec": {"Image": image}}});
    for (stored, sent, expected) in [
        ("nginx", "nginx:latest", "nginx"),
        ("host:5000/web", "host:5000/web:latest", "host:5000/web"),
        ("docker.io/library/a:1", "a:1", "docker.io/library/a:1"),
        ("nginx:1", "nginx:latest", "nginx:latest"),
    ] {
        let updated = update(&create(&with(stored)), &with(sent));
        assert_eq!(updated.task.containers[0].image, expected);
    }
}

#[test]
fn a_deployment_that_does_not_ask_the_registry_keeps_the_platforms() {
    let mut resolved = plain();
    resolved["TaskTemplate"]["Placement"] =
        json!({"Platforms": [{"OS": "linux", "Architecture": "amd64"}]});
    let spec = create(&resolved);
    assert_eq!(native(&update(&spec, &plain())), native(&spec));

    let mut other = plain();
    other["TaskTemplate"]["containerspec"]["Image"] = json!("httpd");
    assert_eq!(update(&spec, &other).task.placement.platforms, []);
}

#[test]
fn log_options_need_no_driver() {
    let mut json = plain();
    json["TaskTemplate"]["LogDriver"] = json!({});
    assert_eq!(create(&json).task.log_driver, None);

    let given = json!({"Options": {"max-size": "10m"}});
    json["TaskTemplate"]["LogDriver"] = given.clone();
    let (spec, warnings) = write(None, &json, 51).unwrap();
    let driver = spec.task.log_driver.as_ref().unwrap();
    assert_eq!(
        (&*driver.name, &*driver.options["max-size"], &*warnings),
        ("json-file", "10m", "")
    );
    assert_eq!(read(&spec)["TaskTemplate"]["LogDriver"], given);
}

#[test]
fn a_check_keeps_its_port_if_the_client_sorts_the_ports() {
    let with = |ports: [(u16, u16); 2]| {
        let ports = ports.map(|(from, to)| json!({"PublishedPort": from, "TargetPort": to}));
        let mut json = plain();
        json["EndpointSpec"] = json!({"Ports": ports});
        json
    };
    let mut spec = create(&with([(9000, 80), (8080, 9090)]));
    let check = Check {
        probe: Probe::Tcp { port: None },
        timing: Default::default(),
    };
    spec.task.containers[0].check = Some(check.clone());
    let updated = update(&spec, &with([(8080, 9090), (9001, 80)]));
    assert_eq!(check.target(&updated.ports), Some(80));
}

#[test]
fn a_monitor_of_zero_survives_inserted_defaults() {
    let mut spec = native(&create(&plain()));
    spec.update.monitor = Some(Duration::ZERO);
    let mut json = read(&spec);
    insert_defaults(&mut json, &spec).unwrap();
    assert_eq!(update(&spec, &json).in_effect(), spec.in_effect());
}

#[test]
fn a_failed_rollback_pauses() {
    let mut json = every_field();
    json["RollbackConfig"]["FailureAction"] = json!("rollback");
    let (spec, warnings) = write(None, &json, 44).unwrap();
    assert_eq!(
        read(&native(&spec))["RollbackConfig"]["FailureAction"],
        "pause"
    );
    assert!(warnings.contains("a failed rollback pauses"), "{warnings}");
}
