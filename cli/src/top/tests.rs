//! Golden screens: `UPDATE_GOLDEN=1` writes them. Keys and news change the model as in the terminal.

use ratatui::buffer::Buffer;
use ratatui::crossterm::event::{Event as Input, KeyCode, KeyEvent};
use ratatui::layout::Rect;
use ratatui::style::Color;
use serde_json::json;
use swarmlet_core::model::{
    NodeState, Role, Service, Task, TaskState, Timestamp, UpdateState, UpdateStatus, Version,
};
use swarmlet_lb::status::Status;
use swarmlet_proto::v1;

use super::feed::{Host, Lists, News};
use super::model::{Level, Model, Wish};
use super::screen;
use crate::output::samples::{self, NOW, node};

fn host(number: u128, manager_status: &str) -> Host {
    let role = if manager_status.is_empty() {
        Role::Worker
    } else {
        Role::Manager
    };
    Host {
        node: node(number, &format!("host{number}"), role),
        manager_status: manager_status.to_owned(),
        used: Some(v1::HostUse {
            cpu_permille: 236,
            memory_bytes: 3 << 30,
            memory_total_bytes: 4 << 30,
        }),
    }
}

fn service(number: u128, name: &str, replicas: u32) -> Service {
    let mut service = samples::service(number, name, replicas);
    service.spec.task.resources.reservations.nano_cpus = 250_000_000;
    service.spec.task.resources.reservations.memory_bytes = 512 << 20;
    service
}

fn task(service: &Service, slot: u32, host: u128, state: TaskState) -> Task {
    let number = u128::from(slot) + 100 * u128::from(service.created_at.0) + 10 * host;
    let mut task = samples::task(service, number, slot, state);
    task.node = Some(node(host, "", Role::Worker).id);
    task
}

/// The balancer's report after a number of connections to each endpoint.
fn balancer(tasks: &[Task], connections: u64, failures: u64) -> Status {
    let endpoint = |(number, task): (usize, &Task)| {
        let is_bad = number == 1;
        json!({
            "id": task.id.to_string(),
            "address": format!("10.99.0.{}:20000", number + 1),
            "weight": 1,
            "condition": if is_bad { "ejected" } else { "ready" },
            "reason": if is_bad { "connection refused" } else { "" },
            "traffic": {
                "active": 3, "connections": connections, "bytes_to_endpoint": 0, "bytes_to_client": 0,
                "connect_failures": if is_bad { failures } else { 0 },
            },
            "connect_times": { "counts": [0, connections], "sum_us": 0 },
        })
    };
    let endpoints: Vec<_> = tasks.iter().enumerate().map(endpoint).collect();
    let traffic = json!({
        "active": 9, "connections": 0, "connect_failures": 0, "bytes_to_endpoint": 0, "bytes_to_client": 0,
    });
    let listener = json!({
        "port": 8080, "protocol": "tcp", "service": "web", "bound": [], "error": null, "accepted": 0,
        "unserved": 0, "traffic": traffic, "endpoints": endpoints,
    });
    let status = json!({
        "table_version": 1, "pid": 1, "started_at_ms": 0, "shutting_down": false, "listeners": [listener],
        "removed": [],
    });
    serde_json::from_value(status).unwrap()
}

fn event(seconds: u64, kind: &str, action: &str, name: &str, reason: &str) -> v1::Event {
    let details = [("node", "host3"), ("state", "failed")];
    let details = details.map(|(key, value)| (key.to_owned(), value.to_owned()));
    v1::Event {
        at_ms: NOW.0 - seconds * 1000,
        kind: kind.to_owned(),
        action: action.to_owned(),
        name: name.to_owned(),
        details: if kind == "task" {
            details.into()
        } else {
            Default::default()
        },
        reason: reason.to_owned(),
        ..v1::Event::default()
    }
}

