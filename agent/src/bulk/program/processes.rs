//! Watches and ends the processes of a command. Engines cannot signal a command, so further commands in the same
//! container do this, with nothing but the shell.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt;
use tokio::time::{sleep, timeout};

use super::Exec;
use crate::runtime::exec::ExecCommand;

/// Prints the bytes that each process has written, and its status. The bytes of other users' processes are hidden.
const LIST: &str = r#"for p in /proc/[0-9]*; do
    bytes=hidden; { read -r _; read -r _ bytes; } <$p/io; read -r stat <$p/stat && printf '%s %s\n' "${bytes:-hidden}" "$stat"
done 2>/dev/null"#;

/// Enough for 10,000 processes.
const MAX_LIST_BYTES: usize = 4 << 20;

/// A paused container or a hanging engine never answers.
const ANSWER_LIMIT: Duration = Duration::from_secs(20);

/// The time for a process to act on a signal, and for its parent to collect it.
const ROUND: Duration = Duration::from_millis(300);

/// What 10 ms of processor time count as, where the bytes are hidden. Even slow compressors write more.
const BYTES_PER_TICK: u64 = 4096;

/// The processes of a command, by their IDs.
pub(super) type Processes = BTreeMap<u32, Process>;

/// The processes of the command that began as `root`.
pub(super) async fn list(exec: &Exec<'_>, root: u32) -> Processes {
    let text = run(exec, LIST).await.unwrap_or_default();
    let all: Vec<_> = text.lines().filter_map(Process::parse).collect();
    let mut found = BTreeMap::new();
    loop {
        let before = found.len();
        for it in &all {
            if [it.pid, it.group, it.session].contains(&root) || found.contains_key(&it.parent) {
                found.insert(it.pid, *it);
            }
        }
        if found.len() == before {
            return found;
        }
    }
}

/// The bytes that were written between two lists.
pub(super) fn growth(before: &Processes, now: &Processes) -> u64 {
    let earlier = |pid| before.get(&pid).map_or(0, |it| it.written);
    let each = now
        .values()
        .map(|it| it.written.saturating_sub(earlier(it.pid)));
    each.fold(0, u64::saturating_add)
}

/// Ends children before their parents. One signal to all would leave orphans to the container's first process, and
/// PostgreSQL takes a killed orphan for a crash: it drops all clients.
pub(crate) async fn end(exec: &Exec<'_>, root: u32) {
    let mut old = Processes::new();
    for round in 0..16 {
        let mut found = list(exec, root).await;
        if found.is_empty() {
            return;
        }
        // A loop always has a new child. It is ended in the later rounds, and that child may finish normally.
        match round {
            0..6 => old.clone_from(&found),
            _ => found.retain(|pid, _| old.contains_key(pid)),
        }
        let is_childless = |pid: &&u32| !found.values().any(|it| it.parent == **pid);
        let signal = if round < 3 { "TERM" } else { "KILL" };
        let script = format!(
            "kill -{signal} {}",
            words(found.keys().filter(is_childless))
        );
        run(exec, &script).await;
        sleep(ROUND).await;
    }
    let rest = list(exec, root).await;
    let script = format!("kill -KILL -{root} {}", words(rest.keys()));
    run(exec, &script).await;
}

fn words<'a>(pids: impl Iterator<Item = &'a u32>) -> String {
    Vec::from_iter(pids.map(u32::to_string)).join(" ")
}

#[derive(Clone, Copy)]
pub(super) struct Process {
    pid: u32,
    parent: u32,
    group: u32,
    session: u32,
    /// Includes the bytes of its ended children.
    written: u64,
}

impl Process {
    /// `proc_pid_stat(5)` describes the fields after the program's name.
    fn parse(line: &str) -> Option<Self> {
        let (bytes, status) = line.split_once(' ')?;
        let fields: Vec<&str> = status.rsplit_once(") ")?.1.split(' ').collect();
        let number = |index: usize| fields.get(index)?.parse::<u32>().ok();
        let ticks = u64::from(number(11)?) + u64::from(number(12)?);
        Some(Self {
            pid: status.split_once(' ')?.0.parse().ok()?,
            parent: number(1)?,
            group: number(2)?,
            session: number(3)?,
            written: bytes.parse().unwrap_or(ticks * BYTES_PER_TICK),
        })
    }
}

async fn run(exec: &Exec<'_>, script: &str) -> Option<String> {
    let command = ExecCommand {
        words: ["sh", "-c", script].map(str::to_owned).into(),
        ..ExecCommand::default()
    };
    let answer = async {
        let (mut execution, mut text) = (exec(command).await.ok()?, Vec::new());
        while text.len() < MAX_LIST_BYTES
            && let Some(part) = execution.output.next().await
        {
            text.extend_from_slice(&part.ok()?.data);
        }
        Some(String::from_utf8_lossy(&text).into_owned())
    };
    timeout(ANSWER_LIMIT, answer).await.ok()?
}
