//! A connection to a host on which `up`, `down` and `reboot` work.
//!
//! One `ssh` process runs one script ([`SCRIPT`]) for all tasks of a host. If the connection breaks, the script ends
//! after its current task, and removes what it has not installed.

use tokio::io::{AsyncBufReadExt, AsyncWriteExt};

use super::SshHost;
use super::failure::Failure;
use super::ssh::{AS_ROOT, Running};
use crate::waiting::Wait;

pub(super) const SCRIPT: &str =
    concat!(include_str!("reboot_required.sh"), include_str!("host.sh"));

/// Maximum length of the output of a task.
const OUTPUT: usize = 1 << 20;

/// A host that waits for tasks.
pub(crate) struct Session {
    running: Running,
    host: SshHost,
    is_restricted: bool,
}

/// The result of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Answer {
    /// Everything that the task has written.
    pub(crate) text: String,
    pub(crate) succeeded: bool,
}

impl Answer {
    /// The last message, which says why a task has failed.
    pub(crate) fn last_message(&self) -> String {
        crate::advice::last_message(&self.text).unwrap_or_else(|| "no message".to_owned())
    }
}

impl Session {
    /// Logs in to a host.
    ///
    /// # Errors
    /// `ssh` cannot be started. Other failures are those of the first task.
    pub(crate) fn start(host: &SshHost) -> Result<Self, Failure> {
        Ok(Self {
            running: Running::start(host, AS_ROOT, &[SCRIPT, "swarmlet"])?,
            host: host.clone(),
            is_restricted: false,
        })
    }

    /// Whether a task has failed because the key runs `swarmlet dial-stdio` instead of any command.
    pub(crate) fn is_restricted(&self) -> bool {
        self.is_restricted
    }

    /// Gives the host a task and waits for its end.
    ///
    /// # Errors
    /// The connection has ended. The task may be complete all the same.
    pub(crate) async fn run(&mut self, task: &str) -> Result<Answer, Failure> {
        // Further words may be a token.
        let step = task.split(' ').next().unwrap_or_default();
        let _wait = Wait::open(format!("{} to {}", self.host, activity(step)));
        let line = format!("{task}\n");
        match self.running.stdin.write_all(line.as_bytes()).await {
            Ok(()) => self.answer().await,
            Err(_) => Err(self.running.failure().await),
        }
    }

    /// Like [`run`](Self::run), for a task that must succeed. Returns its output.
    ///
    /// # Errors
    /// The task has failed, or the connection has ended.
    pub(crate) async fn done(&mut self, task: &str) -> Result<String, Failure> {
        let answer = self.run(task).await?;
        if answer.succeeded {
            return Ok(answer.text);
        }
        let word = task.split(' ').next().unwrap_or_default();
        let reason = match answer.text.trim() {
            "" => format!("`swarmlet {word}` failed without a message"),
            _ => answer.last_message(),
        };
        let login = self.host.login();
        let remedy = format!("fix this on the host (`{login}`), then run the same command again");
        Err(Failure::new(reason, remedy))
    }

    /// Sends a program, which the next tasks use. It is removed at the end of the session unless it is installed.
    ///
    /// # Errors
    /// The host cannot store the program, or the connection has ended.
    pub(crate) async fn send(&mut self, program: &[u8]) -> Result<(), Failure> {
        let _wait = Wait::open(format!("{} to receive the swarmlet binary", self.host));
        let task = format!("program {}\n", program.len());
        let stdin = &mut self.running.stdin;
        let sent = async {
            stdin.write_all(task.as_bytes()).await?;
            stdin.write_all(program).await
        };
        match sent.await {
            Ok(()) => self.answer().await.map(drop),
            Err(_) => Err(self.running.failure().await),
        }
    }

    async fn answer(&mut self) -> Result<Answer, Failure> {
        let mut text = String::new();
        let mut line = Vec::new();
        loop {
            line.clear();
            match self.running.stdout.read_until(b'\n', &mut line).await {
                Ok(1..) => self.running.note_login(),
                Ok(0) | Err(_) => return Err(self.running.failure().await),
            }
            let line = String::from_utf8_lossy(&line);
            if let Some(code) = line.trim_end().strip_prefix("done ") {
                return Ok(Answer {
                    text,
                    succeeded: code == "0",
                });
            }
            if let Some(output) = line.strip_prefix("output: ") {
                let output = output.replace('\t', " ");
                // Progress bars redraw their line.
                eprintln!(
                    "  {}",
                    output.trim_end().rsplit('\r').next().unwrap_or_default()
                );
                continue;
            }
            if super::Greeting::parse(&line).is_some() {
                self.is_restricted = true;
                return Err(Failure::new(
                    "your SSH key can only connect to the daemon",
                    "this command needs a key that can run commands on the host, as root or with sudo",
                ));
            }
            if text.len() < OUTPUT {
                text.push_str(&line);
            }
        }
    }
}

/// What a host does during a task of its script. The text continues "Waiting for HOST to".
fn activity(task: &str) -> &'static str {
    match task {
        "facts" | "info" | "version" | "boot" => "report its state",
        "reboot" => "shut down",
        "doctor" => "run its checks",
        "engine" => "install Docker",
        "install" => "install swarmlet",
        "start" => "start the daemon",
        "init" => "create the cluster",
        "join" => "join the cluster",
        "leave" => "leave the cluster",
        "uninstall" => "remove swarmlet",
        _ => "finish a command",
    }
}
