//! The computer of a developer: an SSH key, an SSH configuration, and the program `swarmlet`.

use std::{
    fs::{self, Permissions},
    net::Ipv4Addr,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Instant,
};

use anyhow::{Context, Result, ensure};
use rustix::process::kill_process;
use swarmlet_integration_tests::{Namespace, Output, Pid, Signal, swarmlet_binary, wait_until};
use swarmlet_test_support::advice;

use crate::cluster::SOON;

/// Calls the real `ssh` with a configuration of the test instead of that of this machine's user.
const SSH: &str = "#!/bin/sh\nexec /usr/bin/ssh -F \"${0%/*}/config\" \"$@\"\n";

/// The address of the computer.
pub(crate) const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 99, 0, 254);

/// Seconds after which a command is ended.
const LIMIT: &str = "300";

pub(crate) struct Computer<'a> {
    namespace: &'a Namespace,
    directory: PathBuf,
}

impl<'a> Computer<'a> {
    /// Knows the hosts by the addresses 10.0.0.1 to 10.0.0.3.
    pub(crate) fn new(namespace: &'a Namespace) -> Result<Self> {
        let directory = namespace.directory().join("laptop");
        if directory.exists() {
            fs::remove_dir_all(&directory)?;
        }
        fs::create_dir_all(&directory)?;
        let computer = Self {
            namespace,
            directory,
        };
        let aliases = 1..=3;
        let aliases =
            aliases.map(|number| format!("Host 10.0.0.{number}\nHostName 10.99.0.{number}\n"));
        let of_all = format!(
            "Host *\nIdentitiesOnly yes\nIdentityFile {0}/key\nUserKnownHostsFile {0}/known\n\
             GlobalKnownHostsFile /dev/null\n",
            computer.directory.display()
        );
        computer.write("config", &(aliases.collect::<String>() + &of_all))?;
        computer.write("ssh", SSH)?;
        fs::set_permissions(
            computer.directory.join("ssh"),
            Permissions::from_mode(0o755),
        )?;
        let generate = ["-q", "-t", "ed25519", "-N", "", "-f"];
        let key = computer.directory.join("key");
        let made = Command::new("ssh-keygen")
            .args(generate)
            .arg(key)
            .status()?;
        ensure!(made.success(), "ssh-keygen: {made}");
        // Without what only debuggers need, it is as large as an optimised program.
        let mut strip = Command::new("strip");
        strip.arg("-o").arg(computer.program());
        let made = strip.arg(swarmlet_binary()?).status()?;
        ensure!(made.success(), "strip: {made}");
        Ok(computer)
    }

    /// The public key of the user.
    pub(crate) fn key(&self) -> Result<String> {
        let key = fs::read_to_string(self.directory.join("key.pub"))?;
        Ok(key.trim().to_owned())
    }

    /// Notes the keys of the hosts, as after their first use.
    pub(crate) fn trust(&self, keys: &[String]) -> Result<()> {
        let lines = keys.iter().zip(1..);
        let lines = lines.map(|(key, number)| format!("10.99.0.{number} {key}\n"));
        self.write("known", &lines.collect::<String>())
    }

    /// From now on, only an SSH agent has the key, and the first host is the jump host of the third one. Returns the agent.
    pub(crate) fn use_agent_and_jump_host(&self) -> Result<Child> {
        let socket = self.directory.join("agent").display().to_string();
        let mut agent = self.command_within("600", &["ssh-agent", "-D", "-a", &socket])?;
        let agent = agent.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        wait_until(SOON, "an SSH agent", || {
            self.run(&["ssh-add", "key"])?.success().map(Some)
        })?;
        fs::remove_file(self.directory.join("key"))?;
        let config = fs::read_to_string(self.directory.join("config"))?;
        let jump = "Host 10.0.0.3\nProxyJump ubuntu@10.0.0.1\n";
        self.write("config", &(jump.to_owned() + &config))?;
        Ok(agent)
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> Result<()> {
        let path = self.directory.join(name);
        fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))
    }

    /// The directory in which commands run.
    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Writes a dynamically linked program that needs a library that no machine has.
    pub(crate) fn write_program_without_library(&self, name: &str) -> Result<()> {
        let mut program = fs::read("/bin/ls")?;
        let library = b"libc.so.6\0";
        let at = program
            .windows(library.len())
            .position(|part| part == library);
        program[at.context("ls does not use glibc")?..][..library.len()]
            .copy_from_slice(b"libc.so.9\0");
        Ok(fs::write(self.directory.join(name), program)?)
    }

    fn program(&self) -> PathBuf {
        self.directory.join("swarmlet")
    }

    /// Runs `swarmlet ARGS` in the computer's directory.
    pub(crate) fn swarmlet(&self, args: &[&str]) -> Result<Output> {
        let program = self.program().display().to_string();
        self.run(&[&[program.as_str()], args].concat())
    }

    /// The same for a command that must succeed. Returns what it printed.
    pub(crate) fn done(&self, args: &[&str]) -> Result<String> {
        self.swarmlet(args)?.success()
    }

    /// Runs `swarmlet ARGS` in a terminal. Returns everything that the terminal shows.
    pub(crate) fn in_terminal(&self, args: &[&str]) -> Result<String> {
        let line = format!("{} {}", self.program().display(), args.join(" "));
        self.run(&["script", "-qec", &line, "/dev/null"])?.success()
    }

    /// Runs a command of tmux, with a server that belongs to this computer.
    pub(crate) fn tmux(&self, args: &[&str]) -> Result<String> {
        let socket = self.directory.join("tmux").display().to_string();
        let tmux = [
            "env",
            "SHELL=/bin/sh",
            "tmux",
            "-f",
            "/dev/null",
            "-S",
            &socket,
        ];
        self.run(&[&tmux, args].concat())?.success()
    }

    /// Starts `swarmlet ARGS` in the background.
    pub(crate) fn start(&self, args: &[&str]) -> Result<Child> {
        let program = self.program().display().to_string();
        let mut command = self.command(&[&[program.as_str()], args].concat())?;
        Ok(command
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?)
    }

    pub(crate) fn command(&self, words: &[&str]) -> Result<Command> {
        self.command_within(LIMIT, words)
    }

    fn command_within(&self, seconds: &str, words: &[&str]) -> Result<Command> {
        let path = std::env::var("PATH")?;
        let mut command = self.namespace.command("env");
        command
            // `nsenter` changes to the root directory.
            .arg("--chdir")
            .arg(&self.directory)
            .args(["timeout", seconds])
            .args(words)
            .env("PATH", format!("{}:{path}", self.directory.display()))
            .env("SSH_AUTH_SOCK", self.directory.join("agent"))
            .env("XDG_CONFIG_HOME", self.directory.join("configuration"));
        Ok(command)
    }

    pub(crate) fn run(&self, words: &[&str]) -> Result<Output> {
        let started = Instant::now();
        let output = self.command(words)?.output()?;
        Ok(Output {
            command: words.join(" "),
            code: output.status.code(),
            stdout: advice::joined(&String::from_utf8_lossy(&output.stdout)),
            stderr: advice::joined(&String::from_utf8_lossy(&output.stderr)),
            took: started.elapsed(),
        })
    }
}

/// Ends a command as Ctrl-C does.
pub(crate) fn interrupt(command: &mut Child) -> Result<()> {
    // `timeout` passes the signal on.
    kill_process(Pid::from_child(command), Signal::INT)?;
    command.wait()?;
    Ok(())
}
