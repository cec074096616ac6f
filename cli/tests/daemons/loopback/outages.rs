//! What a node says about itself while other hosts are away.

use super::membership::tasks;
use crate::cluster::{Cluster, children_of, free_port, wait_until};

#[test]
fn the_health_page_names_a_port_whose_tasks_cannot_be_reached() {
    let cluster = Cluster::with_workers(1);
    let port = free_port();
    let on_manager = "--constraint=node.role==manager";
    cluster.typed(&format!(
        "service create --name=db {on_manager} -p {port}:80 whoami"
    ));
    wait_until("the task answers", || cluster.ask(1, port).map(drop));
    let page = cluster.page(1, "/healthz");
    assert!(!page.contains("tasks of service"), "{page}");

    // Without a manager, the worker's table keeps the task.
    cluster.kill_daemon(0);
    for process in children_of(&tasks(&cluster, 0)) {
        cluster.kill(process);
    }
    let line = format!("\nport {port}: this host cannot reach 1 of 1 tasks of service db\n");
    wait_until("the health page names the port", || {
        let answer = cluster.ask(1, port);
        let page = cluster.page(1, "/healthz");
        let is_named = page.starts_with("HTTP/1.0 200") && page.contains(&line);
        is_named.then_some(()).ok_or(format!("{answer:?} {page}"))
    });
}

#[test]
fn info_shows_a_missing_leader_on_managers_and_workers() {
    // The manager that remains is the leader, and then a follower.
    check_info(0, 1);
    check_info(1, 0);
}

fn check_info(remaining: usize, lost: usize) {
    let cluster = Cluster::new(3);
    cluster.init(0);
    cluster.join(1, "manager");
    cluster.join(2, "worker");
    let shows = |nodes: &[usize], has_leader: bool| {
        for &node in nodes {
            wait_until(&format!("node {node} has a leader: {has_leader}"), || {
                let json = cluster.run(node, &["info", "--format=json"]);
                let table = cluster.run(node, &["info"]);
                let cell = if has_leader { " yes" } else { " no" };
                let is_shown = json.stdout.contains(&format!("\"HasLeader\":{has_leader}"))
                    && table.code == Some(0)
                    && table.stdout.trim_end().ends_with(cell)
                    && table.stderr.contains("cannot find a leader") != has_leader;
                is_shown.then_some(()).ok_or(format!("{json:?} {table:?}"))
            });
        }
    };
    shows(&[0, 1, 2], true);
    cluster.kill_daemon(lost);
    shows(&[remaining, 2], false);
    let _back = cluster.start_daemon(lost);
    shows(&[0, 1, 2], true);
}
