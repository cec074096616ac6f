//! `swarmlet top` in a terminal: `script` provides it, and [`Screen`] shows what a user sees.

use std::io::{Read, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::{Arc, Mutex};

use crate::cluster::{Cluster, free_port, wait_until};

const ROWS: usize = 24;
const COLUMNS: usize = 80;

/// Interprets what a program writes to a terminal, as far as `top` uses it.
#[derive(Default)]
struct Screen {
    cells: Vec<Vec<char>>,
    row: usize,
    column: usize,
    /// The escape sequence that has begun.
    sequence: Option<String>,
    /// Whether the program has left its full screen.
    is_left: bool,
}

impl Screen {
    fn write(&mut self, text: &str) {
        self.cells.resize(ROWS, vec![' '; COLUMNS]);
        for char in text.chars() {
            match &mut self.sequence {
                Some(sequence) => {
                    sequence.push(char);
                    let is_complete = sequence.len() > 1 || char != '[';
                    if is_complete && matches!(char, '@'..='~') {
                        let sequence = self.sequence.take().unwrap();
                        self.obey(&sequence);
                    }
                }
                None if char == '\u{1b}' => self.sequence = Some(String::new()),
                None if char.is_control() => {}
                None => {
                    if let Some(cell) = self.cells[self.row].get_mut(self.column) {
                        *cell = char;
                    }
                    self.column += 1;
                }
            }
        }
    }

    fn obey(&mut self, sequence: &str) {
        if let Some(place) = sequence.strip_prefix('[').and_then(|s| s.strip_suffix('H')) {
            let (row, column) = place.split_once(';').unwrap_or(("1", "1"));
            let [row, column] = [row, column].map(|text| text.parse::<usize>().unwrap() - 1);
            (self.row, self.column) = (row.min(ROWS - 1), column);
        }
        match sequence {
            "[2J" => self.cells = vec![vec![' '; COLUMNS]; ROWS],
            "[?1049l" => self.is_left = true,
            _ => {}
        }
    }

    fn text(&self) -> String {
        let lines = self.cells.iter().map(|row| row.iter().collect::<String>());
        lines
            .map(|line| line.trim_end().to_owned() + "\n")
            .collect()
    }
}

/// `top` in its terminal; killed when dropped.
struct Top {
    child: Child,
    keys: ChildStdin,
    screen: Arc<Mutex<Screen>>,
}

impl Top {
    fn start(cluster: &Cluster, node: usize) -> Self {
        let program = env!("CARGO_BIN_EXE_swarmlet");
        let line = format!("stty rows {ROWS} cols {COLUMNS}; exec {program} top -i 500ms");
        let mut child = Command::new("script")
            .args(["-qec", &line, "/dev/null"])
            .env("SWARMLET_SOCKET", cluster.socket(node))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let screen = Arc::new(Mutex::new(Screen::default()));
        let (mut output, shown) = (child.stdout.take().unwrap(), screen.clone());
        std::thread::spawn(move || {
            let (mut bytes, mut waiting) = ([0; 4096], Vec::new());
            while let Ok(count @ 1..) = output.read(&mut bytes) {
                waiting.extend_from_slice(&bytes[..count]);
                // A read may end within a character.
                if let Ok(text) = std::str::from_utf8(&waiting) {
                    shown.lock().unwrap().write(text);
                    waiting.clear();
                }
            }
        });
        let keys = child.stdin.take().unwrap();
        Self {
            child,
            keys,
            screen,
        }
    }

    fn press(&mut self, key: &str) {
        self.keys.write_all(key.as_bytes()).unwrap();
    }

    #[track_caller]
    fn shows(&self, texts: &[&str]) {
        wait_until("the screen shows it", || {
            let shown = self.screen.lock().unwrap().text();
            match texts.iter().find(|text| !shown.contains(**text)) {
                None => Ok(()),
                Some(text) => Err(format!("no {text:?} in\n{shown}")),
            }
        });
    }
}

impl Drop for Top {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn a_failed_task_is_seen_and_its_log_is_one_key_away() {
    let cluster = Cluster::with_workers(1);
    let port = free_port();
    let publish = format!("{port}:80");
    let web = [
        "service",
        "create",
        "-q",
        "--name=web",
        "--replicas=2",
        "-p",
        &publish,
        "whoami",
    ];
    cluster.ok(0, &web);
    let script = "echo no database; sleep 1; exit 3";
    let job = [
        "service",
        "create",
        "-d",
        "--name=job",
        "/bin/sh",
        "-c",
        script,
    ];
    cluster.ok(0, &job);

    let mut top = Top::start(&cluster, 0);
    top.shows(&[
        "2 nodes, leader host1, 2 services",
        "SERVICE  TASKS  STATE",
        "> job",
        "crash-loop",
        "exit",
        "  web      2/2    running",
        "host1 leader",
        "host2 worker",
        "%  reserved ",
        "BALANCER OF host1",
        "ready",
        "EVENTS",
        "Task job.1 failed on host",
    ]);
    top.press("l");
    top.shows(&["LOG of job.1 (1 of ", "no database"]);
    top.press("q");
    top.shows(&["SERVICE  TASKS  STATE"]);
    top.press("q");
    let mut code = None;
    wait_until("it ends", || {
        code = top
            .child
            .try_wait()
            .unwrap()
            .and_then(|status| status.code());
        code.map(drop).ok_or_else(|| "it goes on".to_owned())
    });
    assert_eq!(code, Some(0));
    wait_until("the terminal is as before", || {
        match top.screen.lock().unwrap().is_left {
            true => Ok(()),
            false => Err("the screen of top is still there".to_owned()),
        }
    });

    let piped = cluster.fails(0, 1, &["top"]);
    assert!(piped.starts_with("Error: top needs a terminal"), "{piped}");
}
