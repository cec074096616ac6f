//! A task definition of ECS is imported, and runs with its role, its secret, its step and its sidecar.

use std::fs;

use serde_json::json;
use swarmlet_aws_fake::Role;
use swarmlet_integration_tests::Image;

use super::fleet::Fleet;

const PRICE: &str = "$5 {{.Task.Slot}}\n\"net\"";

#[test]
fn an_imported_task_definition_runs_with_its_role_and_its_secret() {
    let fleet = Fleet::new(1);
    fleet.host(0).import(&Image::servers().unwrap()).unwrap();
    fleet.start(&[(0, 'a')]);
    fleet.settled(1, "a");
    let mut account = fleet.aws.account();
    account
        .roles
        .insert("swarmlet-prod-task-shop".to_owned(), Role::default());
    let secret = ("/prod/db".to_owned(), "hunter".to_owned());
    account.parameters.extend([secret]);
    drop(account);

    let serve = "echo $PASSWORD >/tmp/index.html; exec busybox httpd -f -p 8000 -h /tmp";
    let definition = json!({"family": "shop", "networkMode": "awsvpc", "cpu": "256", "memory": "512",
        "taskRoleArn": "arn:aws:iam::123456789012:role/swarmlet-prod-task-shop",
        "containerDefinitions": [
            {"name": "web", "image": "servers", "command": ["sh", "-c", serve], "stopTimeout": 1,
             "environment": [{"name": "PRICE", "value": PRICE}],
             "secrets": [{"name": "PASSWORD", "valueFrom": "/prod/db"}],
             "portMappings": [{"containerPort": 8000}],
             "dependsOn": [{"containerName": "migrate", "condition": "SUCCESS"}]},
            {"name": "migrate", "image": "servers", "essential": false, "command": ["sh", "-c", "true"]},
            {"name": "agent", "image": "servers", "command": ["busybox", "sleep", "600"], "stopTimeout": 1},
    ]});
    let directory = fleet.host(0).namespace().directory();
    let (source, file) = (directory.join("task.json"), directory.join("compose.yaml"));
    fs::write(&source, definition.to_string()).unwrap();
    let import = format!("import ecs --host-role host {}", source.display());
    fs::write(&file, fleet.ok(0, &import)).unwrap();
    fleet.ok(0, &format!("stack deploy -c {}", file.display()));

    let inside = |container: &str, command: &str| {
        let line = format!("docker exec $(docker ps -qf name={container}) sh -c '{command}'");
        crate::cluster::script(fleet.host(0), &line).unwrap()
    };
    assert_eq!(
        inside("agent", "busybox wget -qO- localhost:8000"),
        "hunter\n"
    );
    let printed = fleet.ok(0, "exec shop_web busybox env");
    assert!(printed.contains(&format!("PRICE={PRICE}\n")), "{printed}");
    let fetch = "busybox wget -qO- 169.254.170.2$AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
    assert!(inside("agent", fetch).contains("role/swarmlet-prod-task-shop"));
}
