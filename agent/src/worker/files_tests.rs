//! Secrets from their arrival to the container, and until its end.

use std::path::{Path, PathBuf};

use swarmlet_core::model::{Content, Delivered, FileId, FileReference};

use super::*;
use crate::files::Vault;

/// A task with a secret.
fn with_secret(id: u128, state: TaskState) -> Task {
    task(id, |task| {
        task.desired = state;
        task.spec.containers[0].secrets = vec![FileReference {
            id: Some(FileId::from_random(7)),
            target: "/run/secrets/key".to_owned(),
            // A test without root cannot give files to others.
            uid: rustix::process::geteuid().as_raw(),
            gid: rustix::process::getegid().as_raw(),
            ..FileReference::new("key")
        }];
    })
}

/// Starts a worker in a directory, as the agent does.
fn start(runtime: &FakeRuntime, dir: &Path) -> Setup {
    let scope = scope(dir.join("tasks"));
    std::fs::create_dir_all(dir.join("tasks")).unwrap();
    let store = Store::open(&dir.join("agent")).unwrap();
    let (vault, contents) = Vault::open(&dir.join("agent"), b"key of the node").unwrap();
    let files = Files::new(vault, contents, scope.files.clone());
    restart_with(runtime, store, scope, files)
}

fn plain(dir: &Path, id: u128) -> PathBuf {
    let task = TaskId::from_random(id).to_string();
    dir.join("tasks/files").join(task).join("run/secrets/key")
}

async fn deliver(setup: &Setup, tasks: Vec<Task>) {
    let assignments = Assignments {
        complete: true,
        update: tasks,
        files: vec![(
            FileId::from_random(7),
            Delivered {
                content: Content(b"value".to_vec()),
                is_template: false,
            },
        )],
        ..Assignments::default()
    };
    setup.handle.assign(assignments).await;
}

#[tokio::test(start_paused = true)]
async fn a_secret_is_plain_while_its_container_runs() {
    let dir = tempfile::tempdir().unwrap();
    let mut setup = start(&FakeRuntime::new(), dir.path());
    setup.assign(&[with_secret(1, TaskState::Running)]).await;
    let missing = "secret key is not on this node: waiting for a manager to send it";
    setup.says(1, Some(missing)).await;
    deliver(&setup, vec![with_secret(1, TaskState::Running)]).await;
    setup.reaches(1, TaskState::Running).await;
    let path = plain(dir.path(), 1);
    assert_eq!(std::fs::read(&path).unwrap(), b"value");

    deliver(&setup, vec![with_secret(1, TaskState::Shutdown)]).await;
    setup.reaches(1, TaskState::Shutdown).await;
    setup.until("removed", |_| !path.exists()).await;
}

#[tokio::test(start_paused = true)]
async fn a_template_is_filled_in_for_each_task() {
    let dir = tempfile::tempdir().unwrap();
    let mut setup = start(&FakeRuntime::new(), dir.path());
    let with_template = |number, id| {
        let mut task = with_secret(number, TaskState::Running);
        task.spec.containers[0].env = vec!["AB=no".to_owned(), "A=slot{{.Task.Slot}}".to_owned()];
        task.spec.containers[0].configs = vec![FileReference {
            id: Some(FileId::from_random(id)),
            ..FileReference::new("/conf")
        }];
        task
    };
    let file = |id, text: &str, is_template| {
        let content = Content(text.into());
        (
            FileId::from_random(id),
            Delivered {
                content,
                is_template,
            },
        )
    };
    let assignments = Assignments {
        complete: true,
        update: vec![with_template(1, 8), with_template(2, 9)],
        files: vec![
            file(7, "{{value}}", false),
            file(
                8,
                r#"{{.Task.ID}} {{env "A"}} {{env "B"}}{{secret "key"}}"#,
                true,
            ),
            file(9, r#"{{config "key"}}"#, true),
        ],
        ..Assignments::default()
    };
    let Task { id, slot, .. } = assignments.update[0].clone();
    setup.handle.assign(assignments).await;
    setup.reaches(1, TaskState::Running).await;
    let path = dir
        .path()
        .join("tasks/files")
        .join(id.as_str())
        .join("conf");
    let filled = std::fs::read_to_string(path).unwrap();
    assert_eq!(filled, format!("{id} slot{slot} {{{{value}}}}"));
    setup.reaches(2, TaskState::Rejected).await;
}

#[tokio::test(start_paused = true)]
async fn a_host_that_reboots_without_managers_has_its_secrets() {
    let dir = tempfile::tempdir().unwrap();
    let runtime = FakeRuntime::new();
    let mut setup = start(&runtime, dir.path());
    deliver(&setup, vec![with_secret(1, TaskState::Running)]).await;
    setup.reaches(1, TaskState::Running).await;
    setup.end().await;
    let id = TaskId::from_random(1);
    runtime.change(&id, ContainerState::Interrupted { code: 143 });
    swarmlet_removal::remove_tree(dir.path().join("tasks/files")).unwrap();

    let mut setup = start(&runtime, dir.path());
    setup.leave_alone();
    setup
        .until("running again", |found| !found.running().is_empty())
        .await;
    setup.reaches(1, TaskState::Running).await;
    assert_eq!(std::fs::read(plain(dir.path(), 1)).unwrap(), b"value");
}
