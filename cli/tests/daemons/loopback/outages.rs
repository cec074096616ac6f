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
