//! The shim: starts a task's command, waits for it, and records how it ended.
//!
//! It is the hidden subcommand `shim DIR` of the program. It runs in its own session, so it survives when the agent
//! or its terminal ends. It holds the directory's lock while it runs. Once the command runs, it writes one byte to
//! its standard output. The command's own output goes through pipes into the task's log.

use std::ffi::OsString;
use std::fs;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, setsid, waitid};

use super::cgroup;
use super::files::{self, Ended, Spec, Started, TaskDir};
use super::log_writer::{self, LogWriter};
use super::records::Limits;
use super::stat;
use crate::runtime::log::LogStream;
use crate::runtime::memory;

/// Number of attempts to take the lock, and the pause between them: one second in total.
const LOCK_TRIES: u32 = 50;
const LOCK_PAUSE: Duration = Duration::from_millis(20);

/// Argument before the task's directory. It means: enter the task's control groups and execute its command.
const ENTER: &str = "--enter";

/// The exit code of a shell for a command that it cannot start.
const NOT_STARTED: u8 = 127;
/// Time limit for writing the last lines of a command to the disk.
const LAST_LINES: Duration = Duration::from_secs(2);

/// Runs the shim. `args` are the arguments after the subcommand: the task's directory.
pub fn main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let mut args = args.into_iter();
    let Some(dir) = args.next() else {
        return ExitCode::from(2);
    };
    if dir == ENTER {
        return match args.next() {
            Some(dir) => become_command(&TaskDir::at(PathBuf::from(dir))),
            None => ExitCode::from(2),
        };
    }
    match run(&TaskDir::at(PathBuf::from(dir))) {
        Ok(()) => ExitCode::SUCCESS,
        // A shim's standard error is not read. The missing files show that it failed.
        Err(_) => ExitCode::FAILURE,
    }
}

fn run(dir: &TaskDir) -> io::Result<()> {
    setsid()?;
    let _lock = lock(dir)?;
    if dir.exit().exists() {
        return Ok(());
    }
    let spec: Spec = files::read(&dir.spec())?
        .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "no specification"))?;
    let ended = match start(dir, &spec) {
        Ok(mut child) => {
            let copying = Copying::start(dir, &spec, &mut child);
            announce(dir, &child)?;
            let kills = Kills::watch(&spec.groups);
            let code = exit_code(wait(&mut child)?);
            let (memory_kills, last_kill) = kills.read();
            let reason = last_kill.and_then(|at| memory::reason(code, at.elapsed()));
            copying.finish();
            cgroup::remove(&spec.groups);
            Ended {
                code,
                reason,
                refusal: None,
                memory_kills,
            }
        }
        Err(error) => Ended {
            code: NOT_STARTED.into(),
            reason: None,
            refusal: Some(format!("cannot start {}: {error}", spec.program.display())),
            memory_kills: 0,
        },
    };
    files::write(&dir.exit(), &ended)
}

/// Takes the directory's lock. This is tried several times, because an agent that checks for a shim briefly holds the
/// lock as well.
fn lock(dir: &TaskDir) -> io::Result<fs::File> {
    for _ in 0..LOCK_TRIES {
        if let Some(lock) = dir.lock()? {
            return Ok(lock);
        }
        std::thread::sleep(LOCK_PAUSE);
    }
    Err(io::Error::other("another shim already runs this task"))
}

fn start(dir: &TaskDir, spec: &Spec) -> io::Result<Child> {
    let mut command = if spec.groups.is_empty() {
        plain(spec)
    } else {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("shim").arg(ENTER).arg(dir.path());
        command
    };
    command
        .env_clear()
        .envs(spec.env.iter().map(|(name, value)| (name, value)))
        .stdin(Stdio::null())
        .stdout(output(spec))
        .stderr(output(spec))
        // In its own process group, so that everything it starts can be killed with it.
        .process_group(0);
    command.current_dir(spec.workdir.as_deref().unwrap_or(Path::new("/")));
    command.spawn()
}

/// Builds the command with the task's user.
fn plain(spec: &Spec) -> Command {
    let mut command = Command::new(&spec.program);
    command.args(&spec.args);
    if let Some((user, group)) = spec.user {
        command.uid(user).gid(group);
    }
    command
}