/// Three hosts, one of them down; one service with a failed task, one that is being updated, and one without problems.
fn cluster() -> Lists {
    let mut nodes = vec![host(1, "leader"), host(2, "reachable"), host(3, "")];
    nodes[2].node.status.state = NodeState::Down;
    nodes[2].node.status.since = Timestamp(NOW.0 - 12_000);
    nodes[2].used = None;
    let api = service(1, "api", 2);
    let mut shop = service(2, "shop", 3);
    shop.created_at = Timestamp(1);
    shop.spec_version = Version(7);
    shop.update_status = Some(UpdateStatus {
        state: UpdateState::Updating,
        started_at: NOW,
        completed_at: None,
        message: "update in progress".to_owned(),
        slots: 3,
        failures: 0,
        failed_task: None,
        release: None,
        kept_ports: Vec::new(),
    });
    let mut web = service(3, "web", 3);
    web.created_at = Timestamp(2);
    let mut tasks = vec![
        task(&api, 1, 1, TaskState::Running),
        task(&api, 2, 2, TaskState::Running),
        task(&shop, 1, 1, TaskState::Running),
        task(&shop, 2, 2, TaskState::Running),
        task(&shop, 3, 2, TaskState::Running),
        task(&web, 1, 1, TaskState::Running),
        task(&web, 2, 2, TaskState::Running),
        task(&web, 3, 2, TaskState::Starting),
        task(&web, 3, 1, TaskState::Failed),
    ];
    shop.spec.task.containers[0].image = "whoami:2".to_owned();
    tasks[2].spec = shop.spec.task.clone();
    tasks[2].spec_version = Version(7);
    tasks[7].restart.failures = 1;
    let failed = tasks.last_mut().unwrap();
    failed.desired = TaskState::Shutdown;
    failed.status.error = Some("exit status 1".to_owned());
    Lists {
        findings: Vec::new(),
        usage: v1::ReadUsageResponse::default(),
        operations: Vec::new(),
        deployments: Vec::new(),
        own: nodes[0].node.id.to_string(),
        balancer: Some(balancer(&tasks[5..8], 100, 2)),
        nodes,
        services: vec![api, shop, web],
        tasks,
    }
}

fn model() -> Model {
    let mut model = Model::default();
    let mut lists = cluster();
    let news = News::Lists(Box::new(lists.clone()));
    assert_eq!(model.take(news, Timestamp(NOW.0 - 10_000)), Wish::Nothing);
    lists.balancer = Some(balancer(&lists.tasks[5..8], 1225, 7));
    model.take(News::Lists(Box::new(lists)), NOW);
    let events = vec![
        event(60, "service", "update", "shop", "update in progress"),
        event(12, "node", "update", "host3", "no heartbeat for 7 s"),
        event(
            11,
            "task",
            "create",
            "web.2",
            "replaces task 0000: its node host3 is down",
        ),
        event(6, "task", "die", "web.3", "exit status 1"),
    ];
    let message = v1::ReadEventsResponse {
        events,
        ..v1::ReadEventsResponse::default()
    };
    model.take(News::Events(message), NOW);
    model
}

fn press(model: &mut Model, code: KeyCode) -> Wish {
    model.take(News::Input(Input::Key(KeyEvent::from(code))), NOW)
}

fn drawn(model: &Model, width: u16, height: u16) -> Buffer {
    let area = Rect::new(0, 0, width, height);
    let mut buffer = Buffer::empty(area);
    screen::draw(model, area, &mut buffer);
    buffer
}

fn text(buffer: &Buffer) -> String {
    let width = buffer.area().width.into();
    let rows = buffer.content().chunks(width);
    let line = |row: &[ratatui::buffer::Cell]| {
        let text: String = row.iter().map(ratatui::buffer::Cell::symbol).collect();
        text.trim_end().to_owned() + "\n"
    };
    rows.map(line).collect()
}

#[track_caller]
fn check(name: &str, model: &Model, width: u16, height: u16) {
    let found = text(&drawn(model, width, height));
    let path = format!("{}/src/top/screens/{name}.txt", env!("CARGO_MANIFEST_DIR"));
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(&path, &found).unwrap();
    }
    let expected = std::fs::read_to_string(&path).unwrap();
    assert_eq!(found, expected, "{name}:\n{found}");
}

#[test]
fn the_overview_fits_into_terminals_of_any_size() {
    let model = model();
    check("overview-80x24", &model, 80, 24);
    check("overview-132x40", &model, 132, 40);
    check("overview-50x14", &model, 50, 14);
    // No size may cause a panic.
    for width in 0..60 {
        for height in 0..30 {
            drawn(&model, width, height);
        }
    }
}

#[test]
fn the_documentation_shows_the_overview() {
    let read = |path: &str| {
        let path = format!("{}/{path}", env!("CARGO_MANIFEST_DIR"));
        std::fs::read_to_string(path).unwrap()
    };
    let screen = read("src/top/screens/overview-80x24.txt");
    let is_shown = read("../docs/guides/monitoring.md").contains(&format!("```\n{screen}```\n"));
    assert!(
        is_shown,
        "copy this screen to docs/guides/monitoring.md:\n{screen}"
    );
}

#[test]
fn an_empty_cluster_says_what_to_do() {
    let mut model = Model::default();
    let lists = Lists {
        own: host(1, "leader").node.id.to_string(),
        nodes: vec![host(1, "leader")],
        ..Lists::default()
    };
    model.take(News::Lists(Box::new(lists)), NOW);
    check("empty-80x24", &model, 80, 24);
}

