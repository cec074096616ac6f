//! Hosts that reboot when a login runs `reboot`. That program is a stand-in, which only leaves a file for this module.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    thread,
    time::Duration,
};

use anyhow::{Result, ensure};

use crate::{Host, Hosts, Laptop, Signal, cleanup, host::remove_if_there, swarmlet_binary};

const CONFINE: &str = include_str!("reboots/confine");

const STAND_IN: &str =
    "#!/bin/sh\ncase \"${0##*/} $*\" in *reboot*) : >/run/reboot-ordered ;; esac\n";

/// Long enough for the managers to mark the node as down.
const TIME_OFF: Duration = Duration::from_secs(10);

/// A group whose last host is the laptop, and whose other hosts can reboot.
pub struct Reboots<'a> {
    /// Logs in to the other hosts as root.
    pub laptop: Laptop<'a>,
    hosts: &'a Hosts,
    servers: Vec<&'a Host>,
}

impl<'a> Reboots<'a> {
    /// Starts the SSH servers.
    ///
    /// # Errors
    ///
    /// If a login could reach this machine's own `reboot`.
    pub fn new(hosts: &'a Hosts) -> Result<Self> {
        let mut servers: Vec<_> = hosts.iter().collect();
        let laptop = Laptop::without_servers(servers.remove(servers.len() - 1), &hosts[0])?;
        let reboots = Self {
            laptop,
            hosts,
            servers,
        };
        for host in &reboots.servers {
            let stand_in = directory(host).join("bin/reboot");
            fs::create_dir_all(directory(host).join("bin"))?;
            fs::write(&stand_in, STAND_IN)?;
            fs::set_permissions(stand_in, Permissions::from_mode(0o755))?;
            reboots.begin_boot(host)?;
        }
        Ok(reboots)
    }

    /// Reboots the hosts that have asked for it, and returns their names.
    ///
    /// # Errors
    ///
    /// If a host does not stop or start.
    pub fn serve(&self) -> Result<Vec<String>> {
        let ordered = self
            .servers
            .iter()
            .filter(|host| directory(host).join("run/reboot-ordered").exists());
        ordered
            .map(|host| self.reboot(host).map(|()| host.name().to_owned()))
            .collect()
    }

    /// As under systemd, the daemon ends before the engine.
    fn reboot(&self, host: &Host) -> Result<()> {
        host.signal(host.daemon()?, Signal::TERM)?;
        thread::sleep(Duration::from_secs(1));
        cleanup::kill_until_gone("the processes of a host", || host.guests())?;
        host.stop_engine()?;
        self.hosts.disconnect(host)?;
        thread::sleep(TIME_OFF);
        self.hosts.connect(host)?;
        host.restart_engine()?;
        host.spawn("daemon", swarmlet_binary()?, &["daemon"])?;
        self.begin_boot(host)
    }

    fn begin_boot(&self, host: &Host) -> Result<()> {
        let directory = directory(host);
        remove_if_there(fs::remove_dir_all(directory.join("run")))?;
        fs::create_dir_all(directory.join("run/sshd"))?;
        fs::write(
            directory.join("boot-id"),
            fs::read("/proc/sys/kernel/random/uuid")?,
        )?;
        self.laptop.start_server(
            host,
            &["sh", "-c", CONFINE, "confine", &directory.to_string_lossy()],
        )?;
        let found = self.laptop.done(&format!(
            "ssh root@{} 'cat $(PATH=$PATH:/usr/local/sbin; command -v reboot)'",
            host.address()
        ))?;
        ensure!(
            found.trim() == STAND_IN.trim(),
            "{} has a real `reboot`",
            host.name()
        );
        Ok(())
    }
}

fn directory(host: &Host) -> PathBuf {
    host.namespace().directory().join("boot")
}