/// Enters the task's control groups and executes its command in this process, which keeps its process id. Errors go
/// to the task's own output.
fn become_command(dir: &TaskDir) -> ExitCode {
    let spec = match files::read::<Spec>(&dir.spec()) {
        Ok(Some(spec)) => spec,
        Ok(None) => return ExitCode::from(2),
        Err(error) => return refuse(&error.to_string()),
    };
    if let Err(error) = cgroup::enter(&spec.groups) {
        return refuse(&format!("cannot limit the task: {error}"));
    }
    let error = plain(&spec).exec();
    refuse(&format!("cannot start {}: {error}", spec.program.display()))
}

fn refuse(reason: &str) -> ExitCode {
    // Without an output the error cannot be reported.
    let _untold = writeln!(io::stderr(), "{reason}");
    ExitCode::from(NOT_STARTED)
}

fn output(spec: &Spec) -> Stdio {
    if spec.log == Limits::NONE {
        Stdio::null()
    } else {
        Stdio::piped()
    }
}

/// Counts the task's kills for memory, and notes when the last one happened. Control groups have only the number.
struct Kills {
    groups: Vec<PathBuf>,
    seen: Mutex<(u64, Option<Instant>)>,
}

impl Kills {
    fn watch(groups: &[PathBuf]) -> Arc<Self> {
        let kills = Arc::new(Self {
            groups: groups.to_vec(),
            seen: Mutex::default(),
        });
        if cgroup::memory_kills(groups).is_some() {
            let kills = kills.clone();
            // The thread ends with the shim.
            std::thread::spawn(move || {
                loop {
                    std::thread::sleep(cgroup::KILLS_POLL);
                    kills.read();
                }
            });
        }
        kills
    }

    fn read(&self) -> (u64, Option<Instant>) {
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = cgroup::memory_kills(&self.groups).filter(|&count| count > seen.0) {
            *seen = (count, Some(Instant::now()));
        }
        *seen
    }
}

/// The threads that write the command's output to the log.
struct Copying {
    /// Each thread holds a sender and drops it at its end.
    running: Receiver<()>,
}

impl Copying {
    fn start(dir: &TaskDir, spec: &Spec, child: &mut Child) -> Self {
        let (alive, running) = mpsc::channel();
        // Without a log file the output is still read, because full pipes would block the command.
        let log = LogWriter::open(dir.path(), spec.log).ok();
        let log = Arc::new(Mutex::new(log));
        let stdout = child
            .stdout
            .take()
            .map(|pipe| (OwnedFd::from(pipe), LogStream::Stdout));
        let stderr = child
            .stderr
            .take()
            .map(|pipe| (OwnedFd::from(pipe), LogStream::Stderr));
        for (pipe, stream) in stdout.into_iter().chain(stderr) {
            let (log, alive) = (log.clone(), alive.clone());
            std::thread::spawn(move || {
                log_writer::copy(fs::File::from(pipe), stream, &log);
                drop(alive);
            });
        }
        Self { running }
    }

    /// Waits until the last line is written. Processes that the command left running in another group may hold the
    /// pipes open forever, so the wait has a time limit.
    fn finish(self) {
        // Nothing is ever sent: the wait ends when the last thread ends, or at the time limit.
        let _over = self.running.recv_timeout(LAST_LINES);
    }
}

fn announce(dir: &TaskDir, child: &Child) -> io::Result<()> {
    let started = Started {
        boot: stat::boot(),
        pid: child.id(),
        // A child that has already ended has no start time, and needs no signal.
        start_time: stat::start_time(child.id()).unwrap_or(0),
        shim: std::process::id(),
    };
    let written = files::write(&dir.started(), &started);
    if written.is_err() {
        // Without the record, the process could never be found again.
        end_group(child);
        return written;
    }
    let mut ready = io::stdout();
    // An agent that has ended meanwhile reads the file after its restart.
    let _unread = ready.write_all(b"r").and_then(|()| ready.flush());
    Ok(())
}

/// Waits for the command and kills the processes that it left behind. The command is still a zombie at this time, so
/// no other process can have its id.
pub(super) fn wait(child: &mut Child) -> io::Result<std::process::ExitStatus> {
    let id = WaitId::Pid(Pid::from_child(child));
    loop {
        match waitid(id.clone(), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT) {
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
            Ok(_) => break,
        }
    }
    end_group(child);
    child.wait()
}

fn end_group(child: &Child) {
    // Usually the group is empty. The call then fails, which is fine.
    let _nothing_left = kill_process_group(Pid::from_child(child), Signal::KILL);
}

pub(super) fn exit_code(status: std::process::ExitStatus) -> i32 {
    use std::os::unix::process::ExitStatusExt;
    status
        .code()
        .or_else(|| status.signal().map(|signal| 128 + signal))
        .unwrap_or(-1)
}