#[test]
fn the_log_of_a_failed_task_is_one_key_away() {
    let mut model = model();
    let lists = cluster();
    let failed = lists.tasks.last().unwrap().id.clone();
    assert_eq!(
        press(&mut model, KeyCode::Char('l')),
        Wish::Log(Some(failed.clone()))
    );
    let long = "a line that is longer than the terminal is wide, ".repeat(3);
    let lines = vec!["starting".to_owned(), long, "fatal: no database".to_owned()];
    model.take(News::Log(failed.clone(), lines), NOW);
    model.take(News::LogEnded(failed.clone(), None), NOW);
    check("log-80x24", &model, 80, 24);

    let Wish::Log(Some(other)) = press(&mut model, KeyCode::Tab) else {
        panic!("no other task");
    };
    assert_ne!(other, failed);
    // A line that was on its way belongs to the other log.
    model.take(News::Log(failed, vec!["late".to_owned()]), NOW);
    assert!(model.log.as_ref().unwrap().lines.is_empty());
    assert_eq!(press(&mut model, KeyCode::Esc), Wish::Log(None));
    assert!(model.log.is_none());
    assert_eq!(press(&mut model, KeyCode::Char('q')), Wish::Quit);
}

#[test]
fn the_selection_stays_on_its_service() {
    let mut model = model();
    let names = |model: &Model| -> Vec<String> {
        model
            .services
            .iter()
            .map(|service| service.name.clone())
            .collect()
    };
    assert_eq!(names(&model), ["web", "shop", "api"], "problems come first");
    press(&mut model, KeyCode::Down);
    assert_eq!(model.selected(), 1);
    let mut lists = cluster();
    lists.tasks.pop();
    lists.tasks[7].status.state = TaskState::Running;
    model.take(News::Lists(Box::new(lists)), NOW);
    assert_eq!(names(&model), ["shop", "api", "web"]);
    assert_eq!(model.selected(), 0);
    press(&mut model, KeyCode::Up);
    assert_eq!(model.selected(), 0);
}

#[test]
fn what_is_wrong_is_red() {
    let mut model = model();
    let rows = |buffer: &Buffer| -> Vec<(String, Color)> {
        let lines = text(buffer);
        let lines = lines.lines().map(str::to_owned).zip(0_u16..);
        lines
            .map(|(line, row)| (line, buffer[(2_u16, row)].fg))
            .collect()
    };
    let color = |rows: &[(String, Color)], text: &str| {
        let found = rows.iter().find(|(line, _)| line.contains(text));
        found.unwrap_or_else(|| panic!("no {text}")).1
    };
    let shown = rows(&drawn(&model, 80, 24));
    assert_eq!(color(&shown, "> web"), Color::Red);
    assert_eq!(color(&shown, "  shop"), Color::Yellow);
    assert_eq!(color(&shown, "  api"), Color::Reset);
    assert_eq!(color(&shown, "web.3 failed"), Color::Red);
    model.take(News::Unreachable("the daemon is gone".to_owned()), NOW);
    let shown = rows(&drawn(&model, 80, 24));
    assert_eq!(color(&shown, "OUT OF DATE: the daemon is gone"), Color::Red);
}

#[test]
fn nothing_is_left_out_without_a_sign() {
    let mut model = model();
    let mut lists = cluster();
    let more = (4..40).map(|number| service(number, &format!("{}{number}", "long".repeat(20)), 1));
    lists.services.extend(more);
    model.take(News::Lists(Box::new(lists)), NOW);
    let port = "[2001:db8::1234]:65535/udp";
    model.endpoints = vec![model.endpoints[0].clone(); 30];
    model.endpoints[0].port = port.to_owned();
    model.problems = vec![("stack shop".to_owned(), Level::Good); 9];
    let shown = text(&drawn(&model, 80, 24));
    let count = |part: &str| shown.lines().filter(|line| line.contains(part)).count();
    let has = |part: &str| assert!(shown.contains(part), "no {part:?} in\n{shown}");
    has(port);
    has("lon…");
    has(&format!("+{} more problems", 9 - count("stack shop")));
    has(&format!("+{} more\n", 39 - 1 - count("  long")));
    has(&format!("+{} more\n", 30 - count("/s ")));
    for height in 0..30 {
        drawn(&model, 40, height);
    }
}

#[test]
fn text_from_outside_stays_text() {
    let screen = |foreign: &str| {
        let mut lists = cluster();
        lists.nodes[0].node.description.hostname = foreign.to_owned();
        lists.tasks[8].status.error = Some(foreign.to_owned());
        let mut model = Model::default();
        model.take(News::Lists(Box::new(lists)), NOW);
        text(&drawn(&model, 132, 40))
    };
    assert_eq!(screen("a\n\u{1b}\u{202e}"), screen(r"a\n\u001b\u202e"));
}
