//! A host that is no node, and uses its own engine and SSH as the computer of a developer does.

use std::{
    fs::{self, File, Permissions},
    io::{self, Read},
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result};

use crate::{Host, Output, Pid, swarmlet_binary, wait_until};

/// Time for a command, which may move gigabytes.
const LIMIT: Duration = Duration::from_secs(600);

/// Calls the real `ssh` with the laptop's key. If the file `stall` has a number, only so many bytes pass.
const SSH: &str = r#"#!/bin/sh
own=${0%/*}
set -- /usr/bin/ssh -F /dev/null -i "$own/key" -o IdentitiesOnly=yes -o LogLevel=ERROR \
    -o UserKnownHostsFile="$own/known" -o StrictHostKeyChecking=accept-new "$@"
[ -e "$own/stall" ] || exec "$@"
{ stdbuf -o0 head -c "$(cat "$own/stall")"; cat >/dev/null; } | "$@"
"#;

/// The computer. Its commands use the first of the servers.
pub struct Laptop<'a> {
    host: &'a Host,
    home: PathBuf,
    project: PathBuf,
    cluster: String,
}

impl<'a> Laptop<'a> {
    /// Starts an SSH server on each of `servers`, for `root` with the laptop's key.
    ///
    /// # Errors
    ///
    /// If a server does not answer.
    pub fn new(host: &'a Host, servers: &[&Host]) -> Result<Self> {
        let laptop = Self::without_servers(host, servers.first().context("no server")?)?;
        for server in servers {
            laptop.start_server(server, &[])?;
        }
        Ok(laptop)
    }

    pub(crate) fn without_servers(host: &'a Host, first: &Host) -> Result<Self> {
        let top = host.namespace().directory();
        let first = first.address();
        let laptop = Self {
            host,
            home: top.join("home"),
            project: top.join("shop"),
            cluster: format!("ssh://root@{first}"),
        };
        let programs = laptop.home.join("of-servers");
        for directory in [programs.as_path(), &laptop.project, Path::new("/run/sshd")] {
            fs::create_dir_all(directory)?;
        }
        for directory in [&programs, &laptop.home] {
            symlink(swarmlet_binary()?, directory.join("swarmlet"))?;
        }
        fs::write(laptop.home.join("ssh"), SSH)?;
        fs::set_permissions(laptop.home.join("ssh"), Permissions::from_mode(0o755))?;
        laptop.done("ssh-keygen -q -t ed25519 -N '' -f ~/key")?;
        Ok(laptop)
    }

    /// `wrapper` is a command that runs the server.
    pub(crate) fn start_server(&self, server: &Host, wrapper: &[&str]) -> Result<()> {
        let (home, path) = (self.home.display(), std::env::var("PATH")?);
        // Bash would run the `.bashrc` of this machine's root, and a reboot can kill that while it holds a lock.
        let login_home = server.namespace().directory().join("root");
        fs::create_dir_all(&login_home)?;
        let variables = format!(
            "-oSetEnv=HOME={} PATH={home}/of-servers:{path} SWARMLET_SOCKET={} DOCKER_HOST=unix://{}",
            login_home.display(),
            server.socket().display(),
            server.engine().socket().display()
        );
        let settings = format!(
            "-D -e -f /dev/null -oUsePAM=no -oPidFile=none -oStrictModes=no -oPasswordAuthentication=no \
                 -oHostKey={home}/key -oAuthorizedKeysFile={home}/key.pub"
        );
        let words: Vec<&str> = settings.split(' ').chain([variables.as_str()]).collect();
        server.spawn(
            "sshd",
            "env",
            &[wrapper, &["/usr/sbin/sshd"], &words].concat(),
        )?;
        let login = format!("ssh root@{} true", server.address());
        wait_until(Duration::from_secs(30), "an SSH server", || {
            self.done(&login).map(|_| Some(()))
        })
    }

    /// Writes a file of the project, in whose directory commands run.
    ///
    /// # Errors
    ///
    /// If the file cannot be written.
    pub fn write(&self, name: &str, text: &str) -> Result<()> {
        Ok(fs::write(self.project.join(name), text)?)
    }

    /// Builds an image that adds a layer of random bytes, which no compression shrinks, to another image.
    ///
    /// # Errors
    ///
    /// If the build fails.
    pub fn pad(&self, from: &str, to: &str, bytes: u64) -> Result<()> {
        let context = self.home.join("padding");
        fs::create_dir_all(&context)?;
        let mut random = File::open("/dev/urandom")?.take(bytes);
        io::copy(&mut random, &mut File::create(context.join("random"))?)?;
        fs::write(
            context.join("Dockerfile"),
            format!("FROM {from}\nCOPY random /\n"),
        )?;
        self.done(&format!("docker build --quiet --tag {to} ~/padding"))?;
        Ok(fs::remove_dir_all(context)?)
    }

    /// Types a line of shell.
    ///
    /// # Errors
    ///
    /// If the line does not end in time.
    pub fn run(&self, line: &str) -> Result<Output> {
        self.host
            .run_within(LIMIT, "bash", &["-c", &self.script(line)])
    }

    /// The same for a line that must succeed. Returns its standard output.
    ///
    /// # Errors
    ///
    /// If the line fails.
    pub fn done(&self, line: &str) -> Result<String> {
        self.run(line)?.success()
    }

    /// Starts a command in the background.
    ///
    /// # Errors
    ///
    /// If the shell cannot be started.
    pub fn start(&self, command: &str) -> Result<Pid> {
        let script = self.script(&format!("exec {command}"));
        self.host.spawn("background", "bash", &["-c", &script])
    }

    /// The number of bytes that the laptop has sent to other hosts.
    ///
    /// # Errors
    ///
    /// If the kernel's table cannot be read.
    pub fn sent(&self) -> Result<u64> {
        let holder = self.host.namespace().holder().as_raw_nonzero();
        let table = fs::read_to_string(format!("/proc/{holder}/net/dev"))?;
        let row = table
            .lines()
            .find_map(|line| line.trim().strip_prefix("eth0:"));
        let sent = row.and_then(|row| row.split_whitespace().nth(8));
        Ok(sent
            .with_context(|| format!("no eth0 in {table}"))?
            .parse()?)
    }

    fn script(&self, line: &str) -> String {
        let (home, project) = (self.home.display(), self.project.display());
        format!(
            "set -eo pipefail; unset SWARMLET_SOCKET XDG_CONFIG_HOME; cd {project}\n\
             export HOME={home} PATH={home}:$PATH TMPDIR={home} SWARMLET_HOST={}\n{line}",
            self.cluster
        )
    }
}
